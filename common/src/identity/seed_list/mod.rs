//! Parses the seed list.
//!
//! The content determines the format, not the file name: CSV with `host,port[,key]` in each row, text with one or more
//! `host:port` entries on each line, or JSON. A file must use one format, because a mixture is usually a mistake.

mod header;
mod json;
mod line;
mod lines;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};

use self::lines::Table;
use crate::PublicKey;
use crate::base::limits::SEEDS_MAX;
use crate::base::text;

/// One entry of the seed list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedEntry {
    /// The seed's IP address or host name.
    pub host: String,
    /// The seed's port, never 0.
    pub port: u16,
    /// The seed's public key, in a secure cluster.
    pub key: Option<PublicKey>,
}

impl fmt::Display for SeedEntry {
    /// Formats the entry as `host:port`, which is the seed's name in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The seeds of a cluster in file order, without duplicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedList {
    /// The seeds.
    pub seeds: Vec<SeedEntry>,
    /// One message for each harmless problem in the file.
    pub warnings: Vec<String>,
}

/// An error in a seed list, with the file name and, if known, the line number.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}: {problem}", file.display(), line.map_or_default(|l| format!(":{l}")))]
pub struct SeedListError {
    file: PathBuf,
    line: Option<usize>,
    problem: String,
}

impl SeedListError {
    fn new(file: &Path, (line, problem): Problem) -> Self {
        SeedListError { file: file.to_owned(), line, problem }
    }
}

impl SeedList {
    /// Parses the seed list `text`. Errors and warnings name `file`.
    pub fn parse(file: impl Into<PathBuf>, text: &str) -> Result<SeedList, SeedListError> {
        let file = file.into();
        SeedList::parse_partial_keys(&file, text)?.require_all_keys(&file)
    }

    /// Like `parse`, for a file's content in UTF-8, or in UTF-16 with a byte order mark.
    ///
    /// Hosts, ports and keys are ASCII, so a title or a note in a Windows code page does no harm.
    pub fn parse_bytes(file: impl Into<PathBuf>, bytes: &[u8]) -> Result<SeedList, SeedListError> {
        let file = file.into();
        let (text, _) = text::decode_lossy(bytes)
            .map_err(|error| SeedListError::new(&file, (None, error.to_string())))?;
        SeedList::parse(file, &text).map_err(|mut error| {
            if error.problem.contains(char::REPLACEMENT_CHARACTER) {
                error.problem += &format!("; the file {}", text::TextError::Malformed);
            }
            error
        })
    }

    /// Like `parse`, but also accepts a list in which only some seeds have keys.
    pub fn parse_partial_keys(file: impl Into<PathBuf>, text: &str) -> Result<SeedList, SeedListError> {
        let seeds = if json::is_json(text) {
            json::parse(text)
        } else {
            Table::parse(text).map(|table| table.seeds())
        };
        SeedList::from_parsed(&file.into(), seeds)
    }

    /// Parses `host:port` or `key@host:port` entries that commas or white space separate. Errors and warnings name
    /// `origin`.
    pub fn parse_inline(origin: &str, text: &str) -> Result<SeedList, SeedListError> {
        let parse_entry = |word: &str| match word.split_once('@') {
            Some((key, address)) => Ok(SeedEntry { key: Some(key.parse()?), ..parse_address(address)? }),
            None => parse_address(word),
        };
        let words = text.split(|c| is_blank(c) || c == ',').map(line::bare).filter(|word| !word.is_empty());
        let seeds =
            words.map(|word| parse_entry(word).map(|seed| (None, seed)).map_err(|problem| (None, problem)));
        SeedList::from_parsed(origin.as_ref(), seeds.collect())?.require_all_keys(origin.as_ref())
    }

    fn from_parsed(file: &Path, seeds: Result<Vec<LocatedSeed>, Problem>) -> Result<SeedList, SeedListError> {
        let list = without_duplicates(file, seeds.map_err(|problem| SeedListError::new(file, problem))?);
        let problem = match list.seeds.len() {
            0 => "lists no seeds; add one `ip,port` line per seed".to_owned(),
            1..=SEEDS_MAX => return Ok(list),
            many => format!("lists {many} seeds; the limit is {SEEDS_MAX}"),
        };
        Err(SeedListError::new(file, (None, problem)))
    }

    fn require_all_keys(self, file: &Path) -> Result<SeedList, SeedListError> {
        match self.seeds.iter().find(|seed| self.is_secure() && seed.key.is_none()) {
            None => Ok(self),
            Some(seed) => {
                let problem = format!(
                    "{seed} has no key, but other seeds do; add its public key, or run `coterie keygen` for a new seed"
                );
                Err(SeedListError::new(file, (None, problem)))
            }
        }
    }

    /// Returns whether the list has keys, which makes the cluster secure.
    pub fn is_secure(&self) -> bool {
        self.seeds.iter().any(|s| s.key.is_some())
    }
}

