//! One candidacy of this peer: its number at the seeds, and the shards that it holds under that number.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::state::program::Participant;
use coterie_common::state::record::{Topic, TopicState};
use coterie_common::state::shard_group::{Candidacy, CandidateId, check_group};
use coterie_common::{Backoff, Epoch, EventLine, Instant, MemberId, RejectReason, Rejection};

use crate::core::context::Context;
use crate::core::effect::{CandidacyEvent, CandidacyId, Effect, LossReason, Participation};
use crate::core::inherited::{Inherited, Kept};
use crate::core::pauses::{Attempt, Pauses};

/// The initial and maximum delay before a refused candidacy is submitted again.
const REFUSAL_RETRY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

/// The least time between two `SHARD_FAILING` lines of a candidacy. Thousands of shards can fail together.
const FAILING_LOG_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) struct OwnCandidacy {
    id: CandidacyId,
    topic: Topic,
    shards: u32,
    program: Option<Participation>,
    /// Whether the seeds have accepted it under any number.
    has_joined: bool,
    /// Whether the application has withdrawn it.
    is_ending: bool,
    /// `None` until it can be submitted, and after an interruption or a hand-over.
    submitted: Option<Submission>,
    /// The shards whose work keeps failing. The counts outlast a number.
    pauses: Pauses<u32>,
    /// The work from its acceptance on, until its end is counted. The first grant starts the work again.
    attempt: Option<Attempt>,
    /// When the next failing shard may be logged.
    next_log_at: Instant,
    /// The last refusal, until the seeds accept the candidacy again.
    refusal: Option<Refusal>,
}

/// A refusal whose cause can pass.
#[derive(Clone, Debug)]
struct Refusal {
    detail: String,
    backoff: Backoff,
    /// `None` once the delay is over.
    retry_at: Option<Instant>,
}

/// A shard that the application holds.
#[derive(Clone, Copy, Debug)]
struct Held {
    token: u64,
    attempt: Attempt,
}

/// The state of a candidacy under one number.
#[derive(Clone, Debug, Default)]
struct Submission {
    number: u64,
    /// The sequence number of the first update that lists this number.
    listed_from: u64,
    is_withdrawing: bool,
    /// Whether the hand-over is due to a failure.
    has_failed: bool,
    /// The epoch of the topic when it was last compared with the maps below. It is 0 if they must be compared again.
    followed: Epoch,
    held: BTreeMap<u32, Held>,
    /// The token with which each shard was last granted during its pause.
    held_back: BTreeMap<u32, u64>,
    /// The held shards whose release is requested, each with the time of the request.
    requested: BTreeMap<u32, Instant>,
    /// The same requests, oldest first. Every step reads the oldest, and there can be thousands.
    requests_by_age: BTreeSet<(Instant, u32)>,
    /// The released shards that the topic still assigns to this number, each with its token.
    released: BTreeMap<u32, u64>,
    /// Those of them that the application has released without a request, and with the report of a failure.
    failed: BTreeSet<u32>,
    /// Whether releases of this candidacy took the last room in the last update, so that others may wait.
    has_filled_update: bool,
    /// Whether this peer's predecessor has submitted it.
    is_inherited: bool,
}

/// The result of comparing a candidacy with its group's topic.
pub(super) enum TableOutcome {
    Consistent,
    /// The candidacy must send its releases, or the shards that it declines. The latter is due when a pause has ended
    /// early, or the seeds have granted a paused shard. They accept a decline only from the owner.
    RecordChanged,
    /// The seeds have ended the candidacy, because they no longer assign it a shard that it holds.
    Dispossessed,
}

impl OwnCandidacy {
    pub(crate) fn new(id: CandidacyId, topic: Topic, shards: u32, program: Option<Participation>) -> Self {
        OwnCandidacy {
            id,
            topic,
            shards,
            program,
            has_joined: false,
            is_ending: false,
            submitted: None,
            pauses: Pauses::default(),
            attempt: None,
            next_log_at: Instant::START,
            refusal: None,
        }
    }

    pub(super) fn check(&self) -> Result<(), Rejection> {
        check_group(&self.topic.name, self.shards)
    }

    pub(super) fn participant(&self) -> Option<&Participant> {
        self.program.as_ref().map(|it| &it.participant)
    }

