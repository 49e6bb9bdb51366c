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
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::timeout;

use super::connection::{dial, dial_host};
#[cfg(feature = "tls")]
use super::plain::turn_away_plain;
use super::stream::Stream;
use super::tcp::TcpStream;
#[cfg(feature = "tls")]
use super::tls::{ProvenKey, Tls};
#[cfg(feature = "tls")]
use crate::clock::entropy;
use crate::message::Pass;
#[cfg(feature = "tls")]
use crate::message::{Candidate, LinkMessage, MeshMessage, SessionMessage};
use crate::seed_list::{SeedEntry, parse_port, split_host_port};
use crate::{Address, Life, Message, PublicKey, SeedKey, Wire};
#[cfg(feature = "tls")]
use crate::{KeyChange, SecretKey};

/// The error for a secure seed list in a build without TLS.
#[cfg(not(feature = "tls"))]
const NO_TLS: &str =
    "the seed list has keys, so the cluster is secure; rebuild this program with the `tls` feature";

/// The identity that must answer a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom<'a> {
    /// The seed with this name in the seed list.
    Seed(&'a str),
    /// The member with this address, run ID and wire protocol.
    Life(Address, Life, Wire),
    /// Any node that uses this wire protocol.
    Anybody(Wire),
}

impl Whom<'_> {
    /// Returns the wire protocol of the expected node.
    pub fn wire(self) -> Wire {
        match self {
            Whom::Seed(_) => Wire::Native,
            Whom::Life(_, _, wire) | Whom::Anybody(wire) => wire,
        }
    }
}

