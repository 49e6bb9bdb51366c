//! The TLS client of a check.
//!
//! A check can skip the verification, as the probes of Kubernetes do. It connects to one instance, whose certificate rarely
//! names that address.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use rustls_native_certs::{load_certs_from_paths, load_native_certs};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The directory of the trusted certificates if `SSL_CERT_FILE` is empty. The library takes that value for a path.
const DEFAULT_DIRECTORY: &str = "/etc/ssl/certs";

/// How a check treats the server's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// Whether the certificate must name the server and lead to a certificate that this host trusts.
    pub is_verified: bool,
    /// The server's name, if it is not the host to which the check connects.
    pub server_name: Option<String>,
}

impl TlsOptions {
    /// Returns the name that the server at `host` must have.
    pub(super) fn name_of(&self, host: &str) -> Result<ServerName<'static>, String> {
        let name = self.server_name.as_deref().unwrap_or(host);
        ServerName::try_from(name.to_owned()).map_err(|_| format!("{name:?} is not a valid TLS server name"))
    }
}

/// Performs the handshake with `host`. If that is a name, the server receives it by SNI. It gets `protocol` by ALPN.
pub(super) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    host: &str,
    stream: S,
    options: &TlsOptions,
    protocol: Option<&str>,
) -> Result<TlsStream<S>, String> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum algorithms, but the cluster's TLS already uses it"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier: Arc<dyn ServerCertVerifier> = if options.is_verified {
        TrustedCertificate::load(&provider)?
    } else {
        Arc::new(AnyCertificate(provider.signature_verification_algorithms))
    };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.alpn_protocols.extend(protocol.map(|name| name.as_bytes().to_vec()));
    let connector = TlsConnector::from(Arc::new(config));
    let connected = connector.connect(options.name_of(host)?, stream).await;
    connected.map_err(|error| format!("the TLS handshake failed: {error}"))
}

/// The usual verification. It also accepts the server's certificate if this host trusts that very one, even with an
/// unknown issuer or with `CA:TRUE`. `openssl req -x509` sets that flag by default.
#[derive(Debug)]
struct TrustedCertificate {
    usual: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl TrustedCertificate {
    /// Reads the certificates in `SSL_CERT_FILE` and `SSL_CERT_DIR`, or else the system's. The first success is cached.
    fn load(provider: &Arc<CryptoProvider>) -> Result<Arc<Self>, String> {
        static LOADED: OnceLock<Arc<TrustedCertificate>> = OnceLock::new();
        if let Some(loaded) = LOADED.get() {
            return Ok(Arc::clone(loaded));
        }
        let mut found = load_native_certs();
        if found.certs.is_empty() && std::env::var_os("SSL_CERT_FILE").is_some_and(|file| file.is_empty()) {
            found = load_certs_from_paths(None, Some(Path::new(DEFAULT_DIRECTORY)));
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs.iter().cloned());
        if roots.is_empty() {
            let cause = found.errors.first().map_or_default(|error| format!(" ({error})"));
            return Err(format!(
                "this host has no trusted certificates{cause}; set SSL_CERT_FILE or SSL_CERT_DIR for the peer"
            ));
        }
        let usual =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider)).build();
        let loaded =
            TrustedCertificate { usual: usual.map_err(|error| error.to_string())?, trusted: found.certs };
        Ok(Arc::clone(LOADED.get_or_init(|| Arc::new(loaded))))
    }
}

impl ServerCertVerifier for TrustedCertificate {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let result = self.usual.verify_server_cert(certificate, intermediates, name, ocsp, now);
        // webpki reports these two errors only for a certificate within its period of validity.
        let is_authority = match &result {
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => false,
            Err(Error::InvalidCertificate(CertificateError::Other(cause)))
                if matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                true
            }
            _ => return result,
        };
        if self.trusted.iter().any(|trusted| trusted == certificate) {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            Ok(ServerCertVerified::assertion())
        } else if is_authority
            && webpki::EndEntityCert::try_from(certificate).is_ok_and(|it| it.issuer() != it.subject())
        {
            Err(Error::General(
                "the server's certificate has CA:TRUE; issue it with CA:FALSE, or add it to SSL_CERT_FILE"
                    .to_owned(),
            ))
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// Checks no signature either. It would prove nothing about an unknown key, and would rule out version 1 certificates.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
