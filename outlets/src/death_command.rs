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
use coterie_common::{Ended, Ending, Epoch, MemberId, Tags};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::ask::AskedSeeds;
use crate::deaths::{EndedJson, EvidenceJson};
use crate::handler::start;
use crate::kept_file::replace;
use crate::known::KnownMembers;
use crate::node::AskedNode;

/// How long the command may take: machines that are switched off from afar take half a minute.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Between two tries of what failed. A guess.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How often the seeds are asked for the evidence of a death until it counts as forgotten: one may have heard of the
/// death sooner than another.
const EVIDENCE_TRIES: u32 = 5;

/// Up to where all deaths are dealt with, those of that epoch too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Done {
    cluster: ClusterId,
    epoch: Epoch,
}

/// What is run for each death.
#[derive(Debug)]
pub(crate) struct DeathCommand {
    command: String,
    /// Where it is kept up to where all is done.
    file: Option<PathBuf>,
    done: Option<Done>,
    /// The first epoch that this node knew of. Who never ran the command begins after it.
    first: Option<Epoch>,
}

impl DeathCommand {
    /// With what an earlier process has left in the file. One that cannot be read is not taken for none.
    pub(crate) fn new(command: String, file: Option<PathBuf>) -> Result<Self, String> {
        let done = match file.as_ref().map(std::fs::read_to_string) {
            None => None,
            Some(Ok(text)) => Some(parse(&text).ok_or("it does not say up to where deaths are dealt with")?),
            Some(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => None,
            Some(Err(error)) => return Err(error.to_string()),
        };
        Ok(DeathCommand { command, file, done, first: None })
    }

    /// Follows `known` for as long as somebody tells of it.
    pub(crate) async fn follow(
        mut self,
        (guard, node): (Guard, Arc<dyn AskedNode>),
        mut known: watch::Receiver<KnownMembers>,
    ) {
        let (mut said, mut told) = (String::new(), None);
        loop {
            let latest = known.borrow_and_update().clone();
            let epoch = latest.view().epoch;
            let dealt_with = match (epoch, &mut self.done) {
                (Epoch(0), _) => Ok(()),
                // The seeds are not asked for each join.
                (_, Some(done)) if !latest.may_have_died_since(told) => {
                    done.epoch = done.epoch.max(epoch);
                    Ok(())
                }
                _ => self.deal_with(AskedSeeds { guard: &guard, node: &*node }, epoch).await,
            };
            match dealt_with {
                Ok(()) => {
                    told = Some(latest.newest());
                    said.clear();
                    if known.changed().await.is_err() {
                        return;
                    }
                }
                Err(_) if known.has_changed().is_err() => return,
                Err(why) => {
                    if said != why {
                        tracing::warn!(
                            "--on-death {}: {why}; it is tried again, and later deaths wait",
                            self.command
                        );
                        said = why;
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Runs the command for each death up to that epoch, the first first.
    async fn deal_with(&mut self, seeds: AskedSeeds<'_>, epoch: Epoch) -> Result<(), String> {
        let first = *self.first.get_or_insert(epoch);
        let cluster = seeds.cluster().await.map_err(|problem| problem.1)?;
        let before = match self.done.filter(|done| done.cluster == cluster) {
            Some(done) => done.epoch,
            None => first,
        };
        let past = seeds.past().await.map_err(|problem| problem.1)?;
        if past.first().is_none_or(|latest| latest.epoch < epoch) {
            return Err(format!("the seed that answers has not heard of epoch {epoch} yet"));
        }
        if past.last().is_some_and(|oldest| oldest.epoch > before) {
            tracing::warn!("--on-death: the seeds have forgotten who died soon after epoch {before}");
        }
        for then in past.into_iter().rev().filter(|then| then.epoch > before) {
            let deaths = then.ended.into_iter().filter(|(life, _)| matches!(life.how, Ending::Died(_)));
            let deaths: Vec<(Ended, Tags)> = deaths.collect();
            for (life, tags) in &deaths {
                let told = describe(cluster, *life, tags.clone(), evidence(seeds, life.id).await?)?;
                start(&self.command, &told, TIME_MAX).map_err(|error| error.to_string())?.await?;
            }
            // Only when all of them are: several may have died in one epoch.
            if !deaths.is_empty() {
                self.write(Done { cluster, epoch: then.epoch })?;
            }
        }
        let done = Done { cluster, epoch: epoch.max(before) };
        if self.done.is_none_or(|done| done.cluster != cluster) {
            self.write(done)?;
        }
        // Not in the file: without deaths it would be written for each join.
        self.done = Some(done);
        Ok(())
    }

    fn write(&mut self, done: Done) -> Result<(), String> {
        if let Some(file) = &self.file {
            let text = format!("{:032x} {}\n", u128::from_be_bytes(done.cluster.0), done.epoch);
            replace(file, &text).map_err(|error| format!("{}: {error}", file.display()))?;
        }
        self.done = Some(done);
        Ok(())
    }
}

fn parse(text: &str) -> Option<Done> {
    let (cluster, epoch) = text.trim().split_once(' ')?;
    let cluster = ClusterId(u128::from_str_radix(cluster, 16).ok()?.to_be_bytes());
    Some(Done { cluster, epoch: Epoch(epoch.parse().ok()?) })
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
