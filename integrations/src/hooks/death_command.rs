//! The `--on-death` hook, which runs a command for each death, typically to fence the dead member.
//!
//! The hook reads deaths from the seeds' history, so a slow or disconnected node misses none. A checkpoint file
//! covers a restart. If the node cannot write that file, it reports that and continues to run the command.
//!
//! Delivery is at least once: a repeated death has the same cluster, epoch and incarnation. A failed command is
//! retried, and later deaths wait.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::net::Authenticator;
use coterie_common::net::departures::Departures;
use coterie_common::net::platform::{PRIVATE_MODE, limit_mode};
use coterie_common::net::storage_watch::STORAGE_CHECK_INTERVAL;
use coterie_common::wire::message::ClusterId;
use coterie_common::{Backoff, Ended, Epoch, MemberId, Tags};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::hooks::command::RunningHooks;
use crate::hooks::death_checkpoint::Checkpoint;
use crate::hooks::health::{Hook, HookHealth};
use crate::http::deaths::{EndedJson, EvidenceJson, is_death};
use crate::http::seed_client::{Consistency, SeedClient};
use crate::known::KnownMembers;
use crate::node::NodeApi;

/// The timeout for the command. Powering off a machine remotely can take half a minute.
const TIME_MAX: Duration = Duration::from_secs(60);

/// The pause before a retry. The value is an estimate.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How long the reads of a peer must keep failing before it reports that. After a pause that has outlasted its sessions, a
/// peer on a busy host needs seconds to reconnect and rejoin.
const REPORT_FAILED_READS_AFTER: Duration = Duration::from_secs(10);

/// The longest pause before another write of a checkpoint that has failed.
const SAVE_RETRY_MAX: Duration = Duration::from_secs(30);

/// The number of requests for a death's evidence before it counts as forgotten. The queried seed may be lagging.
const EVIDENCE_TRIES: u32 = 5;

/// The `--on-death` command and its progress.
#[derive(Debug)]
pub(crate) struct DeathCommand {
    command: String,
    /// The checkpoint file.
    file: Option<PathBuf>,
    /// The position up to which all deaths are handled.
    done: Option<Checkpoint>,
    /// The result of the last write of the file.
    saved: Result<(), String>,
    /// The node has seen that no member died between `done` and this epoch.
    quiet_through: Epoch,
    /// The first epoch that this node saw. Without a checkpoint, the hook starts after it.
    first: Option<Epoch>,
    /// Whether the error that is still to be reported comes from the command, and not from a read.
    has_command_failed: bool,
}

impl DeathCommand {
    /// Creates the hook and loads its checkpoint from `file`. A file that exists but cannot be read is an error.
    pub(crate) fn new(command: String, file: Option<PathBuf>) -> Result<Self, String> {
        let mut hook = DeathCommand {
            command,
            file: None,
            done: None,
            saved: Ok(()),
            quiet_through: Epoch(0),
            first: None,
            has_command_failed: false,
        };
        file.map_or(Ok(()), |file| hook.use_file(file)).map(|()| hook)
    }

    /// Loads the checkpoint from `file` and keeps it there, unless the hook has a file already.
    pub(crate) fn use_file(&mut self, file: PathBuf) -> Result<(), String> {
        if self.file.is_none() {
            self.done = Checkpoint::read(&file)?;
            limit_mode(&file, PRIVATE_MODE);
            self.file = Some(file);
        }
        Ok(())
    }

    /// Runs the command for each death, until the sender of `known` is dropped.
    pub(crate) async fn follow(
        mut self,
        auth: Authenticator,
        node: Arc<dyn NodeApi>,
        mut known: watch::Receiver<KnownMembers>,
        health: Arc<HookHealth>,
    ) {
        let hook = Hook::new("--on-death", &self.command);
        let (mut seen, mut save_retries) = (None, Backoff::new(RETRY_AFTER, SAVE_RETRY_MAX));
        let (clock, mut failing_since) = (Clock::start(), None);
        loop {
            let latest = known.borrow_and_update().without_saved();
            // Fencing must not wait for the members to rejoin.
            let epoch = latest.withheld().unwrap_or(latest.view().epoch);
            let result = if epoch == Epoch(0) {
                Ok(())
            } else if self.done.is_some() && !latest.may_have_died_since(seen) {
                // No member died, so there is no need to query the seeds.
                self.quiet_through = epoch;
                Ok(())
            } else {
                self.handle_deaths(SeedClient { auth: &auth, node: &*node }, epoch, &health.commands).await
            };
            self.repair_file();
            health.record(&Hook::new("--on-death-file", ""), &self.saved);
            let result = result.map_err(|reason| format!("{reason}; later deaths stay queued"));
            // A removed peer whose token has expired may not read until it has rejoined. That is no failure of the hook.
            // The peer may learn of its removal only after the failed read, so the report waits for further failures.
            let has_read_failed = result.is_err() && !std::mem::take(&mut self.has_command_failed);
            let own = node.member_address().filter(|_| has_read_failed && latest.view().epoch != Epoch(0));
            failing_since = own.map(|_| failing_since.unwrap_or_else(|| clock.now()));
            if own.is_none() {
                health.record(&hook, &result);
            }
            if result.is_ok() {
                seen = Some(latest.cursor());
                tokio::select! {
                    changed = known.changed() => if changed.is_err() { return },
                    () = self.until_repair_is_due(&mut save_retries) => {}
                }
            } else if known.has_changed().is_err() {
                return;
            } else {
                sleep(RETRY_AFTER).await;
                if failing_since.is_some_and(|since| clock.now().since(since) >= REPORT_FAILED_READS_AFTER)
                    && let Some(own) = own.and_then(|address| latest.view().at(address))
                    && known.borrow().view().get(own.id).is_some()
                {
                    health.record(&hook, &result);
                }
            }
        }
    }

