//! The expiry of the certificates of `--http-cert`, and its health warning.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::Timestamp;
use coterie_common::base::clock::wall;
use coterie_common::health::warnings::CERTIFICATE_EXPIRING;
use tokio::sync::watch;
use tokio::time::timeout;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode;
use x509_cert::time::Time;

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
    /// Reads the dates of a certificate in DER.
    pub(crate) fn of(der: &[u8]) -> Result<Self, x509_cert::der::Error> {
        let certificate = CertificateInner::<Raw>::from_der(der)?;
        let dates = certificate.tbs_certificate().validity();
        let timestamp = |time: Time| Timestamp::default().after(time.to_unix_duration());
        Ok(Validity { not_before: timestamp(dates.not_before), not_after: timestamp(dates.not_after) })
    }

    pub(crate) fn warning(self, now: Timestamp) -> Option<String> {
        // A short-lived certificate that is renewed in time must raise no warning.
        let warning_time = WARNING_TIME_MAX.min(self.not_after.since(self.not_before) / 10);
        let verb = if now > self.not_after { "expired" } else { "expires" };
        (now.after(warning_time) >= self.not_after)
            .then(|| format!("a certificate in --http-cert {verb} at {}; replace the file", self.not_after))
    }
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
    use base64::prelude::{BASE64_STANDARD, Engine};

    use super::*;

    /// Its end lies after 2049, so its dates have both forms. Its serial number is longer than RFC 5280 allows.
    const CERTIFICATE: &str = "\
        MIIBMjCB5aADAgECAhh/f39/f39/f39/f39/f39/f39/f39/f38wBQYDK2VwMAwxCjAIBgNVBAMMAWEwIBcNMjcwMTA4MTE1\
        OTQ2WhgPMjA1NDA1MjYxMTU5NDZaMAwxCjAIBgNVBAMMAWEwKjAFBgMrZXADIQDJ+0ts6+PHZsKvcuCFp3dg8V6nYnMO4Iuz\
        nq6H0gGdyKNTMFEwHQYDVR0OBBYEFLNvXIvA2eST1N3XFSIO/+FiS2VxMB8GA1UdIwQYMBaAFLNvXIvA2eST1N3XFSIO/+Fi\
        S2VxMA8GA1UdEwEB/wQFMAMBAf8wBQYDK2VwA0EAzIluYnn8L7PP/y5vjOvxz01Vs3Qa+415XQWg7cwLFpZF+Hyr17cDtFvI\
        BES4c3YObj68h9Q9ckvu+qn1L37HDg==";

    #[test]
    fn dates_are_read_from_a_whole_certificate_only() {
        let der = BASE64_STANDARD.decode(CERTIFICATE).unwrap();
        let at = |seconds| Timestamp::default().after(Duration::from_secs(seconds));
        let dates = Validity::of(&der).unwrap();
        assert_eq!((dates.not_before, dates.not_after), (at(1_799_409_586), at(2_663_409_586)));
        assert!((0..der.len()).all(|length| Validity::of(&der[..length]).is_err()));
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
