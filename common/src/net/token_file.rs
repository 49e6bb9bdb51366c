//! A token in a file, as `coterie token` prints it.

use std::path::Path;

use super::Failure;
use super::key_file::replace_private;
use crate::Token;

/// Reads it. The text is not repeated in the error.
pub fn read_token(file: &Path) -> Result<Token, Failure> {
    let named = |why: &str| Failure::usage(format!("{}: {why}", file.display()));
    let text = std::fs::read_to_string(file).map_err(|error| named(&error.to_string()))?;
    text.trim().parse().map_err(|()| named("invalid join token; create one with `coterie token`"))
}

/// Writes it there, for nobody else to read: it is as secret as a password.
pub fn write_token(file: &Path, token: &Token) -> Result<(), Failure> {
    replace_private(file, &format!("{token}\n"))
}
