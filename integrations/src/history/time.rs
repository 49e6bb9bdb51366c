//! The ends of a time range, as people write them.

use std::time::Duration;

use coterie_common::Timestamp;
use coterie_common::net::options::parse_any_duration;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

/// Parses a duration before `now`, or a date with an optional time. A time without an offset is in UTC.
pub fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let text = text.trim();
    let ago = parse_any_duration(text.trim_suffix(" ago")).ok();
    let since_1970 =
        ago.map(|ago| now.since(Timestamp::default()).saturating_sub(ago)).or_else(|| parse_date(text));
    since_1970.map(|time| Timestamp::default().after(time)).ok_or_else(|| {
        "expected a duration before now, such as 12h, or a time such as 2026-03-01T04:30:00Z".to_owned()
    })
}

fn parse_date(text: &str) -> Option<Duration> {
    // Eight digits could be a date or a duration that lacks its unit.
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // The name of a time zone would need a database.
    let pieces = Pieces::parse(text).ok().filter(|it| it.time_zone_annotation().is_none())?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let time = pieces.to_numeric_offset().unwrap_or(Offset::UTC).to_timestamp(local).ok()?;
    Some(time.as_duration().try_into().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_gives_its_time() {
        let now = parse_time("2026-03-01T12:00:00Z", Timestamp::default()).unwrap();
        for (text, expected) in [
            ("90m", "2026-03-01T10:30:00.000000Z"),
            ("1day 2h ago", "2026-02-28T10:00:00.000000Z"),
            ("900years", "1970-01-01T00:00:00.000000Z"),
            ("2026-03-01", "2026-03-01T00:00:00.000000Z"),
            ("2026-03-01 04:30", "2026-03-01T04:30:00.000000Z"),
            ("2026-03-01t04:30:05.123456z", "2026-03-01T04:30:05.123456Z"),
            ("2026-03-01T04:30+05:45", "2026-02-28T22:45:00.000000Z"),
            ("2026-03-01T04:30:00-0800", "2026-03-01T12:30:00.000000Z"),
        ] {
            assert_eq!(parse_time(text, now).map(|it| it.to_string()).as_deref(), Ok(expected), "{text}");
        }
        for text in [
            "",
            "12",
            "yesterday",
            "2026-02-30",
            "20260301",
            "2026-03-01T04:30+26:00",
            "2026-03-01T04:30[Europe/Paris]",
            "18446744073709551615s 1000ms",
            "2026-03-01T04:30Z0100",
            "ééééé",
            "2026-03-01T04:30:00 01:00",
        ] {
            assert!(parse_time(text, now).is_err(), "{text}");
        }
    }
}
