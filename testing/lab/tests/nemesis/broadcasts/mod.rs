//! Checks that every member delivers each broadcast once or receives a notice, while a nemesis injects faults.
//!
//! Rust members, Python members and HTTP clients of peers all send and receive. Each process appends what it does to its
//! own journal, and `record` checks the journals after each fault.

mod cluster;
mod faults;
mod member;
mod record;
mod record_tests;

use std::time::Duration;

use coterie_lab::may_make_namespaces;

use super::duration_and_number;
use cluster::Cluster;
use faults::Nemesis;

#[test]
fn no_loss_is_silent_in_insecure_cluster() {
    run_trial(false);
}

#[test]
fn no_loss_is_silent_in_secure_cluster() {
    run_trial(true);
}

fn run_trial(is_secure: bool) {
    assert!(may_make_namespaces(), "network namespaces require root");
    let (seconds, number) = duration_and_number();
    let mut lab = cluster::create_lab();
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let record =
            Nemesis::new(Cluster::start(&mut lab, is_secure), number).run(Duration::from_secs(seconds));
        println!("{}", record.summary());
    }));
    if let Err(failure) = outcome {
        println!("the journals and logs are in {}", lab.keep_files().display());
        std::panic::resume_unwind(failure);
    }
}
