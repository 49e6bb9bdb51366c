//! The description of a joining peer, which its registration, its ballot and its log entry carry.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Address, RunId, Scope, Tags, Token, Wire};

/// A peer that requests admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
}

impl Joiner {
    /// Creates a native joiner without tags or a token.
    pub fn new(address: Address, run_id: RunId) -> Self {
        Joiner { address, run_id, wire: Wire::Native, tags: Tags::new(), token: None }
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