    /// Takes the number of its program's inherited candidacy, and releases the shards on which the program no longer works.
    /// Returns when the predecessor's renewals end, if there is such a candidacy.
    pub(super) fn reclaim(&mut self, inherited: &mut Inherited) -> Result<Option<Instant>, Rejection> {
        let Some(program) = &self.program else { return Ok(None) };
        let Some(Kept { work, until }) = inherited.take(&self.topic.name, self.shards, program)? else {
            return Ok(None);
        };
        let (number, is_withdrawing, released) =
            (work.number, work.is_withdrawing, work.holdings.into_iter().collect());
        self.submitted = Some(Submission {
            number,
            is_withdrawing,
            released,
            is_inherited: true,
            ..Submission::default()
        });
        Ok(Some(until))
    }

    /// Holds the shards that a successful [`reclaim`](Self::reclaim) has found, and on which the program still works.
    pub(super) fn announce_reclaimed(&mut self, cx: &mut Context, member: MemberId) {
        let (Some(program), Some(submission)) = (&mut self.program, &mut self.submitted) else { return };
        let shards = std::mem::take(&mut program.running);
        for &(shard, token) in &shards {
            submission.released.remove(&shard);
            submission.held.insert(shard, Held { token, attempt: Attempt::at(cx.now) });
        }
        if !shards.is_empty() {
            cx.emit(Effect::Candidacy(self.id, CandidacyEvent::Reclaimed { member, shards }));
        }
        self.announce_join(cx);
    }

    pub(super) fn topic(&self) -> &Topic {
        &self.topic
    }

    pub(super) fn number(&self) -> Option<u64> {
        self.submitted.as_ref().map(|it| it.number)
    }

    /// Returns whether the update with `sequence` lists the current number.
    pub(super) fn is_listed_in(&self, sequence: u64) -> bool {
        self.submitted.as_ref().is_some_and(|it| it.listed_from <= sequence)
    }

    pub(super) fn has_joined(&self) -> bool {
        self.has_joined
    }

    pub(super) fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// Returns whether the current number is handing its shards over, and not because of a failure.
    pub(super) fn is_ending_on_purpose(&self) -> bool {
        self.submitted.as_ref().is_some_and(|it| it.is_withdrawing && !it.has_failed)
    }

    /// Returns whether the candidacy needs a new number, and waits for no retry.
    pub(super) fn wants_number(&self) -> bool {
        self.submitted.is_none() && !self.is_ending && self.retry_at().is_none()
    }

    /// Returns the paused shards, in ascending order.
    pub(super) fn declined(&self) -> impl Iterator<Item = u32> {
        self.pauses.paused().copied()
    }

    pub(super) fn is_declining(&self) -> bool {
        self.pauses.paused().len() > 0
    }

    /// Returns whether the record releases a shard whose work has failed.
    pub(super) fn releases_failed_work(&self) -> bool {
        self.submitted.as_ref().is_some_and(|it| !it.failed.is_empty())
    }

