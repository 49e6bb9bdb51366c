//! The Rust interface of release b7a2f8a: `coterie_peer::shell`, `coterie_seed::shell` and the types that they use.

#![allow(deprecated, reason = "the test is about deprecated names")]

use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::journal::{Events, Format};
use coterie_common::net::{Failure, JournalOptions, tcp};
use coterie_common::{Address, Life, Patience, PublicKey};
use coterie_peer::core::Config;
use coterie_peer::shell as peer;
use coterie_seed::shell as seed;

#[rustfmt::skip]
#[path = "../../../released/b7a2f8a/api.rs"]
mod b7a2f8a_api;

#[rustfmt::skip]
#[allow(dead_code, reason = "the program listens on a fixed port, so only `.ci/full` runs it")]
#[path = "../../../released/b7a2f8a/peer.rs"]
mod b7a2f8a_peer;

fn bind() -> (tcp::Bound, Address) {
    let listener = tcp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = Address::from(listener.local_addr().unwrap());
    (listener, address)
}

fn entry(address: Address, key: Option<PublicKey>) -> SeedEntry {
    SeedEntry { host: address.ip().to_string(), port: address.port(), key }
}

fn no_event_log() -> JournalOptions {
    JournalOptions { files: vec![], format: Format::Text, events: Events::None, stdout: false }
}

fn peer_options(address: Address, seed: SeedEntry) -> peer::Options {
    peer::Options {
        address,
        seeds: vec![seed],
        config: String::new(),
        journal: no_event_log(),
        console: false,
        core: Config { patience: Patience::default(), ..Config::default() },
    }
}

#[tokio::test]
async fn peer_starts_through_released_paths() {
    let (listener, address) = bind();
    // The seed never answers, so the peer does not join.
    let (_silent, seed) = bind();
    let (peer, running) = peer::start(listener, peer_options(address, entry(seed, None))).unwrap();
    let events: tokio::sync::broadcast::Receiver<peer::Happening> = peer.subscribe();
    let look: peer::Look = peer.look().await.unwrap();
    assert!(look.incarnation.is_none() && events.is_empty());
    assert_eq!(Life(7), coterie_common::RunId(7));
    peer.stop().await;
    assert!(running.await.unwrap().is_ok());
}

/// The released options cannot carry a key or a token, and a node must not ignore the keys of a seed list.
#[tokio::test]
async fn released_shells_reject_a_seed_list_with_keys() {
    let data = tempfile::tempdir().unwrap();
    let (seed_listener, seed_address) = bind();
    let own = entry(seed_address, Some(coterie_common::SecretKey::from_bytes([7; 32]).public()));
    let (listener, address) = bind();
    let of_peer = peer::start(listener, peer_options(address, own.clone())).unwrap_err();
    let options = seed::Options {
        list: vec![own.clone()],
        own,
        address: seed_address,
        config: String::new(),
        data: data.path().to_owned(),
        journal: no_event_log(),
        patience: Patience::default(),
        raft: coterie_seed::raft::Options::default(),
        probing: seed::Probing::Sockets,
    };
    for failure in [of_peer, seed::start(seed_listener, options).unwrap_err()] {
        assert!(matches!(failure, Failure::Usage(_)), "{failure}");
        assert!(failure.to_string().starts_with("the seed list has keys"), "{failure}");
    }
}
