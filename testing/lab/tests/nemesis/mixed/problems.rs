//! Checks the list of problems in both directions: it names each outage of more than 15 s, and no routine operation.

use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use super::cluster::{Cluster, Desired, Kind, MEMBER_HOSTS, SEED_HOSTS, members_of};
use super::convergence::{wait_for, wait_for_convergence, wait_within};
use super::faults::Harm;
use super::observer::{Observer, get_json};

/// The age from which an outage must be listed.
const LISTED_AFTER: Duration = Duration::from_secs(15);

/// After several outages in a row, the election counts as failing until a leader has lasted for up to 65 s.
const CLEAR_WITHIN: Duration = Duration::from_secs(70);

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The processes whose loss is an outage.
#[derive(Clone, Copy, Debug)]
enum Target {
    /// The members with an instance of `web`.
    Instances,
    /// The members that campaign in `jobs`.
    Candidates,
    TwoSeeds,
    AllSeeds,
}

const OUTAGES: [(Target, Harm); 12] = [
    (Target::Instances, Harm::Kill),
    (Target::Instances, Harm::Stop),
    (Target::Instances, Harm::Pause),
    (Target::Instances, Harm::Partition),
    (Target::Candidates, Harm::Kill),
    (Target::Candidates, Harm::Pause),
    (Target::Candidates, Harm::CutOutgoing),
    (Target::TwoSeeds, Harm::Stop),
    (Target::TwoSeeds, Harm::Pause),
    (Target::TwoSeeds, Harm::Partition),
    (Target::AllSeeds, Harm::Kill),
    (Target::AllSeeds, Harm::Partition),
];

/// Returns the outages and the warnings that the node at `at` lists.
fn problems(at: SocketAddr) -> Result<Vec<Value>, String> {
    let list = get_json(at, "/v1/problems")?;
    Ok(list["problems"].as_array().unwrap().iter().filter(|it| it["severity"] != "note").cloned().collect())
}

/// The outages hit the same members again and again, so the warning about that is true, and lasts for minutes.
fn wait_until_clear(cluster: &mut Cluster<'_>, observer: &mut Observer) {
    wait_for_convergence(cluster, observer);
    for seed in &cluster.seeds {
        wait_within(CLEAR_WITHIN, "an empty list", || {
            let listed = problems(cluster.http_address(*seed))?;
            listed
                .iter()
                .find(|it| it["kind"] != "member_restarting")
                .map_or(Ok(()), |it| Err(it.to_string()))
        });
    }
}

/// Returns the length of each outage of the seeds in the history, in seconds.
fn recorded_outages(cluster: &Cluster<'_>) -> Vec<u64> {
    let history = wait_for("the history", || {
        get_json(cluster.http_address(cluster.seeds[0]), "/v1/history?cluster=true")
    });
    history["events"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|it| Some(it["duration_ms"].as_u64()? / 1_000))
        .collect()
}

/// Causes each outage in random order, and checks the list after 15 s and after the repair.
pub(super) fn check_outages(cluster: &mut Cluster<'_>, observer: &mut Observer, number: u64) {
    let (mut rng, mut outages) = (StdRng::seed_from_u64(number), OUTAGES);
    outages.shuffle(&mut rng);
    wait_until_clear(cluster, observer);
    for (target, harm) in outages {
        cluster.seeds.shuffle(&mut rng);
        let with_python = |kind| [members_of(kind), members_of(Kind::Python)].concat();
        let (hosts, subject, names) = match target {
            Target::Instances => (with_python(Kind::Peer), "service", json!(["web"])),
            Target::Candidates => (with_python(Kind::Wrapper), "election", json!(["jobs"])),
            Target::TwoSeeds => (cluster.seeds[1..].to_vec(), "cluster", json!([])),
            Target::AllSeeds => (cluster.seeds.clone(), "cluster", json!([])),
        };
        let earlier = recorded_outages(cluster).len();
        hosts.iter().for_each(|host| harm.apply(cluster, *host));
        sleep_thread(LISTED_AFTER);
        let witness = if matches!((target, harm), (Target::AllSeeds, Harm::Kill)) {
            MEMBER_HOSTS.start
        } else {
            cluster.seeds[0]
        };
        let listed = problems(cluster.http_address(witness)).unwrap();
        let found = listed.iter().find(|it| it["subject"] == subject && it["names"] == names);
        println!(
            "{harm:?} of {target:?}: {}",
            found.unwrap_or_else(|| panic!("{harm:?} of {target:?}: {listed:#?}"))["summary"]
        );
        hosts.iter().for_each(|host| harm.undo(cluster, *host));
        cluster.lab.heal_all().unwrap();
        wait_until_clear(cluster, observer);
        if subject == "cluster" {
            // A seed takes 3 s to notice a silent one.
            let seconds = wait_for("the outage in the history", || {
                let new = recorded_outages(cluster).split_off(earlier);
                new.iter().copied().find(|it| *it >= 11).ok_or(format!("{new:?}"))
            });
            println!("    the history has {seconds} s");
        }
    }
}

/// Follows the manual's procedures while a thread reads the list through a peer.
pub(super) fn check_routine(cluster: &mut Cluster<'_>, observer: &mut Observer) {
    wait_until_clear(cluster, observer);
    let ((stop, stopped), at) = (mpsc::channel::<()>(), cluster.http_address(MEMBER_HOSTS.start));
    let sampler = std::thread::spawn(move || {
        let mut samples = Vec::new();
        while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            samples.push(problems(at).unwrap());
        }
        samples
    });
    for host in MEMBER_HOSTS.skip(1).chain(cluster.seeds.clone()) {
        cluster.stop(host);
        cluster.start_node(host);
        wait_until_clear(cluster, observer);
    }
    for is_draining in [true, false] {
        let desired = Desired { is_draining, ..cluster.desired[&MEMBER_HOSTS.start] };
        cluster.change_peer(MEMBER_HOSTS.start, desired);
        cluster.set_desired(MEMBER_HOSTS.start, desired);
        wait_until_clear(cluster, observer);
    }
    let [first, second, third] = cluster.seeds[..] else { panic!("the seeds are {:?}", cluster.seeds) };
    cluster.save_backup(first);
    cluster.add_seed(SEED_HOSTS.start, first);
    wait_until_clear(cluster, observer);
    cluster.remove_seed(second, first);
    wait_until_clear(cluster, observer);
    cluster.erase(third);
    cluster.replace_seed(third, first);
    wait_until_clear(cluster, observer);
    drop(stop);
    let samples = sampler.join().unwrap();
    println!(
        "{} samples, of which {} have a warning",
        samples.len(),
        samples.iter().filter(|it| !it.is_empty()).count()
    );
    assert!(samples.iter().any(|it| !it.is_empty()), "no sample has seen a stopped seed");
    for problem in samples.iter().flatten() {
        assert!(problem["subject"] == "seed" || problem["kind"] == "no_fault_tolerance", "{problem:#}");
    }
}
