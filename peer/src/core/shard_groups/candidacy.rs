//! One candidacy of this peer: its number at the seeds, and the shards that it holds under that number.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::record::{Topic, TopicState};
use coterie_common::shard_group::{Candidacy, CandidateId};
use coterie_common::{Epoch, EventLine, Instant, MemberId};

use crate::core::context::Context;
use crate::core::effect::{CandidacyEvent, CandidacyId, Effect, LossReason};

#[derive(Clone, Debug)]
pub(super) struct OwnCandidacy {
    id: CandidacyId,
    topic: Topic,
    shards: u32,
    /// Whether the seeds have accepted it under any number.
    has_joined: bool,
    /// Whether the application has withdrawn it.
    is_ending: bool,
    /// `None` until it can be submitted, and after an interruption or a hand-over.
    submitted: Option<Submission>,
}

/// The state of a candidacy under one number.
#[derive(Clone, Debug, Default)]
struct Submission {
    number: u64,
    /// The sequence number of the first update that lists this number.
    listed_from: u64,
    is_withdrawing: bool,
    /// The epoch of the topic when it was last compared with the maps below.
    followed: Epoch,
    /// The shards that the application holds, each with its token.
    held: BTreeMap<u32, u64>,
    /// The held shards whose release is requested, each with the time of the request.
    requested: BTreeMap<u32, Instant>,
    /// The released shards that the topic still assigns to this number, each with its token.
    released: BTreeMap<u32, u64>,
    /// Whether releases of this candidacy took the last room in the last update, so that others may wait.
    has_filled_update: bool,
}

/// The result of comparing a candidacy with its group's topic.
pub(super) enum TableOutcome {
    Consistent,
    /// The candidacy has releases to send.
    RecordChanged,
    /// The seeds have ended the candidacy, because they no longer assign it a shard that it holds.
    Dispossessed,
}

impl OwnCandidacy {
    pub(super) fn new(id: CandidacyId, topic: Topic, shards: u32) -> Self {
        OwnCandidacy { id, topic, shards, has_joined: false, is_ending: false, submitted: None }
    }

    pub(super) fn topic(&self) -> &Topic {
        &self.topic
    }

    pub(super) fn number(&self) -> Option<u64> {
        self.submitted.as_ref().map(|it| it.number)
    }

    pub(super) fn has_joined(&self) -> bool {
        self.has_joined
    }

    pub(super) fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// Returns the number of shards that the application holds.
    pub(super) fn held(&self) -> usize {
        self.submitted.as_ref().map_or(0, |it| it.held.len())
    }

    pub(super) fn holds(&self, shard: u32, token: u64) -> bool {
        self.submitted.as_ref().is_some_and(|it| it.held.get(&shard) == Some(&token))
    }

    /// Returns whether the application holds a shard whose release is requested.
    pub(super) fn has_requests(&self) -> bool {
        self.submitted.as_ref().is_some_and(|it| !it.requested.is_empty())
    }

    /// Returns a shard that the application has kept for at least `time` since the request to release it.
    pub(super) fn requested_for(&self, now: Instant, time: Duration) -> Option<u32> {
        let mut requested = self.submitted.as_ref()?.requested.iter();
        requested.find(|(_, at)| now.since(**at) >= time).map(|(shard, _)| *shard)
    }

    pub(super) fn end(&mut self) {
        self.is_ending = true;
    }

    pub(super) fn submit(&mut self, number: u64, listed_from: u64) {
        self.submitted = Some(Submission { number, listed_from, ..Submission::default() });
    }

    /// Gives up a shard, and returns whether it was held under that token.
    pub(super) fn release(&mut self, shard: u32, token: u64) -> bool {
        let is_held = self.holds(shard, token);
        if let Some(submission) = self.submitted.as_mut().filter(|_| is_held) {
            submission.held.remove(&shard);
            submission.requested.remove(&shard);
            submission.released.insert(shard, token);
        }
        is_held
    }

    /// Ends the current number, and returns the shards that are lost with their tokens.
    pub(super) fn interrupt(&mut self, cx: &mut Context, reason: LossReason) -> BTreeMap<u32, u64> {
        let held = self.submitted.take().map(|it| it.held).unwrap_or_default();
        if !held.is_empty() {
            cx.log(self.line("SHARDS_LOST", held.len()).show("reason", reason));
            cx.emit(Effect::Candidacy(self.id, CandidacyEvent::Lost(reason)));
        }
        held
    }

    /// Handles the commit of an update in which the seeds have not refused this candidacy.
    pub(super) fn handle_committed(&mut self, cx: &mut Context, sequence: u64) {
        if self.submitted.as_ref().is_some_and(|it| it.listed_from <= sequence) {
            self.announce_join(cx);
        }
    }

