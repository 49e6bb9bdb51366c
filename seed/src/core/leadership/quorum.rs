//! Quorum checks, and the events and health warnings that report them.

use std::collections::BTreeSet;

use coterie_common::base::limits::SEED_SILENCE_MAX;
use coterie_common::health::warnings::{CANNOT_COMMIT, VOTER_CHANGE_BLOCKED};
use coterie_common::wire::message::SeedId;
use coterie_common::{EventLine, Instant, majority};

use super::Leadership;
use crate::core::context::Context;
use crate::core::registry::Registry;

impl Leadership {
    /// Logs `QUORUM_LOST` or `QUORUM` when the availability of a quorum changes. Only available seeds count, so an
    /// election causes neither event. Called in each upkeep pass.
    pub(crate) fn poll_quorum(&mut self, cx: &mut Context, registry: &Registry) {
        // In a joint configuration, report the set with the smaller margin.
        let of_set =
            |set: &BTreeSet<SeedId>| (self.available(cx.now, registry, set), majority(set.len()), set.len());
        let spare = |(available, needed, _): &(usize, usize, usize)| *available as i64 - *needed as i64;
        let sets = registry.voter_sets().iter().map(of_set);
        let Some((available, needed, seeds)) = sets.min_by_key(spare) else { return };
        let has_quorum = available >= needed;
        let event = match (self.had_quorum, has_quorum) {
            // The first quorum needs no event, because `LEADER` reports it.
            (None, false) | (Some(true), true) | (Some(false), false) => return,
            (None, true) => return self.had_quorum = Some(true),
            (Some(true), false) => "QUORUM_LOST",
            (Some(false), true) => "QUORUM",
        };
        self.had_quorum = Some(has_quorum);
        cx.log(
            EventLine::new(event).with("available", available).with("needed", needed).with("seeds", seeds),
        );
    }

    /// Sets or clears the warnings about commits and voter changes. Called in each upkeep pass.
    pub(crate) fn poll_warnings(&self, cx: &mut Context, registry: &Registry) {
        // Before the bootstrap, the shell reports what the seed is waiting for.
        let blocker = registry.cluster().is_some().then(|| self.commit_blocker(cx.now, registry)).flatten();
        let outdated = registry.is_outdated().then(|| {
            format!(
                "its log is at cluster version {}, and a majority of the seeds must run this release to raise that; if \
                 they run the previous release, run its `coterie upgrade` first",
                registry.version()
            )
        });
        cx.set_warning(
            &CANNOT_COMMIT,
            [outdated, blocker].into_iter().flatten().reduce(|a, b| format!("{a}; {b}")),
        );
        // Every seed reports this, so that the operator sees it on any of them. A removed seed must keep running until
        // the change completes.
        let desired = registry.desired_voters();
        let is_changing = registry.cluster().is_some() && registry.voter_sets() != [desired.clone()];
        let blocked = is_changing.then(|| self.missing_quorum(cx.now, registry, &desired)).flatten();
        cx.set_warning(&VOTER_CHANGE_BLOCKED, blocked);
    }

    /// Records that this leader has sent `seed` a proposal. A seed that is down owes no answer after its return.
    pub(crate) fn record_proposal(&mut self, now: Instant, registry: &Registry, seed: SeedId) {
        if self.is_available(now, registry, seed) {
            self.unanswered.entry(seed).or_insert((now, now)).1 = now;
        }
    }

    /// Records a vote from `seed`, on any subject.
    pub(crate) fn record_vote(&mut self, seed: SeedId) {
        self.unanswered.remove(&seed);
    }

    /// Returns whether this seed exchanges messages with a quorum. A voter does not count if its messages do not arrive,
    /// or if it has answered no proposal for the same time. Raft has other connections, which may still work.
    pub(crate) fn reaches_quorum(&self, cx: &Context, registry: &Registry) -> bool {
        let limit = cx.config.timeouts().scale(SEED_SILENCE_MAX.get()).max(SEED_SILENCE_MAX.get());
        let answers = |seed: &&SeedId| {
            self.is_available(cx.now, registry, **seed)
                && self.unanswered.get(seed).is_none_or(|(first, last)| last.since(*first) < limit)
        };
        registry.voter_sets().iter().all(|set| set.iter().filter(answers).count() >= majority(set.len()))
    }

    /// Describes the missing seeds if `voters` has no available quorum.
    fn missing_quorum(&self, now: Instant, registry: &Registry, voters: &BTreeSet<SeedId>) -> Option<String> {
        let available = self.available(now, registry, voters);
        let needed = majority(voters.len());
        let missing = voters.iter().filter(|seed| !self.is_available(now, registry, **seed));
        let missing: Vec<String> = missing.map(|seed| self.name(registry, *seed)).collect();
        (available < needed).then(|| {
            let missing = missing.join(", ");
            let all = voters.len();
            format!(
                "{available} of {all} voters are available, but a quorum needs {needed}; missing {missing}"
            )
        })
    }

    /// Returns why this seed cannot commit changes, or `None` if it can.
    fn commit_blocker(&self, now: Instant, registry: &Registry) -> Option<String> {
        if let Some(text) =
            registry.voter_sets().iter().find_map(|set| self.missing_quorum(now, registry, set))
        {
            return Some(text);
        }
        let Some(leader) = self.leader else { return Some("no leader is elected".to_owned()) };
        if !self.is_available(now, registry, leader) {
            return Some(format!("the leader, {}, is not responding", self.name(registry, leader)));
        }
        if self.is_unacknowledged {
            return Some(
                "the other seeds respond too slowly; restart the seeds one at a time, and then the peers, \
                 with a longer --failure-timeout"
                    .to_owned(),
            );
        }
        let Some(late) = self.progress.overdue_index(now) else { return self.commit_stall.clone() };
        Some(format!(
            "entry {late} is committed, but this seed has applied only up to entry {}",
            registry.applied()
        ))
    }
}
