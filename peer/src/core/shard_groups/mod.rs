//! This peer's candidacies in shard groups, and the shards that it holds.
//!
//! The peer holds a shard once the group's topic names its member ID and the candidacy's current number as the owner.
//! It holds the shard until the application releases it, or until an *interruption* ends that number. An interrupted
//! candidacy starts again under a new number, so no earlier grant can start work.
//!
//! A candidacy's number is valid only until the lease lapses. The seeds end a candidacy only while its member has no
//! lease, so a stale topic never names a current number wrongly.
//!
//! `lost_work` delays the update that follows a loss. `pauses` decides when the work on a shard is failing. The peer then
//! *declines* the shard, so that the seeds lend it to another candidate, and starts no work on it until the pause ends.
//! If whole candidacies keep failing, the peer delays its new ones in that group while another one works.

mod candidacy;

use std::collections::BTreeMap;

use coterie_common::base::limits::{
    CANDIDACIES_PER_MEMBER_MAX, DECLINED_SHARDS_MAX, RELEASE_WARNING_AFTER, RELEASES_PER_UPDATE_MAX,
};
use coterie_common::health::warnings::{CANDIDACY_REFUSED, RELEASE_HANGS, SHARD_FAILING, WORKER_FAILING};
use coterie_common::history::Claims;
use coterie_common::state::program::Participants;
use coterie_common::state::record::{Record, Refusals};
use coterie_common::state::shard_group::{Candidacy, FailingCandidacies, ShardTable};
use coterie_common::wire::message::OwnAction;
use coterie_common::{EventLine, Instant, MemberId, RejectReason, Rejection};

use crate::core::context::Context;
use crate::core::effect::{CandidacyEvent, CandidacyId, Effect, LossReason};
use crate::core::failed_numbers::FailedNumbers;
use crate::core::inherited::{Inherited, NOT_RECLAIMED};
use crate::core::lost_work::LostWork;
use crate::core::pauses::{Attempt, Pauses};
use crate::core::record_sender::{Contents, RecordSender};
use crate::core::topics::Topics;
use candidacy::TableOutcome;

pub(crate) use candidacy::OwnCandidacy;

/// This peer's part in the shard groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShardGroups {
    candidacies: BTreeMap<CandidacyId, OwnCandidacy>,
    /// The withdrawn candidacies that the seeds may still hold, each with the first update that omits it.
    ending: BTreeMap<CandidacyId, u64>,
    pub(crate) inherited: Inherited,
    /// The groups of the inherited candidacies that no program has reclaimed, until the seeds confirm their end.
    unclaimed: BTreeMap<u64, String>,
    /// Whether the updates name their participants.
    is_describing: bool,
    /// The lost shards and their tokens that the application has not released.
    lost: LostWork<(CandidacyId, u32, u64)>,
    failed: FailedNumbers<CANDIDACIES_PER_MEMBER_MAX>,
    /// The groups whose candidacies keep failing on this peer.
    pauses: Pauses<String>,
    last_number: u64,
    /// The group and the stated cause of each candidacy that is about to end, until the seeds confirm that end.
    claims: BTreeMap<CandidacyId, (String, String)>,
    /// The record is built from the candidacies, so the sender keeps no state.
    pub(crate) sender: RecordSender<()>,
}

impl ShardGroups {
    /// Returns the number of shards that this peer holds in each group in which it is a candidate.
    pub(crate) fn held(&self) -> BTreeMap<String, usize> {
        let mut groups = BTreeMap::new();
        for candidacy in self.candidacies.values() {
            *groups.entry(candidacy.topic().name.clone()).or_default() += candidacy.held();
        }
        groups
    }

    /// Returns whether the application may still work on a shard.
    pub(crate) fn is_working(&self) -> bool {
        self.lost.deadline().is_some()
            || self.inherited.is_working()
            || self.candidacies.values().any(|candidacy| candidacy.held() > 0)
    }

