//! The vote among the seeds on one join or death.
//!
//! Each vote repeats the ballot's ID, so it cannot count in another ballot, as in Paxos (Lamport, *The part-time
//! parliament*, 1998). Unlike in Paxos, the result is not final: the leader proposes a passed ballot to the log, and
//! the registry checks the votes again when it applies the entry.
//!
//! Only a seed's first vote counts, so a duplicate or late vote never changes a result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::wire::message::{
    BallotId, DeathProposal, MeshMessage, RegisterProposal, SeedId, Vote, VoteReply,
};
use coterie_common::{Instant, MemberId, RejectReason, Rejection};

use super::registry::blocks_majority;
use super::tally::VoteTally;

/// The shortest pause before a ballot that waits for a grant is repeated. Grants that end together thus share a round.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(25);

/// A request to the seeds to vote. A voter queues it while its registry is behind the leader's.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Proposal {
    /// Admit a joiner.
    Registration(RegisterProposal),
    /// Record a member as dead.
    Death(DeathProposal),
}

impl Proposal {
    /// Returns the ID of the ballot.
    pub(crate) fn ballot(&self) -> BallotId {
        match self {
            Proposal::Registration(proposal) => proposal.ballot,
            Proposal::Death(proposal) => proposal.ballot,
        }
    }

    /// Returns the member that the ballot would remove. A join at a free address names incarnation 0.
    pub(crate) fn removes(&self) -> MemberId {
        match self {
            Proposal::Registration(it) => MemberId { address: it.joiner.address, incarnation: it.replaces },
            Proposal::Death(it) => it.dead,
        }
    }

    /// Returns the leader's applied index. A voter must reach it before it votes.
    pub(crate) fn commit(&self) -> u64 {
        match self {
            Proposal::Registration(proposal) => proposal.commit,
            Proposal::Death(proposal) => proposal.commit,
        }
    }
}

impl From<Proposal> for MeshMessage {
    fn from(proposal: Proposal) -> Self {
        match proposal {
            Proposal::Registration(proposal) => MeshMessage::RegisterProposal(proposal),
            Proposal::Death(proposal) => MeshMessage::DeathProposal(proposal),
        }
    }
}

/// The generator of ballot IDs. It counts per term, so IDs stay unique even if a seed loses and regains leadership
/// within one term.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BallotNumbers {
    /// Zero before the first election, when no ballot may be opened.
    term: u64,
    /// The number of ballots opened in this term.
    opened: u64,
}

impl BallotNumbers {
    /// Creates the generator for a new term.
    pub(crate) fn for_term(term: u64) -> Self {
        BallotNumbers { term, opened: 0 }
    }

    /// Returns an unused ballot ID.
    pub(crate) fn next(&mut self) -> BallotId {
        assert_ne!(self.term, 0, "ballot opened before the first election");
        self.opened += 1;
        BallotId { term: self.term, number: self.opened }
    }
}

/// The result of a ballot so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// More votes are needed.
    Pending,
    /// A majority of each voter set voted yes. Further votes cannot change that.
    Passed,
    /// Too many seeds voted no for the ballot to pass. Holds the most common reason.
    Rejected(Rejection),
    /// Too many seeds abstained or did not answer in time, so the ballot says nothing about its subject. Holds the most
    /// common reason, or `NoQuorum`.
    Undecided(Rejection),
}

/// The votes of one ballot, counted against the voter sets that were in force when it opened.
#[derive(Clone, Debug)]
pub struct Ballot {
    /// The voter sets. During joint consensus there are two, and a majority of each is needed (Raft, section 6). If
    /// they change before the entry is applied, the registry uses the new sets.
    sets: Vec<BTreeSet<SeedId>>,
    /// The yes votes, each with the time at which its probe ended, and the reasons of the no votes. Only the yes votes
    /// go into the entry.
    tally: VoteTally<(Vote, Instant), Rejection>,
    /// The reasons of the abstentions.
    abstained: BTreeMap<SeedId, Rejection>,
    /// When the first of the grants ends for which seeds have withheld their votes.
    first_grant_end: Option<Instant>,
    /// When the ballot times out.
    ends: Instant,
}

impl Ballot {
    /// Creates a ballot among the voter `sets` that times out at `ends`.
    pub fn new(sets: Vec<BTreeSet<SeedId>>, ends: Instant) -> Self {
        Ballot { sets, tally: VoteTally::default(), abstained: BTreeMap::new(), first_grant_end: None, ends }
    }

