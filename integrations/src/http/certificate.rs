//! The expiry of the certificates of `--http-cert`, and its health warning.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::Timestamp;
use coterie_common::clock::wall;
use coterie_common::warnings::CERTIFICATE_WARNING;
use tokio::sync::watch;
use tokio::time::timeout;
use yasna::tags::{TAG_INTEGER, TAG_UTCTIME};
use yasna::{ASN1Result, BERReader};

use crate::node::NodeApi;

/// How long before its expiry a certificate gets a warning at most. `CoterieCertificateExpiring` has the same value.
const WARNING_TIME_MAX: Duration = Duration::from_secs(7 * 86_400);

/// The interval between checks of an unchanged certificate.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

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
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "a method path fixes the reader's lifetimes"
    )]
    pub(crate) fn of(certificate: &[u8]) -> Option<Self> {
        let items =
            |der: &[u8]| yasna::parse_der(der, |it| it.collect_sequence_of(|item| item.read_der())).ok();
        let fields = items(items(certificate)?.first()?)?;
        // The version is optional. The serial number, the algorithm and the issuer precede the dates.
        let has_version =
            yasna::parse_der(fields.first()?, |it| it.read_tagged_der()).ok()?.tag() != TAG_INTEGER;
        let dates = fields.get(3 + usize::from(has_version))?;
        let dates = yasna::parse_der(dates, |it| it.collect_sequence_of(read_time)).ok()?;
        let [not_before, not_after] = dates.try_into().ok()?;
        Some(Validity { not_before, not_after })
    }

    pub(crate) fn warning(self, now: Timestamp) -> Option<String> {
        // A short-lived certificate that is renewed in time must raise no warning.
        let warning_time = WARNING_TIME_MAX.min(self.not_after.since(self.not_before) / 10);
        let verb = if now > self.not_after { "expired" } else { "expires" };
        (now.after(warning_time) >= self.not_after)
            .then(|| format!("a certificate in --http-cert {verb} at {}; replace the file", self.not_after))
    }
}

fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<Timestamp> {
    let seconds = if reader.lookahead_tag()? == TAG_UTCTIME {
        reader.read_utctime()?.datetime().unix_timestamp()
    } else {
        reader.read_generalized_time()?.datetime().unix_timestamp()
    };
    Ok(Timestamp::default().after(Duration::from_secs(seconds.try_into().unwrap_or(0))))
}

/// Keeps the node's health warning up to date.
pub(crate) async fn warn_of_expiry(mut certificate: watch::Receiver<Certificate>, node: Arc<dyn NodeApi>) {
    loop {
        let warning = certificate.borrow_and_update().validity.and_then(|it| it.warning(wall()));
        node.set_warning(CERTIFICATE_WARNING.to_owned(), warning).await;
        if let Ok(Err(_)) = timeout(CHECK_INTERVAL, certificate.changed()).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