    /// Returns the seeds' reason while the candidacy retries after a refusal.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.refusal.as_ref().map(|refusal| refusal.detail.as_str())
    }

    fn retry_at(&self) -> Option<Instant> {
        self.refusal.as_ref()?.retry_at
    }

    /// Returns when `poll_pauses` next has work to do.
    pub(super) fn pause_deadline(&self) -> Instant {
        self.pauses.deadline().min(self.retry_at().unwrap_or(Instant::NEVER))
    }

    /// Returns the number of shards that the application holds.
    pub(super) fn held(&self) -> usize {
        self.submitted.as_ref().map_or(0, |it| it.held.len())
    }

    pub(super) fn holds(&self, shard: u32, token: u64) -> bool {
        self.submitted.as_ref().is_some_and(|it| it.held.get(&shard).is_some_and(|held| held.token == token))
    }

    /// Returns whether the application holds a shard whose release is requested.
    pub(super) fn has_requests(&self) -> bool {
        self.submitted.as_ref().is_some_and(|it| !it.requested.is_empty())
    }

    /// Returns a shard that the application has kept for at least `time` since the request to release it.
    pub(super) fn requested_for(&self, now: Instant, time: Duration) -> Option<u32> {
        let &(at, shard) = self.submitted.as_ref()?.requests_by_age.first()?;
        (now.since(at) >= time).then_some(shard)
    }

    pub(super) fn end(&mut self) {
        self.is_ending = true;
    }

    /// Ends the candidacy as a failure, unless the application has withdrawn it or its hand-over has begun.
    pub(super) fn fail(&mut self) {
        if let Some(submission) = self.submitted.as_mut().filter(|it| !it.is_withdrawing) {
            submission.has_failed = true;
        }
        self.end();
    }

    pub(super) fn submit(&mut self, number: u64, listed_from: u64) {
        self.submitted = Some(Submission { number, listed_from, ..Submission::default() });
    }

    /// Returns the candidacy's work and whether it has failed, once, after the application has ended the candidacy.
    pub(super) fn take_ended_attempt(&mut self) -> Option<(Attempt, bool)> {
        let attempt = self.attempt.take_if(|_| self.is_ending)?;
        Some((attempt, self.submitted.as_ref().is_some_and(|it| it.has_failed)))
    }

    /// Records that the application starts its work on a shard only now.
    pub(super) fn handle_taken(&mut self, now: Instant, shard: u32, token: u64) {
        let held = self.submitted.as_mut().and_then(|it| it.held.get_mut(&shard));
        if let Some(held) = held.filter(|held| held.token == token) {
            held.attempt.started_at = now;
        }
    }

    /// Gives up a shard, and returns whether it was held under that token.
    pub(super) fn release(&mut self, cx: &mut Context, shard: u32, token: u64, has_failed: bool) -> bool {
        let is_held = self.holds(shard, token);
        let Some(submission) = self.submitted.as_mut().filter(|_| is_held) else { return false };
        let Some(Held { attempt, .. }) = submission.held.remove(&shard) else { return false };
        submission.released.insert(shard, token);
        if let Some(requested_at) = submission.requested.remove(&shard) {
            submission.requests_by_age.remove(&(requested_at, shard));
            self.pauses.handle_uncounted_end(&shard, attempt, cx.now);
            return true;
        }
        let pause = if has_failed {
            submission.failed.insert(shard);
            self.pauses.count_failure(shard, attempt, cx.now)
        } else {
            self.pauses.count_release(shard, attempt, cx.now)
        };
        if let Some(pause) = pause
            && cx.now >= self.next_log_at
        {
            self.next_log_at = cx.now + FAILING_LOG_INTERVAL;
            let line = self.line("SHARD_FAILING", self.pauses.paused().len()).with("shard", u64::from(shard));
            cx.log(line.with("pause_ms", pause.as_millis() as u64));
        }
        true
    }

    /// Ends the pauses and the delay of a retry that are over. Returns whether the current number declines fewer shards.
    pub(super) fn poll_pauses(&mut self, now: Instant) -> bool {
        if let Some(refusal) = &mut self.refusal {
            refusal.retry_at.take_if(|at| now >= *at);
        }
        let has_ended = self.pauses.poll(now);
        let Some(submission) = self.submitted.as_mut().filter(|_| has_ended) else { return false };
        submission.followed = Epoch(0);
        true
    }

    /// Ends the current number and schedules another, if the seeds have accepted an earlier one and the cause of their
    /// `rejection` can pass. Returns whether it has done so.
    pub(super) fn retry_later(&mut self, cx: &mut Context, rejection: &Rejection) -> bool {
        let can_pass = matches!(rejection.reason, RejectReason::Superseded | RejectReason::Limit);
        if !can_pass || !self.has_joined || self.held() > 0 {
            return false;
        }
        let mut backoff = if let Some(earlier) = self.refusal.take() {
            earlier.backoff
        } else {
            let (group, detail) = (&self.topic.name, &rejection.detail);
            cx.warn(format!("candidacy in shard group {group} refused, retrying: {detail}"));
            Backoff::new(REFUSAL_RETRY.0, REFUSAL_RETRY.1)
        };
        let retry_at = Some(cx.now + backoff.next_delay());
        self.refusal = Some(Refusal { detail: rejection.detail.clone(), backoff, retry_at });
        self.submitted = None;
        true
    }

    /// Ends the current number, and returns the shards that are lost with their tokens.
    pub(super) fn interrupt(&mut self, cx: &mut Context, reason: LossReason) -> BTreeMap<u32, u64> {
        let held = self.submitted.take().map_or_default(|it| it.held);
        if !held.is_empty() {
            cx.log(self.line("SHARDS_LOST", held.len()).show("reason", reason));
            cx.emit(Effect::Candidacy(self.id, CandidacyEvent::Lost(reason)));
        }
        for (shard, Held { attempt, .. }) in &held {
            self.pauses.handle_uncounted_end(shard, *attempt, cx.now);
        }
        held.into_iter().map(|(shard, held)| (shard, held.token)).collect()
    }

    /// Handles the commit of an update in which the seeds have not refused this candidacy.
    pub(super) fn handle_committed(&mut self, cx: &mut Context, sequence: u64) {
        if self.is_listed_in(sequence) {
            self.announce_join(cx);
        }
    }

    fn announce_join(&mut self, cx: &mut Context) {
        self.refusal = None;
        if !std::mem::replace(&mut self.has_joined, true) {
            self.attempt = Some(Attempt::at(cx.now));
            cx.emit(Effect::Candidacy(self.id, CandidacyEvent::Joined));
        }
    }

    /// Starts a hand-over of all shards if it is due, and returns whether it has.
    ///
    /// A hand-over that has begun completes, because the seeds never take back a request.
    pub(super) fn poll_hand_over(&mut self, cx: &mut Context, hands_over: bool) -> bool {
        let Some(submission) = &mut self.submitted else { return false };
        let begins =
            (hands_over || self.is_ending) && !std::mem::replace(&mut submission.is_withdrawing, true);
        if begins {
            submission.has_failed |= self.pauses.paused().len() > 0;
            // The shards that are held back go at once.
            submission.followed = Epoch(0);
            let all = submission.held.keys().copied().collect();
            self.request_release(cx, all);
        }
        begins
    }

    /// Ends the current number if its hand-over is complete. Returns that number, and whether it has failed.
    pub(super) fn finish_hand_over(&mut self) -> Option<(u64, bool)> {
        let submission = self.submitted.take_if(|it| it.is_withdrawing && it.held.is_empty())?;
        Some((submission.number, submission.has_failed))
    }

    fn request_release(&mut self, cx: &mut Context, mut shards: Vec<u32>) {
        let Some(Submission { requested, requests_by_age, .. }) = &mut self.submitted else { return };
        shards.retain(|shard| !requested.contains_key(shard));
        requested.extend(shards.iter().map(|shard| (*shard, cx.now)));
        requests_by_age.extend(shards.iter().map(|shard| (cx.now, *shard)));
        if !shards.is_empty() {
            cx.log(self.line("SHARDS_RELEASING", shards.len()));
            cx.emit(Effect::Candidacy(self.id, CandidacyEvent::ReleaseRequested(shards)));
        }
    }

    /// Passes the new grants and requests of the group's topic to the application.
    pub(super) fn follow(&mut self, cx: &mut Context, me: MemberId, state: &TopicState) -> TableOutcome {
        let (Some(submission), Some(table)) = (&mut self.submitted, state.shard_table()) else {
            return TableOutcome::Consistent;
        };
        // An earlier state names the predecessor of a reclaimed shard.
        let is_earlier = submission.is_inherited && state.epoch.0 < me.incarnation.0;
        if is_earlier || std::mem::replace(&mut submission.followed, state.epoch) == state.epoch {
            return TableOutcome::Consistent;
        }
        let own = CandidateId { member: me, number: submission.number };
        let is_assigned = |shard: u32, token: u64| {
            table.owner(shard).is_some_and(|it| it.candidate == own && it.token == token)
        };
        if !submission.held.iter().all(|(shard, held)| is_assigned(*shard, held.token)) {
            return TableOutcome::Dispossessed;
        }
        let completed =
            submission.released.extract_if(.., |shard, token| !is_assigned(*shard, *token)).count();
        let mut has_releases = completed > 0 && submission.has_filled_update;
        submission.failed.retain(|shard| submission.released.contains_key(shard));
        let mut are_declines_due = self.pauses.end_slow_pauses(|shard, _| {
            !submission.released.contains_key(shard)
                && table.owner(*shard).is_none_or(|it| it.candidate == own)
        });
        let (mut granted, mut requested) = (Vec::new(), Vec::new());
        for (shard, owner) in table.owners().filter(|(_, owner)| owner.candidate == own) {
            if submission.held.contains_key(&shard) {
                requested.extend(owner.is_release_requested.then_some(shard));
            } else if !submission.released.contains_key(&shard) {
                if owner.is_release_requested || submission.is_withdrawing {
                    // A shard that must go again at once starts no work.
                    submission.released.insert(shard, owner.token);
                    has_releases = true;
                } else if self.pauses.is_paused(&shard) {
                    are_declines_due |= submission.held_back.insert(shard, owner.token) != Some(owner.token);
                } else {
                    submission.held.insert(shard, Held { token: owner.token, attempt: Attempt::at(cx.now) });
                    granted.push((shard, owner.token));
                }
            }
        }
        if let Some(token) = granted.iter().map(|(_, token)| *token).min() {
            self.announce_join(cx);
            if let Some(attempt) = self.attempt.as_mut().filter(|it| it.first_token.is_none()) {
                (attempt.started_at, attempt.first_token) = (cx.now, Some(token));
            }
            let line = self.line("SHARDS_GRANTED", granted.len()).with("held", self.held());
            let event = CandidacyEvent::Granted { member: me, shards: granted };
            cx.emit(Effect::Candidacy(self.id, event));
            cx.log(line);
        }
        self.request_release(cx, requested);
        if has_releases || are_declines_due { TableOutcome::RecordChanged } else { TableOutcome::Consistent }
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