    /// Records a vote and returns whether it counts. Only the first vote of each voter counts.
    pub fn vote(&mut self, now: Instant, reply: VoteReply) -> bool {
        let seed = reply.vote.seed;
        if !self.expects_vote_from(seed) {
            return false;
        }
        if reply.waits_for_lease() {
            // The time is remote input.
            let end = now + Duration::from_millis(reply.age_ms).clamp(RETRY_PAUSE_MIN, *LEASE_RANGE.end());
            self.first_grant_end = Some(self.first_grant_end.map_or(end, |first| first.min(end)));
        }
        match reply.rejection {
            // An abstention is final in this ballot. The seed can vote again in the retry.
            Some(rejection) if rejection.reason == RejectReason::CannotProbe || is_withheld(&rejection) => {
                self.abstained.insert(seed, rejection);
            }
            Some(rejection) => {
                self.tally.no.insert(seed, rejection);
            }
            None => {
                // The voter sends the age of its probe, because clocks are never compared. The transit time makes the
                // evidence look slightly younger, never older. The age is remote input, so it is clamped to this seed's
                // uptime.
                let age = Duration::from_millis(reply.age_ms).min(now.since(Instant::START));
                let ended = Instant::from_nanos(now.as_nanos() - age.as_nanos() as u64);
                self.tally.yes.insert(seed, (reply.vote, ended));
            }
        }
        true
    }

    /// Returns whether `seed` is a voter that has not voted yet.
    pub(crate) fn expects_vote_from(&self, seed: SeedId) -> bool {
        let is_voter = self.sets.iter().any(|set| set.contains(&seed));
        is_voter && !self.has_answered(&seed)
    }

    fn has_answered(&self, seed: &SeedId) -> bool {
        self.tally.yes.contains_key(seed)
            || self.tally.no.contains_key(seed)
            || self.abstained.contains_key(seed)
    }

    /// Returns the result at `now`.
    pub fn verdict(&self, now: Instant) -> Verdict {
        // The timeout is checked last, so a ballot with enough votes passes even after it.
        if self.tally.has_passed(&self.sets) {
            Verdict::Passed
        } else if self.tally.has_failed(&self.sets) {
            Verdict::Rejected(most_common_rejection(&self.tally.no))
        } else if blocks_majority(&self.sets, |seed| self.abstained.get(&seed).is_some_and(is_withheld)) {
            // Without this the ballot would wait for a seed that is down, though its vote cannot make a majority.
            let reason = if self.first_grant_end.is_some() {
                RejectReason::LeaseGranted
            } else {
                RejectReason::PauseTolerance
            };
            Verdict::Undecided(reason.into())
        } else if self.sets.iter().flatten().all(|seed| self.has_answered(seed)) {
            Verdict::Undecided(most_common_rejection(&self.abstained))
        } else if now >= self.ends {
            Verdict::Undecided(RejectReason::NoQuorum.into())
        } else {
            Verdict::Pending
        }
    }

    /// Returns when another round can get a vote that a seed has withheld for a lease, or `None` if none has.
    pub(crate) fn first_grant_end(&self) -> Option<Instant> {
        self.first_grant_end
    }

    /// Returns whether a seed withheld its vote because of the member's pause tolerance.
    pub(crate) fn waits_for_tolerance(&self) -> bool {
        self.abstained.values().any(|rejection| rejection.reason == RejectReason::PauseTolerance)
    }

    /// Returns the yes votes received so far, for the log entry.
    pub fn votes(&self) -> Vec<Vote> {
        self.tally.yes.values().map(|(vote, _)| vote.clone()).collect()
    }

    /// Returns when the probe behind each yes vote ended, by this seed's clock.
    pub(crate) fn finding_times(&self) -> impl Iterator<Item = (SeedId, Instant)> {
        self.tally.yes.iter().map(|(seed, (_, ended))| (*seed, *ended))
    }

    /// Panics if an invariant is violated.
    pub(crate) fn verify(&self) {
        assert!(!self.sets.is_empty(), "ballot has no voters");
    }

    /// Panics unless a majority of every voter set has voted yes.
    pub(crate) fn assert_passed(&self) {
        let yes = self.tally.yes.keys();
        assert!(self.tally.has_passed(&self.sets), "proposed with only the votes {yes:?} of {:?}", self.sets);
    }

