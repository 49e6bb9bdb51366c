//! The key of a registration.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// What a registration describes. The node sorts before all instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RegistrationId {
    /// The whole node. Its registration has checks and a persistent drain, and publishes no instance.
    #[default]
    Node,
    Instance(String),
}

impl RegistrationId {
    pub(crate) fn is_node(&self) -> bool {
        *self == RegistrationId::Node
    }

    /// Returns the ID as events and answers show it. That of the node is empty.
    pub(crate) fn as_str(&self) -> &str {
        match self {
            RegistrationId::Node => "",
            RegistrationId::Instance(id) => id,
        }
    }
}

/// No text names the node, so no request for an instance can reach it.
impl From<&str> for RegistrationId {
    fn from(id: &str) -> Self {
        RegistrationId::Instance(id.to_owned())
    }
}

impl fmt::Display for RegistrationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegistrationId::Node => f.write_str("the node"),
            RegistrationId::Instance(id) => write!(f, "instance {id:?}"),
        }
    }
}

/// Only an instance's ID is stored. The registrations file has a separate field for the node.
impl Serialize for RegistrationId {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for RegistrationId {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        String::deserialize(input).map(RegistrationId::Instance)
    }
}
