//! The state of the simulated applications in shard groups: their workers, their shards and their watches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::Instant;
use coterie_common::state::record::TopicState;
use coterie_peer::core::CandidacyId;

use crate::plan::fault::Worker;

/// Shards of one candidacy that an application releases together.
#[derive(Clone, Debug)]
pub(super) struct Release {
    pub(super) peer: usize,
    /// The start number of the process that got the shards.
    pub(super) start: u64,
    pub(super) id: CandidacyId,
    /// The shards, each with its token.
    pub(super) shards: Vec<(u32, u64)>,
}

/// A candidacy that has not reached a final state.
#[derive(Debug)]
pub(super) struct Candidacy {
    pub(super) peer: usize,
    pub(super) worker: Worker,
    /// The shards that the worker has not begun to release, each with its token.
    pub(super) kept: BTreeMap<u32, u64>,
}

#[derive(Debug)]
struct Task {
    peer: usize,
    worker: Worker,
    /// The present candidacy, or `None` while the task is idle.
    candidacy: Option<CandidacyId>,
}

/// The workers and watches of all peers. Both outlive the process of their peer.
#[derive(Debug, Default)]
pub(super) struct Workers {
    /// The tasks, oldest first.
    tasks: Vec<Task>,
    open: BTreeMap<CandidacyId, Candidacy>,
    last_id: u64,
    /// The peers for which a retry after a rejection is scheduled.
    retrying: BTreeSet<usize>,
    /// The releases that wait for the end of fault injection.
    hanging: Vec<Release>,
    /// The peers whose work fails, each with the mask of the shards and the end of the failure.
    failing: BTreeMap<usize, (u32, Instant)>,
    /// Until when the candidacies of each peer fail.
    pub(super) crashing: BTreeMap<usize, Instant>,
    /// The releases so far.
    completed: Vec<Release>,
    /// The last state that each peer's application has seen of each group that it watches.
    watches: BTreeMap<(usize, usize), Option<Arc<TopicState>>>,
}

impl Workers {
    /// Returns whether a retry must be scheduled for `peer`. One retry serves all its workers, so that retries do not
    /// multiply.
    pub(super) fn begin_retry(&mut self, peer: usize) -> bool {
        self.retrying.insert(peer)
    }

    pub(super) fn end_retry(&mut self, peer: usize) {
        self.retrying.remove(&peer);
    }

    pub(super) fn add_task(&mut self, peer: usize, worker: Worker) {
        self.tasks.push(Task { peer, worker, candidacy: None });
    }

    /// Ends the oldest task of `peer` in `group`, and returns its candidacy if it has one.
    pub(super) fn end_task(&mut self, peer: usize, group: usize) -> Option<CandidacyId> {
        let oldest = self.tasks.iter().position(|task| (task.peer, task.worker.group) == (peer, group))?;
        self.tasks.remove(oldest).candidacy
    }

    /// Gives each idle task of `peer` a new candidacy, and returns those.
    pub(super) fn start_candidacies(&mut self, peer: usize) -> Vec<(CandidacyId, Worker)> {
        let mut started = Vec::new();
        for task in self.tasks.iter_mut().filter(|task| task.peer == peer && task.candidacy.is_none()) {
            self.last_id += 1;
            let id = CandidacyId(self.last_id);
            task.candidacy = Some(id);
            self.open.insert(id, Candidacy { peer, worker: task.worker, kept: BTreeMap::new() });
            started.push((id, task.worker));
        }
        started
    }

    /// Records that a candidacy has reached a final state, which leaves its task idle.
    pub(super) fn end_candidacy(&mut self, id: CandidacyId) {
        self.open.remove(&id);
        for task in &mut self.tasks {
            task.candidacy.take_if(|candidacy| *candidacy == id);
        }
    }

    pub(super) fn candidacy(&mut self, id: CandidacyId) -> Option<&mut Candidacy> {
        self.open.get_mut(&id)
    }

    pub(super) fn open_candidacies(&self, peer: usize) -> Vec<CandidacyId> {
        self.open.iter().filter(|(_, it)| it.peer == peer).map(|(id, _)| *id).collect()
    }

    /// Returns a shard that `peer` keeps, with its candidacy and its token.
    pub(super) fn first_shard(&self, peer: usize) -> Option<(CandidacyId, u32, u64)> {
        let mut own = self.open.iter().filter(|(_, it)| it.peer == peer);
        own.find_map(|(id, it)| it.kept.first_key_value().map(|(shard, token)| (*id, *shard, *token)))
    }

    pub(super) fn set_failing(&mut self, peer: usize, mask: u32, until: Instant) {
        self.failing.insert(peer, (mask, until));
    }

    /// Removes and returns the shards of a candidacy whose work fails at `now`.
    pub(super) fn take_failing(&mut self, id: CandidacyId, now: Instant) -> Vec<(u32, u64)> {
        let Some(Candidacy { peer, kept, .. }) = self.open.get_mut(&id) else { return Vec::new() };
        let mask = self.failing.get(peer).filter(|(_, until)| now < *until).map_or(0, |(mask, _)| *mask);
        kept.extract_if(.., |shard, _| mask >> (shard % u32::BITS) & 1 == 1).collect()
    }

    pub(super) fn hang(&mut self, release: Release) {
        self.hanging.push(release);
    }

    pub(super) fn take_hanging(&mut self) -> Vec<Release> {
        std::mem::take(&mut self.hanging)
    }

    pub(super) fn record_release(&mut self, release: Release) {
        self.completed.push(release);
    }

    pub(super) fn releases_of(&self, peer: usize) -> Vec<Release> {
        self.completed.iter().filter(|release| release.peer == peer).cloned().collect()
    }

    // ---- watches ----

    /// Starts a watch, and returns whether it is new.
    pub(super) fn watch(&mut self, peer: usize, group: usize) -> bool {
        self.watches.insert((peer, group), None).is_none()
    }

    /// Ends a watch, and returns whether it existed.
    pub(super) fn unwatch(&mut self, peer: usize, group: usize) -> bool {
        self.watches.remove(&(peer, group)).is_some()
    }

    /// Returns the groups that `peer` watches, each with the last state that it has seen.
    pub(super) fn watches_of(
        &mut self,
        peer: usize,
    ) -> impl Iterator<Item = (usize, &mut Option<Arc<TopicState>>)> {
        self.watches.range_mut((peer, 0)..(peer + 1, 0)).map(|((_, group), seen)| (*group, seen))
    }
}
