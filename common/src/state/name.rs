//! The rule for the names of elections, shard groups and programs.

use std::fmt;

use crate::base::limits::ELECTION_NAME_BYTES_MAX;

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