/// Returns the CSV list `bytes` in UTF-8, with the `keys` of some seeds, by `host:port`, set. The line endings and all
/// other content stay. Also returns the seeds of the result, of which only some may have keys.
pub fn set_keys(
    file: &Path,
    bytes: &[u8],
    keys: &BTreeMap<String, PublicKey>,
) -> Result<(Vec<u8>, SeedList), SeedListError> {
    let error = |problem| SeedListError::new(file, problem);
    let text = text::decode(bytes).map_err(|problem| error((None, problem.to_string())))?;
    let table = if json::is_json(&text) { None } else { Some(Table::parse(&text).map_err(error)?) };
    let Some(table) = table.filter(Table::can_hold_keys) else {
        return Err(error((
            None,
            "this format cannot hold keys; write one `ip,port` line per seed".to_owned(),
        )));
    };
    let text = table.with_keys(|seed| keys.get(&seed.to_string()).copied());
    // Without its byte order mark, a spreadsheet would open the file in a code page.
    let mark = encoding_rs::Encoding::for_bom(bytes).map_or("", |_| "\u{feff}");
    Ok(([mark, &text].concat().into_bytes(), SeedList::parse_partial_keys(file, &text)?))
}

/// A seed and its line number, if the format has one.
type LocatedSeed = (Option<usize>, SeedEntry);

/// An error's line number, if it is known, and its message.
type Problem = (Option<usize>, String);

fn without_duplicates(file: &Path, located: Vec<LocatedSeed>) -> SeedList {
    let mut list = SeedList { seeds: Vec::new(), warnings: Vec::new() };
    let mut seen = BTreeSet::new();
    for (line, seed) in located {
        if seen.insert(seed.to_string()) {
            list.seeds.push(seed);
        } else {
            let location = line.map_or_default(|l| format!(":{l}"));
            list.warnings.push(format!(
                "{}{location}: seed {seed} is listed twice; ignoring the duplicate",
                file.display()
            ));
        }
    }
    list
}

/// Whether `c` is white space, or an invisible character such as a byte order mark.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}' | '\u{200e}' | '\u{200f}')
}

/// Splits `host:port` or `[v6]:port` into the host, without brackets, and the port.
pub fn split_host_port(word: &str) -> Result<(&str, &str), String> {
    let (host, port) = word.rsplit_once(':').ok_or_else(|| format!("{word:?} is not `ip:port`"))?;
    let bare = host.strip_circumfix('[', ']');
    match (bare, host.contains(':')) {
        (Some(v6), _) => Ok((v6, port)),
        (None, false) => Ok((host, port)),
        (None, true) if host.contains("://") => Err(format!("{word:?} is not `ip:port` (omit the scheme)")),
        (None, true) => Err(format!("{word:?} is not `ip:port` (write IPv6 in brackets)")),
    }
}

/// Returns `host:port` in the canonical form that a parsed seed list uses.
pub fn canonical(name: &str) -> Result<String, String> {
    parse_address(name).map(|seed| seed.to_string())
}

fn parse_address(word: &str) -> Result<SeedEntry, String> {
    let (host, port) = split_host_port(word)?;
    Ok(SeedEntry { host: parse_host(host)?, port: parse_port(port)?, key: None })
}

/// Parses a host and a port that a spreadsheet may have saved as `5011.0`. `5.000` is not 5, because it may mean 5000.
fn parse_cells(host: &str, port: &str) -> Result<SeedEntry, String> {
    let whole = [".0", ".00", ",0", ",00"].iter().find_map(|zeros| port.strip_suffix(zeros));
    Ok(SeedEntry { host: parse_host(host)?, port: parse_port(whole.unwrap_or(port))?, key: None })
}

/// Parses a port from 1 to 65535.
pub fn parse_port(text: &str) -> Result<u16, String> {
    match text.parse::<u64>() {
        Ok(port @ 1..=65_535) => Ok(u16::try_from(port).unwrap_or_default()),
        Ok(port) => Err(format!("port {port} is not between 1 and 65535")),
        Err(_) => Err(format!("{text:?} is not a port between 1 and 65535")),
    }
}

/// Parses an IP address or a host name into its canonical form. An IPv6 address loses its brackets. A host name loses
/// its final dot and is converted to lower case.
pub fn parse_host(text: &str) -> Result<String, String> {
    let bracketed = text.strip_circumfix('[', ']');
    if let Ok(ip) = bracketed.map_or_else(|| text.parse(), |v6| v6.parse::<Ipv6Addr>().map(IpAddr::V6)) {
        return if ip.to_canonical().is_unspecified() {
            Err(format!("{text:?} is a wildcard address, which other nodes cannot connect to"))
        } else {
            Ok(ip.to_canonical().to_string())
        };
    }
    let looks_numeric = !text.is_empty() && text.chars().all(|c| c.is_ascii_digit() || c == '.');
    let is_label = |l: &str| {
        (1..=63).contains(&l.len()) && l.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
    };
    let name = text.trim_suffix('.');
    if !looks_numeric && name.len() <= 253 && name.split('.').all(is_label) {
        Ok(name.to_ascii_lowercase())
    } else {
        Err(format!("{text:?} is not an IP address or a host name"))
    }
}
