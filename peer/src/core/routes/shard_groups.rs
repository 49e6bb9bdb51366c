//! Connects the candidacies in shard groups to the membership, the lease and the sessions. A leave waits for them.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::health::warnings::CANNOT_OWN_SHARDS;
use coterie_common::history::Claims;
use coterie_common::state::record::Topic;

use crate::core::Peer;
use crate::core::effect::{CandidacyEvent, CandidacyId, Effect, Participation};
use crate::core::shard_groups::OwnCandidacy;

/// How long a leave waits for the commit of a failure, or for an offered admission.
/// It allows for three attempts, or for a new Raft leader.
const REPORT_TIME_MAX: Duration = Duration::from_secs(2);

impl Peer {
    /// Starts a candidacy, unless this peer is stopping or its scope does not allow the group.
    pub(super) fn join_shard_group(
        &mut self,
        id: CandidacyId,
        group: String,
        shards: u32,
        program: Option<Participation>,
    ) {
        if self.stop_deadline.is_some() || self.membership.is_leaving() || self.membership.is_stopped() {
            self.cx.emit(Effect::Candidacy(id, CandidacyEvent::Stopped));
        } else if let Some(rejection) = self
            .refuse_by_scope(|scope| scope.check_shard_group(&group))
            .or_else(|| self.refuse_early_claim(program.as_ref()))
        {
            self.cx.emit(Effect::Candidacy(id, CandidacyEvent::Rejected(rejection)));
        } else {
            self.seeds.want_lease(&mut self.cx);
            let candidacy = OwnCandidacy::new(id, Topic::shard_group(group), shards, program);
            self.shard_groups.join(&mut self.cx, &mut self.topics, self.membership.id(), id, candidacy);
        }
    }

    /// Leaves the cluster, after the application has released its shards, a neighbour has its broadcasts, and the
    /// seeds have its failures.
    pub(super) fn handle_stop(&mut self) {
        if !self.membership.is_stopped() && !self.poll_ready_to_leave() {
            self.stop_deadline.get_or_insert(self.cx.now + self.cx.config.hand_over_timeout);
        } else {
            self.leave();
        }
    }

    /// Returns whether a leave would free work that the application or an absent program may still do.
    fn is_working(&self) -> bool {
        self.shard_groups.is_working() || self.elections.inherited.is_working()
    }

    fn poll_ready_to_leave(&mut self) -> bool {
        if self.is_working() {
            return false;
        }
        let now = self.cx.now;
        // An offered join is committed, so an exit would count as a death.
        let is_offered = self.membership.is_joining() && self.seeds.is_fetching_admission();
        let waits_for_seeds = (is_offered || self.has_unreported_failures() || self.has_unknown_work())
            && now < *self.report_deadline.get_or_insert(now + REPORT_TIME_MAX);
        self.gossip.poll_flush(&self.cx, &self.membership, &self.overlay) && !waits_for_seeds
    }

    fn has_unknown_work(&self) -> bool {
        self.membership.is_member() && self.succession.is_pending()
    }

    /// Returns whether a leave would hide a failure, because the seeds take it as an end on purpose.
    fn has_unreported_failures(&self) -> bool {
        self.membership.is_member() && (self.elections.has_failures() || self.shard_groups.has_failures())
    }

    fn leave(&mut self) {
        if self.has_unknown_work() {
            return self
                .exit_without_leave("the seeds have not listed the work that this peer may have inherited");
        }
        if self.has_unreported_failures() {
            let timeout = humantime::format_duration(REPORT_TIME_MAX);
            self.cx.warn(format!(
                "the seeds did not confirm the report of failed work within {timeout}, so they may show no outage"
            ));
        }
        self.gossip.handle_leave(self.cx.now);
        self.stop_deadline = None;
        self.elections.stop(&mut self.cx);
        self.shard_groups.stop(&mut self.cx, &mut self.topics);
        // A joining peer exits immediately. If its registration still commits, the seeds later find the member absent.
        if self.membership.leave(self.cx.now) {
            self.finish();
        }
    }

    /// Exits without a leave, which the seeds would commit at once. They remove the member after its lease instead.
    fn exit_without_leave(&mut self, cause: &str) {
        self.stop_deadline = None;
        self.cx.warn(format!("{cause}; exiting without leaving the cluster"));
        self.elections.stop(&mut self.cx);
        self.shard_groups.stop(&mut self.cx, &mut self.topics);
        self.finish();
    }

    /// Updates which shards this peer holds, sends its record if that is due, and continues a stop.
    pub(super) fn poll_shard_groups(&mut self) {
        self.shard_groups.poll_lease(&mut self.cx, self.seeds.active_until());
        let me = self.sending_member();
        let hands_over = self.advertisement.is_draining() || self.stop_deadline.is_some();
        self.shard_groups.set_describing(self.describes_work());
        self.shard_groups.poll(
            &mut self.cx,
            &mut self.topics,
            me.filter(|_| !self.succession.is_pending()),
            hands_over,
        );
        let is_blocked = self.seeds.active_until().is_none() && self.shard_groups.has_candidacies();
        self.cx.set_warning(
            &CANNOT_OWN_SHARDS,
            is_blocked.then(|| self.seeds.explain_missing_lease().to_owned()),
        );
        if self.stop_deadline.is_some() && self.poll_ready_to_leave() {
            self.leave();
            return self.poll_membership();
        }
        if self.hand_over_deadline().is_some_and(|deadline| self.cx.now >= deadline) {
            let timeout = humantime::format_duration(self.cx.config.hand_over_timeout);
            return self.exit_without_leave(&format!("the application kept shards for {timeout}"));
        }
        let Some(me) = me.filter(|_| self.cx.now >= self.shard_groups.update_deadline()) else { return };
        if let Some(seeds) = self.recipients()
            && let Some((attempt, update)) = self.shard_groups.poll_update(&self.cx, me)
        {
            let cause = if self.stop_deadline.is_some() {
                "it is stopping".to_owned()
            } else {
                self.advertisement.with_drain_cause("it is draining")
            };
            let mut claims =
                if hands_over { Claims::single(Claims::MEMBER, &cause) } else { Claims::default() };
            self.shard_groups.add_claims(&mut claims);
            let participants = self.participants(|peer| peer.shard_groups.participants());
            self.send_work(&seeds, attempt, update, claims, participants);
        }
    }

    /// Returns until when a stop waits for the shards that the application still has.
    fn hand_over_deadline(&self) -> Option<Instant> {
        self.stop_deadline.filter(|_| self.is_working())
    }

    /// Returns when the record must next be sent, a pause ends, or a stop must continue.
    pub(in crate::core) fn shard_groups_deadline(&self) -> Instant {
        if self.membership.is_stopped() {
            return Instant::NEVER;
        }
        let groups = &self.shard_groups;
        let update = self.deadline_of_update(groups.update_deadline());
        let report = self.report_deadline.filter(|at| self.stop_deadline.is_some() && self.cx.now < *at);
        let waits = [groups.lost_until(), self.hand_over_deadline(), report];
        waits.into_iter().flatten().fold(update.min(groups.pause_deadline(self.cx.now)), Instant::min)
    }
}
