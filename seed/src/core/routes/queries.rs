//! Routes for queries and commands from clients that need not be members, such as the CLI, the library and the web
//! page.
//!
//! A seed serves no view until it has seen a leader in this run, because its disk may be stale and a client's view must
//! never go backwards.

use std::collections::BTreeSet;

use coterie_common::base::limits::{CONTENT_BYTES_MAX, VIA_BYTES_MAX};
use coterie_common::wire::message::{
    CloseReason, Evidence, ForwardedRequest, Outages, SeedChange, SeedFinding, SeedId, SeedMetrics,
    SeedStatus, SessionMessage, Vote,
};
use coterie_common::{Address, Epoch, MemberId};

use super::raise::OUTDATED;
use super::rejoin_period;
use crate::core::Counter;
use crate::core::Seed;
use crate::core::effect::SessionId;
use crate::core::entry::DeathRecord;
use crate::core::forwarding::Caller;
use crate::core::leader::check_seed_change;
use crate::core::sessions::Query;

/// The number of members per message. It keeps a message within the size limit even if every member has the maximum
/// number of links.
const CHUNK_SIZE: usize = 1_000;

/// A request for the changes of more epochs than this is rate-limited like a request for the whole view.
const FEW_CHANGES: u64 = 100;

/// The reason why a seed does not serve queries after a restart.
const NO_LEADER_SEEN: &str = "this seed has not seen a leader since it started";

/// The reason why a seed does not serve observers while it applies the entries from before its start.
pub(super) const CATCHING_UP: &str = "this seed has not caught up with the log since it started";

