//! A shard group or an election that loses its last candidate stays visible if that candidate has failed, and disappears if
//! it has ended on purpose.

use std::collections::BTreeMap;

use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::message::OwnAction;
use coterie_common::{Instant, Timestamp};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Payload};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::sent_actions::SentActions;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct StoppedWork {
    sent: SentActions,
    /// The groups with a candidate, each with whether the entry being committed would end it by a failure.
    groups: BTreeMap<String, bool>,
    /// The same for the elections.
    elections: BTreeMap<String, bool>,
}

impl StoppedWork {
    /// Returns whether `body` ends the candidacy or campaign with `number` by a failure, if it ends it at all.
    fn is_failure(&self, body: &Body, number: u64) -> bool {
        let Body::Own(request) = body else { return true };
        match self.sent.original(&request.action) {
            OwnAction::FailedCampaigns { failed, .. } => failed.contains(&number),
            OwnAction::Record(RecordUpdate { record: Record::FailingShardGroups(record), .. }) => {
                record.failed.contains(&number)
            }
            _ => false,
        }
    }
}

fn check(what: &str, name: &str, has_failed: bool, is_visible: bool) -> Result<(), String> {
    match (has_failed, is_visible) {
        (true, false) => Err(format!("{what} {name} has vanished with its failed candidate")),
        (false, true) => Err(format!("{what} {name} shows an outage, but has ended on purpose")),
        _ => Ok(()),
    }
}

impl Invariant for StoppedWork {
    fn name(&self) -> &'static str {
        "stopped_work"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.sent.observe(observed);
        let registry = truth.registry();
        match *observed {
            Observed::Committing { payload: Payload::Entry(Entry { body, .. }), .. } => {
                let groups = truth.shard_groups().iter().filter(|(_, group)| !group.candidates.is_empty());
                self.groups = groups
                    .map(|(name, group)| {
                        (name.clone(), group.candidates.iter().any(|it| self.is_failure(body, it.id.number)))
                    })
                    .collect();
                self.elections = (registry.campaigns().iter())
                    .map(|(name, queue)| {
                        (name.clone(), queue.iter().any(|it| self.is_failure(body, it.number)))
                    })
                    .collect();
            }
            Observed::Committed { .. } => {
                for (name, has_failed) in std::mem::take(&mut self.groups) {
                    let group = truth.shard_groups().get(&name);
                    if group.is_none_or(|group| group.candidates.is_empty()) {
                        check("shard group", &name, has_failed, group.is_some())?;
                    }
                }
                for (name, has_failed) in std::mem::take(&mut self.elections) {
                    if !registry.campaigns().contains_key(&name) {
                        check(
                            "election",
                            &name,
                            has_failed,
                            registry.stopped_elections(Timestamp::default()).any(|it| *it == name),
                        )?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
