//! Periodic work: silent sessions, absent members, soft state and overlay repair.
//!
//! None of it is urgent, so it runs every 100 ms. Only request timeouts are checked at every step.

use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::BALLOTS_MAX;
use coterie_common::health::warnings::CANNOT_PROBE;
use coterie_common::wire::message::{Answer, Cause, CloseReason, ForwardedRequest, MeshMessage};
use coterie_common::{RejectReason, Rejection};

use crate::core::Counter;
use crate::core::Seed;
use crate::core::forwarding::Expired;
use crate::core::leader::Suspicion;

/// The interval between two runs of the periodic work.
const UPKEEP_INTERVAL: Knob<Duration> = Knob::new("UPKEEP_INTERVAL", Duration::from_millis(100));

/// The interval between scans of all sessions and members, per session and member, up to `SCAN_INTERVAL_MAX`. It is
/// about 200 times the cost of scanning one, so an idle seed stays idle in a large cluster.
const SCAN_INTERVAL_PER_ITEM: Knob<Duration> = Knob::new("SCAN_INTERVAL_PER_ITEM", Duration::from_micros(50));
const SCAN_INTERVAL_MAX: Knob<Duration> = Knob::new("SCAN_INTERVAL_MAX", Duration::from_secs(1));

impl Seed {
    pub(in crate::core) fn poll_upkeep(&mut self) {
        self.expire_requests();
        if self.cx.now < self.upkeep_next {
            return;
        }
        self.upkeep_next = self.cx.now + UPKEEP_INTERVAL.get();
        self.leadership.poll_progress(self.cx.now, &self.registry);
        self.leadership.poll_caught_up(&self.registry, self.log_end);
        self.leadership.poll_readiness(self.cx.now, &self.registry);
        self.poll_startup();
        self.poll_rejoin();
        let _ = self.lost_services.poll(self.cx.system_time(), &self.registry);
        self.leadership.poll_quorum(&mut self.cx, &self.registry);
        self.leadership.poll_warnings(&mut self.cx, &self.registry);
        let is_unable = self.voter.cannot_probe(self.cx.now);
        self.cx.set_warning(
            &CANNOT_PROBE,
            is_unable.then(|| {
                "it is out of file descriptors or ports, has no route, or keeps stalling".to_owned()
            }),
        );
        self.poll_capacity();
        self.sessions.poll_slow_links(&mut self.cx);
        self.poll_round_trip_warning();
        self.cx.emit_warnings();
        self.voter.expire(&self.cx);
        self.cx.exits.expire(self.cx.now);
        self.cx.bequests.expire(self.cx.now);
        self.voter.silent_members.follow_marks(self.cx.now, self.registry.marks());
        self.forwarding.expire_early(self.cx.now);
        self.sessions.poll_reads(&mut self.cx);
        self.sessions.poll_relays(&mut self.cx);
        self.push_topics();
        self.release_revocations();
        self.poll_token_notes();
        self.poll_monitor();
        self.poll_resends();
        self.leadership.poll_bootstrap(&mut self.cx, &self.registry);
        self.poll_raise();
        let is_active_leader = self.leadership.leads() && self.registry.cluster().is_some();
        if is_active_leader {
            self.leadership.propose_directories(&mut self.cx, &self.registry);
            self.leadership.propose_keys(&mut self.cx, &self.registry);
            self.leadership.propose_lease(&mut self.cx, &self.registry, self.registry.holders().len() > 0);
            self.leadership.propose_large_views(&mut self.cx, &self.registry);
            let now = self.cx.now;
            let is_available = |seed| self.leadership.is_available(now, &self.registry, seed);
            self.leader.seed_changes.poll_voters(&mut self.cx, &self.registry, is_available);
            self.poll_marked_members();
        }
        if self.cx.now >= self.scan_next {
            let all = u32::try_from(self.sessions.len() + self.registry.members().len()).unwrap_or(u32::MAX);
            let pause = SCAN_INTERVAL_PER_ITEM.get().saturating_mul(all).min(SCAN_INTERVAL_MAX.get());
            self.scan_next = self.cx.now + pause;
            self.poll_members(is_active_leader);
        }
    }

    /// Does the upkeep whose cost grows with the number of sessions and members.
    fn poll_members(&mut self, is_active_leader: bool) {
        self.presence.expire(self.cx.now);
        let (quiet, sessions) = self.sessions.silence().quiet(&self.cx);
        self.voter.record_quiet_sessions(&mut self.cx, quiet, sessions);
        for session in self.sessions.silence().timed_out(&self.cx) {
            self.sessions.close(&mut self.cx, session, CloseReason::Silent);
        }
        self.probe_quiet_json_members();
        if self.presence.poll_report_due(self.cx.now) {
            self.send_soft_state();
        }
        self.lapses_next = self.cx.now;
        if is_active_leader {
            self.poll_absences();
            self.repair_overlay();
        }
    }

