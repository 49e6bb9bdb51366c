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
use coterie_lab::{HostKind, HostLayout, Lab, may_make_namespaces};

use super::{common, duration_and_number};
use faults::Nemesis;
use record::{Elected, Record};
use store::Store;

/// The number of seeds, and also of candidates.
const HOSTS_PER_ROLE: usize = 3;

#[test]
fn tokens_fence_old_leaders_without_leases() {
    run_trial(&[], |record| {
        record.check_fencing()?;
        // A leader that is cut off cannot know of its successor, so the store must have needed the token.
        if record.refused_count() == 0 { Err("no deposed leader tried to write".to_owned()) } else { Ok(()) }
    });
}

#[test]
fn leaders_never_overlap_with_leases() {
    run_trial(&["--lease", "500ms"], |record| record.check_fencing().and_then(|()| record.check_exclusion()));
}

/// Runs a cluster whose seeds have `options` under faults, and applies `check` to what it recorded.
fn run_trial(options: &[&str], check: impl Fn(&Record) -> Result<(), String>) {
    assert!(may_make_namespaces(), "network namespaces require root");
    let (seconds, number) = duration_and_number();
    let seed_args = options.iter().map(|option| (*option).to_owned()).collect();
    let layout =
        HostLayout { seeds: HOSTS_PER_ROLE, peers: HOSTS_PER_ROLE, seed_args, peer_args: Vec::new() };
    let kind = HostKind::Namespaces { program: common::program() };
    let mut lab = Lab::new(kind, &layout).expect("the hosts are created");
    let store = Store::start(lab.path());
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        Nemesis::start(&mut lab, &store, number).run(Duration::from_secs(seconds));
        for seed in lab.with_role(Role::Seed) {
            assert!(!lab.stderr(seed).contains("panicked"), "{}", lab.stderr(seed));
        }
        let record = Record { writes: store.writes(), elected: elected(&mut lab) };
        println!("{}", record.summary());
        check(&record).and_then(|()| record.check_takeover()).unwrap();
    }));
    if let Err(failure) = outcome {
        let file = lab.keep_files().join("writes.txt");
        std::fs::write(&file, format!("{:#?}", store.writes())).unwrap();
        println!("the writes are in {}", file.display());
        std::panic::resume_unwind(failure);
    }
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
