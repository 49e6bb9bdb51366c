//! A file that contains a join token, as `coterie token` prints it.

use std::path::Path;
use std::sync::{Arc, Mutex};

use super::key_file::replace_private;
use crate::Token;
use crate::net::platform::read_text;
use crate::net::{Failure, lock};

/// Reads the token in `file`. The error omits the file's content, which is secret.
pub fn read_token(file: &Path) -> Result<Token, Failure> {
    let named = |reason: &str| Failure::usage(format!("{}: {reason}", file.display()));
    let text = read_text(file).map_err(|error| named(&error.to_string()))?;
    text.trim().parse().map_err(|()| named("invalid join token; create one with `coterie token`"))
}

/// Reads `file` for a token that may have been renewed. Returns `None` if the file is missing, or if it is a pipe or a
/// terminal, on which a second read could wait forever. A file can be missing or invalid while it is replaced.
pub fn read_token_again(file: &Path) -> Result<Option<Token>, Failure> {
    file.is_file().then(|| read_token(file)).transpose()
}

/// The token that a long-running command last read from its file.
#[derive(Clone, Debug, Default)]
pub struct LastToken(Arc<Mutex<Option<Token>>>);

impl LastToken {
    /// Reads the token in `file`. Only the first read can fail, because later ones fall back to the last token.
    pub fn read(&self, file: &Path) -> Result<Token, Failure> {
        let mut last = lock(&self.0);
        let token = match last.take() {
            Some(old) => read_token_again(file).ok().flatten().unwrap_or(old),
            None => read_token(file)?,
        };
        Ok(last.insert(token).clone())
    }
}

/// Writes `token` to a file that only its owner may read.
pub fn write_token(file: &Path, token: &Token) -> Result<(), Failure> {
    replace_private(file, &format!("{token}\n"))
}