    fn expire_requests(&mut self) {
        let Expired { undecided, unknown } = self.forwarding.poll_expired(self.cx.now);
        for request in unknown {
            self.cx.count(Counter::AnswersUnknownHere);
            match request.forwarded {
                // The request was not rejected, and the view will show the result.
                ForwardedRequest::Report { .. } | ForwardedRequest::Own(_) => {}
                ForwardedRequest::Register(_)
                | ForwardedRequest::Note(_)
                | ForwardedRequest::Seeds { .. }
                | ForwardedRequest::Revoke(_)
                | ForwardedRequest::Upgrade(_)
                | ForwardedRequest::LargeViews => {
                    let detail = "the request was committed, but this seed did not receive the result \
                                  within 10 s; ask another seed";
                    self.answer(request, Answer::Rejected(Rejection::new(RejectReason::NoQuorum, detail)));
                }
            }
        }
        for request in undecided {
            if let ForwardedRequest::Register(joiner) = &request.forwarded
                && let Some(rejection) = self.lease_delays_join(joiner.address)
            {
                self.answer(request, Answer::Rejected(rejection));
                continue;
            }
            let detail = match request.forwarded {
                ForwardedRequest::Report { .. } | ForwardedRequest::Own(_) => {
                    // A timeout is not a decision. The peer retries by itself.
                    self.cx.count(Counter::RequestsUndecided);
                    continue;
                }
                ForwardedRequest::Register(_) => {
                    "no leader with a quorum decided within 10 s, possibly because many registrations are \
                     queued; this one may still be committed"
                }
                ForwardedRequest::Seeds { .. }
                | ForwardedRequest::Revoke(_)
                | ForwardedRequest::Upgrade(_)
                | ForwardedRequest::Note(_)
                | ForwardedRequest::LargeViews => {
                    "no leader with a quorum answered within 10 s; the request may still be committed"
                }
            };
            self.answer(request, Answer::Rejected(Rejection::new(RejectReason::NoQuorum, detail)));
        }
    }

    fn probe_quiet_json_members(&mut self) {
        for member in self.sessions.silence().poll_quiet_json_members(self.cx.now) {
            if let Some(member) = self.registry.member(member) {
                self.voter.check_liveness(&mut self.cx, &self.registry, member);
            }
        }
    }

    fn send_soft_state(&mut self) {
        let Some(leader) = self.leadership.leader() else {
            // The next leader gets the full state.
            return;
        };
        let held = self.sessions.present_members(&self.registry);
        let capacity = self.voter.probe_capacity(&self.cx, &self.registry);
        let term = self.leadership.term();
        let now = self.cx.report_time();
        for update in self.presence.build_report(held, capacity, term, now) {
            if self.leadership.leads() {
                self.presence.apply_own_report(leader, update);
            } else {
                self.cx.send_to_seed(leader, MeshMessage::Soft(update));
            }
        }
    }

    /// Opens a ballot about each member that has been absent for too long, and cancels the queued ballots about members
    /// that have reappeared.
    fn poll_absences(&mut self) {
        let is_available = |seed| self.leadership.is_available(self.cx.now, &self.registry, seed);
        let absent = self.presence.poll_absent(&self.cx, &self.registry, is_available);
        self.leader.deaths.withdraw(&mut self.cx, |member| self.presence.is_absent(member));
        for member in absent {
            if self.leader.deaths.len() >= BALLOTS_MAX.get() {
                return;
            }
            if !self.leader.deaths.is_open(member) {
                self.open_death(Suspicion { dead: member, cause: Cause::Absent, report: None });
            }
        }
    }

    /// Orders a member of each smaller overlay component to dial into a larger one, through a seed that holds its
    /// session. If that session ended within the last 200 ms (1 s in a large cluster), the order is lost and repeated
    /// after 2 s.
    fn repair_overlay(&mut self) {
        let now = self.cx.now;
        let me = self.leadership.me();
        let is_available = |seed| self.leadership.is_available(now, &self.registry, seed);
        for order in self.presence.poll_dial_orders(&mut self.cx, &self.registry, is_available) {
            if order.via == me {
                self.send_dial_order(order.member, order.target);
            } else {
                let message = MeshMessage::Repair { member: order.member, target: order.target };
                self.cx.send_to_seed(order.via, message);
            }
        }
    }
}
