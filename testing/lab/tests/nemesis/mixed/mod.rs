//! Checks safety and liveness while a nemesis injects faults into a cluster that uses many features together.
//!
//! The members are two peers with a checked service, two `coterie lead` wrappers, and a Python program with a service.
//! The wrappers and the Python program campaign in one election. Besides crashes and network faults, the nemesis changes
//! the seeds, recovers the cluster from one seed, and restores it from a backup.
//!
//! - `cluster` runs the processes, and `operator` follows the manual's procedures.
//! - `observer` collects what the nodes show and when each leader acts. `record` checks that for safety.
//! - `convergence` checks after each fault that every node shows the truth again.
//! - `problems` has trials of its own, for the list of problems.

mod cluster;
mod convergence;
mod faults;
mod observer;
mod operator;
mod problems;
mod record;
mod record_tests;

use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_lab::{enter, may_make_namespaces};

use super::duration_and_number;
use cluster::Cluster;
use faults::Nemesis;
use observer::Observer;
use record::{Act, Record};

#[test]
fn features_stay_safe_and_live_with_short_leases() {
    run_trial(Some("2s"));
}

#[test]
fn features_stay_safe_and_live_with_default_seeds() {
    run_trial(None);
}

#[test]
fn every_lasting_outage_is_listed_and_clears() {
    with_cluster(Some("5s"), |mut cluster, mut observer| {
        problems::check_outages(&mut cluster, &mut observer, duration_and_number().1);
    });
}

#[test]
fn routine_operations_list_only_the_stopped_seed() {
    with_cluster(Some("5s"), |mut cluster, mut observer| {
        problems::check_routine(&mut cluster, &mut observer);
    });
}

/// Runs a cluster under faults, and checks what it recorded.
fn run_trial(lease: Option<&'static str>) {
    let (seconds, number) = duration_and_number();
    with_cluster(lease, |cluster, observer| {
        let record = Nemesis::new(cluster, observer, number).run(Duration::from_secs(seconds));
        println!("{}", record.summary());
        record.check_safety().and_then(|()| record.check_coverage()).unwrap();
        record.check_exclusion().unwrap();
        assert_late_act_is_found(record);
    });
}

/// Shows that the trial can detect an overlap: it adds an act of the first leader after all others.
fn assert_late_act_is_found(mut record: Record) {
    let now = time_including_suspend();
    record.acts.push(Act { before: now, after: now, ..record.converged[0].clone() });
    assert!(record.check_exclusion().is_err(), "the check misses an act of a deposed leader");
}

/// Starts a cluster and its observer, and passes them to `run`. Keeps the logs if that fails.
fn with_cluster(lease: Option<&'static str>, run: impl FnOnce(Cluster<'_>, Observer) + Send) {
    assert!(may_make_namespaces(), "network namespaces require root");
    let mut lab = cluster::create_lab();
    let trial = || {
        // The operator's commands and the observer's threads inherit the namespace. No fault affects it.
        enter(&lab.network(cluster::OPERATOR_HOST).unwrap()).expect("entering a namespace requires root");
        let cluster = Cluster::start(&mut lab, lease);
        let observer = Observer::start(&cluster);
        run(cluster, observer);
    };
    if let Err(failure) = std::thread::scope(|scope| scope.spawn(trial).join()) {
        println!("the logs are in {}", lab.keep_files().display());
        std::panic::resume_unwind(failure);
    }
}
