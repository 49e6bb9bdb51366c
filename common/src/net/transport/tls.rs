//! Mutual TLS 1.3, in which each end proves its key. [`super::auth`] checks whose key it is.
//!
//! Native nodes present raw public keys (RFC 7250). The TLS libraries of most languages support only certificates, so
//! connections with JSON clients use certificates in which only the key matters.
//!
//! There is one cipher suite (ChaCha20-Poly1305) and one key exchange (X25519). Both are widely supported.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, ResolvesClientCert, Resumption};
use rustls::crypto::ring::{cipher_suite, kx_group};
use rustls::crypto::{CryptoProvider, GetRandomFailed, KeyProvider, SecureRandom, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    Acceptor, AlwaysResolvesServerRawPublicKeys, CertificateType, NoServerSessionStorage, ResolvesServerCert,
};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureAlgorithm, SignatureScheme,
};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, TlsStream};

use super::certificate::{certificate, encode_raw_key, parse_key};
use super::stream::DetachableTcp;
use super::tcp::TcpStream;
use crate::base::clock::entropy;
use crate::wire::codec::{from_bytes, to_bytes};
use crate::{KeyChange, PublicKey, SecretKey, SeedKey, Signature, Wire};

/// The client and server TLS configurations for one key.
#[derive(Clone, Debug)]
pub(super) struct Tls {
    /// The public key.
    pub(super) key: PublicKey,
    native: Configs,
    /// The configurations for JSON clients.
    json: Configs,
}

#[derive(Clone, Debug)]
struct Configs {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Tls {
    /// Creates configurations that present `key` and its rotation history.
    pub(super) fn new(key: &SeedKey) -> Result<Self, Error> {
        let SeedKey { secret, changes } = key;
        let own = |presented: Vec<Vec<u8>>| {
            let presented = presented.into_iter().map(CertificateDer::from).collect();
            Arc::new(CertifiedKey::new(presented, Arc::new(OwnKey(secret.clone()))))
        };
        // The rotations take the place of the intermediate certificates in the chain.
        let changes = changes.iter().map(to_bytes);
        let raw = own([encode_raw_key(secret.public())].into_iter().chain(changes).collect());
        let certificate = certificate(secret).map_err(|error| Error::General(error.to_string()))?;
        let certified = Arc::new(SingleCertAndKey::from(own(vec![certificate])));
        Ok(Tls {
            key: secret.public(),
            native: Configs::new(
                AnyKey { is_raw: true },
                Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&raw))),
                Arc::new(AlwaysResolvesServerRawPublicKeys::new(raw)),
            )?,
            json: Configs::new(AnyKey { is_raw: false }, Arc::clone(&certified) as _, certified)?,
        })
    }

    /// Runs the client handshake, and returns the stream and the server's key.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        wire: Wire,
    ) -> io::Result<(TlsStream<DetachableTcp>, ProvenKey)> {
        let Configs { client, .. } = match wire {
            Wire::Native => &self.native,
            Wire::Json => &self.json,
        };
        // The name is a placeholder: it is neither sent nor verified.
        let name = ServerName::try_from("coterie").map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::clone(client)).connect(name, stream.into()).await?;
        let presented = presented(stream.get_ref().1.peer_certificates())?;
        Ok((stream.into(), presented))
    }

    /// Runs the server handshake, and returns the stream and the client's key.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
    ) -> io::Result<(TlsStream<DetachableTcp>, ProvenKey)> {
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream.into()).await?;
        let kinds = handshake.client_hello().server_cert_types().unwrap_or_default();
        let Configs { server, .. } =
            if kinds.contains(&CertificateType::RawPublicKey) { &self.native } else { &self.json };
        let stream = handshake.into_stream(Arc::clone(server)).await?;
        let presented = presented(stream.get_ref().1.peer_certificates())?;
        Ok((stream.into(), presented))
    }
}

impl Configs {
    fn new(
        any_key: AnyKey,
        as_client: Arc<dyn ResolvesClientCert>,
        as_server: Arc<dyn ResolvesServerCert>,
    ) -> Result<Self, Error> {
        let provider = Arc::new(CryptoProvider {
            cipher_suites: vec![cipher_suite::TLS13_CHACHA20_POLY1305_SHA256],
            kx_groups: vec![kx_group::X25519],
            signature_verification_algorithms: WebPkiSupportedAlgorithms { all: &[], mapping: &[] },
            secure_random: &Entropy,
            key_provider: &Entropy,
        });
        let any_key = Arc::new(any_key);
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let client = client.with_protocol_versions(&[&TLS13])?.dangerous();
        let client = client.with_custom_certificate_verifier(Arc::clone(&any_key) as _);
        let mut client = client.with_client_cert_resolver(as_client);
        // Session resumption is disabled, because links and sessions are long-lived. A single request therefore costs a
        // full handshake.
        client.enable_sni = false;
        client.resumption = Resumption::disabled();
        let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
        let mut server = server.with_client_cert_verifier(any_key).with_cert_resolver(as_server);
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Configs { client: Arc::new(client), server: Arc::new(server) })
    }
}

/// The key that the remote end presented in the handshake.
pub(super) struct ProvenKey {
    /// The key, which the handshake proved.
    pub(super) key: PublicKey,
    /// The claimed rotations that led to the key. They are not verified yet.
    pub(super) changes: Vec<KeyChange>,
}

fn presented(der: Option<&[CertificateDer<'_>]>) -> io::Result<ProvenKey> {
    let (key, changes) = der.and_then(<[_]>::split_first).unzip();
    let key = key.and_then(|der| parse_key(der));
    let key = key.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "presented no TLS key"))?;
    let changes = changes.unwrap_or_default().iter().filter_map(|change| from_bytes(change).ok());
    Ok(ProvenKey { key, changes: changes.collect() })
}

/// This node's key, as a rustls signer.
#[derive(Debug)]
struct OwnKey(SecretKey);

impl SigningKey for OwnKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&SignatureScheme::ED25519);
        is_offered.then(|| Box::new(OwnKey(self.0.clone())) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(encode_raw_key(self.0.public()).into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ED25519
    }
}

impl Signer for OwnKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(self.0.sign(message).to_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ED25519
    }
}

/// A verifier that accepts any key whose possession the remote end proves.
#[derive(Debug)]
struct AnyKey {
    /// Whether the key is raw, without a certificate.
    is_raw: bool,
}

impl AnyKey {
    fn verify(
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let signature =
            Signature::from_slice(signed.signature()).filter(|_| signed.scheme == SignatureScheme::ED25519);
        let is_proven = parse_key(der).zip(signature).is_some_and(|(key, it)| key.has_signed(message, &it));
        if is_proven {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }
}

/// Implements the methods that the client and server verifier traits of rustls have in common.
macro_rules! verifier_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("only TLS 1.3 is supported".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            AnyKey::verify(message, der, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            self.is_raw
        }
    };
}

impl ServerCertVerifier for AnyKey {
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

    verifier_methods!();
}

impl ClientCertVerifier for AnyKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    verifier_methods!();
}

/// The source of randomness for TLS. It is also a stub key provider, because keys are loaded elsewhere.
#[derive(Debug)]
struct Entropy;

impl SecureRandom for Entropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        for part in bytes.chunks_mut(32) {
            part.copy_from_slice(&entropy()[..part.len()]);
        }
        Ok(())
    }
}

impl KeyProvider for Entropy {
    fn load_private_key(&self, _: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        Err(Error::General("loading DER private keys is not supported".to_owned()))
    }
}
