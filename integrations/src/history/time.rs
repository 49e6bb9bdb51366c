//! The ends of a time range, as people write them.

use std::time::{Duration, UNIX_EPOCH};

use coterie_common::Timestamp;

/// Supplies the seconds, or the whole time, that a text omits.
const MIDNIGHT: &str = "0000-00-00T00:00:00";

/// Parses a duration before `now`, or a date with an optional time. A time without an offset is in UTC.
pub fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let text = text.trim();
    let ago = humantime::parse_duration(text.trim_suffix(" ago")).ok();
    let since_1970 =
        ago.map(|ago| now.since(Timestamp::default()).saturating_sub(ago)).or_else(|| parse_date(text));
    since_1970.map(|time| Timestamp::default().after(time)).ok_or_else(|| {
        "expected a duration before now, such as 12h, or a time such as 2026-03-01T04:30:00Z".to_owned()
    })
}

fn parse_date(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let zone_at = text.rfind(['+', '-', 'Z']).filter(|at| *at > "0000-00-00".len()).unwrap_or(text.len());
    let (local, zone) = text.split_at(zone_at);
    let omitted = match local.len() {
        length @ (10 | 16) => &MIDNIGHT[length..],
        _ => "",
    };
    let local =
        humantime::parse_rfc3339_weak(&format!("{local}{omitted}")).ok()?.duration_since(UNIX_EPOCH).ok()?;
    if matches!(zone, "" | "Z") {
        return Some(local);
    }
    let digits = zone[1..].replacen(':', "", 1);
    let number =
        digits.parse::<u64>().ok().filter(|it| digits.len() == 4 && it / 100 < 24 && it % 100 < 60)?;
    let offset = Duration::from_secs(number / 100 * 3_600 + number % 100 * 60);
    match zone.as_bytes()[0] {
        b'+' => Some(local.saturating_sub(offset)),
        b'-' => Some(local + offset),
        _ => None,
    }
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
            "2026-03-01T04:30+25:00",
            "2026-03-01T04:30Z0100",
            "ééééé",
            "2026-03-01T04:30:00 01:00",
        ] {
            assert!(parse_time(text, now).is_err(), "{text}");
        }
    }
}
