//! Parses the seed list.
//!
//! The content determines the format, not the file name: `ip,port[,key]` on each line (CSV), one or more `ip:port`
//! entries on each line (text), or JSON with `num_seeds` and `Seed_addresses`. The line formats allow blank lines, `#`
//! comments and CRLF. A file must use one format, because a mixture is usually a mistake.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::PublicKey;
use crate::limits::SEEDS_MAX;

/// The error for a line that separates `ip:port` entries with commas.
const LINE_FORMATS: &str =
    "use one `ip,port` or `ip,port,key` per line, or `ip:port` entries separated by spaces or newlines";

/// The error for a JSON list that lacks its top-level key.
const JSON_FORMAT: &str =
    r#"missing key Seed_addresses; expected {"Seed_addresses": [{"Host": "10.0.0.1", "Port": 5011}]}"#;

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
#[error("{}{}: {problem}", file.display(), line.map(|l| format!(":{l}")).unwrap_or_default())]
pub struct SeedListError {
    file: PathBuf,
    line: Option<usize>,
    problem: String,
}

impl SeedList {
    /// Parses the seed list `text`. Errors and warnings name `file`.
    pub fn parse(file: impl Into<PathBuf>, text: &str) -> Result<SeedList, SeedListError> {
        let file = file.into();
        let list = SeedList::parse_partial_keys(file.clone(), text)?;
        match list.seeds.iter().find(|seed| list.is_secure() && seed.key.is_none()) {
            None => Ok(list),
            Some(seed) => {
                let problem =
                    format!("{seed} has no key, but other seeds do; create it with `coterie keygen`");
                Err(SeedListError { file, line: None, problem })
            }
        }
    }

    /// Like `parse`, but also accepts a list in which only some seeds have keys.
    pub fn parse_partial_keys(file: impl Into<PathBuf>, text: &str) -> Result<SeedList, SeedListError> {
        let file = file.into();
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let located = match text.trim_start().chars().next() {
            Some('{') => parse_json(text),
            // A line can also begin with a bracket, as `[::1]:5011` does.
            Some('[') if serde_json::from_str::<de::IgnoredAny>(text).is_ok() => {
                Err((None, JSON_FORMAT.to_owned()))
            }
            Some(_) | None => parse_lines(text),
        };
        let error = |line, problem| SeedListError { file: file.clone(), line, problem };
        let list = without_duplicates(&file, located.map_err(|(line, problem)| error(line, problem))?);
        match list.seeds.len() {
            0 => Err(error(None, "lists no seeds; add one `ip,port` line per seed".to_owned())),
            1..=SEEDS_MAX => Ok(list),
            many => Err(error(None, format!("lists {many} seeds; the limit is {SEEDS_MAX}"))),
        }
    }

    /// Returns whether the list has keys, which makes the cluster secure.
    pub fn is_secure(&self) -> bool {
        self.seeds.iter().any(|s| s.key.is_some())
    }
}

/// A seed and its line number, if the format has one.
type LocatedSeed = (Option<usize>, SeedEntry);

/// An error's line number, if it is known, and its message.
type Problem = (Option<usize>, String);

fn without_duplicates(file: &std::path::Path, located: Vec<LocatedSeed>) -> SeedList {
    let mut list = SeedList { seeds: Vec::new(), warnings: Vec::new() };
    let mut seen = BTreeSet::new();
    for (line, seed) in located {
        if seen.insert(seed.to_string()) {
            list.seeds.push(seed);
        } else {
            let location = line.map(|l| format!(":{l}")).unwrap_or_default();
            list.warnings.push(format!(
                "{}{location}: seed {seed} is listed twice; ignoring the duplicate",
                file.display()
            ));
        }
    }
    list
}

#[derive(Clone, Copy, PartialEq)]
enum LineFormat {
    Columns,
    Words,
}