    /// Returns when the oldest probe behind a yes vote ended, or `None` if there is no yes vote. If this is too long
    /// ago, the leader retries a death ballot instead of proposing it.
    pub fn oldest_evidence(&self) -> Option<Instant> {
        self.finding_times().map(|(_, ended)| ended).min()
    }

    /// Returns when the ballot times out.
    pub fn ends(&self) -> Instant {
        self.ends
    }
}

/// Returns whether the seed would vote yes, but must wait first.
fn is_withheld(rejection: &Rejection) -> bool {
    matches!(rejection.reason, RejectReason::LeaseGranted | RejectReason::PauseTolerance)
}

/// Returns the most common rejection. Compares reasons only, because the details may differ between seeds. A tie goes
/// to the highest seed ID, to keep runs deterministic.
fn most_common_rejection(rejections: &BTreeMap<SeedId, Rejection>) -> Rejection {
    let count =
        |rejection: &Rejection| rejections.values().filter(|other| other.reason == rejection.reason).count();
    rejections
        .values()
        .max_by_key(|rejection| count(rejection))
        .cloned()
        .unwrap_or_else(|| RejectReason::NoQuorum.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::wire::message::{BallotId, Subject};
    use coterie_common::{Address, Finding, HostEvidence, Incarnation, MemberId, majority};

    fn reply(seed: u64, rejection: Option<RejectReason>) -> VoteReply {
        let address = Address::new([127, 0, 0, 1].into(), 1);
        let vote = Vote {
            seed: SeedId(seed),
            ballot: BallotId { term: 1, number: 1 },
            subject: Subject::Death(MemberId { address, incarnation: Incarnation(1) }),
            finding: Finding::Silent,
            host: HostEvidence::Unknown,
            signature: None,
        };
        VoteReply { vote, rejection: rejection.map(Rejection::from), age_ms: 5 }
    }

    fn ballot(seeds: u64) -> Ballot {
        Ballot::new(vec![(0..seeds).map(SeedId).collect()], Instant::from_nanos(1_000))
    }

    /// Tries every way in which up to five seeds can vote yes, vote no, abstain or not answer.
    #[test]
    fn verdict_matches_every_vote_combination() {
        for seeds in 1..=5_u64 {
            for code in 0..4_u64.pow(seeds as u32) {
                let choice = |seed: u64| code / 4_u64.pow(seed as u32) % 4;
                let mut ballot = ballot(seeds);
                for seed in (0..seeds).filter(|&s| choice(s) != 3) {
                    let reason = [None, Some(RejectReason::Alive), Some(RejectReason::CannotProbe)]
                        [choice(seed) as usize];
                    assert!(ballot.vote(Instant::START, reply(seed, reason)));
                }
                let count = |c| (0..seeds).filter(|&s| choice(s) == c).count();
                let needed = majority(seeds as usize);
                let expected = if count(0) >= needed {
                    Verdict::Passed
                } else if seeds as usize - count(1) < needed {
                    Verdict::Rejected(RejectReason::Alive.into())
                } else if count(3) == 0 {
                    Verdict::Undecided(RejectReason::CannotProbe.into())
                } else {
                    Verdict::Pending
                };
                assert_eq!(ballot.verdict(Instant::START), expected, "{seeds} seeds, votes {code}");
                let at_timeout = match expected {
                    Verdict::Pending => Verdict::Undecided(RejectReason::NoQuorum.into()),
                    decided => decided,
                };
                assert_eq!(
                    ballot.verdict(ballot.ends()),
                    at_timeout,
                    "{seeds} seeds, votes {code}, at the timeout"
                );
            }
        }
    }

    #[test]
    fn duplicate_and_non_voter_votes_are_ignored() {
        let mut ballot = ballot(3);
        assert!(ballot.vote(Instant::START, reply(0, None)));
        assert!(!ballot.vote(Instant::START, reply(0, None)));
        assert!(!ballot.vote(Instant::START, reply(9, None)));
        assert_eq!(ballot.verdict(Instant::START), Verdict::Pending);
        assert_eq!(ballot.verdict(ballot.ends()), Verdict::Undecided(RejectReason::NoQuorum.into()));
    }

    #[test]
    fn evidence_age_follows_oldest_probe() {
        let mut ballot = ballot(3);
        let now = Instant::from_nanos(1_000_000_000);
        ballot.vote(now, reply(0, None));
        ballot.vote(now + Duration::from_millis(100), reply(1, None));
        assert_eq!(ballot.oldest_evidence(), Some(Instant::from_nanos(995_000_000)));
    }
}