    fn announce_join(&mut self, cx: &mut Context) {
        if !std::mem::replace(&mut self.has_joined, true) {
            cx.emit(Effect::Candidacy(self.id, CandidacyEvent::Joined));
        }
    }

    /// Starts a hand-over of all shards if it is due, and ends the number after it. Returns whether the record changed.
    ///
    /// A hand-over that has begun completes, because the seeds never take back a request.
    pub(super) fn poll_hand_over(&mut self, cx: &mut Context, hands_over: bool) -> bool {
        let Some(submission) = &mut self.submitted else { return false };
        let begins =
            (hands_over || self.is_ending) && !std::mem::replace(&mut submission.is_withdrawing, true);
        if submission.is_withdrawing && submission.held.is_empty() {
            self.submitted = None;
            return true;
        }
        if begins {
            let all = submission.held.keys().copied().collect();
            self.request_release(cx, all);
        }
        begins
    }

    fn request_release(&mut self, cx: &mut Context, mut shards: Vec<u32>) {
        let Some(Submission { requested, .. }) = &mut self.submitted else { return };
        shards.retain(|shard| !requested.contains_key(shard));
        requested.extend(shards.iter().map(|shard| (*shard, cx.now)));
        if !shards.is_empty() {
            cx.log(self.line("SHARDS_RELEASING", shards.len()));
            cx.emit(Effect::Candidacy(self.id, CandidacyEvent::ReleaseRequested(shards)));
        }
    }

    /// Passes the new grants and requests of the group's topic to the application.
    pub(super) fn follow(
        &mut self,
        cx: &mut Context,
        me: MemberId,
        state: &TopicState,
        has_lease: bool,
    ) -> TableOutcome {
        let (Some(submission), Some(table)) = (&mut self.submitted, state.shard_table()) else {
            return TableOutcome::Consistent;
        };
        if std::mem::replace(&mut submission.followed, state.epoch) == state.epoch {
            return TableOutcome::Consistent;
        }
        let own = CandidateId { member: me, number: submission.number };
        let is_assigned = |shard: u32, token: u64| {
            table.owner(shard).is_some_and(|it| it.candidate == own && it.token == token)
        };
        if !submission.held.iter().all(|(shard, token)| is_assigned(*shard, *token)) {
            return TableOutcome::Dispossessed;
        }
        let completed =
            submission.released.extract_if(.., |shard, token| !is_assigned(*shard, *token)).count();
        let mut has_releases = completed > 0 && submission.has_filled_update;
        let (mut granted, mut requested) = (Vec::new(), Vec::new());
        for (shard, owner) in table.owners().filter(|(_, owner)| owner.candidate == own) {
            if submission.held.contains_key(&shard) {
                requested.extend(owner.is_release_requested.then_some(shard));
            } else if !submission.released.contains_key(&shard) {
                // A shard that must go again at once starts no work.
                let is_passed_on = owner.is_release_requested || submission.is_withdrawing;
                let target = if is_passed_on { &mut submission.released } else { &mut submission.held };
                target.insert(shard, owner.token);
                has_releases |= is_passed_on;
                granted.extend((!is_passed_on).then_some((shard, owner.token)));
            }
        }
        if !granted.is_empty() {
            self.announce_join(cx);
            let line = self.line("SHARDS_GRANTED", granted.len()).with("held", self.held());
            let event = CandidacyEvent::Granted { member: me, needs_lease: has_lease, shards: granted };
            cx.emit(Effect::Candidacy(self.id, event));
            cx.log(line);
        }
        self.request_release(cx, requested);
        if has_releases { TableOutcome::RecordChanged } else { TableOutcome::Consistent }
    }

    /// Returns the candidacy's item of the record, if it is submitted. Its releases use up `room`.
    pub(super) fn list(&mut self, room: &mut usize) -> Option<Candidacy> {
        let submission = self.submitted.as_mut()?;
        let released: Vec<(u32, u64)> =
            submission.released.iter().take(*room).map(|(shard, token)| (*shard, *token)).collect();
        *room -= released.len();
        submission.has_filled_update = *room == 0 && !released.is_empty();
        Some(Candidacy {
            number: submission.number,
            group: self.topic.name.clone(),
            shards: self.shards,
            is_withdrawing: submission.is_withdrawing,
            released,
        })
    }

    fn line(&self, event: &'static str, shards: usize) -> EventLine {
        EventLine::new(event).with("group", self.topic.name.as_str()).with("shards", shards)
    }
}
