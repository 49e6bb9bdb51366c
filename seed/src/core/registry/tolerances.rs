//! The pause tolerances that the members have stated. The voters enforce them, because the registry has no clock.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coterie_common::base::limits::{DEATHS_KEPT, PAUSE_TOLERANCE_MAX};
use coterie_common::wire::codec::{from_trusted_bytes, to_bytes};
use coterie_common::{MemberId, Version};
use serde::{Deserialize, Serialize};

use super::record_store::RecordStore;

/// The tolerances of the members that have stated one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tolerances {
    current: BTreeMap<MemberId, Duration>,
    /// The tolerances of the last members that were removed, oldest first. They complete the evidence of deaths.
    removed: VecDeque<(MemberId, Duration)>,
}

impl Tolerances {
    /// Returns the tolerances of the current members.
    pub fn current(&self) -> &BTreeMap<MemberId, Duration> {
        &self.current
    }

    /// Returns the tolerance of a current or recently removed member.
    pub fn find(&self, member: MemberId) -> Option<Duration> {
        let removed = || self.removed.iter().find(|(id, _)| *id == member).map(|(_, time)| time);
        self.current.get(&member).or_else(removed).copied()
    }

    /// Records a statement. From version 9, a zero is stored, because it overrides the seeds' default.
    pub(super) fn set(&mut self, version: Version, member: MemberId, millis: u32) {
        match millis {
            0 if version < Version::NINTH => self.current.remove(&member),
            _ => self.current.insert(member, Duration::from_millis(millis.into())),
        };
    }
}

impl RecordStore for Tolerances {
    fn remove_member(&mut self, _index: u64, member: MemberId, is_planned: bool) {
        self.removed.extend(self.current.remove_entry(&member).filter(|_| !is_planned));
        if self.removed.len() > DEATHS_KEPT {
            self.removed.pop_front();
        }
    }

    fn check(&self, has_record: &dyn Fn(MemberId) -> bool) -> Result<(), String> {
        match self.current.iter().find(|(member, time)| !has_record(**member) || **time > PAUSE_TOLERANCE_MAX)
        {
            Some((member, _)) => {
                Err(format!("the pause tolerance of {member} does not match a valid record"))
            }
            None => Ok(()),
        }
    }

    fn encode(&self) -> Vec<u8> {
        to_bytes(self)
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<(), String> {
        *self = from_trusted_bytes(bytes).map_err(|error| error.to_string())?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::Incarnation;

    use super::*;

    #[test]
    fn tolerances_of_the_last_removed_members_are_kept() {
        let id =
            |number| MemberId { address: "10.0.0.1:1".parse().unwrap(), incarnation: Incarnation(number) };
        let mut all = Tolerances::default();
        for number in 0..DEATHS_KEPT as u64 + 2 {
            all.set(Version::LATEST, id(number), 6_000);
            all.remove_member(0, id(number), number == 5);
        }
        let mut stored = Tolerances::default();
        stored.decode(&all.encode()).unwrap();
        assert!(stored.current().is_empty());
        assert_eq!(
            [0, 1, 5].map(|number| stored.find(id(number))),
            [None, Some(Duration::from_secs(6)), None]
        );
    }
}
