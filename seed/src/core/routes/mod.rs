//! Dispatch of inputs to the core's modules. This is the only module that changes several of them.
//!
//! | Subject | Files |
//! |---|---|
//! | Clients | `session`, `rate_limits`, `queries`, `records`, `elections`, `versions` |
//! | Other seeds and probes | `ballot`, `withholding`, `reachability`, `round_trips` |
//! | Raft | `log`, `raise`, `seed_set` |
//! | Leases | `holders`, `lease`, `lease_lapse`, `exits`, `programs` |
//! | Credentials | `tokens`, `token_renewal`, `revocation`, `operators` |
//! | Backups, restores and limits | `backup`, `rejoin_period`, `capacity` |
//! | The cluster's present health | `health_check`, `monitor`, `unserved_work`, `state_digests` |
//! | Its past | `history`, `seed_events` |
//! | Periodic work | `upkeep` |
//!
//! This file forwards requests to the leader and returns their answers.

mod backup;
mod ballot;
mod capacity;
mod elections;
mod exits;
mod health_check;
mod history;
mod holders;
mod lease;
mod lease_lapse;
mod log;
mod monitor;
mod old_package;
mod operators;
mod problems;
mod programs;
mod queries;
mod raise;
mod rate_limits;
mod reachability;
mod records;
mod rejoin_period;
mod revocation;
mod round_trips;
mod seed_events;
mod seed_set;
mod session;
mod state_digests;
mod token_renewal;
mod tokens;
mod unserved_work;
mod upkeep;
mod versions;
mod withholding;

use coterie_common::wire::message::{Answer, ForwardedRequest, MeshMessage};
use coterie_common::{RejectReason, Rejection};

pub(super) use health_check::Startup;
pub(super) use raise::Raise;
pub(super) use rejoin_period::Rejoin;
pub(super) use state_digests::StateDigests;

use super::Seed;
use super::effect::Input;
use super::forwarding::{Caller, PendingRequest};
use super::request::RequestId;
use crate::core::Counter;

impl Seed {
    /// Dispatches an input to its handler.
    pub(super) fn handle_input(&mut self, input: Input) {
        match input {
            Input::Wake => {}
            Input::Session { session, wire, message } => {
                self.handle_session(session, wire, message);
                self.notice_return(session);
            }
            Input::Operator { session, wire, actor } => self.handle_operator(session, wire, actor),
            Input::SessionDrained(session) => {
                self.sessions.handle_drained(&mut self.cx, &self.registry, &self.presence, session);
            }
            Input::SessionProgress(session, progress) => {
                self.sessions.handle_progress(&mut self.cx, session, progress);
            }
            Input::SessionClosed(session) => self.sessions.forget(session),
            Input::SessionHungUp(session) => self.handle_hang_up(session),
            Input::SeedUp { seed, directory_id, address, key_changes } => {
                self.handle_seed_up(seed, directory_id, address, key_changes);
            }
            Input::SeedVersions { seed, versions } => self.leadership.record_versions(seed, versions),
            Input::CommittedBefore { cluster, index } => {
                self.leadership.mark_committed_before(cluster, index);
            }
            Input::SeedDown(seed) => {
                self.monitor.sent.remove(&seed);
                // The seed may return with other settings. It reports again when it reconnects.
                self.monitor.reports.remove(&seed);
                self.leadership.handle_seed_down(&mut self.cx, &self.registry, seed);
            }
            Input::SeedSilent(seed) => self.presence.handle_seed_down(seed),
            Input::SeedRefuses { seed, last } => {
                self.leadership.handle_port_refused(&mut self.cx, &self.registry, seed, last);
            }
            Input::Mesh { from, message } => self.handle_mesh_message(from, message),
            Input::Leader { leader, term } => self.handle_raft_leader(leader, term),
            Input::Committed(commits) => self.handle_committed(commits),
            Input::Restored(registry) => self.handle_restored(*registry),
            Input::ProposalFailed(entry) => {
                self.leader.pending_removals.resolve(&entry.body);
                self.handle_proposal_failed(entry);
            }
            Input::ProposalLost(entry) => self.handle_proposal_failed(entry),
            Input::VotersUnchanged => self.leader.seed_changes.handle_voters_unchanged(&mut self.cx),
            Input::Bootstrap(bootstrap) => self.leadership.bootstrap(bootstrap),
            Input::IdAssigned { id, seeds } => self.leadership.adopt_id(id, seeds),
            Input::Probed { target, finding, host, connect_time } => {
                self.handle_probe_result(target, finding, host, connect_time);
            }
            Input::ReadReady { read, index } => {
                self.sessions.handle_read_index(&mut self.cx, read, index);
                // If the index is already applied, no later commit would trigger the answer.
                self.answer_reads();
            }
            Input::Register { request, joiner } => self.register_local(request, joiner),
            Input::Stop => self.sessions.close_all(&mut self.cx),
        }
    }

