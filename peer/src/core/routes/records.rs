//! Connects the subscriptions and the records that this peer owns to the sessions.

use coterie_common::history::Claims;
use coterie_common::state::program::Participants;
use coterie_common::state::record::{RecordAnswer, RecordKind};
use coterie_common::wire::message::{OwnAction, OwnRequest, SessionMessage};
use coterie_common::{Instant, MemberId, Message};

use crate::core::Peer;
use crate::core::effect::{LossReason, SeedSlot};

impl Peer {
    /// Returns this peer's ID, unless it is joining or leaving.
    pub(super) fn sending_member(&self) -> Option<MemberId> {
        self.membership.id().filter(|_| self.membership.is_member())
    }

    /// Returns the seeds that can get an update, or `None` if it must wait for a session.
    pub(super) fn recipients(&self) -> Option<Vec<SeedSlot>> {
        Some(self.seeds.recipients()).filter(|seeds| !seeds.is_empty())
    }

    /// Signs `action` and sends it to two of `seeds`, because one may have just failed or hung. The leader merges the
    /// duplicates. Each `attempt` starts at the next seed.
    pub(super) fn send_own_request(
        &mut self,
        seeds: &[SeedSlot],
        attempt: usize,
        action: OwnAction,
        claims: Claims,
    ) {
        self.send_work(seeds, attempt, action, claims, None);
    }

    /// Like `send_own_request`, with the participants of the work that `action` lists.
    pub(super) fn send_work(
        &mut self,
        seeds: &[SeedSlot],
        attempt: usize,
        action: OwnAction,
        claims: Claims,
        participants: Option<Box<Participants>>,
    ) {
        // An earlier copy may still be on its way. The caller repeats the attempt.
        if attempt > 0 && seeds.iter().any(|seed| self.seeds.is_uploading(self.cx.now, *seed)) {
            return;
        }
        let request = SessionMessage::Own(OwnRequest::with_participants(
            self.membership.key(),
            action,
            claims,
            participants,
        ));
        for seed in seeds.iter().cycle().skip(attempt).take(seeds.len().min(2)) {
            self.seeds.send(&mut self.cx, *seed, Message::Session(request.clone()));
        }
    }

    /// Returns `deadline` if an update can be sent. Otherwise the update waits for a session instead.
    pub(super) fn deadline_of_update(&self, deadline: Instant) -> Instant {
        let is_possible = || self.membership.is_member() && self.recipients().is_some();
        if deadline < Instant::NEVER && is_possible() { deadline } else { Instant::NEVER }
    }

    pub(super) fn handle_record_answer(&mut self, RecordAnswer { kind, sequence, result }: RecordAnswer) {
        self.scope.log_refusals(&mut self.cx, result.iter().flatten().map(|(_, rejection)| rejection));
        let (cx, topics) = (&mut self.cx, &mut self.topics);
        match (kind, result) {
            (RecordKind::ShardGroups, Ok(refused)) => {
                self.shard_groups.handle_committed(cx, topics, sequence, refused);
            }
            (RecordKind::ShardGroups, Err(rejection)) => {
                self.shard_groups.handle_rejected(cx, topics, sequence, &rejection);
            }
            (RecordKind::PauseTolerance, result) => self.tolerance.handle_answer(cx.now, sequence, result),
            (RecordKind::Instances, result) => self.instances.handle_answer(cx.now, sequence, result),
        }
    }

    /// Sends the rejected records again.
    pub(super) fn retry_rejected_records(&mut self) {
        self.advertisement.sender.retry_if_rejected();
        self.instances.sender.retry_if_rejected();
        self.shard_groups.sender.retry_if_rejected();
        self.tolerance.sender.retry_if_rejected();
    }

    /// Checks that each sender has learned of the end of an earlier member ID.
    pub(in crate::core) fn verify_records(&self) {
        let (services, instances) = (self.advertisement.sender.sent_as(), self.instances.sender.sent_as());
        let all = [services, instances, self.shard_groups.sender.sent_as(), self.tolerance.sender.sent_as()];
        for member in all.into_iter().flatten().filter(|_| !self.membership.is_stopped()) {
            assert_eq!(Some(member), self.membership.id(), "a record belongs to an earlier member ID");
        }
    }

    /// Subscribes on new sessions.
    pub(super) fn poll_topics(&mut self) {
        let is_open = |seed| self.seeds.open().any(|open| open == seed);
        let messages = self.topics.poll_subscriptions(is_open, || self.seeds.recipients());
        for (seed, message) in messages {
            self.seeds.send(&mut self.cx, seed, Message::Session(message));
        }
    }

    /// Ends what this peer holds through the seeds, because they have removed it.
    pub(super) fn handle_records_dropped(&mut self) {
        self.elections.handle_all_ended(&mut self.cx, LossReason::Removed);
        self.shard_groups.handle_removed(&mut self.cx, LossReason::Removed);
        self.advertisement.handle_removed();
        self.instances.sender.handle_removed();
        self.tolerance.sender.handle_removed();
    }
}
