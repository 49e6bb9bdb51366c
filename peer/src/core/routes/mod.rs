//! Dispatches inputs and connects the peer's modules.
//!
//! The modules do not know each other's consequences: a broken link raises a suspicion, a new view closes links, and a
//! new link triggers gossip repair. Only this module applies those consequences and changes more than one module.
//!
//! It uses direct calls instead of events, so the order of effects is visible in the code. The golden scripts compare
//! that order.

mod elections;
mod exits;
mod instances;
mod membership;
mod neighbours;
mod records;
mod rejoin;
mod relocation;
mod rollback;
mod saved_view;
mod scope;
mod seeds;
mod services;
mod shard_groups;
mod succession;
mod token;
mod tolerance;

use bytes::Bytes;
use coterie_common::history::Claims;
use coterie_common::wire::message::{Cause, CloseReason, SessionMessage};
use coterie_common::{EventLine, MemberId};

use neighbours::Channel;

use super::Peer;
use super::console::{self, ConsoleAction};
use super::effect::{CandidacyRequest, Effect, Input};
use super::failure::{ProbeReport, SeedNotice};

impl Peer {
    /// Dispatches one input. Work that becomes due is left to [`poll`](Self::poll), so that it runs once whatever
    /// caused it.
    pub(super) fn handle_input(&mut self, input: Input) {
        match input {
            // Every step polls, so these need no handler.
            Input::Start | Input::Wake => {}
            Input::Dialled { address, connection } => {
                let linked = self.overlay.handle_dialled(&mut self.cx, &self.membership, address, connection);
                self.handle_linked(linked);
            }
            Input::DialFailed { address, failure } => self.handle_dial_failed(address, failure),
            Input::Frame { connection, wire, message } => self.handle_frame(connection, wire, message),
            Input::ConnectionEnded { connection } => {
                if let Some(id) = self.overlay.handle_connection_ended(&mut self.cx, connection) {
                    // Record the break first, because it shortens the connect timeout of the suspicion's probe.
                    self.failure.handle_link_broken(self.cx.now, id);
                    self.suspect(id, Cause::ConnectionLost);
                }
            }
            Input::ConnectionTimedOut { connection } => {
                // This is only silence. A break would end the neighbour's pause tolerance.
                if let Some(id) = self.overlay.handle_connection_ended(&mut self.cx, connection) {
                    self.failure.handle_link_closed(id);
                    self.suspect(id, Cause::PingsMissed);
                }
            }
            Input::SendQueueOverflowed { connection } => {
                let reason = CloseReason::Protocol(
                    "send queue overflowed because the receiver reads too slowly".to_owned(),
                );
                self.reject_connection(connection, &reason);
            }
            Input::SendQueueDrained { connection } => {
                if self.overlay.renumber_link(connection) {
                    self.gossip.send_recent(&mut self.cx, connection);
                }
            }
            Input::SessionUp { seed } => {
                // The previous session may have ended between the two messages of a push.
                self.services.take_pending(seed);
                self.scope.take_announced(seed);
                self.topics.handle_session_opened(seed);
                self.exits.handle_session_opened(seed);
                self.seeds.handle_opened(&mut self.cx, seed);
                // A member presents its token on each new session. A joiner reads the file when it registers.
                if self.membership.is_member() {
                    self.token.refresh(&mut self.cx);
                }
            }
            Input::TokenRead(token) => self.handle_token_read(token.map(|token| *token)),
            Input::SessionProgress { seed, progress } => {
                self.seeds.handle_progress(self.cx.now, seed, progress.is_inbound);
            }
            Input::LinkProgress { connection, progress } => self.handle_link_progress(connection, progress),
            Input::SessionDown { seed, reason } => self.seeds.handle_lost(&mut self.cx, seed, reason),
            Input::Session { seed, message } => self.handle_session_frame(seed, message),
            Input::Probed { target, finding, host, connect_time } => {
                let has_seed = self.seeds.may_report(self.cx.now);
                let result = ProbeReport { target, finding, host, connect_time };
                if self.failure.handle_probe_result(&mut self.cx, &self.membership, has_seed, result) {
                    // The member was cooling down, but this probe has found it dead.
                    self.suspect(target, Cause::ConnectRefused);
                }
            }
            Input::JurorAnswered { juror, message } => {
                self.handle_link_message(Channel::VoteRequest(juror), message);
            }
            Input::Console(line) => match console::interpret(self, &line) {
                ConsoleAction::Print(lines) => {
                    lines.into_iter().for_each(|line| self.cx.emit(Effect::Print(line)));
                }
                ConsoleAction::Broadcast(content) => _ = self.broadcast(content, None),
            },
            Input::Broadcast(content) => _ = self.broadcast(content, None),
            Input::Complain { member, reason } => {
                if self.membership.id() != Some(member) && self.membership.view().get(member).is_some() {
                    self.cx.log(EventLine::new("COMPLAINT").with("of", member.address).with("why", reason));
                    self.suspect(member, Cause::Complaint);
                }
            }
            Input::SetTags(tags) => self.set_tags(tags, Claims::default()),
            Input::SetTagsOnRequest(tags, claims) => self.set_tags(tags, claims),
            Input::SetServices(advertisement, notes) => {
                if !advertisement.is_draining {
                    self.elections.resume();
                }
                self.advertisement.set(advertisement, notes);
            }
            Input::ReadsServices(reads) => self.reads_services = reads,
            Input::SetInstances(instances, claims) => self.instances.set(instances, &claims),
            Input::ExplainCampaign(id, text) => self.elections.explain(id, text),
            Input::PauseCampaigns if self.advertisement.is_draining() => {
                self.elections.pause(self.advertisement.with_drain_cause("an operator has drained it"));
            }
            Input::PauseCampaigns => {}
            Input::Campaign(id, election) => self.campaign(id, election, None),
            Input::ProgramCampaign(id, election, program) => self.campaign(id, election, Some(*program)),
            Input::Resign(id) => self.elections.resign(&mut self.cx, id),
            Input::LeaderFailed(id) => self.elections.handle_work_failed(&mut self.cx, id),
            Input::FailCampaign(id) => self.elections.fail(&mut self.cx, id),
            Input::RequestLease => self.seeds.want_lease(&mut self.cx),
            Input::LeaseExpired(id) => self.elections.handle_lease_expired(&mut self.cx, id),
            Input::Moved(address) => self.handle_moved(address),
            Input::Subscribe(topic) => self.topics.acquire(topic),
            Input::Unsubscribe(topic) => self.topics.release(&topic),
            Input::Candidacy(id, request) => match request {
                CandidacyRequest::Join { group, shards, program } => {
                    self.join_shard_group(id, group, shards, program.map(|it| *it));
                }
                CandidacyRequest::Taken(shards) => self.shard_groups.handle_taken(self.cx.now, id, &shards),
                CandidacyRequest::Release(shards) => {
                    self.shard_groups.release(&mut self.cx, id, &shards, false);
                }
                CandidacyRequest::ReleaseFailed(shards) => {
                    self.shard_groups.release(&mut self.cx, id, &shards, true);
                }
                CandidacyRequest::LeaseExpired { shard, token } => {
                    self.shard_groups.handle_lease_expired(&mut self.cx, id, shard, token);
                }
                CandidacyRequest::Withdraw => self.shard_groups.withdraw(id),
                CandidacyRequest::Explain(text) => self.shard_groups.explain(id, text),
                CandidacyRequest::Fail => self.shard_groups.fail(id),
            },
            Input::ExitProved(report) => self.handle_exit_proved(*report),
            Input::PingSeeds => self.seeds.ping_now(),
            Input::Stop => self.handle_stop(),
            Input::Restart => self.handle_restart(),
        }
    }