fn parse_lines(text: &str) -> Result<Vec<LocatedSeed>, Problem> {
    let mut seeds = Vec::new();
    let mut file_format = None;
    for (index, line) in text.lines().enumerate() {
        let number = Some(index + 1);
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let line_format = if line.contains(',') { LineFormat::Columns } else { LineFormat::Words };
        if *file_format.get_or_insert(line_format) != line_format {
            return Err((
                number,
                format!("{line:?} mixes `ip,port` and `ip:port` in one file; use one format"),
            ));
        }
        match line_format {
            LineFormat::Columns => seeds.push((number, parse_columns(line).map_err(|p| (number, p))?)),
            LineFormat::Words => {
                for word in line.split_whitespace() {
                    let (host, port) = split_host_port(word).map_err(|p| (number, p))?;
                    seeds.push((number, entry(host, port, None).map_err(|p| (number, p))?));
                }
            }
        }
    }
    Ok(seeds)
}

fn parse_columns(line: &str) -> Result<SeedEntry, String> {
    let columns: Vec<&str> = line.split(',').map(str::trim).collect();
    match columns[..] {
        [first, ..] if split_host_port(first).is_ok() => {
            Err(format!("{line:?} has a comma after `ip:port`; {LINE_FORMATS}"))
        }
        [host, port] | [host, port, ""] => entry(host, port, None),
        [host, port, key] => entry(host, port, Some(key.parse()?)),
        _ => Err(format!("{line:?} is not `ip,port` or `ip,port,key`")),
    }
}

/// Splits `host:port` or `[v6]:port` into the host, without brackets, and the port.
pub fn split_host_port(word: &str) -> Result<(&str, &str), String> {
    let (host, port) = word.rsplit_once(':').ok_or_else(|| format!("{word:?} is not `ip:port`"))?;
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    match (bare, host.contains(':')) {
        (Some(v6), _) => Ok((v6, port)),
        (None, false) => Ok((host, port)),
        (None, true) => Err(format!("{word:?} is not `ip:port` (write IPv6 in brackets)")),
    }
}

/// Returns `host:port` in the canonical form that a parsed seed list uses.
pub fn canonical(name: &str) -> Result<String, String> {
    let (host, port) = split_host_port(name)?;
    entry(host, port, None).map(|seed| seed.to_string())
}

fn entry(host: &str, port: &str, key: Option<PublicKey>) -> Result<SeedEntry, String> {
    Ok(SeedEntry { host: parse_host(host)?, port: parse_port(port)?, key })
}

/// Parses a port from 1 to 65535.
pub fn parse_port(text: &str) -> Result<u16, String> {
    match text.parse::<u64>() {
        Ok(port @ 1..=65_535) => Ok(u16::try_from(port).unwrap_or_default()),
        Ok(port) => Err(format!("port {port} is not between 1 and 65535")),
        Err(_) => Err(format!("{text:?} is not a port between 1 and 65535")),
    }
}

/// Parses an IP address or a host name into its canonical form. Host names are converted to lower case.
pub fn parse_host(text: &str) -> Result<String, String> {
    if let Ok(ip) = text.parse::<std::net::IpAddr>() {
        return if ip.is_unspecified() {
            Err(format!("{text:?} is a wildcard address, which other nodes cannot connect to"))
        } else {
            Ok(ip.to_canonical().to_string())
        };
    }
    let looks_numeric = !text.is_empty() && text.chars().all(|c| c.is_ascii_digit() || c == '.');
    let is_label = |l: &str| {
        (1..=63).contains(&l.len()) && l.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
    };
    if !looks_numeric && text.len() <= 253 && text.split('.').all(is_label) {
        Ok(text.to_ascii_lowercase())
    } else {
        Err(format!("{text:?} is not an IP address or a host name"))
    }
}

#[derive(Deserialize)]
struct JsonList {
    num_seeds: Option<u64>,
    #[serde(rename = "Seed_addresses")]
    addresses: Option<JsonSeeds>,
}

/// The seeds in a JSON list, given as an array or as the values of an object.
struct JsonSeeds(Vec<SeedEntry>);

impl<'de> Deserialize<'de> for JsonSeeds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonSeedsVisitor)
    }
}

struct JsonSeedsVisitor;

impl<'de> Visitor<'de> for JsonSeedsVisitor {
    type Value = JsonSeeds;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or an object of seeds, each with Host and Port")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<JsonSeeds, A::Error> {
        let mut seeds = Vec::new();
        while let Some(seed) = list.next_element::<JsonSeed>()? {
            seeds.push(seed.entry());
        }
        Ok(JsonSeeds(seeds))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut named: A) -> Result<JsonSeeds, A::Error> {
        let mut seeds = Vec::new();
        while let Some((_, seed)) = named.next_entry::<String, JsonSeed>()? {
            seeds.push(seed.entry());
        }
        Ok(JsonSeeds(seeds))
    }
}

