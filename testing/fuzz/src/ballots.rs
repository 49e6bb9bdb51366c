//! Fuzzes `Ballot` with votes in any order. Only the first vote of each voter counts, and a passed ballot stays passed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::wire::message::{BallotId, SeedId, Subject, Vote, VoteReply};
use coterie_common::{
    Address, Finding, HostEvidence, Incarnation, Instant, MemberId, RejectReason, Rejection, majority,
};
use coterie_seed::core::ballot::{Ballot, Verdict};

use crate::stream::Stream;

pub(crate) fn target(bytes: &[u8]) {
    let mut stream = Stream::new(bytes);
    let count = 1 + stream.below(7);
    let mut sets: Vec<BTreeSet<SeedId>> = vec![(0..count).map(SeedId).collect()];
    if stream.below(2) == 1 {
        let from = stream.below(count);
        sets.push((from..from + 1 + stream.below(7)).map(SeedId).collect());
    }
    let ends = Instant::START + Duration::from_secs(2);
    let mut ballot = Ballot::new(sets.clone(), ends);
    let dead = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
    let mut now = Instant::START;
    let mut counted = BTreeMap::new();
    let mut decided = Verdict::Pending;
    while !stream.is_empty() {
        now = now + Duration::from_millis(stream.below(64));
        let seed = SeedId(stream.below(12));
        let yes = stream.below(3) != 0;
        let vote = Vote {
            seed,
            ballot: BallotId { term: 1, number: 1 },
            subject: Subject::Death(dead),
            finding: Finding::Silent,
            host: HostEvidence::Unknown,
            signature: None,
        };
        let rejection = (!yes).then(|| Rejection::from(RejectReason::Alive));
        let accepted = ballot.vote(now, VoteReply { vote, rejection, age_ms: stream.below(256) });
        let is_eligible = sets.iter().any(|set| set.contains(&seed)) && !counted.contains_key(&seed);
        assert_eq!(accepted, is_eligible, "vote of seed {seed}");
        if accepted {
            counted.insert(seed, yes);
        }
        let yes_in =
            |set: &BTreeSet<SeedId>| set.iter().filter(|seed| counted.get(seed) == Some(&true)).count();
        let passed = sets.iter().all(|set| yes_in(set) >= majority(set.len()));
        let verdict = ballot.verdict(now);
        assert_eq!(verdict == Verdict::Passed, passed, "{counted:?} of {sets:?}");
        if decided == Verdict::Passed {
            assert_eq!(verdict, Verdict::Passed, "a passed ballot changed its verdict");
        }
        decided = verdict;
    }
    assert!(
        decided != Verdict::Pending || now < ends || counted.is_empty(),
        "the ballot is open after its deadline"
    );
}