    /// Returns whether a candidacy declines a shard, or the seeds have not confirmed the end of a failed one.
    pub(crate) fn has_failures(&self) -> bool {
        !self.failed.is_empty()
            || self.candidacies.values().any(|it| it.number().is_some() && it.is_declining())
    }

    // ---- the application ----

    /// Starts a candidacy of the member `me`, or rejects it if it is invalid or this peer has too many.
    pub(crate) fn join(
        &mut self,
        cx: &mut Context,
        topics: &mut Topics,
        me: Option<MemberId>,
        id: CandidacyId,
        mut candidacy: OwnCandidacy,
    ) {
        let limit = cx.accepted_candidates(CANDIDACIES_PER_MEMBER_MAX);
        let rejection = match candidacy.check().and_then(|()| self.reclaim(&mut candidacy)) {
            Err(rejection) => rejection,
            Ok(())
                if candidacy.number().is_none()
                    && self.candidacies.len() + self.inherited.iter().len() >= limit =>
            {
                let detail =
                    format!("this member already has the maximum of {limit} candidacies in shard groups");
                Rejection::new(RejectReason::Limit, detail)
            }
            Ok(()) => {
                topics.acquire(candidacy.topic().clone());
                me.into_iter().for_each(|me| candidacy.announce_reclaimed(cx, me));
                return assert!(self.candidacies.insert(id, candidacy).is_none(), "the shell reused {id:?}");
            }
        };
        cx.emit(Effect::Candidacy(id, CandidacyEvent::Rejected(rejection)));
    }

    /// Gives a new candidacy the inherited one of its program, if there is one.
    fn reclaim(&mut self, candidacy: &mut OwnCandidacy) -> Result<(), Rejection> {
        if let Some(until) = candidacy.reclaim(&mut self.inherited)? {
            self.lost.record_inherited_renewal(until);
            self.sender.mark_changed();
        }
        Ok(())
    }

    /// Adopts the candidacies of this peer's predecessor. The programs that have already returned without work get theirs.
    pub(crate) fn inherit(&mut self, inherited: Inherited) {
        self.last_number = self.last_number.max(inherited.last_number());
        self.inherited = inherited;
        let mut candidacies = std::mem::take(&mut self.candidacies);
        candidacies.values_mut().for_each(|candidacy| drop(self.reclaim(candidacy)));
        self.candidacies = candidacies;
    }

    /// Ends the inherited candidacies that no program has reclaimed in time.
    pub(crate) fn poll_inherited(&mut self, now: Instant) {
        for work in self.inherited.take_expired(now) {
            self.sender.mark_changed();
            if !work.holdings.is_empty() {
                self.failed.insert(work.number, self.sender.next_sequence());
                self.unclaimed.insert(work.number, work.name);
            }
        }
    }

    /// Sets whether the updates name their participants.
    pub(crate) fn set_describing(&mut self, is_describing: bool) {
        let begins = !std::mem::replace(&mut self.is_describing, is_describing) && is_describing;
        if begins && self.candidacies.values().any(|it| it.number().is_some()) {
            self.sender.mark_changed();
        }
    }

    pub(crate) fn participants(&self) -> Participants {
        let by_number =
            self.candidacies.values().filter_map(|it| Some((it.number()?, it.participant().cloned())));
        Participants { by_number: by_number.collect(), ..Participants::default() }
    }

    /// Ends a candidacy once the application has released its shards.
    pub(crate) fn withdraw(&mut self, id: CandidacyId) {
        self.candidacies.get_mut(&id).into_iter().for_each(OwnCandidacy::end);
    }

    /// Records why a candidacy is about to end.
    pub(crate) fn explain(&mut self, id: CandidacyId, text: String) {
        if let Some(candidacy) = self.candidacies.get(&id) {
            self.claims.insert(id, (candidacy.topic().name.clone(), text));
        }
    }

