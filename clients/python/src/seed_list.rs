//! The two rules for seed lists that the package documents beyond those of the crate.

use std::path::{Path, PathBuf};

use coterie_common::Token;
use coterie_common::base::text::{self, TextError};
use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::token_file::read_token_again;
use pyo3::exceptions::PyUnicodeError;
use pyo3::prelude::*;

use crate::errors::invalid;

/// The maximum size of a seed list, in bytes. The crate reports the error for a larger file.
const FILE_BYTES_MAX: u64 = 1 << 20;

const SEPARATORS: [char; 3] = [',', ';', '\t'];

/// Returns the text of the seed list `file`, which has the content `bytes`.
#[pyfunction]
pub(crate) fn decode_seed_list(file: PathBuf, bytes: &[u8]) -> PyResult<String> {
    decode(bytes).map_err(|error| PyUnicodeError::new_err(format!("{}: {error}", file.display())))
}

fn decode(bytes: &[u8]) -> Result<String, TextError> {
    match text::decode(bytes) {
        // Hosts, ports and keys are ASCII, so a title or a note in a Windows code page does no harm.
        Err(TextError::Malformed) => {
            Ok(String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').to_owned())
        }
        decoded => decoded.map(Into::into),
    }
}

/// Returns the text of `file`, unless it is unreadable or can be read only once, as a pipe.
pub(crate) fn peek(file: &Path) -> Option<String> {
    file.metadata().ok().filter(|it| it.is_file() && it.len() <= FILE_BYTES_MAX)?;
    decode(&std::fs::read(file).ok()?).ok()
}

fn parse(text: &str) -> Option<SeedList> {
    SeedList::parse_inline("seeds", text).or_else(|_| SeedList::parse("seeds", text)).ok()
}

/// Returns whether `list` is valid and has keys.
pub(crate) fn is_secure(list: &str) -> bool {
    parse(list).is_some_and(|list| list.is_secure())
}

/// Returns `text` without the columns after the key, if only those make it invalid.
pub(crate) fn without_extra_columns(text: &str) -> Option<String> {
    fn cut(line: &str) -> &str {
        let is_row = line.split(SEPARATORS).nth(1).is_some_and(|port| port.trim().parse::<u16>().is_ok());
        line.match_indices(SEPARATORS).nth(2).filter(|_| is_row).map_or(line, |(at, _)| &line[..at])
    }
    let shorter = text.split(['\r', '\n']).map(cut).collect::<Vec<_>>().join("\n");
    (parse(text).is_none() && parse(&shorter).is_some()).then_some(shorter)
}

/// Rejects a restricted token for a list without keys, because no seed would enforce its restriction.
pub(crate) fn check_token(list: &str, token: Option<&str>, token_file: Option<&Path>) -> PyResult<()> {
    let from_file = || read_token_again(token_file?).ok()?;
    let token = token.and_then(|text| text.trim().parse::<Token>().ok()).or_else(from_file);
    let is_restricted = token.is_some_and(|token| token.scope().is_some() || token.is_read_only());
    if is_restricted && parse(list).is_some_and(|list| !list.is_secure()) {
        return Err(invalid(
            "a scoped or read-only token needs a secure cluster, but the seed list has no keys",
        ));
    }
    Ok(())
}
