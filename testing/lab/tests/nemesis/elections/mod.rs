//! Checks the two guarantees of an election while a nemesis injects faults into real processes.
//!
//! Each candidate is a process in its own network namespace. It writes to a fenced store with its token for as long as
//! `is_leader()` is true. No network fault affects the store, so a deposed leader can always reach it.

mod candidate;
mod faults;
mod record;
mod record_tests;
mod store;

use std::time::Duration;

use coterie_common::Role;
use coterie_common::base::clock::time_including_suspend;
use coterie_lab::{HostKind, HostLayout, Lab, may_make_namespaces};

use super::{common, duration_and_number};
use faults::Nemesis;
use record::{Elected, Record, Write};
use store::Store;

/// The number of seeds, and also of candidates.
const HOSTS_PER_ROLE: usize = 3;

#[test]
fn leaders_never_overlap_by_default() {
    run_trial(&[], [None; HOSTS_PER_ROLE]);
}

/// Without a tolerance, the lapse of a lease races with the death of its holder.
#[test]
fn leaders_never_overlap_with_short_leases() {
    let short = Some(Duration::from_millis(500));
    run_trial(&["--lease", "1s", "--pause-tolerance", "0s"], [short, short, None]);
}

/// Runs a cluster under faults, and checks what it recorded. Its seeds have `options`, and its candidates `own_leases`.
fn run_trial(options: &[&str], own_leases: [Option<Duration>; HOSTS_PER_ROLE]) {
    assert!(may_make_namespaces(), "network namespaces require root");
    let (seconds, number) = duration_and_number();
    let seed_args = options.iter().map(|option| (*option).to_owned()).collect();
    let layout =
        HostLayout { seeds: HOSTS_PER_ROLE, peers: HOSTS_PER_ROLE, seed_args, peer_args: Vec::new() };
    let kind = HostKind::Namespaces { program: common::program() };
    let mut lab = Lab::new(kind, &layout).expect("the hosts are created");
    let store = Store::start(lab.path());
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        Nemesis::start(&mut lab, &store, &own_leases, number).run(Duration::from_secs(seconds));
        for seed in lab.with_role(Role::Seed) {
            assert!(!lab.stderr(seed).contains("panicked"), "{}", lab.stderr(seed));
        }
        let record = Record { writes: store.writes(), elected: elected(&mut lab) };
        println!("{}", record.summary());
        record.check_fencing().unwrap();
        record.check_exclusion().unwrap();
        record.check_takeover().unwrap();
        assert_late_write_is_found(record);
    }));
    if let Err(failure) = outcome {
        let file = lab.keep_files().join("writes.txt");
        std::fs::write(&file, format!("{:#?}", store.writes())).unwrap();
        println!("the writes are in {}", file.display());
        std::panic::resume_unwind(failure);
    }
}

/// Shows that the trial can detect an overlap: it adds a write of the first leader after all others.
fn assert_late_write_is_found(mut record: Record) {
    let (now, refused) = (time_including_suspend(), record.refused_count());
    let late = Write { before: now, after: now, ..record.writes[0].write.clone() };
    store::receive(&mut record.writes, late);
    assert_eq!(record.refused_count(), refused + 1, "the store accepts a write of a deposed leader");
    assert!(record.check_exclusion().is_err(), "the check misses a write of a deposed leader");
}

/// Returns the leaders that the seeds have logged.
fn elected(lab: &mut Lab) -> Vec<Elected> {
    let events = lab.events().into_iter().filter(|(_, event)| event.event == "ELECTED");
    let elected = events.map(|(_, event)| Elected {
        epoch: event.number("leaders_epoch").unwrap(),
        token: event.number("token").unwrap(),
        member: format!("{}#{}", event.get("peer"), event.get("incarnation")),
    });
    elected.collect()
}
