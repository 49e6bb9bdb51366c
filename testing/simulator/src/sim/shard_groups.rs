//! Runs the applications that use shard groups, and reports what they do to the invariants.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::state::record::Topic;
use coterie_peer::core::{CandidacyEvent, CandidacyId, CandidacyRequest, Input, LossReason};

use super::Simulation;
use super::phases::RunPhase;
use super::programs::{CLAIM_AGAIN_AFTER, WorkId};
use super::queue::SimEvent;
use super::workers::Release;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::plan::fault::Worker;
use crate::plan::injected_bug::InjectedBug;

/// How long a leave waits for the releases. It is shorter than the default, so that it ends within a run.
pub(super) const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(4);

/// The pause between a rejection and the next candidacy.
const AFTER_REJECTION: Duration = Duration::from_secs(1);

/// The time by which a pause of its process delays a due release, repeatedly.
const WHILE_PAUSED: Duration = Duration::from_millis(100);

/// The time from the start of work that fails to the release of its shard.
const UNTIL_FAILURE: Duration = Duration::from_millis(20);

fn group_name(group: usize) -> String {
    format!("g{group}")
}

impl Simulation {
    fn request(&mut self, index: usize, id: CandidacyId, request: CandidacyRequest) {
        self.step_peer(index, self.peers[index].start, Input::Candidacy(id, request));
    }

    /// Starts the workers and watches of a new process.
    pub(super) fn start_shard_groups(&mut self, index: usize) {
        let watched: Vec<usize> = self.workers.watches_of(index).map(|(group, _)| group).collect();
        watched.into_iter().for_each(|group| self.send_watch(index, group, true));
        self.start_candidacies(index);
    }

    // ---- candidacies ----

    pub(super) fn add_worker(&mut self, index: usize, worker: Worker) {
        self.workers.add_task(index, worker);
        self.start_candidacies(index);
    }

    pub(super) fn retry_candidacies(&mut self, index: usize) {
        self.workers.end_retry(index);
        self.start_candidacies(index);
    }

    /// Makes the idle workers of a peer join their groups.
    pub(super) fn start_candidacies(&mut self, index: usize) {
        if !self.has_process(Host::Peer(index)) {
            return;
        }
        for (id, Worker { group, shards, .. }) in self.workers.start_candidacies(index) {
            // A stopping peer can exit in the step of an earlier request, which has ended this one too.
            if !self.has_process(Host::Peer(index)) {
                break;
            }
            let group = group_name(group);
            self.observe(&Observed::JoiningGroup { peer: self.peers[index].address, id, group: &group });
            let program = self.start_program(index, WorkId::Candidacy(id), &group);
            self.request(index, id, CandidacyRequest::Join { group, shards, program });
        }
    }

    pub(super) fn withdraw(&mut self, index: usize, group: usize) {
        let Some(id) = self.workers.end_task(index, group) else { return };
        self.observe(&Observed::Withdrawing { id });
        self.request(index, id, CandidacyRequest::Withdraw);
    }

    /// Makes the candidacies of a peer fail, for `time` or until fault injection ends.
    pub(super) fn fail_workers(&mut self, index: usize, time: Duration) {
        self.workers.crashing.insert(index, self.now + time);
        self.workers.open_candidacies(index).into_iter().for_each(|id| self.fail_candidacy(index, id));
    }

    pub(super) fn fail_candidacy(&mut self, index: usize, id: CandidacyId) {
        if matches!(self.phase, RunPhase::Chaos) && self.workers.candidacy(id).is_some() {
            self.tally.marks.hit("candidacies_failed");
            self.observe(&Observed::Withdrawing { id });
            self.request(index, id, CandidacyRequest::Fail);
        }
    }

