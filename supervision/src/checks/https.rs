//! The TLS client of a check.
//!
//! By default it accepts every certificate, as the probes of Kubernetes do. A check connects to one instance, whose
//! certificate rarely names that address. A check that sends a secret can ask for verification.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The files in which Debian, Fedora, openSUSE, and Alpine or macOS keep the trusted certificates.
const ROOT_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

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

/// Performs the handshake with `host`. If that is a name, the server receives it by SNI.
pub(super) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    host: &str,
    stream: S,
    options: &TlsOptions,
) -> Result<TlsStream<S>, String> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum algorithms, but the cluster's TLS already uses it"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = if options.is_verified {
        builder.with_root_certificates(trusted_roots()?)
    } else {
        builder.dangerous().with_custom_certificate_verifier(verifier)
    };
    let connector = TlsConnector::from(Arc::new(builder.with_no_client_auth()));
    let connected = connector.connect(options.name_of(host)?, stream).await;
    connected.map_err(|error| format!("the TLS handshake failed: {error}"))
}

/// Returns the certificates in `SSL_CERT_FILE`, or else in the system's file. The first success is cached.
fn trusted_roots() -> Result<Arc<RootCertStore>, String> {
    static ROOTS: OnceLock<Arc<RootCertStore>> = OnceLock::new();
    if let Some(roots) = ROOTS.get() {
        return Ok(Arc::clone(roots));
    }
    let file = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()).map(PathBuf::from);
    let file = file.or_else(|| ROOT_FILES.iter().map(Path::new).find(|it| it.exists()).map(Path::to_owned));
    let file = file.ok_or("this host has no trusted certificates; set SSL_CERT_FILE for the peer")?;
    let certificates = CertificateDer::pem_file_iter(&file)
        .map_err(|error| format!("cannot read the trusted certificates in {}: {error}", file.display()))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.map_while(Result::ok));
    if roots.is_empty() {
        return Err(format!("{} holds no trusted certificate in PEM format", file.display()));
    }
    Ok(Arc::clone(ROOTS.get_or_init(|| Arc::new(roots))))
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