#[derive(Deserialize)]
struct JsonSeed {
    #[serde(rename = "Host")]
    host: JsonHost,
    #[serde(rename = "Port")]
    port: JsonPort,
}

impl JsonSeed {
    fn entry(self) -> SeedEntry {
        SeedEntry { host: self.host.0, port: self.port.0, key: None }
    }
}

/// A host that is validated during deserialization, so that an error has a line number.
struct JsonHost(String);

impl<'de> Deserialize<'de> for JsonHost {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct HostText;
        impl Visitor<'_> for HostText {
            type Value = JsonHost;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an IP address or a host name")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<JsonHost, E> {
                parse_host(text).map(JsonHost).map_err(E::custom)
            }
        }
        deserializer.deserialize_str(HostText)
    }
}

/// A port, given as a number or a string.
struct JsonPort(u16);

impl<'de> Deserialize<'de> for JsonPort {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Port;
        impl Visitor<'_> for Port {
            type Value = JsonPort;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a port")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<JsonPort, E> {
                parse_port(text).map(JsonPort).map_err(E::custom)
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<JsonPort, E> {
                self.visit_str(&number.to_string())
            }
        }
        deserializer.deserialize_any(Port)
    }
}

fn parse_json(text: &str) -> Result<Vec<LocatedSeed>, Problem> {
    let JsonList { num_seeds, addresses } =
        serde_json::from_str(text).map_err(|e| (Some(e.line()), without_position(&e)))?;
    let Some(JsonSeeds(seeds)) = addresses else { return Err((None, JSON_FORMAT.to_owned())) };
    if let Some(declared) = num_seeds.filter(|&n| n != seeds.len() as u64) {
        return Err((None, format!("num_seeds is {declared}, but Seed_addresses lists {}", seeds.len())));
    }
    Ok(seeds.into_iter().map(|seed| (None, seed)).collect())
}

