//! Checks of the fields that the basic protocol and its extension share.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::JsonError;
use crate::{Address, Incarnation, MemberId, Proof};

/// The fields that identify a member.
#[derive(Serialize, Deserialize)]
pub(super) struct Id {
    pub(super) ip: String,
    pub(super) port: u16,
    pub(super) incarnation: u64,
}

impl From<MemberId> for Id {
    fn from(MemberId { address, incarnation }: MemberId) -> Self {
        Id { ip: address.ip().to_string(), port: address.port(), incarnation: incarnation.0 }
    }
}

impl Id {
    pub(super) fn parse(&self) -> Result<MemberId, JsonError> {
        Ok(MemberId {
            address: address("ip", &self.ip, self.port)?,
            incarnation: Incarnation(self.incarnation),
        })
    }
}

pub(super) fn parse_proof(proof: Option<String>) -> Result<Option<Box<Proof>>, JsonError> {
    let parse =
        |proof: String| proof.parse().map_err(|()| invalid_value("proof", proof, "a key and a signature"));
    Ok(proof.map(parse).transpose()?.map(Box::new))
}

pub(super) fn address(field: &'static str, ip: &str, port: u16) -> Result<Address, JsonError> {
    let parsed = ip.parse::<IpAddr>().map_err(|_| invalid_value(field, ip.to_owned(), "an IP address"))?;
    Ok(Address::new(parsed, port))
}

pub(super) fn invalid_value(field: &'static str, value: String, expected: &'static str) -> JsonError {
    JsonError::Value { field, value, expected }
}