    /// Lets a worker react to a change of its candidacy. While faults are injected, it joins again after a rejection.
    pub(super) fn note_candidacy(&mut self, index: usize, id: CandidacyId, mut event: CandidacyEvent) {
        self.tamper_with_candidacy(id, &mut event);
        self.observe(&Observed::CandidacyChanged { id, event: &event });
        let (work, mut claims_again) = (WorkId::Candidacy(id), false);
        match &event {
            CandidacyEvent::Granted { shards, .. } => self.clients.record_work(work, shards),
            CandidacyEvent::Rejected(rejection) => claims_again = self.reject_program(work, rejection),
            CandidacyEvent::Withdrawn | CandidacyEvent::Stopped => self.end_program(work),
            CandidacyEvent::Lost(_) => self.clients.record_loss(work),
            CandidacyEvent::Joined
            | CandidacyEvent::Reclaimed { .. }
            | CandidacyEvent::ReleaseRequested(_) => {}
        }
        let Some(candidacy) = self.workers.candidacy(id) else { return };
        let marks = &mut self.tally.marks;
        match event {
            CandidacyEvent::Joined => {
                if self.workers.crashing.get(&index).is_some_and(|until| self.now < *until) {
                    self.after(UNTIL_FAILURE, SimEvent::CandidacyFails(index, id));
                }
            }
            CandidacyEvent::Granted { shards, .. } => {
                marks.hit("shards_granted");
                candidacy.kept.extend(shards);
                self.release_failing(index, id);
            }
            CandidacyEvent::Reclaimed { shards, .. } => {
                marks.hit("shards_reclaimed");
                candidacy.kept.extend(shards);
            }
            CandidacyEvent::ReleaseRequested(shards) => {
                marks.hit("shards_requested");
                let shards = shards.iter().filter_map(|shard| candidacy.kept.remove_entry(shard)).collect();
                let worker = candidacy.worker;
                self.begin_release(index, id, worker, shards, InjectedBug::ReleasesBeforeStopping);
            }
            CandidacyEvent::Lost(reason) => {
                marks.hit(&format!("shards_lost_{reason}"));
                let shards = std::mem::take(&mut candidacy.kept).into_iter().collect();
                let worker = candidacy.worker;
                self.begin_release(index, id, worker, shards, InjectedBug::LossesIgnoreDeadline);
            }
            CandidacyEvent::Withdrawn => {
                marks.hit("candidacies_withdrawn");
                self.workers.end_candidacy(id);
                if self.workers.crashing.contains_key(&index) && self.workers.begin_retry(index) {
                    self.after(UNTIL_FAILURE, SimEvent::CandidaciesDue(index));
                }
            }
            CandidacyEvent::Stopped => self.workers.end_candidacy(id),
            CandidacyEvent::Rejected(_) => {
                marks.hit("candidacies_rejected");
                self.workers.end_candidacy(id);
                if (claims_again || matches!(self.phase, RunPhase::Chaos)) && self.workers.begin_retry(index)
                {
                    self.after(
                        if claims_again { CLAIM_AGAIN_AFTER } else { AFTER_REJECTION },
                        SimEvent::CandidaciesDue(index),
                    );
                }
            }
        }
    }

    /// Ends the candidacies of a peer whose process has ended.
    pub(super) fn end_candidacies(&mut self, index: usize) {
        for id in self.workers.open_candidacies(index) {
            self.workers.end_candidacy(id);
            for event in [CandidacyEvent::Lost(LossReason::Left), CandidacyEvent::Stopped] {
                self.observe(&Observed::CandidacyChanged { id, event: &event });
            }
        }
    }

    // ---- releases ----

    /// Schedules the release of `shards` in two batches. If `early` is injected, the core gets the release at once.
    fn begin_release(
        &mut self,
        peer: usize,
        id: CandidacyId,
        worker: Worker,
        mut shards: Vec<(u32, u64)>,
        early: InjectedBug,
    ) {
        let start = self.peers[peer].start;
        if self.plan.injected_bug == Some(early) {
            let input = Input::Candidacy(id, CandidacyRequest::Release(shards.clone()));
            self.after(Duration::ZERO, SimEvent::Peer(peer, start, input));
        }
        let release = |shards| Release { peer, start, id, shards };
        if worker.hangs
            && matches!(self.phase, RunPhase::Chaos)
            && let Some(last) = shards.pop()
        {
            self.tally.marks.hit("releases_hanging");
            self.workers.hang(release(vec![last]));
        }
        let later = shards.split_off(shards.len() / 2);
        for (delay, shards) in [(worker.release_delay / 2, shards), (worker.release_delay, later)] {
            if !shards.is_empty() {
                self.after(delay, SimEvent::ReleaseDue(release(shards)));
            }
        }
    }

    /// Stops the work on some shards and releases them, as soon as their process runs.
    pub(super) fn release(&mut self, release: Release) {
        let Release { peer, start, id, ref shards } = release;
        let process = &self.peers[peer];
        if process.start != start || process.core.is_none() {
            return;
        }
        if process.is_paused {
            return self.after(WHILE_PAUSED, SimEvent::ReleaseDue(release));
        }
        self.observe(&Observed::ShardsReleased { id, shards });
        self.stop_work(WorkId::Candidacy(id), Some(shards));
        self.request(peer, id, CandidacyRequest::Release(shards.clone()));
        self.workers.record_release(release);
    }

