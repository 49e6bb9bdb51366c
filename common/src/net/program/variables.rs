//! Reads environment variables as Compose, Helm and env files write them.

use std::ffi::{OsStr, OsString};

/// Returns the value of the variable `name` without surrounding white space. An empty variable counts as unset.
pub fn variable(name: impl AsRef<OsStr>) -> Option<OsString> {
    std::env::var_os(name).and_then(trimmed)
}

/// Removes surrounding white space, such as the CR of a Windows env file. Returns `None` if nothing remains.
pub(super) fn trimmed(value: OsString) -> Option<OsString> {
    let value = value.to_str().map(|text| text.trim().into()).unwrap_or(value);
    Some(value).filter(|value| !value.is_empty())
}

/// Returns the items of a list without surrounding white space, and omits the empty ones.
pub fn list_items(list: &str, separator: char) -> Vec<&str> {
    list.split(separator).map(str::trim).filter(|item| !item.is_empty()).collect()
}
