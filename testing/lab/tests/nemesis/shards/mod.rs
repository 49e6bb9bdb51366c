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
use coterie_common::base::limits::LEASE_DEFAULT;
use coterie_lab::{HostKind, HostLayout, Lab, may_make_namespaces};

use super::{common, duration_and_number};
use faults::Nemesis;
use store::Store;
use worker::KINDS;

/// The number of shards. The workers cannot divide it evenly.
const SHARDS: u32 = 10;

const SHORT_LEASE: Duration = Duration::from_secs(2);

/// One worker of each language has a short lease of its own. The others have no lease option, and nor do the seeds.
#[test]
fn owners_never_overlap_with_default_seeds() {
    run_trial(None, [None, Some(SHORT_LEASE), Some(SHORT_LEASE), None]);
}

#[test]
fn owners_never_overlap_with_short_leases() {
    run_trial(Some(SHORT_LEASE), [None; KINDS.len()]);
}

/// Runs a cluster under faults, and checks its record. Its seeds have `lease`, and its workers `own_leases`.
fn run_trial(lease: Option<Duration>, own_leases: [Option<Duration>; KINDS.len()]) {
    assert!(may_make_namespaces(), "network namespaces require root");
    let (seconds, number) = duration_and_number();
    let seed_args = lease.iter().map(|time| format!("--lease={time:?}")).collect();
    let layout = HostLayout { seeds: 3, peers: KINDS.len(), seed_args, peer_args: Vec::new() };
    let kind = HostKind::Namespaces { program: common::program() };
    let mut lab = Lab::new(kind, &layout).expect("the hosts are created");
    let mut store = Store::start(lab.path());
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        Nemesis::start(&mut lab, &mut store, lease.unwrap_or(LEASE_DEFAULT), &own_leases, number)
            .run(Duration::from_secs(seconds));
        for seed in lab.with_role(Role::Seed) {
            assert!(!lab.stderr(seed).contains("panicked"), "{}", lab.stderr(seed));
        }
        let record = store.collect(Duration::ZERO);
        println!("{}", record.summary());
        record.check_tokens().unwrap();
        record.check_releases().unwrap();
        record.check_exclusion().unwrap();
        let altered = record.with_late_write();
        assert_eq!(
            altered.refused_count(),
            record.refused_count() + 1,
            "the store accepts a former owner's write"
        );
        assert!(altered.check_exclusion().is_err(), "the check misses a former owner's write");
    }));
    if let Err(failure) = outcome {
        let file = lab.keep_files().join("writes.txt");
        std::fs::write(&file, store.collect(Duration::ZERO).to_string()).unwrap();
        println!("the writes are in {}", file.display());
        std::panic::resume_unwind(failure);
    }
}
