//! The description of a joining peer, which its registration, its ballot and its log entry carry.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ExitStatement;
use super::extended::Extended;
use crate::{Address, RunId, Scope, Tags, Token, Wire};

/// A peer that requests admission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joiner {
    /// The peer's address.
    pub address: Address,
    /// The peer's run ID, or [`RunId::NONE`] if a JSON client omits it.
    pub run_id: RunId,
    /// The peer's wire protocol.
    pub wire: Wire,
    /// The peer's initial tags.
    pub tags: Tags,
    /// The join token, in a secure cluster.
    pub token: Option<Box<Token>>,
    /// The request to inherit the work of the member at this address. Send it only at cluster version 9 or later.
    pub heir: Option<Box<Heir>>,
}

/// A joiner's request to take over the campaigns and candidacies of its predecessor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heir {
    /// The predecessor's [bequest](ExitStatement::bequest), which proves its exit.
    pub bequest: ExitStatement,
    /// The longest lease that the joiner wants.
    pub lease: Duration,
}

impl Serialize for Joiner {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let Joiner { address, run_id, wire, tags, token, heir } = self;
        (address, run_id, wire, tags, Extended::new(token.as_ref(), heir.as_ref())).serialize(output)
    }
}

impl<'de> Deserialize<'de> for Joiner {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let (address, run_id, wire, tags, last) = Deserialize::deserialize(input)?;
        let (token, heir) = Extended::into_parts(last);
        Ok(Joiner { address, run_id, wire, tags, token, heir })
    }
}

impl Joiner {
    /// Creates a native joiner without tags or a token.
    pub fn new(address: Address, run_id: RunId) -> Self {
        Joiner { address, run_id, wire: Wire::Native, tags: Tags::new(), token: None, heir: None }
    }

    /// Returns the scope of the joiner's token, if it has one.
    pub fn scope(&self) -> Option<&Arc<Scope>> {
        self.token.as_ref()?.scope()
    }

    /// Returns the tags that the joiner would have as a member: its own, and those that its token fixes.
    pub fn member_tags(&self) -> Cow<'_, Tags> {
        self.scope().map_or(Cow::Borrowed(&self.tags), |scope| Cow::Owned(scope.with_fixed_tags(&self.tags)))
    }
}