    /// Runs the command for each death that is not handled yet, oldest first. `epoch` is that of the node's view.
    async fn handle_deaths(
        &mut self,
        seeds: SeedClient<'_>,
        epoch: Epoch,
        commands: &RunningHooks,
    ) -> Result<(), String> {
        self.first.get_or_insert(epoch);
        let mut record = seeds.departures(Consistency::Local).await.map_err(|problem| problem.1)?;
        if self.done.is_some_and(|done| done.cluster == record.cluster && !done.is_in(&record)) {
            // The seed may only be lagging.
            record = seeds.departures(Consistency::Linearizable).await.map_err(|problem| problem.1)?;
        }
        if record.epoch() < epoch {
            return Err(format!("the queried seed has not reached epoch {epoch}"));
        }
        let before = self.resume_in(&record, epoch);
        if record.has_gap_after(before.max(self.quiet_through)) {
            tracing::warn!(
                "--on-death: deaths after epoch {before} may be skipped, because the seeds' history no longer \
                 reaches back that far"
            );
        }
        for past in record.past.iter().filter(|past| past.epoch > before) {
            let deaths: Vec<_> = past.ended.iter().filter(|(tombstone, _)| is_death(tombstone)).collect();
            for (tombstone, tags) in &deaths {
                let input =
                    describe(record.cluster, *tombstone, tags.clone(), evidence(seeds, tombstone.id).await?)?;
                let result = commands.run(&self.command, &input, TIME_MAX).await;
                self.has_command_failed = result.is_err();
                result?;
            }
            // Write the checkpoint only after the whole epoch, because an epoch may contain several deaths.
            if !deaths.is_empty() {
                self.write(Checkpoint::at(&record, past.epoch));
            }
        }
        // Advance in memory only. An epoch without deaths does not need a disk write.
        self.done = Some(Checkpoint::at(&record, record.epoch()));
        Ok(())
    }

    /// Returns the epoch of `record` up to which all deaths are handled. Moves the checkpoint if it belongs to another
    /// cluster or to a history that a restore has discarded.
    fn resume_in(&mut self, record: &Departures, view_epoch: Epoch) -> Epoch {
        let before = match self.done {
            Some(done) if done.cluster == record.cluster && done.is_in(record) => return done.epoch,
            Some(done) if done.cluster == record.cluster => {
                let fork = done.fork_in(record).unwrap_or(view_epoch);
                tracing::warn!(
                    "--on-death: the seeds were restored from a copy older than epoch {}; continuing after epoch {fork}",
                    done.epoch
                );
                fork
            }
            // In another cluster the command starts with the first epoch that this node saw.
            _ => self.first.unwrap_or(view_epoch).min(view_epoch),
        };
        self.quiet_through = before;
        self.write(Checkpoint::at(record, before));
        before
    }

    /// Whether the checkpoint's file is gone. A restarted node would then skip the deaths of its downtime.
    fn is_file_lost(&self) -> bool {
        self.done.is_some() && self.file.as_ref().is_some_and(|file| !file.exists())
    }

    async fn until_repair_is_due(&self, retries: &mut Backoff) {
        if self.saved.is_err() {
            return sleep(retries.next_delay()).await;
        }
        retries.reset();
        while !self.is_file_lost() {
            sleep(STORAGE_CHECK_INTERVAL).await;
        }
    }

    /// Writes the file again if it is gone, or if the last write has failed.
    fn repair_file(&mut self) {
        let is_lost = self.is_file_lost();
        let Some(done) = self.done.filter(|_| is_lost || self.saved.is_err()) else { return };
        self.write(done);
        if is_lost && self.saved.is_ok() {
            tracing::warn!("--on-death-file was gone, so this node has written it again");
        }
    }

    fn write(&mut self, done: Checkpoint) {
        self.saved = self.file.as_ref().map_or(Ok(()), |file| done.write(file));
        self.done = Some(done);
    }
}

/// Fetches the evidence for a death. Returns `None` if the seeds no longer have it.
async fn evidence(seeds: SeedClient<'_>, dead: MemberId) -> Result<Option<EvidenceJson>, String> {
    for _ in 0..EVIDENCE_TRIES {
        if let Some((evidence, circumstances)) = seeds.evidence(dead).await.map_err(|problem| problem.1)? {
            return Ok(Some(EvidenceJson::new(evidence, circumstances, Vec::new())));
        }
        sleep(RETRY_AFTER).await;
    }
    Ok(None)
}

/// Builds the command's input: the death as in `/v1/deaths`, plus `cluster` and `evidence`.
fn describe(
    cluster: ClusterId,
    tombstone: Ended,
    tags: Tags,
    evidence: Option<EvidenceJson>,
) -> Result<Value, String> {
    let as_value = || {
        let mut input = serde_json::to_value(EndedJson::new(tombstone, tags))?;
        input["cluster"] = cluster.to_string().into();
        input["evidence"] = serde_json::to_value(evidence)?;
        Ok(input)
    };
    as_value().map_err(|error: serde_json::Error| error.to_string())
}
