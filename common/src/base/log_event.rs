//! One event of the event log, and its text and JSON formats.
//!
//! External scripts depend on the event names and keys, which `docs/reference/log-events.md` lists. A core builds the
//! line, and the shell's `EventLog` writes it.

use std::borrow::Cow;
use std::fmt::{self, Write};

use crate::{Address, Timestamp};

/// The maximum number of bytes of `content` that a line shows.
const CONTENT_SHOWN_MAX: usize = 200;

/// The kind of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A node that stores the Raft log and votes on joins and deaths.
    Seed,
    /// A node that joins the cluster as a member.
    Peer,
}

impl Role {
    /// Returns `seed` or `peer`, as used in file names and error prefixes.
    pub fn lower(self) -> &'static str {
        match self {
            Role::Seed => "seed",
            Role::Peer => "peer",
        }
    }

    fn upper(self) -> &'static str {
        match self {
            Role::Seed => "SEED",
            Role::Peer => "PEER",
        }
    }
}

/// The value of one field of an event.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Text, which is quoted if necessary.
    Text(String),
    /// A number, such as a count, an epoch, an incarnation or a term.
    Number(u64),
    /// `true` or `false`.
    Flag(bool),
}

/// One event: its name and its fields, in display order.
#[derive(Clone, Debug, PartialEq)]
pub struct EventLine {
    event: &'static str,
    fields: Vec<(&'static str, Value)>,
}

impl EventLine {
    /// Creates an event without fields.
    pub fn new(event: &'static str) -> Self {
        EventLine { event, fields: Vec::new() }
    }

    /// Returns the name of the event.
    pub fn event(&self) -> &'static str {
        self.event
    }

    /// Appends a field.
    pub fn with(mut self, key: &'static str, value: impl Into<Value>) -> Self {
        self.fields.push((key, value.into()));
        self
    }

    /// Appends a field whose value is formatted with `Display`.
    pub fn show(self, key: &'static str, value: impl fmt::Display) -> Self {
        self.with(key, value.to_string())
    }

    /// Appends a field with the `values` joined by commas.
    pub fn list<T: fmt::Display>(self, key: &'static str, values: impl IntoIterator<Item = T>) -> Self {
        let shown: Vec<String> = values.into_iter().map(|v| v.to_string()).collect();
        self.with(key, shown.join(","))
    }

    /// Appends a message's `content`, truncated to 200 bytes. Content that is not UTF-8 appears in hexadecimal, with
    /// its length.
    pub fn content(self, content: &[u8]) -> Self {
        match std::str::from_utf8(content) {
            Ok(text) => self.with("content", &text[..text.floor_char_boundary(CONTENT_SHOWN_MAX)]),
            Err(_) => self
                .with("content", hex(&content[..content.len().min(CONTENT_SHOWN_MAX)]))
                .with("bytes", content.len()),
        }
    }

    /// Returns the value of the field `key`.
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.fields.iter().find(|(k, _)| *k == key).map(|(_, v)| v)
    }

    /// Formats the event name and fields, without the time, role and node.
    pub fn body(&self) -> String {
        let mut out = String::with_capacity(128);
        out.push_str(self.event);
        for (key, value) in &self.fields {
            let _ = write!(out, " {key}={value}");
        }
        out
    }

    /// Formats the whole line as text, including the line feed.
    pub fn to_text(&self, time: Timestamp, role: Role, node: &str) -> String {
        format!("{time} {} {node} {}\n", role.upper(), self.body())
    }

    /// Formats the whole line as a JSON object, including the line feed.
    pub fn to_json(&self, time: Timestamp, role: Role, node: &str) -> String {
        let mut object = serde_json::Map::new();
        object.insert("time".into(), time.to_string().into());
        object.insert("role".into(), role.upper().into());
        object.insert("node".into(), node.into());
        object.insert("event".into(), self.event.into());
        for (key, value) in &self.fields {
            let value = match value {
                Value::Text(text) => text.clone().into(),
                Value::Number(number) => (*number).into(),
                Value::Flag(flag) => (*flag).into(),
            };
            object.insert((*key).into(), value);
        }
        format!("{}\n", escape_controls(&serde_json::Value::Object(object).to_string()))
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) if needs_quotes(text) => f.write_str(&quoted(text)),
            Value::Text(text) => f.write_str(text),
            Value::Number(number) => number.fmt(f),
            Value::Flag(flag) => flag.fmt(f),
        }
    }
}

