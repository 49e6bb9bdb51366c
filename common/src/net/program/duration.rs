//! The one parser of durations, for options, files and requests.

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

/// The length of a month: 30.44 days. `humantime` writes durations with this length, also into the registrations file.
const MONTH: Duration = Duration::from_secs(2_630_016);

/// The length of a year there: 365.25 days.
const YEAR: Duration = Duration::from_secs(31_557_600);

/// Parses a duration that may be zero, such as `0`, `1.5s`, `1m30s` or `30d`.
pub fn parse_any_duration(text: &str) -> Result<Duration, &'static str> {
    let parse = |text: &str| {
        let span = SpanParser::new().parse_span(text).ok()?;
        let (years, months) = (u32::try_from(span.get_years()).ok()?, u32::try_from(span.get_months()).ok()?);
        let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        Some(YEAR * years + MONTH * months + Duration::try_from(rest).ok()?)
    };
    match text.trim() {
        "0" => Ok(Duration::ZERO),
        // jiff would read `30,000ms` as 30 ms, and `01:30:00` as a time.
        text if text.contains([',', ':']) => {
            Err("a comma or a colon in a duration is ambiguous; write it like 30000ms, 1.5s or 1m30s")
        }
        text if !text.contains(char::is_alphabetic) => {
            Err("expected a duration with a unit, such as 250ms, 5s or 2m")
        }
        text => parse(text).ok_or(
            "expected a duration with a unit such as ms, s, m, h, d or months; put the largest unit first, and use \
             a fraction only for hours or less",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_of_people_and_of_go_are_read() {
        for (text, millis) in [
            ("0", 0),
            ("0s", 0),
            (" 5 min ", 300_000),
            ("120000ms", 120_000),
            ("1h0m0.25s", 3_600_250),
            ("1.5s", 1_500),
            ("0.5h", 1_800_000),
            ("2000µs", 2),
            ("30000000000ns", 30_000),
            ("1w 1d", 691_200_000),
        ] {
            assert_eq!(parse_any_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn ambiguous_negative_and_huge_durations_are_rejected() {
        let huge = "18446744073709551615s 1000ms";
        for text in ["", "5", "s", "5M", "1 5s", "1s2", "1..2s", "-1s", "-1y", "1h ago", huge] {
            assert!(parse_any_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn comma_and_colon_are_rejected() {
        for text in ["30,000ms", "1,000h", "1,5s", "1h, 30m", "00:01:30", "1d 01:00:00"] {
            assert!(parse_any_duration(text).unwrap_err().contains("is ambiguous"), "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn written_duration_is_read_back(seconds in 0..100_000_000_u64, nanos in 0..1_000_000_000_u32) {
            let duration = Duration::new(seconds, nanos);
            let text = humantime::format_duration(duration).to_string();
            proptest::prop_assert_eq!(parse_any_duration(&text), Ok(duration), "{}", text);
        }
    }
}