/// Returns the error's message without its position, which `SeedListError` adds.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let location = format!(" at line {} column {}", error.line(), error.column());
    text.strip_suffix(&location).unwrap_or(&text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        SeedList::parse("config", text).unwrap().seeds.iter().map(ToString::to_string).collect()
    }

    fn error(text: &str) -> String {
        SeedList::parse("config.csv", text).unwrap_err().to_string()
    }

    #[test]
    fn all_list_formats_are_parsed() {
        let expected = ["127.0.0.1:5011", "127.0.0.1:5012"];
        assert_eq!(names("127.0.0.1,5011\n127.0.0.1,5012\n"), expected);
        assert_eq!(names("127.0.0.1:5011\n127.0.0.1:5012"), expected);
        assert_eq!(names("127.0.0.1:5011 127.0.0.1:5012"), expected);
        assert_eq!(
            names("\u{feff}# seeds\r\n\r\n127.0.0.1 , 5011\r\n127.0.0.1,5012,  # second\r\n"),
            expected
        );
        let list = r#"{"num_seeds": 2, "Seed_addresses": [{"Host": "127.0.0.1", "Port": 5011}, {"Host": "127.0.0.1", "Port": "5012"}]}"#;
        assert_eq!(names(list), expected);
        let named = r#"{"Seed_addresses": {"a": {"Host": "127.0.0.1", "Port": 5011}, "b": {"Host": "127.0.0.1", "Port": 5012}}}"#;
        assert_eq!(names(named), expected);
        assert_eq!(names("[::1]:5011 seed-2.example:1"), ["[::1]:5011", "seed-2.example:1"]);
        assert_eq!(names("::1,5011"), ["[::1]:5011"]);
    }

    #[test]
    fn too_many_seeds_are_rejected() {
        let list = |count: usize| (1..=count).map(|port| format!("127.0.0.1:{port}\n")).collect::<String>();
        assert_eq!(names(&list(SEEDS_MAX)).len(), SEEDS_MAX);
        assert_eq!(error(&list(SEEDS_MAX + 1)), "config.csv: lists 65 seeds; the limit is 64");
    }

    #[test]
    fn host_names_are_case_insensitive() {
        assert_eq!(names("Seed-1:5011 seed-1:5011"), ["seed-1:5011"]);
    }

    #[test]
    fn key_column_makes_cluster_secure() {
        let key = crate::SecretKey::from_bytes([1; 32]).public();
        let list = SeedList::parse("config.csv", &format!("127.0.0.1,1,{key}\n")).unwrap();
        assert_eq!(list.seeds[0].key, Some(key));
        assert!(list.is_secure());
        let message = error(&format!("10.0.0.1,1,{key}\n10.0.0.2,2"));
        assert_eq!(
            message,
            "config.csv: 10.0.0.2:2 has no key, but other seeds do; create it with `coterie keygen`"
        );
        assert_eq!(
            error("10.0.0.1,1,abc"),
            "config.csv:1: \"abc\" is not a key; expected 64 hexadecimal digits"
        );
    }

    #[test]
    fn errors_name_file_line_and_value() {
        assert_eq!(error(""), "config.csv: lists no seeds; add one `ip,port` line per seed");
        assert_eq!(error("# nothing\n\n"), "config.csv: lists no seeds; add one `ip,port` line per seed");
        assert_eq!(
            error("127.0.0.1,1\nnonsense"),
            "config.csv:2: \"nonsense\" mixes `ip,port` and `ip:port` in one file; use one format"
        );
        assert_eq!(error("nonsense"), "config.csv:1: \"nonsense\" is not `ip:port`");
        assert_eq!(error("127.0.0.1,0"), "config.csv:1: port 0 is not between 1 and 65535");
        assert_eq!(error("\n127.0.0.1:70000"), "config.csv:2: port 70000 is not between 1 and 65535");
        assert_eq!(error("127.0.0.1,x"), "config.csv:1: \"x\" is not a port between 1 and 65535");
        assert_eq!(error("300.0.0.1,5"), "config.csv:1: \"300.0.0.1\" is not an IP address or a host name");
        assert_eq!(
            error("0.0.0.0,5"),
            "config.csv:1: \"0.0.0.0\" is a wildcard address, which other nodes cannot connect to"
        );
        assert_eq!(error("a,b,c,d"), "config.csv:1: \"a,b,c,d\" is not `ip,port` or `ip,port,key`");
        assert_eq!(
            error(r#"{"num_seeds": 3, "Seed_addresses": [{"Host": "a", "Port": 1}]}"#),
            "config.csv: num_seeds is 3, but Seed_addresses lists 1"
        );
        assert_eq!(
            error(
                "{\"Seed_addresses\": [\n{\"Host\": \"a\", \"Port\": 70000},\n\n{\"Host\": \"b\", \"Port\": 1}\n]}"
            ),
            "config.csv:2: port 70000 is not between 1 and 65535"
        );
        assert_eq!(
            error(r#"{"Seed_addresses": "a:1"}"#),
            "config.csv:1: invalid type: string \"a:1\", expected a list or an object of seeds, each with Host and Port"
        );
        assert_eq!(error(r#"{"Seed_addresses": [{"Port": 1}]}"#), "config.csv:1: missing field `Host`");
        assert_eq!(error("{\"Seed_addresses\": ["), "config.csv:1: EOF while parsing a list");
    }

    #[test]
    fn format_error_lists_accepted_formats() {
        for line in ["127.0.0.1:5011,127.0.0.1:5012", "a:1, b:2, c:3", "[::1]:1,[::1]:2"] {
            let expected = format!("config.csv:1: {line:?} has a comma after `ip:port`; {LINE_FORMATS}");
            assert_eq!(error(line), expected);
        }
        for json in [r#"{"seeds": ["a:1"]}"#, r#"["a:1", "b:2"]"#, r#"[{"Host": "a", "Port": 1}]"#] {
            assert!(error(json).starts_with("config.csv: missing key Seed_addresses; expected {"), "{json}");
        }
    }

    #[test]
    fn duplicate_seed_is_ignored_with_warning() {
        let list = SeedList::parse("config.csv", "127.0.0.1,1\n127.0.0.1,1\n").unwrap();
        assert_eq!(list.seeds.len(), 1);
        assert_eq!(list.warnings, ["config.csv:2: seed 127.0.0.1:1 is listed twice; ignoring the duplicate"]);
    }
}
