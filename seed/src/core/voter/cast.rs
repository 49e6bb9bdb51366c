//! The votes that this seed has cast recently.
//!
//! If a vote is lost because the connection to the leader is down or breaks, the ballot waits until its timeout. So the
//! voter keeps each vote for the duration of a ballot and resends it after a reconnect. The leader ignores duplicates.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::limits::BALLOTS_MAX;
use coterie_common::wire::message::{BallotId, SeedId, VoteReply};

/// Returns the maximum number of stored votes: a leader's limit of join ballots plus its limit of death ballots.
fn cast_max() -> usize {
    2 * BALLOTS_MAX.get()
}

/// The recent votes of the current term, and of later terms that this seed has not learned of yet.
#[derive(Clone, Debug, Default)]
pub(super) struct CastVotes {
    /// The votes by ballot and by the leader that requested them.
    votes: BTreeMap<(BallotId, SeedId), CastVote>,
}

#[derive(Clone, Debug)]
struct CastVote {
    at: Instant,
    reply: VoteReply,
}

impl CastVote {
    /// Returns the vote with the age of its evidence updated to `now`.
    fn reply_at(&self, now: Instant) -> VoteReply {
        assert!(now >= self.at, "vote cast at {:?} is resent earlier, at {now:?}", self.at);
        let mut reply = self.reply.clone();
        reply.add_delay(now.since(self.at));
        reply
    }
}

impl CastVotes {
    /// Stores a vote that is sent to `leader`.
    pub(super) fn insert(&mut self, at: Instant, leader: SeedId, reply: VoteReply) {
        self.votes.insert((reply.vote.ballot, leader), CastVote { at, reply });
        if self.votes.len() > cast_max() {
            self.votes.pop_first();
        }
    }

    /// Returns the votes to resend to `leader`, whose ballots may still be open.
    pub(super) fn for_leader(&self, now: Instant, leader: SeedId, ballot_time: Duration) -> Vec<VoteReply> {
        let may_be_open = |cast: &CastVote| now.since(cast.at) < ballot_time;
        let of_leader = self.votes.iter().filter(|((_, to), cast)| *to == leader && may_be_open(cast));
        of_leader.map(|(_, cast)| cast.reply_at(now)).collect()
    }

    /// Returns the vote in `ballot`, if this seed has cast one.
    pub(super) fn get(&self, now: Instant, leader: SeedId, ballot: BallotId) -> Option<VoteReply> {
        self.votes.get(&(ballot, leader)).map(|cast| cast.reply_at(now))
    }

    /// Drops the votes of terms before `term`.
    pub(super) fn forget_before(&mut self, term: u64) {
        self.votes.retain(|(ballot, _), _| ballot.term >= term);
    }

    /// Drops the votes whose ballots have timed out.
    pub(super) fn expire(&mut self, now: Instant, ballot_time: Duration) {
        self.votes.retain(|_, cast| now.since(cast.at) < ballot_time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::wire::message::{Subject, Vote};
    use coterie_common::{Address, Finding, HostEvidence, Incarnation, MemberId};

    fn reply(number: u64) -> VoteReply {
        let dead = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let vote = Vote {
            seed: SeedId(2),
            ballot: BallotId { term: 1, number },
            subject: Subject::Death(dead),
            finding: Finding::Refused,
            host: HostEvidence::Unknown,
            signature: None,
        };
        VoteReply { vote, rejection: None, age_ms: 5 }
    }

    #[test]
    fn stored_vote_ages_and_expires() {
        let time = Duration::from_secs(2);
        let leader = SeedId(1);
        let mut cast = CastVotes::default();
        cast.insert(Instant::START, leader, reply(1));
        cast.insert(Instant::START, SeedId(3), reply(2));
        let just_before = Instant::START + Duration::from_millis(1_999);
        cast.expire(just_before, time);
        let ages: Vec<u64> =
            cast.for_leader(just_before, leader, time).iter().map(|reply| reply.age_ms).collect();
        assert_eq!(ages, [2_004]);
        let again = cast.get(just_before, leader, reply(1).vote.ballot);
        assert_eq!(again.map(|reply| reply.age_ms), Some(2_004));
        let expired = Instant::START + time;
        assert_eq!(cast.for_leader(expired, leader, time), []);
        cast.expire(expired, time);
        assert_eq!(cast.get(expired, leader, reply(1).vote.ballot), None);
    }

    #[test]
    fn oldest_vote_is_evicted_at_limit() {
        let mut cast = CastVotes::default();
        (0..=cast_max() as u64).for_each(|number| cast.insert(Instant::START, SeedId(1), reply(number)));
        let kept = cast.for_leader(Instant::START, SeedId(1), Duration::from_secs(2));
        assert_eq!(kept.len(), cast_max());
        assert_eq!(kept[0].vote.ballot.number, 1);
    }
}
