//! The wire form of a view.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Address, Epoch, Incarnation, Member, RunId, View, base::binary};

/// The members at an epoch, each with its degree (its number of neighbours) as far as the seed knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The epoch of the view.
    pub epoch: Epoch,
    /// The members and their degrees.
    pub members: Vec<(Arc<Member>, u32)>,
}

impl Roster {
    /// Returns the members as a view, without their degrees.
    pub fn view(&self) -> View {
        View::new(self.epoch, self.members.iter().map(|(member, _)| Arc::clone(member)))
    }

    /// Returns whether exactly one member has the address, and that member has this incarnation and run ID.
    pub fn has(&self, address: Address, incarnation: Incarnation, run_id: RunId) -> bool {
        let at_address = self.members.iter().filter(|(member, _)| member.id.address == address);
        at_address.map(|(member, _)| (member.id.incarnation, member.life)).eq([(incarnation, run_id)])
    }
}

/// A reference-counted roster that is serialized only once.
///
/// When thousands of peers join together, each of them receives the whole roster.
#[derive(Clone, Default)]
pub struct SharedRoster(Arc<Encoded>);

#[derive(Default)]
struct Encoded {
    roster: Roster,
    bytes: OnceLock<Bytes>,
}

impl SharedRoster {
    /// Returns the roster, and clones it only if it is still shared.
    pub fn into_inner(self) -> Roster {
        match Arc::try_unwrap(self.0) {
            Ok(encoded) => encoded.roster,
            Err(shared) => shared.roster.clone(),
        }
    }
}

impl From<Roster> for SharedRoster {
    fn from(roster: Roster) -> Self {
        SharedRoster(Arc::new(Encoded { roster, bytes: OnceLock::new() }))
    }
}

impl Deref for SharedRoster {
    type Target = Roster;

    fn deref(&self) -> &Roster {
        &self.0.roster
    }
}

impl PartialEq for SharedRoster {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for SharedRoster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl Serialize for SharedRoster {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let bytes = self.0.bytes.get_or_init(|| binary::to_bytes(&self.0.roster).into());
        serializer.serialize_bytes(bytes)
    }
}

impl<'de> Deserialize<'de> for SharedRoster {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        binary::from_large_bytes::<Roster>(&bytes).map(SharedRoster::from).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_roster_is_serialized_once() {
        let one = SharedRoster::from(Roster { epoch: Epoch(7), members: Vec::new() });
        let other = one.clone();
        let encoded_ptr = |roster: &SharedRoster| {
            let bytes = binary::to_bytes(roster);
            assert_eq!(binary::from_bytes::<SharedRoster>(&bytes).unwrap(), one);
            roster.0.bytes.get().map(|bytes| bytes.as_ptr())
        };
        assert!(encoded_ptr(&one).is_some());
        assert_eq!(encoded_ptr(&one), encoded_ptr(&other));
    }
}
