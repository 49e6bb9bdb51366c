//! Routes for a member's new token. `coterie_common::wire::message::Renewal` shows the messages.
//!
//! Any message here may be dropped, because the member retries. The requests therefore stay out of the table of
//! forwarded requests, where the renewal of a large fleet would displace death reports.

use coterie_common::wire::message::{
    MeshMessage, Renewal, RenewalBallotMessage, RenewalMessage, RenewalVotes, SeedId, SessionMessage,
};
use coterie_common::{EventLine, MemberId, RejectReason, Rejection};

use crate::core::effect::SessionId;
use crate::core::entry::{Applied, Body};
use crate::core::{Counter, Seed};

impl Seed {
    /// Passes a member's renewal to the leader.
    pub(super) fn handle_renewal_message(&mut self, id: SessionId, message: RenewalMessage) {
        let renewal = match message {
            RenewalMessage::Present(renewal) if self.sessions.member_on(id) == Some(renewal.member) => {
                renewal
            }
            RenewalMessage::Present(_) | RenewalMessage::Answer { .. } | RenewalMessage::Summaries(_) => {
                return self.cx.count(Counter::FramesOutOfPlace);
            }
        };
        // The limit on a restriction bounds the size of the request.
        let is_valid = renewal.token.restriction.as_ref().is_none_or(|it| it.check().is_ok());
        if !is_valid {
            return self.cx.count(Counter::RequestsDropped);
        }
        if let Some(leader) = self.leadership.leader() {
            self.send_renewal_message(leader, RenewalBallotMessage::Request(renewal));
        }
    }

    pub(super) fn handle_renewal_ballot_message(&mut self, from: SeedId, message: RenewalBallotMessage) {
        match message {
            RenewalBallotMessage::Request(renewal) => self.open_renewal(from, renewal),
            RenewalBallotMessage::Proposal(renewal) => self.vote_on_renewal(from, &renewal),
            RenewalBallotMessage::Vote { member, sequence, vote } if self.leadership.leads() => {
                let (ballots, vote) = (&mut self.leader.renewals, vote.map(|vote| *vote));
                if let Some((renewal, via)) =
                    ballots.count_vote(&mut self.cx, &self.registry, (member, sequence), from, vote)
                {
                    let result = Err(renewal.token.expiry_rejection());
                    self.send_renewal_message(via, RenewalBallotMessage::Answer { member, sequence, result });
                }
            }
            RenewalBallotMessage::Answer { member, sequence, result }
                if self.leadership.leader() == Some(from) =>
            {
                self.answer_renewal(member, sequence, &result);
            }
            // The leader has changed.
            RenewalBallotMessage::Vote { .. } | RenewalBallotMessage::Answer { .. } => {}
        }
    }

    /// Answers, proposes or opens a ballot on a renewal that the seed `via` has passed to this one as the leader.
    fn open_renewal(&mut self, via: SeedId, renewal: Box<Renewal>) {
        if !self.leadership.leads() {
            return;
        }
        let Renewal { member, sequence, .. } = *renewal;
        let result = if self.registry.has_renewed(&renewal) {
            Ok(())
        } else if let Err(rejection) = self.registry.check_renewal(&renewal, None) {
            Err(rejection)
        } else if self.registry.needs_votes(&renewal) {
            for seed in self.leader.renewals.open(self.cx.now, &self.registry, &renewal, via) {
                self.send_renewal_message(seed, RenewalBallotMessage::Proposal(renewal.clone()));
            }
            return;
        } else {
            return self.cx.propose(Body::Renewal { renewal, votes: RenewalVotes::new() });
        };
        self.send_renewal_message(via, RenewalBallotMessage::Answer { member, sequence, result });
    }

    /// Votes by this seed's clock alone. The registry checks the rest, so this seed's log may lag.
    fn vote_on_renewal(&mut self, leader: SeedId, renewal: &Renewal) {
        let (Some(cluster), Some(key)) = (self.registry.cluster(), &self.cx.config.keys.own) else { return };
        let is_valid = self.cx.system_time() <= renewal.token.until;
        let vote = is_valid.then(|| Box::new(renewal.vote(cluster, &key.secret)));
        let Renewal { member, sequence, .. } = *renewal;
        self.send_renewal_message(leader, RenewalBallotMessage::Vote { member, sequence, vote });
    }

    /// Logs an applied renewal, and answers the member if it has a session here.
    pub(super) fn handle_renewal_applied(&mut self, index: u64, renewal: &Renewal, applied: Applied) {
        let Renewal { member, sequence, .. } = *renewal;
        match applied {
            _ if !self.leadership.is_new_entry(index) => {}
            // The entry is a duplicate, or the voters have changed. The member retries if it has no answer yet.
            Applied::Rejected(Rejection {
                reason: RejectReason::Superseded | RejectReason::BadVotes,
                ..
            }) => {}
            Applied::Rejected(rejection) => self.answer_renewal(member, sequence, &Err(rejection)),
            _ => {
                let line = EventLine::new("TOKEN_RENEWED").with("peer", member.address);
                self.cx.log(line.show("token", renewal.token.id()));
                self.answer_renewal(member, sequence, &Ok(()));
            }
        }
    }

    fn answer_renewal(&mut self, member: MemberId, sequence: u64, result: &Result<(), Rejection>) {
        for id in self.sessions.of(member) {
            let answer = RenewalMessage::Answer { sequence, result: result.clone() };
            self.sessions.send(&mut self.cx, id, SessionMessage::Renewal(answer));
        }
    }

    fn send_renewal_message(&mut self, to: SeedId, message: RenewalBallotMessage) {
        if to == self.leadership.me() {
            self.handle_renewal_ballot_message(to, message);
        } else {
            self.cx.send_to_seed(to, MeshMessage::Renewal(message));
        }
    }
}
