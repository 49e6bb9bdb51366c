//! A file that contains a join token, as `coterie token` prints it.

use std::path::Path;

use super::Failure;
use super::key_file::replace_private;
use crate::Token;

/// Reads the token in `file`. The error omits the file's content, which is secret.
pub fn read_token(file: &Path) -> Result<Token, Failure> {
    let named = |reason: &str| Failure::usage(format!("{}: {reason}", file.display()));
    let text = std::fs::read_to_string(file).map_err(|error| named(&error.to_string()))?;
    text.trim().parse().map_err(|()| named("invalid join token; create one with `coterie token`"))
}

/// Writes `token` to a file that only its owner may read.
pub fn write_token(file: &Path, token: &Token) -> Result<(), Failure> {
    replace_private(file, &format!("{token}\n"))
}