    pub(super) fn end_hanging_releases(&mut self) {
        self.workers.take_hanging().into_iter().for_each(|release| self.release(release));
    }

    /// Releases one shard of a peer without a request.
    pub(super) fn drop_shard(&mut self, peer: usize) {
        let Some((id, shard, token)) = self.workers.first_shard(peer) else { return };
        if let Some(candidacy) = self.workers.candidacy(id) {
            candidacy.kept.remove(&shard);
        }
        self.tally.marks.hit("shards_dropped");
        self.release(Release { peer, start: self.peers[peer].start, id, shards: vec![(shard, token)] });
    }

    /// Makes the work of a peer fail on the shards in `mask`, for `time` or until fault injection ends.
    pub(super) fn fail_work(&mut self, peer: usize, mask: u32, time: Duration) {
        self.workers.set_failing(peer, mask, self.now + time);
        self.workers.open_candidacies(peer).into_iter().for_each(|id| self.release_failing(peer, id));
    }

    fn release_failing(&mut self, peer: usize, id: CandidacyId) {
        if !matches!(self.phase, RunPhase::Chaos) {
            return;
        }
        let shards = self.workers.take_failing(id, self.now);
        if !shards.is_empty() {
            self.tally.marks.hit("work_failed");
            let release = Release { peer, start: self.peers[peer].start, id, shards };
            self.after(UNTIL_FAILURE, SimEvent::ReleaseDue(release));
        }
    }

    /// Sends the earlier releases of a peer's process again.
    pub(super) fn repeat_releases(&mut self, peer: usize) {
        for Release { start, id, mut shards, .. } in self.workers.releases_of(peer) {
            // After a restore of all seeds, the worker may have the shard again under the same token.
            if let Some(candidacy) = self.workers.candidacy(id) {
                shards.retain(|(shard, token)| candidacy.kept.get(shard) != Some(token));
            }
            self.step_peer(peer, start, Input::Candidacy(id, CandidacyRequest::Release(shards)));
        }
    }

    /// Reports the lease of one shard as expired, if the peer has a lease.
    pub(super) fn expire_shard_lease(&mut self, peer: usize) {
        if let Some((id, shard, token)) = self.workers.first_shard(peer) {
            self.request(peer, id, CandidacyRequest::LeaseExpired { shard, token });
        }
    }

    // ---- watches ----

    pub(super) fn watch_group(&mut self, index: usize, group: usize) {
        if self.workers.watch(index, group) {
            self.send_watch(index, group, true);
        }
    }

    pub(super) fn unwatch_group(&mut self, index: usize, group: usize) {
        if self.workers.unwatch(index, group) {
            self.send_watch(index, group, false);
        }
    }

    fn send_watch(&mut self, index: usize, group: usize, is_watching: bool) {
        if !self.has_process(Host::Peer(index)) {
            return;
        }
        let group = group_name(group);
        self.observe(&Observed::Watching { peer: self.peers[index].address, group: &group, is_watching });
        let topic = Topic::shard_group(group);
        let input = if is_watching { Input::Subscribe(topic) } else { Input::Unsubscribe(topic) };
        self.step_peer(index, self.peers[index].start, input);
    }

    /// Reports the watched groups of a peer that have changed.
    pub(super) fn poll_watches(&mut self, index: usize) {
        let Some(core) = &self.peers[index].core else { return };
        for (group, seen) in self.workers.watches_of(index) {
            let topic = Topic::shard_group(group_name(group));
            if let Some(state) = core.topic(&topic)
                && seen.as_ref().is_none_or(|seen| !Arc::ptr_eq(seen, state))
            {
                let observed = Observed::OwnersChanged { peer: core.address(), group: &topic.name, state };
                self.checker.observe(self.now, &observed);
                *seen = Some(Arc::clone(state));
            }
        }
    }

    // ---- injected bugs ----

    fn tamper_with_candidacy(&mut self, id: CandidacyId, event: &mut CandidacyEvent) {
        if let (Some(InjectedBug::RebalancesReleaseAll), CandidacyEvent::ReleaseRequested(shards)) =
            (self.plan.injected_bug, event)
        {
            shards.extend(self.workers.candidacy(id).iter().flat_map(|it| it.kept.keys()));
        }
    }
}
