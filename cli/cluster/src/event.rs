//! A parser for the text format of the event log.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Timestamp;

const DAY_MICROS: u64 = 86_400_000_000;

/// One parsed line of an event log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEvent {
    /// The timestamp as written. Timestamps sort chronologically as strings.
    pub time: String,
    /// The address of the node that wrote the line.
    pub node: String,
    /// The event name, such as `JOINED`.
    pub event: String,
    fields: BTreeMap<String, String>,
    /// The unparsed line.
    pub line: String,
}

impl LogEvent {
    /// Parses a line. Returns `None` if it has fewer than four words.
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.splitn(5, ' ');
        Some(LogEvent {
            time: words.next()?.to_owned(),
            // Skip the role.
            node: words.nth(1)?.to_owned(),
            event: words.next()?.to_owned(),
            fields: parse_fields(words.next().unwrap_or_default()),
            line: line.to_owned(),
        })
    }

    /// Returns the value of `key`, or an empty string if the key is missing.
    pub fn get(&self, key: &str) -> &str {
        self.fields.get(key).map_or("", String::as_str)
    }

    /// Returns the value of `key` as a number.
    pub fn number(&self, key: &str) -> Option<u64> {
        self.get(key).parse().ok()
    }

    /// Returns the time from `moment` to this event, or zero if the event came first.
    ///
    /// Only the time of day is compared, so `moment` and the event must be less than 12 hours apart.
    pub fn after(&self, moment: Timestamp) -> Duration {
        let of_day = self.micros_of_day().unwrap_or_default();
        let micros = (of_day + DAY_MICROS - moment.as_micros() % DAY_MICROS) % DAY_MICROS;
        Duration::from_micros(if micros < DAY_MICROS / 2 { micros } else { 0 })
    }

    /// Returns the event's time in microseconds since midnight.
    pub fn micros_of_day(&self) -> Option<u64> {
        let clock = self.time.split_once('T')?.1.strip_suffix('Z')?;
        let (hms, micros) = clock.split_once('.')?;
        let seconds = hms
            .split(':')
            .try_fold(0_u32, |sum, part| sum.checked_mul(60)?.checked_add(part.parse().ok()?))?;
        Some(u64::from(seconds) * 1_000_000 + u64::from(micros.parse::<u32>().ok()?))
    }
}

fn parse_fields(text: &str) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    let mut rest = text;
    while let Some((key, after)) = rest.split_once('=') {
        let (value, after) = if after.starts_with('"') {
            unquote(after)
        } else {
            let (value, after) = after.split_once(' ').unwrap_or((after, ""));
            (value.to_owned(), after)
        };
        fields.insert(key.trim().to_owned(), value);
        rest = after;
    }
    fields
}

/// Splits a leading JSON string from the rest. If the string is truncated, returns the remaining text as the value.
fn unquote(quoted: &str) -> (String, &str) {
    let mut strings = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
    match strings.next() {
        Some(Ok(text)) => (text, &quoted[strings.byte_offset()..]),
        Some(Err(_)) | None => (quoted.to_owned(), ""),
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{EventLine, Role};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn overflowing_time_is_rejected() {
        let event = LogEvent::parse("T99999999999999:00:00.0Z PEER 127.0.0.1:1 JOINED").unwrap();
        assert_eq!(event.micros_of_day(), None);
    }

    proptest! {
        /// The writer and the parser must agree on escapes, including those of control characters.
        #[test]
        fn any_field_value_round_trips(text in "\\PC*|[\u{0}-\u{9f}\"\\\\= ]*", number in any::<u64>()) {
            let line = EventLine::new("GOSSIP").with("first", text.as_str()).with("number", number);
            let line = line.with("last", text.as_str()).to_text(Timestamp::default(), Role::Peer, "127.0.0.1:6001");
            prop_assert_eq!(line.matches('\n').count(), 1);
            prop_assert!(line.trim_end_matches('\n').chars().all(|c| !c.is_control()), "{:?}", line);
            let event = LogEvent::parse(line.trim_end_matches('\n')).unwrap();
            prop_assert_eq!(event.get("first"), text.as_str());
            prop_assert_eq!(event.number("number"), Some(number));
            prop_assert_eq!(event.get("last"), text.as_str());
        }
    }

    #[test]
    fn parse_extracts_quoted_and_plain_fields() {
        let line = r#"2026-11-20T05:44:50.047147Z PEER 127.0.0.1:6001 GOSSIP content="two \"words\"\n" origin=127.0.0.1:6002 empty="" n=7"#;
        let event = LogEvent::parse(line).unwrap();
        assert_eq!((event.node.as_str(), event.event.as_str()), ("127.0.0.1:6001", "GOSSIP"));
        assert_eq!(event.get("content"), "two \"words\"\n");
        assert_eq!(event.get("origin"), "127.0.0.1:6002");
        assert_eq!((event.get("empty"), event.number("n")), ("", Some(7)));
        assert_eq!(event.micros_of_day(), Some(((5 * 60 + 44) * 60 + 50) * 1_000_000 + 47_147));
        assert_eq!(LogEvent::parse("short line"), None);
    }
}
