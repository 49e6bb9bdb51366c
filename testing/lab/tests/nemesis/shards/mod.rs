//! Checks the guarantees of a shard group while a nemesis injects faults into real Rust and Python workers.
//!
//! Each worker is a process in its own network namespace. It writes to a fenced store for each shard that it owns. No
//! network fault affects the store, so a former owner can always reach it.

mod faults;
mod group;
mod record;
mod record_tests;
mod store;
mod worker;

use std::time::Duration;

use coterie_common::Role;
use coterie_lab::{HostKind, HostLayout, Lab, may_make_namespaces};

use super::{common, duration_and_number};
use faults::{LEASE, Nemesis};
use record::Record;
use store::Store;

/// The number of shards. The workers cannot divide it evenly.
const SHARDS: u32 = 10;

#[test]
fn tokens_fence_old_owners_without_leases() {
    // An owner that is cut off cannot know of its successor, so the store must have needed the token.
    run_trial(&[], |record| match record.check_exclusion() {
        Err(_) if record.refused_count() > 0 => Ok(()),
        _ => Err("no former owner tried to write after its successor".to_owned()),
    });
}

#[test]
fn owners_never_overlap_with_leases() {
    run_trial(&["--lease", &format!("{LEASE:?}")], Record::check_exclusion);
}

/// Runs a cluster whose seeds have `options` under faults. Applies the common checks and `check` to its record.
fn run_trial(options: &[&str], check: fn(&Record) -> Result<(), String>) {
    assert!(may_make_namespaces(), "network namespaces require root");
    let (seconds, number) = duration_and_number();
    let seed_args = options.iter().map(|option| (*option).to_owned()).collect();
    let layout = HostLayout { seeds: 3, peers: worker::KINDS.len(), seed_args, peer_args: Vec::new() };
    let kind = HostKind::Namespaces { program: common::program() };
    let mut lab = Lab::new(kind, &layout).expect("the hosts are created");
    let mut store = Store::start(lab.path());
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        Nemesis::start(&mut lab, &mut store, !options.is_empty(), number).run(Duration::from_secs(seconds));
        for seed in lab.with_role(Role::Seed) {
            assert!(!lab.stderr(seed).contains("panicked"), "{}", lab.stderr(seed));
        }
        let record = store.collect(Duration::ZERO);
        println!("{}", record.summary());
        record.check_tokens().and_then(|()| record.check_releases()).and_then(|()| check(record)).unwrap();
    }));
    if let Err(failure) = outcome {
        let file = lab.keep_files().join("writes.txt");
        std::fs::write(&file, store.collect(Duration::ZERO).to_string()).unwrap();
        println!("the writes are in {}", file.display());
        std::panic::resume_unwind(failure);
    }
}
