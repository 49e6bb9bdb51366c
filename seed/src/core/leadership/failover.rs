//! Fast failover after the leader's process has crashed.
//!
//! Raft waits for an election timeout. A crash shows sooner, because the leader's connections end and its port refuses
//! new ones. A firewall can deceive one seed, so a quorum must observe the crash independently before any seed starts
//! an election.
//!
//! ```text
//! each seed                                            the others
//!   | the leader's connections end, its port refuses
//!   | LeaderGone(term, end of its log) ------------------> |
//!   | after a quorum of reports, the seed with the longest log starts an election; the others follow in turn
//! ```
//!
//! The election itself is ordinary Raft. The only difference is that seeds vote although they received a heartbeat a
//! moment ago. The term also identifies the crashed process, because a restarted seed never resumes leading in its old
//! term.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::knob::Knob;
use coterie_common::wire::message::{LogPosition, MeshMessage, SeedId};

use super::Leadership;
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::Effect;
use crate::core::registry::Registry;

/// The time for which a report of the leader's crash stays valid. It is an estimate, many times what the other seeds
/// need to notice the crash.
const CRASH_REPORT_TTL: Knob<Duration> = Knob::new("CRASH_REPORT_TTL", Duration::from_millis(500));

/// The delay before an election, for each seed that ranks higher by a longer log or else a lower ID. Simultaneous
/// candidates would split the vote, and Raft takes 200 ms to retry. The higher-ranked seeds were alive a moment ago, so
/// the delay only has to cover persisting their vote, which can take 60 ms.
const ELECTION_STAGGER: Knob<Duration> = Knob::new("ELECTION_STAGGER", Duration::from_millis(100));

/// The reports of the current leader's crash, and the election that they schedule.
#[derive(Clone, Debug, Default)]
pub(super) struct Failover {
    /// The end of each reporter's log and the time of its report, in the current term.
    reports: BTreeMap<SeedId, (LogPosition, Instant)>,
    /// The time at which this seed starts an election, unless a leader is elected first.
    election_at: Option<Instant>,
    /// Whether this seed has already started an election to replace this leader. If no seed wins, Raft's timeouts take
    /// over.
    has_started_election: bool,
}

impl Leadership {
    /// Handles a seed whose connections have ended and whose port refuses new ones. If it is the leader, reports the
    /// crash to the other voters. `last` is the end of this seed's log.
    pub(crate) fn handle_port_refused(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        seed: SeedId,
        last: LogPosition,
    ) {
        if self.leader != Some(seed) || seed == self.me {
            return;
        }
        // Allow votes before sending the report, because a recipient may request this seed's vote at once.
        cx.emit(Effect::IgnoreLeader(self.term));
        for other in registry.voters().into_iter().filter(|other| *other != self.me && *other != seed) {
            cx.send_to_seed(other, MeshMessage::LeaderGone { term: self.term, last });
        }
        self.handle_leader_gone(cx, registry, self.me, self.term, last);
    }

    /// Records that seed `by` has observed the crash of the leader of `term`. Schedules an election once a quorum that
    /// includes this seed has done so.
    pub(crate) fn handle_leader_gone(
        &mut self,
        cx: &Context,
        registry: &Registry,
        by: SeedId,
        term: u64,
        last: LogPosition,
    ) {
        if term != self.term || self.leader.is_none_or(|leader| leader == by) {
            // The report does not concern the current leader.
            return;
        }
        let reports = &mut self.failover.reports;
        reports.retain(|_, (_, at)| cx.now.since(*at) < CRASH_REPORT_TTL.get());
        reports.insert(by, (last, cx.now));
        let reporters = reports.keys().copied().collect();
        // Reports from the other seeds alone are not enough.
        let Some((own, _)) = reports.get(&self.me) else { return };
        if self.failover.has_started_election
            || self.failover.election_at.is_some()
            || !registry.is_majority(&reporters)
        {
            return;
        }
        let rank = |(id, (last, _)): (&SeedId, &(LogPosition, Instant))| (*last, Reverse(*id));
        let before = reports.iter().filter(|it| rank(*it) > (*own, Reverse(self.me))).count();
        self.failover.election_at =
            Some(cx.now + ELECTION_STAGGER.get() * u32::try_from(before).unwrap_or(u32::MAX));
    }

    /// Cancels the failover if `seed` is the leader, because it has just shown that it is alive.
    pub(super) fn cancel_failover_if_leader(&mut self, seed: SeedId) {
        if self.leader == Some(seed) {
            self.failover = Failover::default();
        }
    }

    /// Starts the scheduled election if it is due.
    pub(crate) fn poll_raft_election(&mut self, cx: &mut Context) {
        if self.failover.election_at.take_if(|at| *at <= cx.now).is_some() {
            assert!(!self.leads(), "the leader of term {} must not start an election", self.term);
            self.failover.has_started_election = true;
            cx.count(Counter::ElectionsByProof);
            cx.emit(Effect::StartElection(self.term));
        }
    }

    /// Returns the time of the scheduled election, or `Instant::NEVER`.
    pub(crate) fn election_at(&self) -> Instant {
        self.failover.election_at.unwrap_or(Instant::NEVER)
    }
}
