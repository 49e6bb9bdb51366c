//! The Rust paths that programs for release b7a2f8a import still resolve.

#![allow(deprecated, reason = "the test is about deprecated names")]

use coterie_common::net::journal::{Events, Format};
use coterie_common::net::{JournalOptions, tcp};
use coterie_common::seed_list::SeedList;
use coterie_common::{Address, Life, Patience};
use coterie_peer::core::Config;
use coterie_peer::tokio_shell::{Happening, Look, Options, start};

#[tokio::test]
async fn peer_starts_through_released_paths() {
    let listener = tcp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = Address::from(listener.local_addr().unwrap());
    // The seed never answers, so the peer does not join.
    let seed = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let options = Options {
        address,
        seeds: SeedList::parse("argument", &seed.local_addr().unwrap().to_string()).unwrap().seeds,
        config: String::new(),
        journal: JournalOptions { files: vec![], format: Format::Text, events: Events::None, stdout: false },
        console: false,
        core: Config { patience: Patience::default(), ..Config::default() },
        http: None,
        auth: Default::default(),
    };
    let Ok((peer, running)) = start(listener, options) else { panic!("the peer did not start") };
    let events: tokio::sync::broadcast::Receiver<Happening> = peer.subscribe();
    let look: Look = peer.look().await.unwrap();
    assert!(look.incarnation.is_none() && events.is_empty());
    assert_eq!(Life(7), coterie_common::RunId(7));
    peer.stop().await;
    assert!(running.await.unwrap().is_ok());
}