    /// Adds those causes to the `claims` of an update, and names the groups in which it releases failed work.
    pub(crate) fn add_claims(&mut self, claims: &mut Claims) {
        self.claims.retain(|id, _| self.candidacies.contains_key(id) || self.ending.contains_key(id));
        self.claims.values().for_each(|(group, text)| claims.set(group, text));
        self.unclaimed.retain(|number, _| self.failed.contains(*number));
        self.unclaimed.values().for_each(|group| claims.set(group, NOT_RECLAIMED));
        for candidacy in self.candidacies.values().filter(|it| it.releases_failed_work()) {
            claims.set(&candidacy.topic().name, Claims::WORK_FAILED);
        }
    }

    /// Ends a candidacy whose work has failed, once the application has released its shards.
    pub(crate) fn fail(&mut self, id: CandidacyId) {
        self.candidacies.get_mut(&id).into_iter().for_each(OwnCandidacy::fail);
    }

    /// Records that the application has taken shards some time after their grants. Each is named with its token.
    pub(crate) fn handle_taken(&mut self, now: Instant, id: CandidacyId, shards: &[(u32, u64)]) {
        let Some(candidacy) = self.candidacies.get_mut(&id) else { return };
        for &(shard, token) in shards {
            candidacy.handle_taken(now, shard, token);
        }
    }

    /// Gives up shards on which the application has stopped working. Each is named with its token.
    pub(crate) fn release(
        &mut self,
        cx: &mut Context,
        id: CandidacyId,
        shards: &[(u32, u64)],
        has_failed: bool,
    ) {
        for &(shard, token) in shards {
            self.lost.handle_stopped(&(id, shard, token));
            if self.candidacies.get_mut(&id).is_some_and(|it| it.release(cx, shard, token, has_failed)) {
                self.sender.mark_changed();
            }
        }
        // No further release is expected, so waiting for the update in flight would only add a commit to the move.
        if self.candidacies.get(&id).is_some_and(|it| !it.has_requests()) {
            self.sender.expedite();
        }
    }

    /// Interrupts the candidacies if the application still holds the shard whose lease it has found expired.
    pub(crate) fn handle_lease_expired(&mut self, cx: &mut Context, id: CandidacyId, shard: u32, token: u64) {
        if self.candidacies.get(&id).is_some_and(|candidacy| candidacy.holds(shard, token)) {
            self.interrupt(cx, LossReason::LeaseLapsed);
        }
    }

    // ---- the seeds ----

    /// Handles the commit of the update with `sequence`.
    pub(crate) fn handle_committed(
        &mut self,
        cx: &mut Context,
        topics: &mut Topics,
        sequence: u64,
        refused: Refusals,
    ) {
        if !self.sender.confirm(cx.now, sequence) {
            return;
        }
        self.failed.confirm(sequence);
        for (number, rejection) in refused {
            let is_named = |candidacy: &OwnCandidacy| candidacy.number() == Some(number);
            if self.candidacies.values_mut().any(|it| is_named(it) && it.retry_later(cx, &rejection)) {
                self.sender.mark_changed();
            } else if rejection.reason != RejectReason::Ended {
                self.reject(cx, topics, &rejection, is_named);
            } else if self.candidacies.values().any(is_named) {
                self.interrupt(cx, LossReason::LeaseLapsed);
            }
        }
        self.candidacies.values_mut().for_each(|candidacy| candidacy.handle_committed(cx, sequence));
        self.finish_ending(cx, sequence);
    }

    /// Handles the rejection of the update with `sequence`. It ends the joins and the withdrawals in that update.
    pub(crate) fn handle_rejected(
        &mut self,
        cx: &mut Context,
        topics: &mut Topics,
        sequence: u64,
        rejection: &Rejection,
    ) {
        if self.sender.handle_rejected(cx.now, sequence, rejection) {
            self.reject(cx, topics, rejection, |it| !it.has_joined() && it.is_listed_in(sequence));
            self.finish_ending(cx, sequence);
        }
    }

