//! A file that contains a join token, as `coterie token` prints it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::key_file::create_private;
use crate::Token;
use crate::net::platform::{Readers, read_text, regular_target, replace_file};
use crate::net::{Failure, lock};

/// The name of the token file that `coterie keygen` writes beside the seed list.
pub const JOIN_TOKEN: &str = "join.token";

/// Returns the file [`JOIN_TOKEN`] beside the seed list `list`, for a member that was given no token.
///
/// A file that this user cannot read only causes a warning, because seeds with `--admit open` need no token.
pub fn join_token_beside(list: &Path) -> Option<PathBuf> {
    let file = Some(list.with_file_name(JOIN_TOKEN)).filter(|file| file.is_file())?;
    let warn =
        |error: &std::io::Error| tracing::warn!("{}: {error}; joining without a token", file.display());
    std::fs::File::open(&file).inspect_err(warn).ok()?;
    Some(file)
}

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

/// Writes `token` to a file that only its owner may read. An existing file must be empty or hold a token.
pub fn write_token(file: &Path, token: &Token) -> Result<(), Failure> {
    let name = file.display();
    check_replaceable(file).map_err(|cause| {
        Failure::usage(format!("{name}: will not overwrite this file, because {cause}; choose another file"))
    })?;
    replace_file(file, format!("{token}\n").as_bytes(), Readers::Service)
        .map_err(|error| Failure::running(format!("{name}: {error}")))
}

/// Creates `file` with `token`, so that only its owner may read it. Fails if anything exists at that path.
pub fn create_token(file: &Path, token: &Token) -> std::io::Result<()> {
    create_private(file, &format!("{token}\n"))
}

fn check_replaceable(file: &Path) -> Result<(), String> {
    // A pipe or a terminal has no content to lose. The write reports a path that cannot be followed.
    if !regular_target(file).is_ok_and(|target| target.is_some()) {
        return Ok(());
    }
    match read_text(file) {
        Ok(text) if text.trim().is_empty() || text.trim().parse::<Token>().is_ok() => Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) if ![ErrorKind::InvalidData, ErrorKind::FileTooLarge].contains(&error.kind()) => {
            Err(format!("it cannot be read: {error}"))
        }
        Ok(_) | Err(_) => Err("it holds something other than a token".to_owned()),
    }
}
