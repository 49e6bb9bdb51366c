//! Checks the list of problems against the work that really stops.
//!
//! Each trial starts the recommended set-up with three workers, an election, a shard group and a service. It injects its
//! faults, stops each seed in turn, and heals the faults. A trial without faults, the *control*, does routine work instead.
//!
//! - `cluster` runs the processes, `worker` is the application, and `faults` has the kinds of fault.
//! - `trial` runs the steps, and fills a `record` with the work and the samples of the list. `record` checks that.

mod cluster;
mod faults;
mod record;
mod record_tests;
mod trial;
mod worker;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use coterie_common::base::clock::{sleep_thread, time_including_suspend};
use coterie_lab::may_make_namespaces;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::duration_and_number;
use faults::Fault;

/// The default of `COTERIE_NEMESIS_TRIALS`.
const TRIALS: &str = "control,firewall-one-seed,worker-cut-outbound,all-work-fails-slowly+worker-kill:worker-3,\
                      any,any,any+any,any+any";

/// The number of trials that run at once. A trial mostly waits.
const JOBS: usize = 4;

const POLL_SECONDS: f64 = 0.5;

#[test]
fn list_shows_lost_work_and_spare_seeds() {
    assert!(may_make_namespaces(), "network namespaces require root");
    let text = std::env::var("COTERIE_NEMESIS_TRIALS").unwrap_or_else(|_| TRIALS.to_owned());
    let trials = faults::draw_trials(&text, &mut StdRng::seed_from_u64(duration_and_number().1)).unwrap();
    let (waiting, failed) = (Mutex::new((1..).zip(trials)), Mutex::new(Vec::new()));
    let next = || waiting.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..JOBS {
            scope.spawn(|| {
                while let Some((number, faults)) = next() {
                    if !passes(number, &faults) {
                        failed.lock().unwrap().push(faults::format(&faults));
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "COTERIE_NEMESIS_TRIALS={} repeats the failed trials", failed.join(","));
}

/// Runs one trial, and prints its line. Keeps its logs and its record if it fails.
fn passes(number: usize, faults: &[Fault]) -> bool {
    let (started, mut lab) = (now(), cluster::create_lab());
    let screens = std::env::var_os("COTERIE_NEMESIS_SCREENS");
    let screens = screens.map(|it| PathBuf::from(it).join(format!("incident-{number}")));
    let outcome = catch_unwind(AssertUnwindSafe(|| trial::run(&mut lab, faults, screens.as_deref())));
    let (result, mut text) = match &outcome {
        Ok(record) => {
            std::fs::write(lab.path().join("record.json"), serde_json::to_string(record).unwrap()).unwrap();
            let misses = record.misses();
            (if misses.is_empty() { "ok" } else { "MISS" }, [misses, record.facts()].concat())
        }
        Err(_) => ("ERROR", Vec::new()),
    };
    if result != "ok" {
        text.push(format!("the logs are in {}", lab.keep_files().display()));
    }
    println!(
        "{result:5} {number:2} {} ({:.0} s): {}",
        faults::format(faults),
        now() - started,
        text.join("; ")
    );
    result == "ok"
}

/// Returns the time in seconds, as a record has it.
fn now() -> f64 {
    time_including_suspend().as_secs_f64()
}

fn sleep(seconds: f64) {
    sleep_thread(Duration::from_secs_f64(seconds.max(0.0)));
}

/// Returns whether `condition` has held within `seconds`.
fn holds_within(seconds: f64, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = now() + seconds;
    while !condition() {
        if now() >= deadline {
            return false;
        }
        sleep(POLL_SECONDS);
    }
    true
}