    fn reject(
        &mut self,
        cx: &mut Context,
        topics: &mut Topics,
        rejection: &Rejection,
        is_rejected: impl Fn(&OwnCandidacy) -> bool,
    ) {
        for (id, candidacy) in self.candidacies.extract_if(.., |_, it| it.held() == 0 && is_rejected(it)) {
            if candidacy.has_joined() {
                cx.warn(format!("this peer is no longer a candidate in a shard group: {}", rejection.detail));
            }
            if candidacy.number().is_some() {
                self.sender.mark_changed();
            }
            topics.release(candidacy.topic());
            cx.emit(Effect::Candidacy(id, CandidacyEvent::Rejected(rejection.clone())));
        }
    }

    fn finish_ending(&mut self, cx: &mut Context, sequence: u64) {
        for (id, _) in self.ending.extract_if(.., |_, omitted_from| *omitted_from <= sequence) {
            cx.emit(Effect::Candidacy(id, CandidacyEvent::Withdrawn));
        }
    }

    // ---- interruptions ----

    /// Loses every shard, and withdraws the candidacies until they can be submitted again.
    pub(crate) fn interrupt(&mut self, cx: &mut Context, reason: LossReason) {
        self.inherited.forbid_claims();
        for (id, candidacy) in self.candidacies.iter_mut().filter(|(_, it)| it.number().is_some()) {
            self.sender.mark_changed();
            if let Some(number) = candidacy.number().filter(|_| !candidacy.is_ending_on_purpose()) {
                self.failed.insert(number, self.sender.next_sequence());
            }
            for (shard, token) in candidacy.interrupt(cx, reason) {
                self.lost.handle_lost(cx.now, (*id, shard, token));
            }
        }
    }

    /// Interrupts the candidacies after the seeds have dropped this peer's record, so that no update is needed.
    pub(crate) fn handle_removed(&mut self, cx: &mut Context, reason: LossReason) {
        self.interrupt(cx, reason);
        self.sender.handle_removed();
        self.failed.confirm(u64::MAX);
        self.finish_ending(cx, u64::MAX);
    }

    /// Ends every candidacy for good, because this peer leaves or exits.
    pub(crate) fn stop(&mut self, cx: &mut Context, topics: &mut Topics) {
        self.interrupt(cx, LossReason::Left);
        self.sender.handle_removed();
        self.failed.confirm(u64::MAX);
        let candidacies = std::mem::take(&mut self.candidacies);
        candidacies.values().for_each(|candidacy| topics.release(candidacy.topic()));
        for id in std::mem::take(&mut self.ending).into_keys().chain(candidacies.into_keys()) {
            cx.emit(Effect::Candidacy(id, CandidacyEvent::Stopped));
        }
    }

    // ---- time ----

    /// Records the end of the lease that the shell publishes, or that there is none. A lease that begins or ends
    /// interrupts the candidacies.
    pub(crate) fn poll_lease(&mut self, cx: &mut Context, until: Option<Instant>) {
        if self.lost.record_lease(cx.now, until) {
            self.interrupt(cx, LossReason::LeaseLapsed);
        }
    }