impl Seed {
    /// Returns the reason why this seed cannot serve a view yet, if any.
    pub(super) fn unavailable_reason(&self) -> Option<&'static str> {
        match self.registry.cluster() {
            None => Some("the cluster has not bootstrapped yet"),
            Some(_) if self.registry.is_outdated() => Some(OUTDATED),
            Some(_) if !self.leadership.has_known_leader() => Some(NO_LEADER_SEEN),
            Some(_) => None,
        }
    }

    /// Returns the reason why this seed knows its view to be incomplete, if any.
    fn incomplete_reason(&self) -> Option<String> {
        if !self.has_caught_up() {
            return Some(CATCHING_UP.to_owned());
        }
        self.is_in_rejoin_period().then(rejoin_period::warning)
    }

    /// Returns whether an observer would get the view now.
    pub fn serves_view(&self) -> bool {
        self.unavailable_reason().is_none() && self.incomplete_reason().is_none()
    }

    /// Sends an observer the view. A rejection closes the session, so that the observer retries.
    ///
    /// A member gets even an incomplete view, because it needs one to rejoin.
    pub(super) fn handle_observe(&mut self, id: SessionId, linearizable: bool) {
        let incomplete = || self.incomplete_reason().filter(|_| !self.sessions.names_cluster(id));
        if let Some(reason) = self.unavailable_reason().map(str::to_owned).or_else(incomplete) {
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason));
        }
        if !linearizable {
            return self.sessions.send_whole(&mut self.cx, &self.registry, &self.presence, id);
        }
        self.sessions.begin_read(&mut self.cx, id, Query::View);
    }

    /// Starts a linearizable read of whether `member` is still a member.
    pub(super) fn handle_confirm(&mut self, id: SessionId, member: MemberId) {
        match self.unavailable_reason() {
            Some(reason) => self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason.to_owned())),
            None => self.sessions.begin_read(&mut self.cx, id, Query::Member(member)),
        }
    }

    /// Answers the linearizable reads whose index is applied.
    pub(super) fn answer_reads(&mut self) {
        for (id, query) in self.sessions.take_due_reads(self.registry.applied()) {
            match query {
                Query::Revocation(revoked) => self.submit_revocation(id, revoked),
                // The session may have closed meanwhile.
                _ if !self.sessions.contains(id) => {}
                Query::View => self.sessions.send_whole(&mut self.cx, &self.registry, &self.presence, id),
                Query::Backup => self.send_backup(id),
                Query::Inheritance(member, number) => self.send_inheritance(id, member, number),
                Query::Permit(request) => self.send_permit(id, &request.0, &request.1),
                Query::Member(member) => {
                    let (epoch, is_member) = (self.registry.epoch(), self.registry.member(member).is_some());
                    self.sessions.send(
                        &mut self.cx,
                        id,
                        SessionMessage::Confirmed { member, epoch, is_member },
                    );
                }
            }
        }
    }

    pub(super) fn handle_list_request(&mut self, id: SessionId, requester: Option<Address>) {
        match self.unavailable_reason() {
            Some(reason) => self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason.to_owned())),
            None => self.sessions.send_list(&mut self.cx, &self.registry, &self.presence, id, requester),
        }
    }

    /// Passes a message to a peer with a session here, which broadcasts it.
    pub(super) fn handle_broadcast(&mut self, id: SessionId, content: bytes::Bytes, via: String) {
        // Check the size here, because the message might not fit in a gossip frame.
        if content.len() > CONTENT_BYTES_MAX || via.len() > VIA_BYTES_MAX {
            let detail = format!("the message is too large: at most {CONTENT_BYTES_MAX} bytes");
            return self.sessions.send(&mut self.cx, id, SessionMessage::BroadcastResult(Err(detail)));
        }
        if !self.sessions.relay(&mut self.cx, &self.registry, id, content, via) {
            let detail = if self.leadership.has_known_leader() {
                "no peer is connected to this seed to broadcast the message"
            } else {
                NO_LEADER_SEEN
            };
            self.sessions.send(&mut self.cx, id, SessionMessage::BroadcastResult(Err(detail.to_owned())));
        }
    }

    pub(super) fn handle_change_seeds(&mut self, id: SessionId, change: SeedChange) {
        match check_seed_change(&self.registry, change) {
            Ok(change) => {
                let target = self.registry.seed_at(change.address());
                self.forward(ForwardedRequest::Seeds { change, seed_id: target }, Caller::Session(id));
            }
            Err(rejection) => {
                self.sessions.send(&mut self.cx, id, SessionMessage::SeedsChanged(Err(rejection)));
            }
        }
    }

    /// Sends the changes since `epoch`. A request over the rate limit is dropped without closing the session, because a
    /// removed member needs the session to register again.
    pub(super) fn handle_changes_since(&mut self, id: SessionId, epoch: Epoch) {
        let has_missed_much = self.registry.epoch().0.saturating_sub(epoch.0) > FEW_CHANGES;
        let members = self.registry.whole_view_cost();
        let is_too_often = has_missed_much && !self.sessions.allow_full_list(self.cx.now, id, members);
        if is_too_often || !self.leadership.has_known_leader() {
            return self.cx.count(Counter::RequestsDropped);
        }
        self.announce_marks(id, self.sessions.member_on(id), epoch);
        self.sessions.send_changes_since(&mut self.cx, &self.registry, &self.presence, id, epoch);
    }

    pub(super) fn handle_evidence_request(&mut self, id: SessionId, dead: MemberId) {
        let evidence = self.evidence(dead).map(Box::new);
        self.sessions.send(&mut self.cx, id, SessionMessage::Evidence(evidence));
    }

    /// Sends the overlay's links in chunks, followed by an empty chunk.
    pub(super) fn handle_overlay_request(&mut self, id: SessionId) {
        let links: Vec<_> = self.presence.links().collect();
        for part in links.chunks(CHUNK_SIZE).chain([[].as_slice()]) {
            self.sessions.send(&mut self.cx, id, SessionMessage::Overlay(part.to_vec()));
        }
    }

    /// Sends each connected member's epoch and health score in chunks, followed by an empty chunk.
    pub(super) fn handle_progress_request(&mut self, id: SessionId) {
        let progress: Vec<_> = self.sessions.progress().collect();
        for part in progress.chunks(CHUNK_SIZE).chain([[].as_slice()]) {
            self.sessions.send(&mut self.cx, id, SessionMessage::Progress(part.to_vec()));
        }
    }

    /// Sends the members' reports in chunks, followed by an empty chunk.
    pub(super) fn handle_reports_request(&mut self, id: SessionId) {
        let reports: Vec<_> = self.sessions.reports(&self.registry).collect();
        for part in reports.chunks(CHUNK_SIZE).chain([[].as_slice()]) {
            self.sessions.send(&mut self.cx, id, SessionMessage::Reports(part.to_vec()));
        }
    }

    /// Sends the history of recent epochs in chunks, followed by an empty chunk. All retained tags fit in one message.
    pub(super) fn handle_past_request(&mut self, id: SessionId) {
        if let Some(reason) = self.unavailable_reason() {
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason.to_owned()));
        }
        let mut past = self.registry.past().peekable();
        while past.peek().is_some() {
            let part = past.by_ref().take(CHUNK_SIZE).collect();
            self.sessions.send(&mut self.cx, id, SessionMessage::Past(part));
        }
        self.sessions.send(&mut self.cx, id, SessionMessage::Past(Vec::new()));
    }

    pub(super) fn handle_seeds_request(&mut self, id: SessionId) {
        if let Some(reason) = self.unavailable_reason().or((!self.has_caught_up()).then_some(CATCHING_UP)) {
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason.to_owned()));
        }
        let records = || self.registry.seeds().values();
        let seeds = records().map(|record| record.address.clone()).collect();
        let keys = records().filter_map(|record| Some((record.address.clone(), record.key?))).collect();
        let since = self.registry.voters_changed_at();
        self.sessions.send(&mut self.cx, id, SessionMessage::Seeds { since, seeds, keys });
    }

    pub(super) fn handle_status_request(&mut self, id: SessionId) {
        self.sessions.send_cluster_version(&mut self.cx, &self.registry, id);
        let outages = self.outages();
        if outages != Outages::default() {
            self.sessions.send(&mut self.cx, id, SessionMessage::Outages(outages));
        }
        self.send_failures(id);
        let status = SessionMessage::Status(Box::new(self.status()));
        self.sessions.send(&mut self.cx, id, status);
    }

    /// Returns the evidence of a death, if the registry still has it.
    fn evidence(&self, dead: MemberId) -> Option<Evidence> {
        let death = self.registry.deaths().rev().find(|death| death.record.dead == dead)?;
        let DeathRecord { cause, reporter, jurors, ballot, votes, found_at: found, stages, .. } =
            death.record.clone();
        let found = |vote: &Vote| SeedFinding {
            seed: self.leadership.name(&self.registry, vote.seed),
            finding: vote.finding,
            host: vote.host,
            at: found.get(&vote.seed).copied().unwrap_or(stages.carried),
        };
        let seeds = votes.iter().map(found).collect();
        Some(Evidence { dead, epoch: death.epoch, cause, reporter, jurors, ballot, seeds, stages })
    }

    /// Returns the status that this seed reports to clients.
    pub fn status(&self) -> SeedStatus {
        let now = self.cx.now;
        let registry = &self.registry;
        let leadership = &self.leadership;
        let is_ready = leadership.is_ready(now, registry);
        let suspected: BTreeSet<Address> =
            self.leader.deaths.suspects().map(|dead| dead.address).chain(self.voter.suspected()).collect();
        let counters = self.cx.counters.iter().map(|(name, count)| ((*name).to_owned(), *count));
        let measured = self.cx.measured.iter().map(|(name, times)| ((*name).to_owned(), times.clone()));
        // A new seed counts only when the change is complete. Until then, the former voters still need their own majority.
        let votes = |seed: &SeedId| registry.voter_sets().iter().all(|set| set.contains(seed));
        let voters: BTreeSet<SeedId> = registry.voters().into_iter().filter(votes).collect();
        let warnings = self.cx.warnings.for_status(now).chain(self.rejoin_warning());
        SeedStatus {
            seed: leadership.name(registry, leadership.me()),
            cluster: leadership.cluster(),
            seeds: registry
                .seeds()
                .iter()
                .map(|(id, seed)| (seed.address.clone(), voters.contains(id)))
                .collect(),
            available: leadership.available(now, registry, &voters) as u64,
            // Report no leader while it is unreachable.
            leader: leadership.leader().filter(|_| is_ready).map(|l| leadership.name(registry, l)),
            term: leadership.term(),
            applied: registry.applied(),
            last: self.log_end,
            epoch: registry.epoch(),
            members: registry.members().len() as u64,
            sessions: self.sessions.len() as u64,
            suspected: suspected.into_iter().collect(),
            metrics: SeedMetrics {
                counters: counters.collect(),
                histograms: measured.collect(),
                health_score: self.voter.health(now),
                probes: self.voter.running_probes() as u64,
                clock: self.cx.wall_time(now),
            },
            stale_for: leadership.unready_for(now, registry),
            warnings: warnings.collect(),
        }
    }
}
