//! `--dns-prefer`: the member tag whose instances an answer prefers.

use std::str::FromStr;

/// The key of a member tag, and the value to prefer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Preference {
    pub(super) key: String,
    /// `None` stands for the value that the answering peer has at the time of the query.
    pub(super) value: Option<String>,
}

impl FromStr for Preference {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
        if key.is_empty() {
            return Err("expected KEY or KEY=VALUE, such as zone or zone=a".to_owned());
        }
        Ok(Preference { key: key.to_owned(), value: value.map(str::to_owned) })
    }
}