    /// Follows the groups' topics, and submits or withdraws the candidacies. `me` is this peer's ID while it is a member.
    /// If `hands_over`, the peer gives up its shards and takes no others.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context,
        topics: &mut Topics,
        me: Option<MemberId>,
        hands_over: bool,
    ) {
        let has_lease = self.lost.has_lease();
        self.pauses.poll(cx.now);
        let mut is_dispossessed = false;
        let listed = self.candidacies.values().filter(|it| it.number().is_some()).count()
            + self.inherited.iter().len();
        let mut room = cx.listed_candidates(CANDIDACIES_PER_MEMBER_MAX).saturating_sub(listed);
        for candidacy in self.candidacies.values_mut() {
            let mut is_changed = candidacy.poll_hand_over(cx, hands_over);
            count_end(cx, &mut self.pauses, candidacy);
            if let Some((number, has_failed)) = candidacy.finish_hand_over() {
                (is_changed, room) = (true, room + 1);
                if has_failed && me.is_some() {
                    self.failed.insert(number, self.sender.next_sequence());
                    self.pauses.handle_handed_over(&candidacy.topic().name, cx.now);
                }
            }
            is_changed |= candidacy.poll_pauses(cx.now);
            let Some(me) = me else { continue };
            match topics.state(candidacy.topic()).map(|state| candidacy.follow(cx, me, state)) {
                Some(TableOutcome::Dispossessed) => is_dispossessed = true,
                Some(TableOutcome::RecordChanged) => is_changed = true,
                Some(TableOutcome::Consistent) | None => {}
            }
            let may_submit = !hands_over && has_lease && topics.state(candidacy.topic()).is_some();
            let table = topics.state(candidacy.topic()).and_then(|state| state.shard_table());
            if let Some(table) = table {
                let group = &candidacy.topic().name;
                self.pauses
                    .end_slow_pauses(|paused, attempt| paused == group && !has_steady_owner(table, attempt));
            }
            let is_delayed = || {
                !candidacy.has_joined()
                    && self.pauses.delays(&candidacy.topic().name, cx.now, || table.is_some_and(has_vacancy))
            };
            if may_submit && candidacy.wants_number() && room > 0 && !is_delayed() {
                room -= 1;
                self.last_number += 1;
                candidacy.submit(self.last_number, self.sender.next_sequence());
                is_changed = true;
            }
            if is_changed {
                self.sender.mark_changed();
            }
        }
        if is_dispossessed {
            // The topic has overtaken the view change that removes this member.
            self.interrupt(cx, LossReason::Removed);
        }
        for (id, candidacy) in self.candidacies.extract_if(.., |_, it| it.is_ending() && it.held() == 0) {
            topics.release(candidacy.topic());
            if me.is_some() && self.sender.deadline() < Instant::NEVER {
                self.sender.mark_changed();
                self.ending.insert(id, self.sender.next_sequence());
            } else {
                cx.emit(Effect::Candidacy(id, CandidacyEvent::Withdrawn));
            }
        }
        self.update_warnings(cx);
    }

    pub(crate) fn has_candidacies(&self) -> bool {
        !self.candidacies.is_empty()
    }

    fn update_warnings(&self, cx: &mut Context) {
        let hanging = self.candidacies.values().find_map(|candidacy| {
            let shard = candidacy.requested_for(cx.now, RELEASE_WARNING_AFTER)?;
            let (group, seconds) = (&candidacy.topic().name, RELEASE_WARNING_AFTER.as_secs());
            Some(format!(
                "the application has kept shard {shard} of {group} for over {seconds} s since the request"
            ))
        });
        cx.set_warning(&RELEASE_HANGS, hanging);
        let failing = self.candidacies.values().find_map(|candidacy| {
            let (shard, group) = (candidacy.declined().next()?, &candidacy.topic().name);
            Some(format!(
                "the application keeps releasing shard {shard} of {group} without a request; check its errors"
            ))
        });
        cx.set_warning(&SHARD_FAILING, failing);
        let restarting = self.pauses.paused().next().map(|group| {
            format!("this peer delays new candidacies in {group}; check the errors of the worker")
        });
        cx.set_warning(&WORKER_FAILING, restarting);
        let refusal = self.candidacies.values().find_map(OwnCandidacy::refusal);
        cx.set_warning(&CANDIDACY_REFUSED, refusal.map(str::to_owned));
    }

    /// Returns the attempt number and the update of `member`, if one is due. Call it from `update_deadline` on.
    #[must_use]
    pub(crate) fn poll_update(&mut self, cx: &Context, member: MemberId) -> Option<(usize, OwnAction)> {
        let mut current = || {
            let mut room = RELEASES_PER_UPDATE_MAX;
            let mut listed: Vec<_> =
                self.candidacies.values_mut().filter_map(|it| it.list(&mut room)).collect();
            listed.extend(self.inherited.iter().map(|it| Candidacy {
                number: it.number,
                group: it.name.clone(),
                shards: it.shards,
                is_withdrawing: it.is_withdrawing,
                released: Vec::new(),
            }));
            listed.sort_by_key(|candidacy| candidacy.number);
            let (declined, failed) = (
                declined_shards(&self.candidacies),
                self.failed.to_vec(cx.listed_candidates(CANDIDACIES_PER_MEMBER_MAX)),
            );
            if declined.is_empty() && failed.is_empty() {
                return Record::ShardGroups(listed);
            }
            Record::FailingShardGroups(Box::new(FailingCandidacies { candidacies: listed, declined, failed }))
        };
        self.sender.poll_update(cx.now, member, |(), header| (header.with(current()), Contents::default()))
    }

    /// Returns when the application must have stopped working on the lost shards, if there are any.
    pub(crate) fn lost_until(&self) -> Option<Instant> {
        self.lost.deadline()
    }

    /// Returns when the pause of a shard, a group or a refused candidacy ends, or `Instant::NEVER` if there is none.
    pub(crate) fn pause_deadline(&self, now: Instant) -> Instant {
        self.candidacies
            .values()
            .map(OwnCandidacy::pause_deadline)
            .fold(self.pauses.delay_deadline(now), Instant::min)
    }

    /// Returns when the next update is due, or `Instant::NEVER` if the seeds have the record.
    pub(crate) fn update_deadline(&self) -> Instant {
        self.lost.postpone(self.sender.deadline())
    }
}

