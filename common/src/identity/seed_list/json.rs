//! The JSON format of the seed list. Each seed is validated during deserialization, so that its error has a line number.

use std::fmt;

use serde::de::{self, DeserializeOwned, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::{LocatedSeed, Problem, SeedEntry, is_blank, parse_address, parse_cells};
use crate::base::text::json_syntax;

/// The error for an object that lacks the key of the seeds.
const FORMATS: &str = r#"missing key Seed_addresses; expected {"Seed_addresses": [{"Host": "10.0.0.1", "Port": 5011}]} or ["10.0.0.1:5011"]"#;

/// Whether `text` is meant as JSON. A line of addresses can also begin with a bracket, as `[::1]:5011` does.
pub(super) fn is_json(text: &str) -> bool {
    let start = skip_comments(text);
    match start.strip_prefix('[').map(skip_comments) {
        Some(items) => items.is_empty() || items.starts_with(['"', '\'', '{', '[', ']']),
        None => start.starts_with('{'),
    }
}

/// Removes leading white space and comments. JSON has no `#` comments, but its error for one is the clearer one.
fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(is_blank);
        text = if let Some(comment) = text.strip_prefix("/*") {
            comment.split_once("*/").unwrap_or_default().1
        } else if text.starts_with('#') || text.starts_with("//") {
            text.split_once(['\r', '\n']).unwrap_or_default().1
        } else {
            return text;
        };
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<LocatedSeed>, Problem> {
    // The parser counts only LF as a line ending, and does not skip every invisible character.
    let text =
        text.replace("\r\n", "\n").replace('\r', "\n").replace(|c: char| !c.is_ascii() && is_blank(c), " ");
    let Seeds(seeds) =
        if skip_comments(&text).starts_with('[') { from_str(&text)? } else { parse_object(&text)? };
    Ok(seeds.into_iter().map(|seed| (None, seed)).collect())
}

fn parse_object(text: &str) -> Result<Seeds, Problem> {
    #[derive(Deserialize)]
    struct List {
        num_seeds: Option<Value>,
        #[serde(rename = "Seed_addresses")]
        seeds: Option<Seeds>,
    }
    /// Other spellings of the key. They count only if `Seed_addresses` is absent.
    #[derive(Deserialize)]
    struct Respelled {
        #[serde(
            alias = "Seeds",
            alias = "seed_addresses",
            alias = "Seed_Addresses",
            alias = "SEED_ADDRESSES"
        )]
        seeds: Option<Seeds>,
    }
    let List { num_seeds, seeds } = from_str(text)?;
    let seeds = match seeds {
        Some(seeds) => seeds,
        None => from_str::<Respelled>(text)?.seeds.ok_or_else(|| (None, FORMATS.to_owned()))?,
    };
    let count = seeds.0.len();
    match num_seeds.as_ref().map(text_of) {
        Some(declared) if declared.parse() != Ok(count as f64) => {
            Err((None, format!("num_seeds is {}, but Seed_addresses lists {count}", declared.escape_debug())))
        }
        Some(_) | None => Ok(seeds),
    }
}

fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Problem> {
    jsonc_parser::parse_to_serde_value(text, &json_syntax()).map_err(|error| {
        let message = match text.as_bytes().get(error.range().start) {
            Some(b'#') => "a comment in JSON starts with //, not with #".to_owned(),
            Some(_) | None => error.kind().to_string(),
        };
        (Some(error.line_display()), message)
    })
}

/// Returns a string's content, or any other value as JSON. A number and its text are therefore the same.
fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned())
}

/// The seeds, given as an array or as the values of an object.
struct Seeds(Vec<SeedEntry>);

impl<'de> Deserialize<'de> for Seeds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SeedsVisitor)
    }
}

struct SeedsVisitor;

impl<'de> Visitor<'de> for SeedsVisitor {
    type Value = Seeds;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or an object of seeds, each with Host and Port")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Seeds, A::Error> {
        let mut seeds = Vec::new();
        while let Some(Seed(seed)) = list.next_element()? {
            seeds.push(seed);
        }
        Ok(Seeds(seeds))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut named: A) -> Result<Seeds, A::Error> {
        let mut seeds = Vec::new();
        while let Some((de::IgnoredAny, Seed(seed))) = named.next_entry()? {
            seeds.push(seed);
        }
        Ok(Seeds(seeds))
    }
}

/// One seed, given as `"host:port"`, `[host, port]` or an object.
struct Seed(SeedEntry);

impl<'de> Deserialize<'de> for Seed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SeedVisitor).map(Seed)
    }
}

struct SeedVisitor;

impl<'de> Visitor<'de> for SeedVisitor {
    type Value = SeedEntry;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"host:port\", or an object with Host and Port")
    }

    fn visit_str<E: de::Error>(self, address: &str) -> Result<SeedEntry, E> {
        parse_address(address.trim()).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, pair: A) -> Result<SeedEntry, A::Error> {
        match &Vec::<Value>::deserialize(de::value::SeqAccessDeserializer::new(pair))?[..] {
            [host, port] => seed_of(host, port),
            other => Err(de::Error::invalid_length(other.len(), &"a host and a port")),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<SeedEntry, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = object.next_entry()? {
            fields.push(field);
        }
        seed_of(field::<A::Error>(&fields, "Host")?, field::<A::Error>(&fields, "Port")?)
    }
}

fn seed_of<E: de::Error>(host: &Value, port: &Value) -> Result<SeedEntry, E> {
    let host =
        host.as_str().ok_or_else(|| E::custom(format!("{host} is not an IP address or a host name")))?;
    parse_cells(host.trim(), &text_of(port)).map_err(E::custom)
}

/// Returns the field `name`. If no field has exactly this name, the case of the letters does not matter.
fn field<'a, E: de::Error>(fields: &'a [(String, Value)], name: &'static str) -> Result<&'a Value, E> {
    let has_exact = fields.iter().any(|(key, _)| key == name);
    let is_match = |key: &str| if has_exact { key == name } else { key.trim().eq_ignore_ascii_case(name) };
    let mut matches = fields.iter().filter(|(key, _)| is_match(key));
    match (matches.next(), matches.next()) {
        (Some((_, value)), None) => Ok(value),
        (Some(_), Some(_)) => Err(E::duplicate_field(name)),
        (None, _) => Err(E::missing_field(name)),
    }
}
