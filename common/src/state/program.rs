//! The programs for which a peer campaigns and owns shards.
//!
//! A program is a client of its peer's HTTP API, and no member. The peer describes it in the update that starts its campaign
//! or candidacy. The seeds publish the name and the address with each leader and owner.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Extensions;
use crate::base::binary::{digest, encoded_size};
use crate::base::limits::{CAMPAIGNS_PER_MEMBER_MAX, LEASE_RANGE, PROGRAM_BYTES_MAX};
use crate::identity::seed_list::split_host_port;
use crate::state::name::check_name;
use crate::state::service::is_host;

/// What every reader of the cluster may know of a program.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Program {
    /// The program's name. It follows the rule for the name of an election, and need not be unique.
    pub name: String,
    /// Where the program accepts requests, as `HOST:PORT`, if it has declared that.
    pub address: Option<String>,
    extensions: Extensions,
}

impl Program {
    /// Checks the name and the address. The error names the rule that one of them breaks.
    pub fn new(name: String, address: Option<String>) -> Result<Self, String> {
        let program = Program { name, address, extensions: Extensions::default() };
        program.check().map(|()| program)
    }

    fn check(&self) -> Result<(), String> {
        check_name(&self.name).map_err(|error| error.to_string().replacen("election", "program", 1))?;
        let is_valid = |address: &str| {
            split_host_port(address).is_ok_and(|(host, port)| {
                is_host(host)
                    && port.bytes().all(|it| it.is_ascii_digit())
                    && port.parse::<u16>().is_ok_and(|it| it > 0)
            })
        };
        if !self.address.as_deref().is_none_or(is_valid) || encoded_size(self) > PROGRAM_BYTES_MAX {
            let address: String =
                self.address.iter().flat_map(|it| it.chars()).take(PROGRAM_BYTES_MAX).collect();
            return Err(format!(
                "invalid program address {address:?}: use HOST:PORT, such as 10.0.0.7:8080 or [fd00::7]:8080"
            ));
        }
        Ok(())
    }
}

/// Formats the program as `NAME`, or as `NAME at ADDRESS`.
impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.address.iter().try_for_each(|address| write!(f, " at {address}"))
    }
}

/// The hash of the secret with which a program reclaims its work from its peer's successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretHash([u8; 32]);

impl SecretHash {
    /// Returns the hash of `secret`.
    pub fn of(secret: &str) -> Self {
        SecretHash(digest(secret.as_bytes()))
    }
}

/// A program in one campaign or candidacy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Participant {
    /// The program.
    pub program: Program,
    /// The hash of its secret.
    pub secret: SecretHash,
    /// The longest time for which one renewal lets it act. It can work for that long after its peer's exit.
    pub renewal: Duration,
}

/// The program behind each campaign or candidacy that an update lists. Send it only at cluster version 9 or later.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Participants {
    /// The participant of each campaign or candidacy, by its number. `None` stands for the peer's own process. The first
    /// statement about a number is final, so a peer need not repeat it.
    pub by_number: BTreeMap<u64, Option<Participant>>,
    /// Whether every renewal of the peer's predecessors has ended.
    pub has_outlasted_predecessors: bool,
}

impl Participants {
    /// Returns whether the statement is within its limits.
    pub fn is_valid(&self) -> bool {
        let is_valid = |it: &Participant| it.program.check().is_ok() && it.renewal <= *LEASE_RANGE.end();
        self.by_number.len() <= CAMPAIGNS_PER_MEMBER_MAX && self.by_number.values().flatten().all(is_valid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_needs_a_plain_name_and_a_host_with_a_port() {
        let program = |name: &str, address: &str| Program::new(name.to_owned(), Some(address.to_owned()));
        let longest =
            format!("{}:65535", ["a".repeat(63), "b".repeat(63), "c".repeat(63), "d".repeat(61)].join("."));
        for address in ["10.0.0.7:80", "[fd00::7]:80", "web.example.com:1", &longest] {
            assert_eq!(program(&"n".repeat(63), address).map(|it| it.address), Ok(Some(address.to_owned())));
        }
        for address in
            ["", "80", ":80", "host", "host:0", "host:+1", "host:65536", "a b:80", "<b>:80", "http://host:80"]
        {
            assert!(program("web", address).unwrap_err().starts_with("invalid program address"), "{address}");
        }
        assert!(program("a b", "host:80").unwrap_err().starts_with("invalid program name \"a b\""));
    }
}