/// Returns whether shards lack an owner, and no candidate keeps one. Beside such a candidate, a shard is free only
/// because its own work fails, and each attempt of a failing worker would interrupt the others.
fn has_vacancy(table: &ShardTable) -> bool {
    // A group without candidates may have no table.
    table.owners().all(|(_, owner)| owner.is_release_requested)
        && table.owners().count() < table.count().max(1) as usize
}

/// Returns whether a candidate has kept a shard since before the `failed` attempt. None has if all workers
/// fail, and the first one to recover should then not be left with all shards.
fn has_steady_owner(table: &ShardTable, failed: Attempt) -> bool {
    table.owners().any(|(_, owner)| !owner.is_release_requested && Some(owner.token) < failed.first_token)
}

/// Counts the end of `candidacy` toward a pause of its group, if the application has just ended it.
fn count_end(cx: &mut Context, pauses: &mut Pauses<String>, candidacy: &mut OwnCandidacy) {
    let Some((attempt, has_failed)) = candidacy.take_ended_attempt() else { return };
    let group = &candidacy.topic().name;
    pauses.remove_expired(cx.now);
    if !has_failed {
        pauses.handle_uncounted_end(group, attempt, cx.now);
        pauses.restart_slow_count(group);
    } else if let Some(pause) = pauses.count_failure(group.clone(), attempt, cx.now) {
        let line = EventLine::new("CANDIDACY_FAILING").with("group", group.as_str());
        cx.log(line.with("pause_ms", pause.as_millis() as u64));
    }
}

/// Returns the declined shards that fit into one record, by the number of their candidacy.
fn declined_shards(candidacies: &BTreeMap<CandidacyId, OwnCandidacy>) -> Vec<(u64, Vec<u32>)> {
    let mut room = DECLINED_SHARDS_MAX;
    let of_candidacy = |candidacy: &OwnCandidacy| {
        let number = candidacy.number()?;
        let shards: Vec<u32> = candidacy.declined().take(room).collect();
        room -= shards.len();
        (!shards.is_empty()).then_some((number, shards))
    };
    let mut declined: Vec<_> = candidacies.values().filter_map(of_candidacy).collect();
    declined.sort_by_key(|(number, _)| *number);
    declined
}
