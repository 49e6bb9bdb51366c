//! Leader elections among members.
//!
//! The seeds keep a queue of campaigns for each election, in commit order. The first campaign leads. Members receive
//! only the [`Leaders`], because the queues of a large cluster would be too long to push at every change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::limits::{CAMPAIGNS_PER_MEMBER_MAX, ELECTION_NAME_BYTES_MAX};
use crate::{Epoch, MemberId};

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
}

impl Leaders {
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

/// Checks the name of an election. The rule keeps a name usable in a URL, a metric label and a command line.
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if starts_well && name.len() <= ELECTION_NAME_BYTES_MAX && name.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(InvalidName(name.chars().take(2 * ELECTION_NAME_BYTES_MAX).collect()))
    }
}

/// The error for a string that cannot name an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidName(String);

impl fmt::Display for InvalidName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "invalid election name {:?}: use 1 to {ELECTION_NAME_BYTES_MAX} ASCII letters, digits, '-', '_' and '.', \
             and start with a letter or a digit",
            self.0
        )
    }
}

impl std::error::Error for InvalidName {}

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
