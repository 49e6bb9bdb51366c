//! Programs written against `coterie_seed::shell` and `coterie_peer::shell` of b7a2f8a. They use no fixed port.
//! Dependencies: coterie-common (feature `net`), coterie-peer, coterie-seed, tempfile, tokio.

#![allow(deprecated, reason = "a deprecated item still has to work")]

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use coterie_common::message::SeedId;
use coterie_common::net::journal::{Events, Format};
use coterie_common::net::process::Failure;
use coterie_common::net::tcp::{self, Bound};
use coterie_common::net::JournalOptions;
use coterie_common::seed_list::{SeedEntry, SeedList};
use coterie_common::{Address, Patience, Tags, View};
use coterie_peer::core::Config;
use coterie_peer::shell::{self as peer, Happening, Look};
use coterie_seed::core::Registry;
use coterie_seed::raft::{self, Store};
use coterie_seed::shell::{self as seed, Probing};
use tokio::sync::broadcast::Receiver;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const DEADLINE: Duration = Duration::from_secs(60);
const PATIENCE: Duration = Duration::from_secs(4);

type Running = JoinHandle<Result<(), Failure>>;

fn bind() -> (Bound, Address) {
    let listener = tcp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = Address::from(listener.local_addr().unwrap());
    (listener, address)
}

fn journal() -> JournalOptions {
    JournalOptions { files: vec![], format: Format::Text, events: Events::None, stdout: false }
}

fn list(seed: Address) -> Vec<SeedEntry> {
    SeedList::parse("argument", &seed.to_string()).unwrap().seeds
}

fn seed_options(address: Address, data: &Path, probing: Probing) -> seed::Options {
    seed::Options {
        own: SeedEntry { host: address.ip().to_string(), port: address.port(), key: None },
        address,
        list: list(address),
        config: String::new(),
        data: data.to_owned(),
        journal: journal(),
        patience: Patience::new(PATIENCE),
        raft: raft::Options { snapshot_every: 100, ..raft::Options::default() },
        probing,
    }
}

fn peer_options(address: Address, seed: Address) -> peer::Options {
    let tags = Tags::from([("zone".to_owned(), "a".to_owned())]);
    let core = Config { tags, patience: Patience::new(PATIENCE), ..Config::default() };
    peer::Options { address, seeds: list(seed), config: String::new(), journal: journal(), console: false, core }
}

async fn until(mut condition: impl AsyncFnMut() -> bool) {
    while !condition().await {
        sleep(Duration::from_millis(10)).await;
    }
}

async fn next_view(happenings: &mut Receiver<Happening>) -> View {
    loop {
        match happenings.recv().await.unwrap() {
            Happening::View(view) => return View::clone(&view),
            Happening::Message { .. } => {}
        }
    }
}

#[tokio::test]
async fn b7a2f8a_peers_exchange_views_and_messages() {
    let data = tempfile::tempdir().unwrap();
    let program = async {
        let (listener, seed_address) = bind();
        let options = seed_options(seed_address, data.path(), Probing::Sockets);
        let (seed, seed_running): (seed::Handle, Running) = seed::start(listener, options).unwrap();

        let (listener, address) = bind();
        let (first, first_running): (peer::Handle, Running) =
            peer::start(listener, peer_options(address, seed_address)).unwrap();
        let mut happenings = first.subscribe();
        while next_view(&mut happenings).await.at(address).is_none() {}

        let (listener, second_address) = bind();
        let (second, second_running) = peer::start(listener, peer_options(second_address, seed_address)).unwrap();
        let both = next_view(&mut happenings).await;
        assert_eq!(both.len(), 2);
        assert_eq!(both.at(second_address).unwrap().tags["zone"], "a");
        assert_eq!(seed.look().await.unwrap().0.view(), both);

        until(async || !second.look().await.unwrap().neighbours.is_empty()).await;
        let Look { view, incarnation, neighbours, counters } = second.look().await.unwrap();
        let _: BTreeMap<&'static str, u64> = counters;
        assert_eq!(incarnation, Some(view.at(second_address).unwrap().id.incarnation));
        assert_eq!(neighbours[0].address, address);

        second.broadcast("hello").await;
        let Happening::Message { origin, content } = happenings.recv().await.unwrap() else { panic!("no message") };
        assert_eq!((origin, &content[..]), (second_address, &b"hello"[..]));

        second.stop().await;
        second_running.await.unwrap().unwrap();
        assert!(second.look().await.is_none());
        let alone = next_view(&mut happenings).await;
        assert!(alone.len() == 1 && alone.epoch > both.epoch);

        first.stop().await;
        first_running.await.unwrap().unwrap();
        seed.stop().await;
        seed_running.await.unwrap().unwrap();
    };
    timeout(DEADLINE, program).await.unwrap();
}

#[tokio::test]
async fn b7a2f8a_seed_starts_on_a_store_and_admits_a_peer() {
    let data = tempfile::tempdir().unwrap();
    let program = async {
        let (listener, seed_address) = bind();
        let options = seed_options(seed_address, data.path(), Probing::Assumed);
        let (seed, running) = seed::start_on(Store::open(data.path()).unwrap(), listener, options).unwrap();
        let members = async || seed.look().await.unwrap().0.members().len();

        let (listener, address) = bind();
        let joined = until(async || members().await == 1);
        peer::run(listener, peer_options(address, seed_address), joined).await.unwrap();
        until(async || members().await == 0).await;

        let (registry, leader, _): (Registry, Option<SeedId>, BTreeMap<&'static str, u64>) = seed.look().await.unwrap();
        assert!(registry.cluster().is_some() && registry.votes(leader.unwrap()));
        assert_eq!(registry.seed_sets(), [registry.voters_wanted()]);
        seed.snapshot().await;
        seed.stop().await;
        running.await.unwrap().unwrap();
        assert!(seed.look().await.is_none());
    };
    timeout(DEADLINE, program).await.unwrap();
}

#[tokio::test]
async fn b7a2f8a_seed_runs_until_shutdown() {
    let data = tempfile::tempdir().unwrap();
    let (listener, seed_address) = bind();
    let (peer_listener, address) = bind();
    let peer_has_left = async {
        let (peer, running) = peer::start(peer_listener, peer_options(address, seed_address)).unwrap();
        until(async || peer.look().await.unwrap().incarnation.is_some()).await;
        peer.stop().await;
        running.await.unwrap().unwrap();
    };
    let options = seed_options(seed_address, data.path(), Probing::Sockets);
    timeout(DEADLINE, seed::run(listener, options, peer_has_left)).await.unwrap().unwrap();
}

#[test]
fn b7a2f8a_programs_can_be_embedded() {
    let _: [fn() -> std::process::ExitCode; 2] = [seed::main, peer::main];
    let _: fn(seed::SeedArgs) -> Result<(), Failure> = seed::SeedArgs::execute;
    let _: fn(peer::PeerArgs) -> Result<(), Failure> = peer::PeerArgs::execute;
}
