//! Authenticates the remote end of a connection.
//!
//! An insecure cluster trusts every claimed identity. In a secure cluster, every connection uses TLS and both ends
//! prove a key. A seed's key is in the seed list or the Raft log. A member's run ID is a hash of its key, so the view
//! identifies the expected key. This module checks each message that claims an identity against the proven key, so the
//! cores do not have to.

#[cfg(feature = "tls")]
use std::collections::BTreeMap;
use std::io;
#[cfg(feature = "tls")]
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::timeout;

use super::dial::{describe_handshake, dial, dial_host, dial_seed, local_route};
#[cfg(feature = "tls")]
use super::plain::reject_plaintext;
use super::stream::Stream;
use super::tcp::TcpStream;
#[cfg(feature = "tls")]
use super::tls::{ProvenKey, Tls};
use super::violation::Violation;
#[cfg(feature = "tls")]
use crate::base::clock::entropy;
use crate::identity::seed_list::{SeedEntry, parse_port, split_host_port};
#[cfg(feature = "tls")]
use crate::net::lock;
use crate::wire::message::Credentials;
#[cfg(feature = "tls")]
use crate::wire::message::{Joiner, LinkMessage, MeshMessage, SessionMessage};
use crate::{Address, Message, PublicKey, RunId, SeedKey, Wire};
#[cfg(feature = "tls")]
use crate::{KeyChange, SecretKey};

/// The error for a secure seed list in a build without TLS.
#[cfg(not(feature = "tls"))]
const NO_TLS: &str =
    "the seed list has keys, so the cluster is secure; rebuild this program with the `tls` feature";

/// The identity that must answer a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity<'a> {
    /// The seed with this name in the seed list.
    Seed(&'a str),
    /// The member with this address, run ID and wire protocol.
    Member(Address, RunId, Wire),
    /// Any node that uses this wire protocol.
    Any(Wire),
}

impl Identity<'_> {
    /// Returns the wire protocol of the expected node.
    pub fn wire(self) -> Wire {
        match self {
            Identity::Seed(_) => Wire::Native,
            Identity::Member(_, _, wire) | Identity::Any(wire) => wire,
        }
    }
}

