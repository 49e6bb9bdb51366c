//! The command-line options of `coterie up`, and their validation.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coterie_common::Role;
use coterie_common::net::Failure;
use coterie_common::net::options::parse_duration;

use coterie_local_cluster::{Directory, Layout, TimesArgs};
use coterie_peer::tokio_shell::ShardGroupArg;

/// The default numbers of seeds and peers in a new cluster.
const SEEDS: u16 = 3;
const PEERS: u16 = 6;

/// The defaults of a peer without keys. The table and the prompt's `send` need them in a secure cluster too.
const DEMO_OPTIONS: [&str; 3] = ["--messages=10", "--log-events=all", "--broadcast-stdin"];

/// Command-line options of `coterie up`.
#[derive(Args, Clone, Debug)]
pub struct UpArgs {
    /// Number of seeds, 1 to 9 [default: 3, or as many as the resumed cluster has; 1 with a command]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9), value_name = "N", help_heading = "Demo")]
    pub(super) seeds: Option<u16>,
    /// Number of peers, 0 to 200 [default: 6, or as many as the resumed cluster has; 1 with a command]
    #[arg(long, value_parser = clap::value_parser!(u16).range(0..=200), value_name = "N", help_heading = "Demo")]
    pub(super) peers: Option<u16>,
    /// Directory for the seed list, event logs, sockets and data [default: coterie-run; a temporary one with a command]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    pub(super) dir: Option<PathBuf>,
    /// Give the nodes consecutive ports from this one, seeds first [default: any free ports]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..), help_heading = "Network")]
    pub(super) base_port: Option<u16>,
    /// Stop the cluster and exit after this time, such as 30s [default: run until interrupted]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration, help_heading = "Demo")]
    pub(super) limit: Option<Duration>,
    /// Kill a random peer after this time, such as 5s, and print a timeline of the detection
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = "Demo")]
    pub(super) kill_after: Option<Duration>,
    /// Make every peer campaign in this election, and show its leader
    ///
    /// At the prompt, `leader` then names the election's leader, as in `kill leader`. --kill-after kills the leader
    /// in place of a random peer.
    #[arg(long, value_name = "NAME", value_parser = crate::elections::parse_name, help_heading = "Demo")]
    pub(super) election: Option<String>,
    /// Make every peer a candidate in this shard group, and show how its shards move [example: jobs:12]
    #[arg(long, value_name = "NAME:COUNT", help_heading = "Demo")]
    pub(super) shard_group: Option<ShardGroupArg>,
    #[command(flatten)]
    pub(super) times: TimesArgs,
    /// Create a secure cluster, with TLS, signed votes and a join token
    ///
    /// The keys and tokens are written to --dir. This option has no effect on a resumed cluster; add --fresh to
    /// replace an insecure one.
    #[arg(long, help_heading = "Security")]
    pub(super) secure: bool,
    /// Delete the cluster in --dir, including its logs and data, and create a new one
    #[arg(long, help_heading = "Storage")]
    pub(super) fresh: bool,
    /// Run this command against a new cluster, stop the cluster, and exit with the command's status
    ///
    /// The command gets the first peer's socket in COTERIE_SOCKET, and the seed list in COTERIE_CONFIG. With --secure, it
    /// gets the join token in COTERIE_TOKEN_FILE.
    #[arg(last = true, value_name = "COMMAND", conflicts_with_all = ["limit", "kill_after"])]
    #[allow(clippy::doc_markdown, reason = "this is help text")]
    pub(super) command: Vec<OsString>,
}

impl UpArgs {
    /// Returns the numbers of seeds and peers for a new cluster.
    pub(super) fn counts(&self) -> (u16, u16) {
        let (seeds, peers) = if self.command.is_empty() { (SEEDS, PEERS) } else { (1, 1) };
        (self.seeds.unwrap_or(seeds), self.peers.unwrap_or(peers))
    }

    /// Returns the directory of a cluster that stays.
    pub(super) fn dir(&self) -> &Path {
        self.dir.as_deref().unwrap_or(Path::new("coterie-run"))
    }

    /// Returns the layout of the cluster.
    pub(super) fn layout(&self, has_sockets: bool) -> io::Result<Layout> {
        let (seeds, peers) = self.counts();
        // Short epochs are easier to follow. An application's tests need fencing tokens that rise from run to run.
        let first_epoch = self.command.is_empty().then(|| "--first-epoch=0".to_owned());
        Ok(Layout {
            base_port: self.base_port,
            seed_args: self.times.for_seeds().into_iter().chain(first_epoch).collect(),
            peer_args: self.for_peers(),
            secure: self.secure,
            is_demo: true,
            has_sockets,
            // A command needs its cluster until it has stopped.
            is_detached: !self.command.is_empty(),
            ..Layout::for_current_exe(usize::from(seeds), usize::from(peers))?
        })
    }

    /// Rejects contradictory options, before `coterie up` creates any file.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let count = self.counts().0 + self.counts().1;
        if let Some(base) = self.base_port.filter(|base| base.checked_add(count - 1).is_none()) {
            return Err(Failure::usage(format!(
                "--base-port {base}: {count} consecutive ports would exceed 65535; use a lower port"
            )));
        }
        self.check_peer_count(self.counts().1.into())?;
        match (self.limit, self.kill_after) {
            (Some(limit), Some(at)) if at >= limit => {
                Err(Failure::usage(format!("--kill-after {at:?} must be shorter than --for {limit:?}")))
            }
            _ => Ok(()),
        }
    }

    /// Rejects options that contradict the cluster in `directory`. A resumed cluster keeps its nodes and ports.
    pub(super) fn check_against(&self, directory: &Directory) -> Result<(), Failure> {
        let Some(first) = directory.nodes().first() else { return Ok(()) };
        let count = |role| directory.nodes().iter().filter(|node| node.role() == role).count();
        for (option, requested, existing) in [
            ("--seeds", self.seeds, count(Role::Seed)),
            ("--peers", self.peers, count(Role::Peer)),
            ("--base-port", self.base_port, usize::from(first.address.port())),
        ] {
            if let Some(requested) = requested.filter(|requested| usize::from(*requested) != existing) {
                let path = directory.path().display();
                return Err(Failure::usage(format!(
                    "{option} {requested}: the cluster in {path} has {existing} instead; omit the option, or add --fresh to \
                     delete that cluster"
                )));
            }
        }
        self.check_peer_count(count(Role::Peer))
    }

    fn check_peer_count(&self, peers: usize) -> Result<(), Failure> {
        match peers {
            0 if !self.command.is_empty() => Err(Failure::usage("a command needs at least one peer")),
            0 if self.kill_after.is_some() => Err(Failure::usage("--kill-after needs at least one peer")),
            0 if self.election.is_some() => Err(Failure::usage("--election needs at least one peer")),
            0 if self.shard_group.is_some() => Err(Failure::usage("--shard-group needs at least one peer")),
            _ => Ok(()),
        }
    }

    /// Returns the options that every peer gets.
    fn for_peers(&self) -> Vec<String> {
        let campaign = self.election.iter().flat_map(|name| ["--campaign".to_owned(), name.clone()]);
        let group = self.shard_group.iter().flat_map(|group| ["--shard-group".to_owned(), group.to_string()]);
        let demo: &[&str] = if self.command.is_empty() { &DEMO_OPTIONS } else { &["--messages=0"] };
        let demo = demo.iter().map(ToString::to_string);
        self.times.for_peers().into_iter().chain(demo).chain(campaign).chain(group).collect()
    }
}