    /// Does all due work. Runs after every input. Membership and a hand-over go first, because they may stop the peer.
    pub(super) fn poll(&mut self) {
        for poll in [
            Self::poll_membership,
            Self::poll_succession,
            Self::poll_tolerance,
            Self::poll_topics,
            Self::poll_shard_groups,
        ] {
            poll(self);
            if self.membership.is_stopped() {
                return;
            }
        }
        self.poll_elections();
        self.poll_services();
        self.poll_instances();
        self.poll_token();
        self.poll_rejoin();
        // In a large cluster, only a reader learns of joins soon enough to extend its rejoin period.
        self.seeds.set_reads_services(&mut self.cx, self.reads_services || self.rejoin.is_withholding());
        // Poll suspicions twice: dropping one may allow a dial, and a silent link raises a new one.
        self.poll_suspicions();
        self.poll_links();
        self.poll_suspicions();
        self.seeds.poll_view_requests(&mut self.cx, self.membership.view().epoch);
        if self.membership.is_member()
            && let Some(content) = self.demo.poll_message(&self.cx)
        {
            self.broadcast(content, None);
        }
        self.gossip.poll(&mut self.cx, &self.membership, &self.overlay);
    }

    // ---- suspicions ----

    /// Raises a suspicion and starts this peer's probe.
    fn suspect(&mut self, id: MemberId, cause: Cause) {
        self.failure.suspect(&mut self.cx, &self.membership, &self.overlay, id, cause);
    }

    /// Advances every suspicion and sends its hints and reports to the seeds.
    fn poll_suspicions(&mut self) {
        for id in self.failure.suspects(self.cx.now) {
            let may_report = self.seeds.may_report(self.cx.now);
            while let Some(notice) =
                self.failure.poll_suspicion(&mut self.cx, &self.membership, &self.overlay, may_report, id)
            {
                match notice {
                    SeedNotice::Hint(cause) => {
                        self.seeds.send_to_all(&mut self.cx, &SessionMessage::Hint { suspect: id, cause });
                    }
                    SeedNotice::Report { attempt, report } => {
                        self.seeds.send_round_robin(&mut self.cx, attempt, SessionMessage::Report(report));
                    }
                }
            }
        }
    }

    // ---- broadcasts ----

    /// Broadcasts `content`, on behalf of an observer if `via` names one. Returns whether it was accepted.
    fn broadcast(&mut self, content: Bytes, via: Option<String>) -> bool {
        self.gossip.broadcast(&mut self.cx, &self.membership, &self.overlay, content, via)
    }
}
