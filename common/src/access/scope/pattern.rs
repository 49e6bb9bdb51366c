//! Exact names and prefixes.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Value;

/// An exact text, or a prefix if it ends with `*`. A lone `*` matches everything.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Pattern(String);

impl Pattern {
    /// Returns the pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether `text` matches.
    pub fn matches(&self, text: &str) -> bool {
        self.0.strip_suffix('*').map_or(self.0 == text, |prefix| text.starts_with(prefix))
    }

    /// Returns whether some name that `is_valid` accepts can match.
    pub(super) fn can_match(&self, is_valid: impl Fn(&str) -> bool) -> bool {
        match self.0.strip_suffix('*') {
            Some(prefix) => is_valid(prefix) || is_valid(&format!("{prefix}a")),
            None => is_valid(&self.0),
        }
    }
}

impl<T: Into<String>> From<T> for Pattern {
    fn from(text: T) -> Self {
        Pattern(text.into())
    }
}

impl fmt::Display for Pattern {
    /// Formats the pattern, quoted and escaped if it has special characters.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Value::from(self.as_str()).fmt(f)
    }
}
