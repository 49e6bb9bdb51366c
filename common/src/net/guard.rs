//! Who is at the other end of a connection.
//!
//! In an open cluster, whoever says so. In a closed one every connection is encrypted, and both ends prove a key. A
//! seed's key stands in the seed list, or in the log; a member's life is the hash of its key, so that every view tells
//! whom to expect. Here each message that says who its sender is is held against that; what lies above need not ask.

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

/// Why such a program is no member of a closed cluster.
#[cfg(not(feature = "tls"))]
const NO_TLS: &str =
    "the seed list has keys, so the cluster is secure; rebuild this program with the `tls` feature";

/// Who is to answer where this end has dialled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom<'a> {
    /// The seed that lists call so.
    Seed(&'a str),
    /// That life at that address, which speaks so.
    Life(Address, Life, Wire),
    /// Whoever is there and speaks so.
    Anybody(Wire),
}

impl Whom<'_> {
    /// How it speaks.
    pub fn wire(self) -> Wire {
        match self {
            Whom::Seed(_) => Wire::Native,
            Whom::Life(_, _, wire) | Whom::Anybody(wire) => wire,
        }
    }
}

/// What a node knows of keys; nothing in an open cluster.
#[derive(Clone, Debug, Default)]
pub struct Guard(#[cfg(feature = "tls")] Option<Arc<KeyRing>>);

#[cfg(feature = "tls")]
#[derive(Debug)]
struct KeyRing {
    own: Mutex<Tls>,
    /// The seeds' keys, by the names that lists have for them.
    seeds: Mutex<BTreeMap<String, PublicKey>>,
    /// Keys that seeds have shown to be exchanged, and the new ones. A log, or what another seed says, may be older.
    exchanged: Mutex<BTreeMap<PublicKey, PublicKey>>,
    /// Why this node may ask seeds.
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

    /// A seed whose key was exchanged is known by the new one from now on.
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

    /// The keys that are in force by now.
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
    /// That of a node which goes by a key that nobody knows, in the cluster of these seeds: a closed one, if they have
    /// keys.
    pub fn of(seeds: &[SeedEntry]) -> io::Result<Self> {
        let keys: Vec<_> = seeds.iter().filter_map(|seed| Some((seed.to_string(), seed.key?))).collect();
        match keys.is_empty() {
            true => Ok(Guard::default()),
            false => Guard::closed(&SecretKey::from_bytes(entropy()).into(), keys),
        }
    }

    /// That of a node of a closed cluster, which goes by that key and knows those of the seeds.
    pub fn closed(key: &SeedKey, seeds: impl IntoIterator<Item = (String, PublicKey)>) -> io::Result<Self> {
        let own = Mutex::new(Tls::of(key).map_err(io::Error::other)?);
        let seeds = Mutex::new(seeds.into_iter().collect());
        Ok(Guard(Some(Arc::new(KeyRing { own, seeds, exchanged: Mutex::default(), pass: Mutex::default() }))))
    }

    /// This node goes by another key from now on.
    pub fn go_by(&self, key: &SeedKey) {
        if let (Some(keys), Ok(own)) = (&self.0, Tls::of(key)) {
            *keys.own() = own;
        }
    }

    /// These are seeds, too, or have other keys now.
    pub fn learn(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        if let Some(keys) = &self.0 {
            keys.seeds().extend(keys.latest(seeds));
        }
    }

    /// A seed says who the others are. What is known of them already it does not change: its log may be old.
    pub fn hear_of(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        if let Some(keys) = &self.0 {
            let mut known = keys.seeds();
            for (name, key) in keys.latest(seeds) {
                known.entry(name).or_insert(key);
            }
        }
    }

    /// These are the seeds, by the log: who was one before is none any more. A log without keys is that of an open
    /// cluster, which is about to be closed by the keys of a list.
    pub fn know(&self, seeds: impl IntoIterator<Item = (String, PublicKey)>) {
        let seeds: BTreeMap<String, PublicKey> = seeds.into_iter().collect();
        if let (Some(keys), false) = (&self.0, seeds.is_empty()) {
            *keys.seeds() = keys.latest(seeds).collect();
        }
    }

    /// Shows this to seeds that it asks something, from now on.
    pub fn carry(&self, pass: Pass) {
        if let Some(keys) = &self.0 {
            *keys.pass.lock().unwrap_or_else(PoisonError::into_inner) = Some(pass);
        }
    }

    /// What it shows to seeds.
    pub(super) fn pass(&self) -> Option<Pass> {
        self.0.as_ref()?.pass.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the cluster is closed.
    pub fn is_closed(&self) -> bool {
        self.0.is_some()
    }

    /// Makes a connection safe that this end has opened, and sees to it that `whom` has answered.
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
            // A seed reaches itself by a name that no list has.
            Whom::Seed(name) => listed(name) == Some(key) || own.key == key,
        };
        let problem = match whom {
            _ if is_right => return Ok(Stream::secured(stream, key)),
            Whom::Seed(name) if listed(name).is_none() => format!("the seed list has no key for {name}"),
            Whom::Seed(_) | Whom::Life(..) | Whom::Anybody(_) => "presented an unexpected TLS key".to_owned(),
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, problem))
    }

    /// The same for one that the other end has opened. Who it is it has yet to say.
    pub(super) async fn accepted(&self, stream: TcpStream) -> io::Result<Stream> {
        let Some(keys) = &self.0 else { return Ok(stream.into()) };
        let own = keys.own().clone();
        let (stream, shown) = own.accepted(turn_away_plain(stream).await?).await?;
        keys.follow(&shown);
        Ok(Stream::secured(stream, shown.key))
    }

    /// What whoever has proven the key `remote` says; or why it may not.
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
            // Which seed it is was said on the connection of the hello.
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