/// A node's own key and the seeds' keys, by which it secures connections. It is empty in an insecure cluster.
#[derive(Clone, Debug, Default)]
pub struct Authenticator(#[cfg(feature = "tls")] Option<Arc<KeyRing>>);

#[cfg(feature = "tls")]
#[derive(Debug)]
struct KeyRing {
    own: Mutex<Tls>,
    /// The seeds' keys, by their names in the seed list.
    seeds: Mutex<BTreeMap<String, PublicKey>>,
    /// The new key for each old one whose rotation a seed has proven. The log or another seed may still name the old
    /// key.
    rotated: Mutex<BTreeMap<PublicKey, PublicKey>>,
    /// The credentials that this node presents to seeds.
    credentials: Mutex<Option<Credentials>>,
}

#[cfg(feature = "tls")]
impl KeyRing {
    /// Updates a seed's key if the handshake proved a rotation from the known key.
    fn follow_rotation(&self, ProvenKey { key, changes }: &ProvenKey) {
        if changes.is_empty() {
            return;
        }
        for known in lock(&self.seeds).values_mut() {
            if known != key && KeyChange::latest(*known, changes) == *key {
                let former = std::mem::replace(known, *key);
                lock(&self.rotated).insert(former, *key);
            }
        }
    }

    /// Replaces the keys in `seeds` that are known to have been rotated.
    fn latest(
        &self,
        seeds: impl IntoIterator<Item = (String, PublicKey)>,
    ) -> impl Iterator<Item = (String, PublicKey)> {
        let rotated = lock(&self.rotated).clone();
        seeds.into_iter().map(move |(name, key)| (name, rotated.get(&key).copied().unwrap_or(key)))
    }
}

#[cfg(feature = "tls")]
impl Authenticator {
    /// Creates an authenticator for the cluster of `seeds`. If they have keys, it is secure and uses a new random key.
    pub fn for_seeds(seeds: &[SeedEntry]) -> io::Result<Self> {
        let keys: Vec<_> = seeds.iter().filter_map(|seed| Some((seed.to_string(), seed.key?))).collect();
        if keys.is_empty() {
            Ok(Authenticator::default())
        } else {
            Authenticator::secure(&SecretKey::from_bytes(entropy()).into(), keys)
        }
    }

    /// Creates an authenticator for a secure cluster from this node's `key` and the seeds' keys.
    pub fn secure(key: &SeedKey, seeds: impl IntoIterator<Item = (String, PublicKey)>) -> io::Result<Self> {
        let own = Mutex::new(Tls::new(key).map_err(io::Error::other)?);
        let seeds = Mutex::new(seeds.into_iter().collect());
        Ok(Authenticator(Some(Arc::new(KeyRing {
            own,
            seeds,
            rotated: Mutex::default(),
            credentials: Mutex::default(),
        }))))
    }

    /// Uses `key` as this node's key for new connections.
    pub fn set_key(&self, key: &SeedKey) {
        if let (Some(keys), Ok(own)) = (&self.0, Tls::new(key)) {
            *lock(&keys.own) = own;
        }
    }

    /// Adds `seeds`, and overwrites the keys of those that are already known.
    pub fn update_seeds(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        if let Some(keys) = &self.0 {
            lock(&keys.seeds).extend(keys.latest(seeds));
        }
    }

    /// Adds the `seeds` that another seed listed. Known keys stay, because that seed's log may be out of date.
    pub fn add_unknown_seeds(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        if let Some(keys) = &self.0 {
            let mut known = lock(&keys.seeds);
            for (name, key) in keys.latest(seeds) {
                known.entry(name).or_insert(key);
            }
        }
    }

    /// Replaces all seeds with those in the Raft log.
    ///
    /// An empty set is ignored: it comes from the log of an insecure cluster that the seed list is about to secure.
    pub fn replace_seeds(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        let seeds: BTreeMap<String, PublicKey> = seeds.into_iter().collect();
        if let Some(keys) = &self.0
            && !seeds.is_empty()
        {
            *lock(&keys.seeds) = keys.latest(seeds).collect();
        }
    }

    /// Sets the credentials that this node presents when it queries a seed.
    pub fn set_credentials(&self, credentials: Credentials) {
        if let Some(keys) = &self.0 {
            *lock(&keys.credentials) = Some(credentials);
        }
    }

    /// Returns the credentials that this node presents to seeds.
    pub(in crate::net) fn credentials(&self) -> Option<Credentials> {
        lock(&self.0.as_ref()?.credentials).clone()
    }

    /// Returns whether the cluster is secure.
    pub fn is_secure(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the key of the seed with this `name`, in a secure cluster.
    pub fn seed_key(&self, name: &str) -> Option<PublicKey> {
        lock(&self.0.as_ref()?.seeds).get(name).copied()
    }

    /// Returns whether `key` belongs to one of the seeds with these `names`.
    pub fn is_seed_key(&self, key: PublicKey, names: &[String]) -> bool {
        self.0.as_ref().is_some_and(|keys| names.iter().any(|name| lock(&keys.seeds).get(name) == Some(&key)))
    }

    /// Secures an outbound connection, and verifies that the remote end is `expected`.
    pub async fn secure_outbound(&self, stream: TcpStream, expected: Identity<'_>) -> io::Result<Stream> {
        let Some(keys) = &self.0 else { return Ok(stream.into()) };
        let own = lock(&keys.own).clone();
        let (stream, proven) = own.connect(stream, expected.wire()).await?;
        keys.follow_rotation(&proven);
        let key = proven.key;
        let listed = |name: &str| lock(&keys.seeds).get(name).copied();
        let is_expected = match expected {
            Identity::Any(_) => true,
            Identity::Member(address, run_id, _) => key.run_id(address) == run_id,
            // A seed may dial itself under a name that is not in the seed list.
            Identity::Seed(name) => listed(name) == Some(key) || own.key == key,
        };
        let problem = match expected {
            _ if is_expected => return Ok(Stream::secured(stream, key)),
            Identity::Seed(name) if listed(name).is_none() => format!("the seed list has no key for {name}"),
            Identity::Seed(_) | Identity::Member(..) | Identity::Any(_) => {
                "presented an unexpected TLS key".to_owned()
            }
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, problem))
    }

    /// Secures an inbound connection. The remote end claims its identity later, in a message.
    pub(super) async fn secure_inbound(&self, stream: TcpStream) -> io::Result<Stream> {
        let Some(keys) = &self.0 else { return Ok(stream.into()) };
        let own = lock(&keys.own).clone();
        let (stream, proven) = own.accept(reject_plaintext(stream).await?).await?;
        keys.follow_rotation(&proven);
        Ok(Stream::secured(stream, proven.key))
    }

    /// Returns `message`, or an error if it claims an identity that does not match the proven key `remote`.
    pub(super) fn verify_message(
        &self,
        remote: Option<PublicKey>,
        message: Message,
    ) -> Result<Message, Violation> {
        let (Some(keys), Some(key)) = (&self.0, remote) else { return Ok(message) };
        let message = with_run_id(message, key);
        let is_authentic = match &message {
            Message::Link(LinkMessage::Hello { address, run_id, .. })
            | Message::Session(SessionMessage::Register(Joiner { address, run_id, .. })) => {
                key.run_id(*address) == *run_id
            }
            Message::Session(SessionMessage::Open { member, run_id, .. }) => {
                key.run_id(member.address) == *run_id
            }
            Message::Mesh(MeshMessage::Hello(hello)) => lock(&keys.seeds).get(&hello.address) == Some(&key),
            // Any seed's key suffices, because the mesh handshake has already established which seed this is.
            Message::Mesh(_) | Message::Log(_) => lock(&keys.seeds).values().any(|seed| *seed == key),
            Message::Ping { .. }
            | Message::Pong { .. }
            | Message::Close(_)
            | Message::Link(_)
            | Message::Session(_)
            | Message::Versions(_)
            | Message::ConfirmedRequest(_)
            | Message::ConfirmedAt { .. } => true,
        };
        if is_authentic { Ok(message) } else { Err(Violation::WrongKey) }
    }
}

/// Fills in a run ID that a JSON client omitted, by deriving it from the proven key.
#[cfg(feature = "tls")]
fn with_run_id(mut message: Message, key: PublicKey) -> Message {
    match &mut message {
        Message::Link(LinkMessage::Hello { address, run_id, .. })
        | Message::Session(SessionMessage::Register(Joiner { address, run_id, .. }))
            if *run_id == RunId::NONE =>
        {
            *run_id = key.run_id(*address);
        }
        Message::Pong { address, run_id: run_id @ None, .. } => *run_id = Some(key.run_id(*address)),
        _ => {}
    }
    message
}

#[cfg(not(feature = "tls"))]
impl Authenticator {
    /// Creates an insecure authenticator. Fails if `seeds` have keys.
    pub fn for_seeds(seeds: &[SeedEntry]) -> io::Result<Self> {
        if seeds.iter().any(|seed| seed.key.is_some()) {
            Err(io::Error::new(io::ErrorKind::Unsupported, NO_TLS))
        } else {
            Ok(Authenticator::default())
        }
    }

    /// Returns `false`, because a secure cluster requires the `tls` feature.
    pub fn is_secure(&self) -> bool {
        false
    }

    /// Returns `false`, because seeds have no keys without the `tls` feature.
    pub fn is_seed_key(&self, _: PublicKey, _: &[String]) -> bool {
        false
    }

    /// Does nothing without the `tls` feature.
    pub fn set_key(&self, _: &SeedKey) {}

    /// Does nothing without the `tls` feature.
    pub fn set_credentials(&self, _: Credentials) {}

    /// Returns `None` without the `tls` feature.
    pub(in crate::net) fn credentials(&self) -> Option<Credentials> {
        None
    }

    /// Does nothing without the `tls` feature.
    pub fn add_unknown_seeds(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Does nothing without the `tls` feature.
    pub fn update_seeds(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Does nothing without the `tls` feature.
    pub fn replace_seeds(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Returns the plain connection.
    pub async fn secure_outbound(&self, stream: TcpStream, _: Identity<'_>) -> io::Result<Stream> {
        Ok(stream.into())
    }

    /// Returns the plain connection.
    pub(super) async fn secure_inbound(&self, stream: TcpStream) -> io::Result<Stream> {
        Ok(stream.into())
    }

    /// Accepts every message.
    pub(super) fn verify_message(
        &self,
        _: Option<PublicKey>,
        message: Message,
    ) -> Result<Message, Violation> {
        Ok(message)
    }
}

impl Authenticator {
    /// Opens a connection to `expected` at `address`, or fails after `time_limit`.
    pub async fn dial(
        &self,
        address: Address,
        expected: Identity<'_>,
        time_limit: Duration,
    ) -> io::Result<Stream> {
        let dialled = async { self.secure_outbound(dial(address, time_limit).await?, expected).await };
        timeout(time_limit, dialled).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Opens a connection to `expected` at `name`, a `host:port`. The error is a message for the user.
    pub async fn dial_named(
        &self,
        name: &str,
        expected: Identity<'_>,
        time_limit: Duration,
    ) -> Result<Stream, String> {
        self.dial_named_repeatedly(name, expected, time_limit, None).await
    }

    /// Like [`dial_named`](Self::dial_named), but repeats an unanswered connection to a seed, as [`dial_seed`] describes.
    pub async fn dial_named_repeatedly(
        &self,
        name: &str,
        expected: Identity<'_>,
        time_limit: Duration,
        repeat_after: Option<Duration>,
    ) -> Result<Stream, String> {
        let (host, port) = split_host_port(name)?;
        let port = parse_port(port)?;
        if let Some(local) = local_route(name)
            && let Ok(stream) = self.dial(local, expected, time_limit).await
        {
            return Ok(stream);
        }
        let stream = match expected {
            Identity::Seed(_) => dial_seed(host, port, time_limit, repeat_after).await?,
            Identity::Member(..) | Identity::Any(_) => dial_host(host, port, time_limit).await?,
        };
        let stream = timeout(time_limit, self.secure_outbound(stream, expected)).await;
        stream.map_err(|_| "does not answer".to_owned())?.map_err(|error| describe_handshake(&error))
    }
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use super::*;
    use crate::wire::message::{ClusterId, DirectoryState, SeedHello, SeedId};
    use crate::{Epoch, Incarnation, MemberId};

    /// Covers each message that claims a sender's identity.
    #[test]
    fn claimed_identity_requires_matching_key() {
        let [own, member, seed, non_member] =
            [1, 2, 3, 4].map(|number| SecretKey::from_bytes([number; 32]).public());
        let listed = ("10.0.0.9:5011".to_owned(), seed);
        let auth = Authenticator::secure(&SecretKey::from_bytes([1; 32]).into(), [listed.clone()]).unwrap();
        let address: Address = "10.0.0.1:6001".parse().unwrap();
        let run_id = member.run_id(address);
        let incarnation = Incarnation(7);
        let id = MemberId { address, incarnation };
        let cluster = Some(ClusterId([1; 16]));
        let member_messages = [
            Message::Link(LinkMessage::Hello { address, run_id, incarnation, is_repair: false, cluster }),
            Message::Session(SessionMessage::Register(Joiner::new(address, run_id))),
            Message::Session(SessionMessage::Open { member: id, run_id, epoch: Epoch(7) }),
        ];
        let hello = SeedHello {
            version: 1,
            id: SeedId(0),
            directory_id: 1,
            address: listed.0,
            list: BTreeMap::new(),
            history: None,
            directory: DirectoryState::default(),
            key_changes: Vec::new(),
        };
        let seed_messages = [
            Message::Mesh(MeshMessage::Hello(Box::new(hello))),
            Message::Mesh(MeshMessage::Directory(DirectoryState::default())),
        ];
        let is_accepted = |key, message: &Message| auth.verify_message(Some(key), message.clone()).is_ok();
        for (messages, owner) in [(&member_messages[..], member), (&seed_messages, seed)] {
            for message in messages {
                assert!(is_accepted(owner, message), "{message:?}");
                for other in [own, non_member, if owner == seed { member } else { seed }] {
                    assert!(!is_accepted(other, message), "{other:?}: {message:?}");
                }
            }
        }
        // A seed that the log no longer lists is rejected.
        auth.replace_seeds([("10.0.0.8:5011".to_owned(), non_member)]);
        assert!(!is_accepted(seed, &seed_messages[0]) && !is_accepted(seed, &seed_messages[1]));
    }
}