/// A node's own key and the seeds' keys, by which it secures connections. It is empty in an insecure cluster.
#[derive(Clone, Debug, Default)]
pub struct Guard(#[cfg(feature = "tls")] Option<Arc<KeyRing>>);

#[cfg(feature = "tls")]
#[derive(Debug)]
struct KeyRing {
    own: Mutex<Tls>,
    /// The seeds' keys, by their names in the seed list.
    seeds: Mutex<BTreeMap<String, PublicKey>>,
    /// The new key for each old one whose rotation a seed has proven. The log or another seed may still name the old
    /// key.
    exchanged: Mutex<BTreeMap<PublicKey, PublicKey>>,
    /// The credentials that this node presents to seeds.
    pass: Mutex<Option<Pass>>,
}

#[cfg(feature = "tls")]
impl KeyRing {
    fn own(&self) -> MutexGuard<'_, Tls> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn seeds(&self) -> MutexGuard<'_, BTreeMap<String, PublicKey>> {
        self.seeds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates a seed's key if the handshake proved a rotation from the known key.
    fn follow(&self, ProvenKey { key, changes }: &ProvenKey) {
        if changes.is_empty() {
            return;
        }
        for known in self.seeds().values_mut() {
            if known != key && KeyChange::latest(*known, changes) == *key {
                let former = std::mem::replace(known, *key);
                self.exchanged.lock().unwrap_or_else(PoisonError::into_inner).insert(former, *key);
            }
        }
    }

    /// Replaces the keys in `seeds` that are known to have been rotated.
    fn latest(
        &self,
        seeds: impl IntoIterator<Item = (String, PublicKey)>,
    ) -> impl Iterator<Item = (String, PublicKey)> {
        let exchanged = self.exchanged.lock().unwrap_or_else(PoisonError::into_inner).clone();
        seeds.into_iter().map(move |(name, key)| (name, exchanged.get(&key).copied().unwrap_or(key)))
    }
}

#[cfg(feature = "tls")]
impl Guard {
    /// Creates an authenticator for the cluster of `seeds`. If they have keys, it is secure and uses a new random key.
    pub fn of(seeds: &[SeedEntry]) -> io::Result<Self> {
        let keys: Vec<_> = seeds.iter().filter_map(|seed| Some((seed.to_string(), seed.key?))).collect();
        if keys.is_empty() {
            Ok(Guard::default())
        } else {
            Guard::closed(&SecretKey::from_bytes(entropy()).into(), keys)
        }
    }

    /// Creates an authenticator for a secure cluster from this node's `key` and the seeds' keys.
    pub fn closed(key: &SeedKey, seeds: impl IntoIterator<Item = (String, PublicKey)>) -> io::Result<Self> {
        let own = Mutex::new(Tls::of(key).map_err(io::Error::other)?);
        let seeds = Mutex::new(seeds.into_iter().collect());
        Ok(Guard(Some(Arc::new(KeyRing { own, seeds, exchanged: Mutex::default(), pass: Mutex::default() }))))
    }

    /// Uses `key` as this node's key for new connections.
    pub fn go_by(&self, key: &SeedKey) {
        if let (Some(keys), Ok(own)) = (&self.0, Tls::of(key)) {
            *keys.own() = own;
        }
    }

    /// Adds `seeds`, and overwrites the keys of those that are already known.
    pub fn learn(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        if let Some(keys) = &self.0 {
            keys.seeds().extend(keys.latest(seeds));
        }
    }

    /// Adds the `seeds` that another seed listed. Known keys stay, because that seed's log may be out of date.
    pub fn hear_of(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        if let Some(keys) = &self.0 {
            let mut known = keys.seeds();
            for (name, key) in keys.latest(seeds) {
                known.entry(name).or_insert(key);
            }
        }
    }

    /// Replaces all seeds with those in the Raft log.
    ///
    /// An empty set is ignored: it comes from the log of an insecure cluster that the seed list is about to secure.
    pub fn know(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        let seeds: BTreeMap<String, PublicKey> = seeds.into_iter().collect();
        if let (Some(keys), false) = (&self.0, seeds.is_empty()) {
            *keys.seeds() = keys.latest(seeds).collect();
        }
    }

    /// Sets the credentials that this node presents when it queries a seed.
    pub fn carry(&self, pass: Pass) {
        if let Some(keys) = &self.0 {
            *keys.pass.lock().unwrap_or_else(PoisonError::into_inner) = Some(pass);
        }
    }

    /// Returns the credentials that this node presents to seeds.
    pub(super) fn pass(&self) -> Option<Pass> {
        self.0.as_ref()?.pass.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns whether the cluster is secure.
    pub fn is_closed(&self) -> bool {
        self.0.is_some()
    }

    /// Secures an outbound connection, and verifies that the remote end is `expected`.
    pub async fn dialled(&self, stream: TcpStream, whom: Whom<'_>) -> io::Result<Stream> {
        let Some(keys) = &self.0 else { return Ok(stream.into()) };
        let own = keys.own().clone();
        let (stream, shown) = own.dialled(stream, whom.wire()).await?;
        keys.follow(&shown);
        let key = shown.key;
        let listed = |name: &str| keys.seeds().get(name).copied();
        let is_right = match whom {
            Whom::Anybody(_) => true,
            Whom::Life(address, life, _) => key.life(address) == life,
            // A seed may dial itself under a name that is not in the seed list.
            Whom::Seed(name) => listed(name) == Some(key) || own.key == key,
        };
        let problem = match whom {
            _ if is_right => return Ok(Stream::secured(stream, key)),
            Whom::Seed(name) if listed(name).is_none() => format!("the seed list has no key for {name}"),
            Whom::Seed(_) | Whom::Life(..) | Whom::Anybody(_) => "presented an unexpected TLS key".to_owned(),
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, problem))
    }

    /// Secures an inbound connection. The remote end claims its identity later, in a message.
    pub(super) async fn accepted(&self, stream: TcpStream) -> io::Result<Stream> {
        let Some(keys) = &self.0 else { return Ok(stream.into()) };
        let own = keys.own().clone();
        let (stream, shown) = own.accepted(turn_away_plain(stream).await?).await?;
        keys.follow(&shown);
        Ok(Stream::secured(stream, shown.key))
    }

    /// Returns `message`, or an error if it claims an identity that does not match the proven key `remote`.
    pub(super) fn hears(&self, remote: Option<PublicKey>, message: Message) -> Result<Message, String> {
        let (Some(keys), Some(key)) = (&self.0, remote) else { return Ok(message) };
        let message = with_life(message, key);
        let is_so = match &message {
            Message::Link(LinkMessage::Hello { address, life, .. })
            | Message::Session(SessionMessage::Register(Candidate { address, life, .. })) => {
                key.life(*address) == *life
            }
            Message::Session(SessionMessage::Open { member, life, .. }) => key.life(member.address) == *life,
            Message::Mesh(MeshMessage::Hello(hello)) => keys.seeds().get(&hello.address) == Some(&key),
            // Any seed's key suffices, because the mesh handshake has already established which seed this is.
            Message::Mesh(_) | Message::Log(_) => keys.seeds().values().any(|seed| *seed == key),
            Message::Ping { .. }
            | Message::Pong { .. }
            | Message::Close(_)
            | Message::Link(_)
            | Message::Session(_)
            | Message::ConfirmedRequest(_)
            | Message::ConfirmedAt { .. } => true,
        };
        if is_so {
            Ok(message)
        } else {
            Err("claimed an identity that does not match its TLS key".to_owned())
        }
    }
}

/// Fills in a run ID that a JSON client omitted, by deriving it from the proven key.
#[cfg(feature = "tls")]
fn with_life(mut message: Message, key: PublicKey) -> Message {
    match &mut message {
        Message::Link(LinkMessage::Hello { address, life, .. })
        | Message::Session(SessionMessage::Register(Candidate { address, life, .. }))
            if *life == Life::NONE =>
        {
            *life = key.life(*address);
        }
        Message::Pong { address, life: life @ None, .. } => *life = Some(key.life(*address)),
        _ => {}
    }
    message
}

#[cfg(not(feature = "tls"))]
impl Guard {
    /// Creates an insecure authenticator. Fails if `seeds` have keys.
    pub fn of(seeds: &[SeedEntry]) -> io::Result<Self> {
        if seeds.iter().any(|seed| seed.key.is_some()) {
            Err(io::Error::new(io::ErrorKind::Unsupported, NO_TLS))
        } else {
            Ok(Guard::default())
        }
    }

    /// Returns `false`, because a secure cluster requires the `tls` feature.
    pub fn is_closed(&self) -> bool {
        false
    }

    /// Does nothing without the `tls` feature.
    pub fn go_by(&self, _: &SeedKey) {}

    /// Does nothing without the `tls` feature.
    pub fn carry(&self, _: Pass) {}

    /// Returns `None` without the `tls` feature.
    pub(super) fn pass(&self) -> Option<Pass> {
        None
    }

    /// Does nothing without the `tls` feature.
    pub fn hear_of(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Does nothing without the `tls` feature.
    pub fn learn(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Does nothing without the `tls` feature.
    pub fn know(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Returns the plain connection.
    pub async fn dialled(&self, stream: TcpStream, _: Whom<'_>) -> io::Result<Stream> {
        Ok(stream.into())
    }

    /// Returns the plain connection.
    pub(super) async fn accepted(&self, stream: TcpStream) -> io::Result<Stream> {
        Ok(stream.into())
    }

    /// Accepts every message.
    pub(super) fn hears(&self, _: Option<PublicKey>, message: Message) -> Result<Message, String> {
        Ok(message)
    }
}

impl Guard {
    /// Opens a connection to `expected` at `address`, or fails after `time_limit`.
    pub async fn dial(&self, address: Address, whom: Whom<'_>, patience: Duration) -> io::Result<Stream> {
        let dialled = async { self.dialled(dial(address, patience).await?, whom).await };
        timeout(patience, dialled).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Opens a connection to `expected` at `name`, a `host:port`. The error is a message for the user.
    pub async fn dial_named(&self, name: &str, whom: Whom<'_>, patience: Duration) -> Result<Stream, String> {
        let (host, port) = split_host_port(name)?;
        let stream = dial_host(host, parse_port(port)?, patience).await?;
        let stream = timeout(patience, self.dialled(stream, whom)).await;
        stream.map_err(|_| "does not answer".to_owned())?.map_err(|error| error.to_string())
    }
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use super::*;
    use crate::message::{ClusterId, DirectoryState, SeedHello, SeedId};
    use crate::{Epoch, Incarnation, MemberId};

    /// Covers each message that claims a sender's identity.
    #[test]
    fn whoever_says_who_it_is_needs_the_key() {
        let [own, member, seed, stranger] =
            [1, 2, 3, 4].map(|number| SecretKey::from_bytes([number; 32]).public());
        let listed = ("10.0.0.9:5011".to_owned(), seed);
        let guard = Guard::closed(&SecretKey::from_bytes([1; 32]).into(), [listed.clone()]).unwrap();
        let address: Address = "10.0.0.1:6001".parse().unwrap();
        let life = member.life(address);
        let incarnation = Incarnation(7);
        let id = MemberId { address, incarnation };
        let cluster = Some(ClusterId([1; 16]));
        let of_member = [
            Message::Link(LinkMessage::Hello { address, life, incarnation, mending: false, cluster }),
            Message::Session(SessionMessage::Register(Candidate::new(address, life))),
            Message::Session(SessionMessage::Open { member: id, life, epoch: Epoch(7) }),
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
        let of_seed = [
            Message::Mesh(MeshMessage::Hello(Box::new(hello))),
            Message::Mesh(MeshMessage::Directory(DirectoryState::default())),
        ];
        let says = |key, message: &Message| guard.hears(Some(key), message.clone()).is_ok();
        for (messages, who) in [(&of_member[..], member), (&of_seed, seed)] {
            for message in messages {
                assert!(says(who, message), "{message:?}");
                for other in [own, stranger, if who == seed { member } else { seed }] {
                    assert!(!says(other, message), "{other:?}: {message:?}");
                }
            }
        }
        // A seed that the log no longer lists is rejected.
        guard.know([("10.0.0.8:5011".to_owned(), stranger)]);
        assert!(!says(seed, &of_seed[0]) && !says(seed, &of_seed[1]));
    }
}
