//! Checks of the fields that the basic protocol and its extension share.

use std::net::IpAddr;

use super::JsonError;
use crate::Address;

pub(super) fn address(field: &'static str, ip: &str, port: u16) -> Result<Address, JsonError> {
    let parsed = ip.parse::<IpAddr>().map_err(|_| invalid_value(field, ip.to_owned(), "an IP address"))?;
    Ok(Address::new(parsed, port))
}

pub(super) fn invalid_value(field: &'static str, value: String, expected: &'static str) -> JsonError {
    JsonError::Value { field, value, expected }
}