/// A program that speaks JSON need not say which life it is: the key that it has proven tells.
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
    /// An error, if these seeds have keys.
    pub fn of(seeds: &[SeedEntry]) -> io::Result<Self> {
        match seeds.iter().any(|seed| seed.key.is_some()) {
            true => Err(io::Error::new(io::ErrorKind::Unsupported, NO_TLS)),
            false => Ok(Guard::default()),
        }
    }

    /// Never: without the feature `tls` there are open clusters alone.
    pub fn is_closed(&self) -> bool {
        false
    }

    /// Nothing is to be done.
    pub fn go_by(&self, _: &SeedKey) {}

    /// Nor here.
    pub fn carry(&self, _: Pass) {}

    /// There is none.
    pub(super) fn pass(&self) -> Option<Pass> {
        None
    }

    /// Nor here.
    pub fn hear_of(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Nor here.
    pub fn learn(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Nor here.
    pub fn know(&self, _: impl IntoIterator<Item = (String, PublicKey)>) {}

    /// Nor here.
    pub async fn dialled(&self, stream: TcpStream, _: Whom<'_>) -> io::Result<Stream> {
        Ok(stream.into())
    }

    /// Nor here.
    pub(super) async fn accepted(&self, stream: TcpStream) -> io::Result<Stream> {
        Ok(stream.into())
    }

    /// Everybody is believed.
    pub(super) fn hears(&self, _: Option<PublicKey>, message: Message) -> Result<Message, String> {
        Ok(message)
    }
}

impl Guard {
    /// Opens a connection to `address`, where `whom` is to answer, or gives up after `patience`.
    pub async fn dial(&self, address: Address, whom: Whom<'_>, patience: Duration) -> io::Result<Stream> {
        let dialled = async { self.dialled(dial(address, patience).await?, whom).await };
        timeout(patience, dialled).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Opens a connection to a node that is named as in a list, or tells why there is none.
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

    /// Each of these says who its sender is.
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
        // Whoever is no seed by the log is none here any more.
        guard.know([("10.0.0.8:5011".to_owned(), stranger)]);
        assert!(!says(seed, &of_seed[0]) && !says(seed, &of_seed[1]));
    }
}
