//! Environment variables that turn an option on or off.

use std::ffi::OsStr;

use super::variables::variable;

/// Returns whether the variable `name` turns its option on. An unset variable means off.
pub fn read(name: &str) -> Result<bool, String> {
    variable(name).map_or(Ok(false), |value| parse(name.as_ref(), &value))
}

/// Parses the `value` of the variable `name`.
pub(super) fn parse(name: &OsStr, value: &OsStr) -> Result<bool, String> {
    match value.to_ascii_lowercase().to_str() {
        Some("1" | "true" | "yes" | "on") => Ok(true),
        Some("0" | "false" | "no" | "off") => Ok(false),
        Some(_) | None => Err(format!("invalid value {value:?} for {}: use true or false", name.display())),
    }
}
