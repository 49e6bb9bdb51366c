//! HTTPS: the certificate files and the handshake.

use std::io;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{Error, ServerConfig};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::http::certificate::{Certificate, Validity};
use crate::http::reload::OptionFile;

/// The first byte of a TLS handshake record.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The response to a client that does not use TLS.
const USE_HTTPS: &str = "HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: text/plain\r\n\r\n\
                         this port serves HTTPS; use an https:// URL\n";

/// Returns the algorithms of HTTPS.
#[expect(deprecated, reason = "ring has no post-quantum algorithms, but the cluster's TLS already uses it")]
fn crypto_provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Builds the configuration for TLS 1.2 and 1.3 from a PEM certificate chain and a PEM private key.
pub(crate) fn parse_config([chain_file, key_file]: &[OptionFile; 2]) -> Result<Certificate, String> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain_file.content.as_bytes()).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| {
        chain_file.error("no complete PEM certificate found; give the server's certificate, then its issuers")
    })?;
    let key = PrivateKeyDer::from_pem_slice(key_file.content.as_bytes()).map_err(|_| {
        key_file.error("no unencrypted PEM private key found; convert the key with `openssl pkey`")
    })?;
    let warn = |error: &_| {
        let problem =
            format!("cannot read the dates of a certificate ({error}), so its expiry will raise no warning");
        tracing::warn!("{}", chain_file.error(problem));
    };
    let dates = chain.iter().filter_map(|it| Validity::of(it).inspect_err(warn).ok());
    let validity = dates.min_by_key(|it| it.not_after);
    let builder = ServerConfig::builder_with_provider(crypto_provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    let config = builder.with_no_client_auth().with_single_cert(chain, key).map_err(|error| match error {
        Error::InconsistentKeys(_) => key_file.error(
            "the key does not match the first certificate of --http-cert; give that certificate's key",
        ),
        Error::InvalidCertificate(reason) => chain_file
            .error(format_args!("invalid certificate ({reason}); use an X.509 version 3 certificate")),
        _ => key_file.error("unsupported key; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519"),
    })?;
    Ok(Certificate { config: Arc::new(config), validity })
}

/// Performs the server's side of the handshake. A client that sends plain HTTP gets status 400.
pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    config: Arc<ServerConfig>,
    stream: S,
) -> io::Result<TlsStream<BufReader<S>>> {
    let mut stream = BufReader::new(stream);
    if stream.fill_buf().await?.first().is_some_and(|first| *first != HANDSHAKE_RECORD) {
        stream.write_all(USE_HTTPS.as_bytes()).await?;
        stream.shutdown().await?;
        // Closing with unread data would reset the connection, and the client could lose the response.
        tokio::io::copy_buf(&mut stream, &mut tokio::io::sink()).await?;
        return Err(io::Error::other("the client does not use TLS"));
    }
    TlsAcceptor::from(config).accept(stream).await
}
