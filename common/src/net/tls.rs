//! TLS 1.3 between two keys: each end proves its own, and learns the other's. Whose key that is, is looked at above
//! ([`super::guard`]).
//!
//! Our own nodes show a bare key (RFC 7250). The TLS of most languages knows certificates alone, so programs that speak
//! JSON are shown one, and show one, in which nothing counts but the key.
//!
//! One suite and one exchange, which everybody has.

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

use super::certificate::{certificate, key_in, written};
use super::stream::Beneath;
use super::tcp::TcpStream;
use crate::clock::entropy;
use crate::codec::{from_bytes, to_bytes};
use crate::{KeyChange, PublicKey, SecretKey, SeedKey, Signature, Wire};

/// Both ends of conversations that go by one key.
#[derive(Clone, Debug)]
pub(super) struct Tls {
    /// The public half of it.
    pub(super) key: PublicKey,
    with_nodes: Configs,
    /// With programs that speak JSON.
    with_programs: Configs,
}

#[derive(Clone, Debug)]
struct Configs {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Tls {
    /// Goes by that key, and shows how it came by it.
    pub(super) fn of(key: &SeedKey) -> Result<Self, Error> {
        let SeedKey { secret, changes } = key;
        let own = |shown: Vec<Vec<u8>>| {
            let shown = shown.into_iter().map(CertificateDer::from).collect();
            Arc::new(CertifiedKey::new(shown, Arc::new(OwnKey(secret.clone()))))
        };
        // Where X.509 has the certificates of those who vouch for a key.
        let changes = changes.iter().map(to_bytes);
        let bare = own([written(secret.public())].into_iter().chain(changes).collect());
        let certified = Arc::new(SingleCertAndKey::from(own(vec![certificate(secret)])));
        Ok(Tls {
            key: secret.public(),
            with_nodes: Configs::new(
                AnyKey { is_bare: true },
                Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&bare))),
                Arc::new(AlwaysResolvesServerRawPublicKeys::new(bare)),
            )?,
            with_programs: Configs::new(AnyKey { is_bare: false }, Arc::clone(&certified) as _, certified)?,
        })
    }

    /// Speaks first, on a connection that this end has opened. Returns what the other end has shown, too.
    pub(super) async fn dialled(
        &self,
        stream: TcpStream,
        wire: Wire,
    ) -> io::Result<(TlsStream<Beneath>, ProvenKey)> {
        let Configs { client, .. } = match wire {
            Wire::Native => &self.with_nodes,
            Wire::Json => &self.with_programs,
        };
        // No name is sent, and none is looked at.
        let name = ServerName::try_from("coterie").map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::clone(client)).connect(name, stream.into()).await?;
        let shown = shown(stream.get_ref().1.peer_certificates())?;
        Ok((stream.into(), shown))
    }

    /// The same on one that the other end has opened.
    pub(super) async fn accepted(&self, stream: TcpStream) -> io::Result<(TlsStream<Beneath>, ProvenKey)> {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream.into()).await?;
        let kinds = begun.client_hello().server_cert_types().unwrap_or_default();
        let Configs { server, .. } = match kinds.contains(&CertificateType::RawPublicKey) {
            true => &self.with_nodes,
            false => &self.with_programs,
        };
        let stream = begun.into_stream(Arc::clone(server)).await?;
        let shown = shown(stream.get_ref().1.peer_certificates())?;
        Ok((stream.into(), shown))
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
        // Nothing is kept of one connection for the next. Those of links and sessions last long; a question on one of
        // its own costs a whole handshake.
        client.enable_sni = false;
        client.resumption = Resumption::disabled();
        let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
        let mut server = server.with_client_cert_verifier(any_key).with_cert_resolver(as_server);
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Configs { client: Arc::new(client), server: Arc::new(server) })
    }
}

/// What the other end has shown of its key.
pub(super) struct ProvenKey {
    /// The key, which it has proven.
    pub(super) key: PublicKey,
    /// How it came by it, as it says.
    pub(super) changes: Vec<KeyChange>,
}

fn shown(told: Option<&[CertificateDer<'_>]>) -> io::Result<ProvenKey> {
    let (key, changes) = told.and_then(<[_]>::split_first).unzip();
    let key = key.and_then(|told| key_in(told));
    let key = key.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "presented no TLS key"))?;
    let changes = changes.unwrap_or_default().iter().filter_map(|change| from_bytes(change).ok());
    Ok(ProvenKey { key, changes: changes.collect() })
}

/// This end's key.
#[derive(Debug)]
struct OwnKey(SecretKey);

impl SigningKey for OwnKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&SignatureScheme::ED25519);
        is_offered.then(|| Box::new(OwnKey(self.0.clone())) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(written(self.0.public()).into())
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

/// Any key will do that is proven.
#[derive(Debug)]
struct AnyKey {
    /// Whether it is shown without a certificate.
    is_bare: bool,
}

impl AnyKey {
    fn verify(
        message: &[u8],
        told: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let signature =
            Signature::from_slice(signed.signature()).filter(|_| signed.scheme == SignatureScheme::ED25519);
        let is_proven = key_in(told).zip(signature).is_some_and(|(key, it)| key.has_signed(message, &it));
        match is_proven {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    /// Older versions have another way to sign, and are not spoken.
    fn refuse() -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("only TLS 1.3 is supported".to_owned()))
    }
}

/// What both ends want of the other's key. The library asks each of them by a trait of its own.
macro_rules! a_key_is_proven {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            AnyKey::refuse()
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            told: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            AnyKey::verify(message, told, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            self.is_bare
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

    a_key_is_proven!();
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

    a_key_is_proven!();
}

/// Chance, where TLS wants it; and no keys from files, which are read elsewhere.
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
