//! Leader elections among members.
//!
//! The seeds keep a queue of campaigns for each election, in commit order. The first campaign leads. Members receive
//! only the [`Leaders`], because the queues of a large cluster would be too long to push at every change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::limits::CAMPAIGNS_PER_MEMBER_MAX;
pub use crate::state::name::{InvalidName, check_name};
use crate::{Epoch, MemberId, Program};

/// One member's campaign in one election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Campaign {
    /// The candidate.
    pub member: MemberId,
    /// The number by which the candidate tells this campaign from its others.
    pub number: u64,
    /// The fencing token: the index of the log entry that committed the campaign, or of the one that made it lead. It
    /// rises with each new leader.
    pub token: u64,
}

/// The leading campaign of every election that has a candidate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaders {
    /// The index of the log entry that last changed a leader. All nodes with the same epoch name the same leaders.
    pub epoch: Epoch,
    /// The leaders, by election name.
    pub elections: BTreeMap<String, Campaign>,
    /// The program of each leader that has one. The encoding of this type is released, so only [`LeaderChanges`] carries them.
    #[serde(skip)]
    pub programs: BTreeMap<String, Program>,
}

/// A seed's push of the leaders, from cluster version 9.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderChanges {
    /// The epoch of the last leaders on the session, or `None` if the changes start from no leaders.
    pub previous: Option<Epoch>,
    /// The epoch of the result.
    pub epoch: Epoch,
    /// The elections that have lost their last candidate.
    pub vacated: Vec<String>,
    /// The elections whose leader or program is new.
    pub elected: Vec<(String, Campaign, Option<Program>)>,
}

impl LeaderChanges {
    /// Returns the changes that lead from `previous` to `next`.
    pub fn between(previous: Option<&Leaders>, next: &Leaders) -> Self {
        let known = previous.iter().flat_map(|it| it.elections.keys());
        let is_new = |(name, leader): &(&String, &Campaign)| {
            previous.is_none_or(|it| {
                it.elections.get(*name) != Some(leader) || it.programs.get(*name) != next.programs.get(*name)
            })
        };
        let elected = next.elections.iter().filter(is_new);
        LeaderChanges {
            previous: previous.map(|it| it.epoch),
            epoch: next.epoch,
            vacated: known.filter(|name| !next.elections.contains_key(*name)).cloned().collect(),
            elected: elected
                .map(|(name, leader)| (name.clone(), *leader, next.programs.get(name).cloned()))
                .collect(),
        }
    }

    /// Returns the resulting leaders, or `None` if the changes do not continue `known`.
    pub fn apply(&self, known: &Leaders) -> Option<Leaders> {
        let mut next = match self.previous {
            Some(epoch) => (epoch == known.epoch).then(|| known.clone())?,
            None => Leaders::default(),
        };
        next.epoch = self.epoch;
        for name in &self.vacated {
            next.elections.remove(name);
            next.programs.remove(name);
        }
        for (name, leader, program) in &self.elected {
            next.elections.insert(name.clone(), *leader);
            match program {
                Some(program) => next.programs.insert(name.clone(), program.clone()),
                None => next.programs.remove(name),
            };
        }
        Some(next)
    }
}

impl Leaders {
    /// Returns leaders that are members themselves, so none has a program.
    pub fn new(epoch: Epoch, elections: BTreeMap<String, Campaign>) -> Self {
        Leaders { epoch, elections, programs: BTreeMap::new() }
    }

    /// Returns the elections whose leader differs in `next`, each with its new leader or `None` if it has none.
    pub fn changes<'a>(&'a self, next: &'a Leaders) -> impl Iterator<Item = (&'a str, Option<Campaign>)> {
        let vacated = self.elections.keys().filter(|name| !next.elections.contains_key(*name));
        let elected =
            next.elections.iter().filter(|(name, leader)| self.elections.get(*name) != Some(leader));
        vacated
            .map(|name| (name.as_str(), None))
            .chain(elected.map(|(name, leader)| (name.as_str(), Some(*leader))))
    }
}

/// The complete set of a member's campaigns. The seeds end those that it omits, and queue those that are new.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CampaignUpdate {
    /// The member.
    pub member: MemberId,
    /// A number that rises with each change of the set. A late or repeated update therefore has no effect.
    pub sequence: u64,
    /// The election of each campaign, by campaign number.
    pub campaigns: BTreeMap<u64, String>,
}

impl CampaignUpdate {
    /// Returns whether the names are valid and the number of campaigns is within the limit.
    pub fn is_valid(&self) -> bool {
        self.campaigns.len() <= CAMPAIGNS_PER_MEMBER_MAX
            && self.campaigns.values().all(|name| check_name(name).is_ok())
    }
}

/// A node's knowledge of the leaders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownLeaders {
    /// The leaders that the seeds last announced.
    pub announced: Arc<Leaders>,
    /// The elections in which the announced leader is this node, although its campaign has ended. The node does not know
    /// their leaders.
    pub unknown: BTreeSet<String>,
}

impl From<Arc<Leaders>> for KnownLeaders {
    fn from(announced: Arc<Leaders>) -> Self {
        KnownLeaders { announced, unknown: BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::limits::ELECTION_NAME_BYTES_MAX;

    #[test]
    fn changes_lead_from_any_leaders_to_any_others() {
        let address = "10.0.0.1:1".parse().unwrap();
        let member = MemberId { address, incarnation: crate::Incarnation(1) };
        // Each of two elections is vacant, or has one of two leaders with or without a program.
        let state = |epoch: u64| {
            let mut leaders = Leaders::new(Epoch(epoch), BTreeMap::new());
            for (name, choice) in [("a", epoch % 5), ("b", epoch / 5)].into_iter().filter(|it| it.1 > 0) {
                leaders.elections.insert(name.to_owned(), Campaign { member, number: 1, token: choice % 2 });
                leaders.programs.extend(
                    (choice > 2).then(|| (name.to_owned(), Program::new("p".to_owned(), None).unwrap())),
                );
            }
            leaders
        };
        for (known, next) in (0..25 * 25).map(|pair| (state(pair / 25), state(pair % 25))) {
            let changes = LeaderChanges::between(Some(&known), &next);
            assert_eq!(changes.apply(&known).as_ref(), Some(&next));
            assert_eq!(changes.apply(&state(known.epoch.0 + 1)), None);
            assert_eq!(LeaderChanges::between(None, &next).apply(&known), Some(next));
        }
    }

    #[test]
    fn election_names_are_short_plain_ascii() {
        let longest = "a".repeat(ELECTION_NAME_BYTES_MAX);
        for name in ["a", "7", "jobs.eu-west_1", &longest] {
            assert_eq!(check_name(name), Ok(()));
        }
        for name in ["", "..", "-x", "a b", "a/b", "é", "a\n", &format!("{longest}a")] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
    }
}
