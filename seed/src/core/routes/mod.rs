//! Dispatch of inputs to the core's modules. This is the only module that changes several of them.
//!
//! `session` and `queries` handle clients, `ballot` handles other seeds and probes, and `log` and `seed_set` handle
//! Raft. `lease` grants leases, and `upkeep` does the periodic work. This file forwards requests to the leader and
//! returns their answers.

mod ballot;
mod lease;
mod log;
mod questions;
mod seats;
mod session;
mod upkeep;

use coterie_common::message::{Answer, ForwardedRequest, MeshMessage};
use coterie_common::{Refusal, Why};

use super::Seed;
use super::effect::Input;
use super::forwarding::{Caller, PendingRequest};
use super::request::RequestId;

impl Seed {
    /// Dispatches an input to its handler.
    pub(super) fn take(&mut self, input: Input) {
        match input {
            Input::Wake => {}
            Input::Session { session, wire, message } => self.on_session(session, wire, message),
            Input::SessionDrained(session) => {
                self.sessions.drained(&mut self.cx, &self.registry, &self.presence, session);
            }
            Input::SessionClosed(session) => self.sessions.forget(session),
            Input::SeedUp { seed, directory_id, address, key_changes } => {
                self.on_seed_up(seed, (directory_id, address, key_changes));
            }
            Input::DecidedBefore { cluster, index } => self.leadership.learn_decided(cluster, index),
            Input::SeedDown(seed) => self.leadership.seed_down(&mut self.cx, &self.registry, seed),
            Input::SeedSilent(seed) => self.presence.seed_down(seed),
            Input::SeedRefuses { seed, last } => {
                self.leadership.refuses(&mut self.cx, &self.registry, seed, last);
            }
            Input::Mesh { from, message } => self.on_mesh(from, message),
            Input::Leader { leader, term } => self.on_leader(leader, term),
            Input::Committed(commits) => self.on_committed(commits),
            Input::Restored(registry) => self.on_restored(*registry),
            Input::ProposalFailed(entry) => {
                self.leader.entry_resolved(&entry.body);
                self.on_proposal_failed(entry);
            }
            Input::ProposalLost(entry) => self.on_proposal_failed(entry),
            Input::VotersUnchanged => self.leader.voters_unchanged(&mut self.cx),
            Input::Forms(founding) => self.leadership.forms(founding),
            Input::IdAssigned { id, seeds } => self.leadership.take_id(id, seeds),
            Input::Probed { target, finding, host } => self.on_probed((target, finding, host)),
            Input::ReadReady { read, index } => {
                self.sessions.read_ready(&mut self.cx, &self.registry, &self.presence, (read, index));
            }
            Input::Register { request, candidate } => self.register_local(request, candidate),
            Input::Stop => self.sessions.close_all(&mut self.cx),
        }
    }

    // ---- requests, at the forwarding seed ----

    /// Sends a request to the leader, or keeps it until there is one.
    fn forward(&mut self, forwarded: ForwardedRequest, caller: Caller) {
        if self.forwarding.is_full() {
            return match forwarded {
                ForwardedRequest::Register(_)
                | ForwardedRequest::Seeds { .. }
                | ForwardedRequest::Revoke(_) => {
                    let most = coterie_common::limits::FORWARDED_MAX.get();
                    let refusal = Refusal::new(
                        Why::Limit,
                        format!("too many requests in progress (limit {most}); retry later"),
                    );
                    self.answer(PendingRequest { forwarded, caller }, Answer::Refused(refusal));
                }
                // The peer would mistake a rejection for a decision. It retries by itself.
                ForwardedRequest::Report { .. } | ForwardedRequest::Own(_) => {
                    self.cx.count("requests_dropped");
                }
            };
        }
        let number = self.forwarding.add(self.cx.now, forwarded.clone(), caller);
        self.send_to_leader(number, forwarded);
    }

    /// Sends a request to the leader. Does nothing if there is no leader or no cluster yet; the request is then resent
    /// after the election or the bootstrap.
    fn send_to_leader(&mut self, number: u64, forwarded: ForwardedRequest) {
        match self.leadership.leader() {
            Some(leader) if self.leadership.is_ready(&self.registry) => {
                if self.leadership.leads() {
                    self.on_request(RequestId { seed: leader, number }, forwarded);
                } else {
                    self.cx.tell_seed(leader, MeshMessage::Request { number, forwarded });
                }
            }
            Some(_) | None => {}
        }
    }

    /// Resends the unanswered requests once a leader is reachable. One batch goes now, and the rest with the following
    /// upkeeps. A new leader first handles the requests that it buffered.
    fn forward_again(&mut self) {
        if self.leadership.leads() && self.registry.cluster().is_some() {
            for (request, forwarded) in self.forwarding.take_early() {
                self.on_request(request, forwarded);
            }
        }
        self.forwarding.ask_anew(self.cx.now);
        self.forward_due();
    }

    fn forward_due(&mut self) {
        for (number, forwarded) in self.forwarding.due_again(self.cx.now) {
            self.send_to_leader(number, forwarded);
        }
    }

    /// Handles the leader's answer. An answer about an entry waits until that entry is applied here, so that a client
    /// never learns more than this seed's registry shows.
    fn on_answered(&mut self, number: u64, answer: Answer) {
        let index = match &answer {
            Answer::Admitted { index, .. } | Answer::Recorded { index } => *index,
            Answer::Refused(_) => 0,
        };
        self.forwarding.answered(number, index, answer);
        self.deliver_answers();
    }

    /// Delivers the answers whose entries are applied here.
    fn deliver_answers(&mut self) {
        for (request, answer) in self.forwarding.due(self.registry.applied()) {
            self.answer(request, answer);
        }
    }

    // ---- requests, at the leader ----

    /// Sends the answer to the seed that forwarded the request.
    fn reply(&mut self, request: RequestId, answer: Answer) {
        let RequestId { seed, number } = request;
        if seed == self.leadership.me() {
            self.on_answered(number, answer);
        } else {
            self.cx.tell_seed(seed, MeshMessage::Reply { number, answer });
        }
    }

    fn reply_to_all(&mut self, requests: Vec<RequestId>, answer: &Answer) {
        requests.into_iter().for_each(|request| self.reply(request, answer.clone()));
    }
}
