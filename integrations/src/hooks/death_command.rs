//! The operator's command for each death: it makes sure that the dead do nothing any more.
//!
//! The seeds remember deaths, and are asked for them, so none is missed for want of attention. Where a file keeps up to
//! where they were dealt with, none is missed over a restart either. One may come twice, with the same cluster, epoch
//! and incarnation. A command that fails is run again, and the next death waits.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::message::ClusterId;
use coterie_common::net::Guard;
use coterie_common::net::departures::Departures;
use coterie_common::{Ended, Ending, Epoch, MemberId, Tags};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::hooks::command::start;
use crate::hooks::death_checkpoint::Checkpoint;
use crate::hooks::health::HookHealth;
use crate::http::deaths::{EndedJson, EvidenceJson};
use crate::http::seed_client::AskedSeeds;
use crate::known::KnownMembers;
use crate::node::AskedNode;

/// How long the command may take: machines that are switched off from afar take half a minute.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Between two tries of what failed. A guess.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How often the seeds are asked for the evidence of a death until it counts as forgotten: one may have heard of the
/// death sooner than another.
const EVIDENCE_TRIES: u32 = 5;

/// What is run for each death.
#[derive(Debug)]
pub(crate) struct DeathCommand {
    command: String,
    /// Where it is kept up to where all is done.
    file: Option<PathBuf>,
    done: Option<Checkpoint>,
    /// The node has seen that nobody died between `done` and this epoch.
    quiet_through: Epoch,
    /// The first epoch that this node knew of. Who never ran the command begins after it.
    first: Option<Epoch>,
}

impl DeathCommand {
    /// With what an earlier process has left in the file. One that cannot be read is not taken for none.
    pub(crate) fn new(command: String, file: Option<PathBuf>) -> Result<Self, String> {
        let done = file.as_deref().map(Checkpoint::read).transpose()?.flatten();
        Ok(DeathCommand { command, file, done, quiet_through: Epoch(0), first: None })
    }

    /// Follows `known` for as long as somebody tells of it.
    pub(crate) async fn follow(
        mut self,
        (guard, node): (Guard, Arc<dyn AskedNode>),
        mut known: watch::Receiver<KnownMembers>,
        health: Arc<HookHealth>,
    ) {
        let hook = format!("--on-death {}", self.command);
        let mut told = None;
        loop {
            let latest = known.borrow_and_update().clone();
            let epoch = latest.view().epoch;
            let result = if epoch == Epoch(0) {
                Ok(())
            } else if self.done.is_some() && !latest.may_have_died_since(told) {
                // The seeds are not asked for each join.
                self.quiet_through = epoch;
                Ok(())
            } else {
                self.deal_with(AskedSeeds { guard: &guard, node: &*node }, epoch).await
            };
            let result = result.map_err(|why| format!("{why}; later deaths stay queued"));
            health.record(&hook, &result);
            if result.is_ok() {
                told = Some(latest.newest());
                if known.changed().await.is_err() {
                    return;
                }
            } else if known.has_changed().is_err() {
                return;
            } else {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    /// Runs the command for each death that is not handled yet, oldest first. `epoch` is that of the node's view.
    async fn deal_with(&mut self, seeds: AskedSeeds<'_>, epoch: Epoch) -> Result<(), String> {
        self.first.get_or_insert(epoch);
        let mut record = seeds.departures(false).await.map_err(|problem| problem.1)?;
        if self.done.is_some_and(|done| done.cluster == record.cluster && !done.is_in(&record)) {
            // The seed may only be lagging.
            record = seeds.departures(true).await.map_err(|problem| problem.1)?;
        }
        if record.epoch() < epoch {
            return Err(format!("the queried seed has not reached epoch {epoch}"));
        }
        let before = self.resume_in(&record, epoch)?;
        if record.has_gap_after(before.max(self.quiet_through)) {
            tracing::warn!(
                "--on-death: deaths after epoch {before} may be skipped, because the seeds' history no longer \
                 reaches back that far"
            );
        }
        for then in record.past.iter().filter(|then| then.epoch > before) {
            let deaths = then.ended.iter().filter(|(life, _)| matches!(life.how, Ending::Died(_)));
            let deaths: Vec<&(Ended, Tags)> = deaths.collect();
            for (life, tags) in &deaths {
                let told = describe(record.cluster, *life, tags.clone(), evidence(seeds, life.id).await?)?;
                start(&self.command, &told, TIME_MAX)
                    .map_err(|error| format!("cannot start sh: {error}"))?
                    .await?;
            }
            // Only when all of them are: several may have died in one epoch.
            if !deaths.is_empty() {
                self.write(Checkpoint::at(&record, then.epoch))?;
            }
        }
        // Not in the file: without deaths it would be written for each join.
        self.done = Some(Checkpoint::at(&record, record.epoch()));
        Ok(())
    }

    /// Returns the epoch of `record` up to which all deaths are handled. Moves the checkpoint if it belongs to another
    /// cluster or to a history that a restore has discarded.
    fn resume_in(&mut self, record: &Departures, view_epoch: Epoch) -> Result<Epoch, String> {
        let before = match self.done {
            Some(done) if done.cluster == record.cluster && done.is_in(record) => return Ok(done.epoch),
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
        self.write(Checkpoint::at(record, before))?;
        Ok(before)
    }

    fn write(&mut self, done: Checkpoint) -> Result<(), String> {
        if let Some(file) = &self.file {
            done.write(file)?;
        }
        self.done = Some(done);
        Ok(())
    }
}

/// How that death was found; none, if the seeds have forgotten it.
async fn evidence(seeds: AskedSeeds<'_>, dead: MemberId) -> Result<Option<EvidenceJson>, String> {
    for _ in 0..EVIDENCE_TRIES {
        if let Some(evidence) = seeds.evidence(dead).await.map_err(|problem| problem.1)? {
            return Ok(Some(EvidenceJson::new(*evidence, Vec::new())));
        }
        sleep(RETRY_AFTER).await;
    }
    Ok(None)
}

/// What `/v1/deaths` tells of it, and how it was found, as one object.
fn describe(
    cluster: ClusterId,
    life: Ended,
    tags: Tags,
    evidence: Option<EvidenceJson>,
) -> Result<Value, String> {
    let as_value = || {
        let mut told = serde_json::to_value(EndedJson::new(life, tags))?;
        told["cluster"] = cluster.to_string().into();
        told["evidence"] = serde_json::to_value(evidence)?;
        Ok(told)
    };
    as_value().map_err(|error: serde_json::Error| error.to_string())
}
