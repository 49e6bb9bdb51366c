//! `coterie backup`: saves a seed's registry to a file, verifies such a file, and restores a cluster from it.

mod file;
#[doc(hidden)]
pub mod fuzz;
mod replace;
mod restore;
mod running;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use coterie_common::base::clock::wall;
use coterie_common::base::limits::{BACKUP_BYTES_MAX, REGISTRATION_TIME_MAX};
use coterie_common::net::observer::{ANSWER_TIME_MAX, Observer};
use coterie_common::net::process::{block_on, survive_file_size_limit};
use coterie_common::net::{Failure, diagnostics};
use coterie_common::wire::message::{ClusterId, SessionMessage};

use crate::seed_client::{AnySeed, print};
use file::{Backup, Origin, is_standard_stream};
pub use restore::RestoreArgs;

/// The subcommands of `coterie backup`.
#[derive(Subcommand, Debug)]
#[allow(missing_docs, reason = "the flattened `AnySeed` documents its own options")]
pub enum BackupCommand {
    /// Save a backup from a running seed
    ///
    /// The backup includes every change that was committed before the command started, so it needs a quorum. The
    /// command reads the new file back and verifies it before it replaces FILE. Only the owner may read the file.
    ///
    /// An existing FILE must be empty or a backup. The command moves another cluster's backup to FILE.CLUSTER_ID, and warns.
    ///
    /// By default a seed accepts this request only from its own host (see the seed's --changes-from option). In a
    /// secure cluster the command also needs a token from `coterie token --backup`, or that seed's key file.
    #[command(after_help = "Example:\n  coterie backup save cluster.backup")]
    Save {
        /// The file to write, or - for stdout
        file: PathBuf,
        /// Save the seed's own state without asking a quorum; the backup may lack recent changes and is marked as stale
        #[arg(long, help_heading = "Recovery")]
        stale: bool,
        #[command(flatten)]
        seed: AnySeed,
    },
    /// Check a backup and print what it holds
    ///
    /// The command does not contact the cluster. It exits with status 1 if the file is truncated or damaged.
    #[command(after_help = "Example:\n  coterie backup verify cluster.backup")]
    Verify {
        /// The backup file, or - for stdin
        file: PathBuf,
    },
    /// Create one seed's data directory from a backup
    ///
    /// Stop all seeds of the former cluster first. The command contacts them, and exits with status 1 if they still have
    /// a quorum. The restored cluster has a new ID, one seed, no members, and higher epochs than the former one. Start
    /// that seed, then add the others with seed-add. Running peers rejoin by themselves.
    #[command(after_help = "Example:\n  coterie backup restore cluster.backup --address 10.0.0.1:5011")]
    Restore(RestoreArgs),
}

impl BackupCommand {
    /// Runs the subcommand.
    pub fn execute(self) -> Result<(), Failure> {
        block_on(async {
            survive_file_size_limit()?;
            match self {
                BackupCommand::Save { file, stale, seed } => save(&seed, &file, stale).await,
                BackupCommand::Verify { file } => {
                    print(&describe(&Backup::read(&file)?, &file, "is intact")).map(drop)
                }
                BackupCommand::Restore(args) => args.execute().await,
            }
        })
    }
}

async fn save(seed: &AnySeed, file: &Path, is_stale: bool) -> Result<(), Failure> {
    // A terminal changes line endings, which would damage the backup.
    if is_standard_stream(file) && io::stdout().is_terminal() {
        return Err(Failure::usage(
            "stdout is a terminal; redirect it to a file, and omit -t from `kubectl exec` or `docker exec`",
        ));
    }
    let (origin, snapshot) = seed
        .query_in_order(seed.addresses_for_change()?, async |session| fetch(session, is_stale).await)
        .await?;
    if is_standard_stream(file) {
        let backup = Backup::write_to_stdout(origin, snapshot)?;
        describe(&backup, file, "was saved").lines().for_each(diagnostics::print_line);
        return Ok(());
    }
    print(&describe(&replace::replace(file, &file::encode(origin, snapshot))?, file, "was saved")).map(drop)
}

/// Requests a snapshot of the seed's registry.
async fn fetch(mut session: Observer, is_stale: bool) -> Result<(Origin, Vec<u8>), Failure> {
    let status = session.status().await?;
    session.send(SessionMessage::BackupRequest { linearizable: !is_stale });
    let mut snapshot = Vec::new();
    let is_complete = |message| match message {
        SessionMessage::Backup(Ok(part)) if part.is_empty() => Some(Ok(())),
        SessionMessage::Backup(Ok(part)) => {
            snapshot.extend_from_slice(&part);
            let is_too_large = snapshot.len() > BACKUP_BYTES_MAX;
            is_too_large.then(|| Err(format!("sent more than {BACKUP_BYTES_MAX} bytes")))
        }
        SessionMessage::Backup(Err(rejection)) => Some(Err(rejection.to_string())),
        _ => None,
    };
    match session.wait_for(REGISTRATION_TIME_MAX.get() + ANSWER_TIME_MAX, is_complete).await {
        Ok(Ok(())) => {}
        Ok(Err(reason)) => return Err(session.failure(&reason)),
        Err(failure) if is_stale => return Err(failure),
        Err(failure) => {
            return Err(Failure::running(format!(
                "{failure}; to save a backup without a quorum, use --stale"
            )));
        }
    }
    let origin = Origin { saved_at: wall(), seed: status.seed, is_stale, version: session.cluster_version() };
    Ok((origin, snapshot))
}

/// Describes the `outcome` for `file`, and the contents of the backup.
fn describe(Backup { origin, registry }: &Backup, file: &Path, outcome: &str) -> String {
    let name = if is_standard_stream(file) { "the backup".to_owned() } else { file.display().to_string() };
    let cluster = registry.cluster().map_or_default(ClusterId::to_hex);
    let freshness = if origin.is_stale { "stale: no quorum confirmed it" } else { "confirmed by a quorum" };
    let seeds: Vec<&str> = registry.seeds().values().map(|seed| seed.address.as_str()).collect();
    let security = if registry.is_secure() { "secure" } else { "insecure" };
    let (tokens, revoked) = registry.token_counts();
    let lease = registry.lease();
    let lease = if lease.is_zero() { "none".to_owned() } else { format!("{lease:?}") };
    let lines = [
        format!("{name} {outcome}"),
        format!("taken at {} from seed {}, {freshness}", origin.saved_at, origin.seed),
        format!("cluster {cluster}, version {}, {security}", registry.version()),
        format!("epoch {}, {} members", registry.epoch(), registry.members().len()),
        format!("seeds {}", seeds.join(", ")),
        format!("tokens {tokens}, of which {revoked} revoked"),
        format!("longest lease {lease}"),
    ];
    lines.join("\n")
}