    // ---- requests, at the forwarding seed ----

    /// Sends a request to the leader, or keeps it until there is one.
    fn forward(&mut self, forwarded: ForwardedRequest, caller: Caller) {
        if !self.forwarding.has_room_for(&forwarded, caller) {
            return match forwarded {
                ForwardedRequest::Register(_)
                | ForwardedRequest::Seeds { .. }
                | ForwardedRequest::Revoke(_)
                | ForwardedRequest::Upgrade(_)
                | ForwardedRequest::Note(_)
                | ForwardedRequest::LargeViews => {
                    let max = coterie_common::base::limits::FORWARDED_MAX.get();
                    let rejection = Rejection::new(
                        RejectReason::Limit,
                        format!(
                            "too many requests in progress (limit {max}, fewer if they are large); retry later"
                        ),
                    );
                    self.answer(PendingRequest::new(forwarded, caller), Answer::Rejected(rejection));
                }
                // The peer would mistake a rejection for a decision. It retries by itself.
                ForwardedRequest::Report { .. } | ForwardedRequest::Own(_) => {
                    self.cx.count(Counter::RequestsDropped);
                }
            };
        }
        let number = self.forwarding.add(self.cx.now, forwarded.clone(), caller);
        if forwarded.is_of_operator() {
            self.remember_actor(number, caller);
        }
        self.send_to_leader(number, forwarded);
    }

    /// Sends a request to the leader. Does nothing if there is no leader or no cluster yet; the request is then resent
    /// after the election or the bootstrap.
    fn send_to_leader(&mut self, number: u64, forwarded: ForwardedRequest) {
        let leader = self.leadership.leader().filter(|_| self.leadership.accepts_requests(&self.registry));
        let Some(leader) = leader else { return };
        if forwarded.is_of_operator() {
            self.send_actor(leader, number);
        }
        if self.leadership.leads() {
            self.handle_request(RequestId { seed: leader, number }, forwarded);
        } else {
            self.cx.send_to_seed(leader, MeshMessage::Request { number, forwarded });
        }
    }

    /// Resends the unanswered requests once a leader is reachable. One batch goes now, and the rest with the following
    /// upkeeps. A new leader first handles the requests that it buffered.
    fn resend_requests(&mut self) {
        if self.leadership.leads() && self.registry.has_current_rules() {
            for (request, forwarded) in self.forwarding.take_early() {
                self.handle_request(request, forwarded);
            }
        }
        self.forwarding.resend_all(self.cx.now);
        self.poll_resends();
    }

    fn poll_resends(&mut self) {
        for (number, forwarded) in self.forwarding.poll_resends(self.cx.now) {
            self.send_to_leader(number, forwarded);
        }
    }

    /// Handles the leader's answer. An answer about an entry waits until that entry is applied here, so that a client
    /// never learns more than this seed's registry shows.
    fn handle_answer(&mut self, number: u64, answer: Answer) {
        let index = match &answer {
            Answer::Admitted { index, .. } | Answer::Recorded { index } => *index,
            Answer::Rejected(_) => 0,
        };
        self.forwarding.answered(number, index, answer);
        self.deliver_answers();
    }

    /// Delivers the answers whose entries are applied here.
    fn deliver_answers(&mut self) {
        for (request, answer) in self.forwarding.take_ready_answers(self.registry.applied()) {
            self.answer(request, answer);
        }
    }

    // ---- requests, at the leader ----

    /// Sends the answer to the seed that forwarded the request.
    fn reply(&mut self, request: RequestId, answer: Answer) {
        let RequestId { seed, number } = request;
        if seed == self.leadership.me() {
            self.handle_answer(number, answer);
        } else {
            self.cx.send_to_seed(seed, MeshMessage::Reply { number, answer });
        }
    }

    fn reply_to_all(&mut self, requests: Vec<RequestId>, answer: &Answer) {
        requests.into_iter().for_each(|request| self.reply(request, answer.clone()));
    }
}
