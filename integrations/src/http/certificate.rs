//! The expiry of the certificates of `--http-cert`, and its health warning.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::Timestamp;
use coterie_common::base::clock::wall;
use coterie_common::health::warnings::CERTIFICATE_EXPIRING;
use tokio::sync::watch;
use tokio::time::timeout;
use yasna::models::{GeneralizedTime, UTCTime};

use crate::node::NodeApi;

/// How long before its expiry a certificate gets a warning at most. `CoterieCertificateExpiring` has the same value.
const WARNING_TIME_MAX: Duration = Duration::from_secs(7 * 86_400);

/// The interval between checks of an unchanged certificate.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The DER tag of a certificate's version.
const VERSION_TAG: u8 = 0xA0;

/// A certificate chain with its key.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub(crate) config: Arc<rustls::ServerConfig>,
    /// The dates of the certificate that expires first, among those whose dates are readable.
    pub(crate) validity: Option<Validity>,
}

/// The dates of one certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    not_before: Timestamp,
    pub(crate) not_after: Timestamp,
}

impl Validity {
    /// Reads the dates of a certificate in DER (RFC 5280, section 4.1).
    pub(crate) fn of(mut der: &[u8]) -> Option<Self> {
        let mut certificate = take_value(&mut der)?;
        let mut fields = take_value(&mut certificate)?;
        // The version is optional. The serial number, the algorithm and the issuer precede the dates.
        for _ in 0..3 + usize::from(fields.first() == Some(&VERSION_TAG)) {
            take_value(&mut fields)?;
        }
        let mut dates = take_value(&mut fields)?;
        Some(Validity { not_before: take_time(&mut dates)?, not_after: take_time(&mut dates)? })
    }

    pub(crate) fn warning(self, now: Timestamp) -> Option<String> {
        // A short-lived certificate that is renewed in time must raise no warning.
        let warning_time = WARNING_TIME_MAX.min(self.not_after.since(self.not_before) / 10);
        let verb = if now > self.not_after { "expired" } else { "expires" };
        (now.after(warning_time) >= self.not_after)
            .then(|| format!("a certificate in --http-cert {verb} at {}; replace the file", self.not_after))
    }
}

/// Removes the first value from `der` and returns its content. Its tag must have one byte.
///
/// yasna 0.6 cannot skip a value safely, because it adds the length to its position without a check.
fn take_value<'a>(der: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match usize::from(der.split_off(..2)?[1]) {
        short @ ..=0x7F => short,
        long @ 0x81..=0x84 => {
            der.split_off(..long - 0x80)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte))
        }
        _ => return None,
    };
    der.split_off(..length)
}

/// Removes a time from `der`. RFC 5280 allows two forms, both in UTC and with whole seconds.
fn take_time(der: &mut &[u8]) -> Option<Timestamp> {
    let text = take_value(der)?;
    // yasna panics if an offset moves the time past the year 9999.
    let digits = text.strip_suffix(b"Z").filter(|it| it.iter().all(u8::is_ascii_digit))?;
    let seconds = match digits.len() {
        12 => UTCTime::parse(text)?.datetime().unix_timestamp(),
        14 => GeneralizedTime::parse(text)?.datetime().unix_timestamp(),
        _ => return None,
    };
    Some(Timestamp::default().after(Duration::from_secs(seconds.try_into().unwrap_or(0))))
}

/// Keeps the node's health warning up to date.
pub(crate) async fn warn_of_expiry(mut certificate: watch::Receiver<Certificate>, node: Arc<dyn NodeApi>) {
    loop {
        let warning = certificate.borrow_and_update().validity.and_then(|it| it.warning(wall()));
        node.set_warning((&CERTIFICATE_EXPIRING).into(), warning).await;
        if let Ok(Err(_)) = timeout(CHECK_INTERVAL, certificate.changed()).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a certificate with only the fields up to its dates, which start in 2000.
    fn certificate(version: &[u8], issuer_length: usize, not_after: &str) -> Vec<u8> {
        let sequence =
            |content: &[u8]| yasna::construct_der(|it| it.write_sequence(|it| it.next().write_der(content)));
        let header = [if not_after.len() == 13 { 0x17 } else { 0x18 }, not_after.len().try_into().unwrap()];
        let dates = sequence(&[&b"\x17\x0d000101000000Z"[..], &header, not_after.as_bytes()].concat());
        let issuer = sequence(&vec![0; issuer_length]);
        sequence(&sequence(&[version, &[2, 1, 1], &sequence(&[]), &issuer, &dates].concat()))
    }

    #[test]
    fn dates_are_read_in_both_forms_after_fields_of_any_length() {
        let at = |seconds| Timestamp::default().after(Duration::from_secs(seconds));
        for version in [&[][..], &[VERSION_TAG, 3, 2, 1, 2]] {
            for length in [0, 127, 128, 256, 70_000] {
                for (text, end) in [("491231235959Z", 2_524_607_999), ("20500101000000Z", 2_524_608_000)] {
                    let dates = Validity::of(&certificate(version, length, text)).unwrap();
                    assert_eq!((dates.not_before, dates.not_after), (at(946_684_800), at(end)));
                }
            }
        }
    }

    #[test]
    fn damaged_certificate_has_no_dates() {
        let whole = certificate(&[], 200, "491231235959Z");
        for length in 0..whole.len() {
            assert!(Validity::of(&whole[..length]).is_none());
        }
        for time in ["", "491331235959Z", "9999123123-010Z", "99991231235959-0100"] {
            assert!(Validity::of(&certificate(&[], 0, time)).is_none(), "{time}");
        }
        // This length wraps around to the start of its own value.
        assert!(Validity::of(b"\x30\x0a\x30\x88\xff\xff\xff\xff\xff\xff\xff\xf6").is_none());
    }

    #[test]
    fn warning_starts_a_week_or_a_tenth_of_the_lifetime_before_the_expiry() {
        let at = |hours: u64| Timestamp::default().after(Duration::from_secs(hours * 3_600));
        for (lifetime, start) in [(20, 18), (90 * 24, 83 * 24)] {
            let validity = Validity { not_before: at(0), not_after: at(lifetime) };
            assert_eq!(validity.warning(at(start - 1)), None);
            assert!(validity.warning(at(start)).unwrap().contains("expires at"));
            assert!(validity.warning(at(lifetime + 1)).unwrap().contains("expired at"));
        }
    }
}
