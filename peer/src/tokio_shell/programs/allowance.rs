//! Identifies the program behind a request: its name, and the account against which the peer counts its candidates.

use std::net::SocketAddr;

use coterie_common::Program;
use coterie_common::base::limits::ELECTION_NAME_BYTES_MAX;
use coterie_common::net::platform::Process;
use coterie_integrations::{CandidateError, CandidateRequest};

/// The name of a client that has stated none, and whose process is unknown.
const UNNAMED: &str = "client";

/// Whose allowance a candidate uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Account {
    Process((i32, u64)),
    /// The clients with this name that use TCP or a proxy.
    Name(String),
}

/// Returns the program that has sent `request` to the peer at `peer`, and its account.
pub(super) fn identify(
    request: &CandidateRequest,
    peer: SocketAddr,
) -> Result<(Program, Account), CandidateError> {
    let sender = request.sender.as_deref();
    let name = request.name.clone().or_else(|| name_of(sender?)).unwrap_or_else(|| UNNAMED.to_owned());
    let on_this_host = |address: &str| {
        Some(SocketAddr::new(peer.ip(), address.strip_prefix(':')?.parse().ok()?).to_string())
    };
    let address = request.address.as_ref().map(|it| on_this_host(it).unwrap_or_else(|| it.clone()));
    let account = sender.map_or_else(|| Account::Name(name.clone()), |it| Account::Process(it.identity()));
    Ok((Program::new(name, address).map_err(CandidateError::Invalid)?, account))
}

fn name_of(process: &Process) -> Option<String> {
    Some(default_name(&process.name()?, process.own_id()?))
}

/// Returns `NAME-PID`, with only the characters of `executable` that a name allows.
fn default_name(executable: &str, id: u32) -> String {
    let words = executable.split(|it: char| !it.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name: String =
        words.flat_map(|word| word.chars().chain(['-'])).take(ELECTION_NAME_BYTES_MAX - 10).collect();
    format!("{name}{id}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_executable_gives_a_valid_name() {
        assert_eq!(
            ["worker", "(sd pam)", "日本"].map(|it| default_name(it, 7)),
            ["worker-7", "sd-pam-7", "7"]
        );
        assert!(Program::new(default_name(&"x".repeat(99), u32::MAX), None).is_ok());
    }
}