/// Quotes `text` as a JSON string, and escapes more than JSON requires: see [`escape_controls`].
pub fn quoted(text: &str) -> String {
    escape_controls(&serde_json::Value::from(text).to_string()).into_owned()
}

fn needs_quotes(text: &str) -> bool {
    text.is_empty() || text.chars().any(|c| c.is_whitespace() || c == '"' || c == '\\' || is_control(c))
}

/// Replaces each character that a terminal or a reader of lines would act on with an escape such as `\u001b`.
///
/// These are the control characters, Unicode's line separators, and the marks that reorder bidirectional text. JSON
/// without indentation keeps its meaning, because it has such characters only inside strings.
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().fold(String::with_capacity(text.len()), |mut out, c| {
        let _ = if is_control(c) { write!(out, "\\u{:04x}", u32::from(c)) } else { out.write_char(c) };
        out
    }))
}

/// Applies [`escape_controls`] to each line of `text`, and keeps the line feeds.
pub fn escape_controls_in_lines(text: &str) -> String {
    text.split('\n').map(escape_controls).collect::<Vec<_>>().join("\n")
}

fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Encodes `bytes` in lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Decodes hexadecimal digits, or returns `None` if `text` is malformed.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok()
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Value::Text(text)
    }
}

impl From<Address> for Value {
    fn from(address: Address) -> Self {
        Value::Text(address.to_string())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Value::Number(number)
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Value::Number(number as u64)
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Value::Flag(flag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Incarnation;

    fn line() -> EventLine {
        let suspect: Address = "127.0.0.1:6003".parse().unwrap();
        EventLine::new("SUSPICION")
            .with("suspect", suspect)
            .with("incarnation", Incarnation(7))
            .with("cause", "connection_lost")
    }

    #[test]
    fn line_matches_documented_format() {
        let time = Timestamp::from_micros(1_795_153_490_047_147);
        assert_eq!(
            line().to_text(time, Role::Peer, "127.0.0.1:6001"),
            "2026-11-20T05:44:50.047147Z PEER 127.0.0.1:6001 SUSPICION \
             suspect=127.0.0.1:6003 incarnation=7 cause=connection_lost\n"
        );
        let json: serde_json::Value =
            serde_json::from_str(&line().to_json(time, Role::Peer, "127.0.0.1:6001")).unwrap();
        assert_eq!(json["event"], "SUSPICION");
        assert_eq!(json["incarnation"], 7);
        assert_eq!(json["suspect"], "127.0.0.1:6003");
    }

    #[test]
    fn special_characters_are_quoted() {
        let body = |text: &str| EventLine::new("X").with("k", text).body();
        assert_eq!(body("plain"), "X k=plain");
        assert_eq!(body(""), "X k=\"\"");
        assert_eq!(body("two words"), "X k=\"two words\"");
        assert_eq!(body("say \"hi\""), r#"X k="say \"hi\"""#);
        assert_eq!(body("a\nb\\"), r#"X k="a\nb\\""#);
    }

    #[test]
    fn terminal_and_direction_controls_are_escaped_in_both_formats() {
        let text = "\u{1b}\u{7f}\u{9b}\u{2028}\u{202e}\u{2066}é";
        let escaped = r#""\u001b\u007f\u009b\u2028\u202e\u2066é""#;
        let line = EventLine::new("X").with("k", text);
        assert_eq!(line.body(), format!("X k={escaped}"));
        let json = line.to_json(Timestamp::default(), Role::Peer, "n");
        assert!(json.contains(escaped), "{json}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["k"], text);
        assert_eq!(EventLine::new("X").with("k", "a\u{a0}b=c").body(), "X k=\"a\u{a0}b=c\"");
        assert_eq!(escape_controls_in_lines("a\r\nb\n"), "a\\u000d\nb\n");
    }

    #[test]
    fn content_is_truncated_or_hex_encoded() {
        let long = "é".repeat(150);
        let Some(Value::Text(shown)) =
            EventLine::new("GOSSIP").content(long.as_bytes()).get("content").cloned()
        else {
            panic!("no content");
        };
        assert_eq!(shown, "é".repeat(100));
        assert_eq!(EventLine::new("GOSSIP").content(&[0xff, 0x00]).body(), "GOSSIP content=ff00 bytes=2");
    }
}
