//! One trial. It measures the work at the workers' store and by requests to the service, and samples the list at the gateway.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::Scope;
use std::time::Duration;

use coterie_lab::Lab;
use serde_json::{Value, json};

use super::cluster::{
    Cluster, GATEWAY, HOSTS, LEASE_SECONDS, MEMBER_WORKER, Program, SEEDS, WORKERS, assert_success,
};
use super::faults::Fault;
use super::record::{
    GROUP, INTERRUPTION, LOSS, Problem, Record, SERVICE, STEADY, Sample, Span, Stop, UNITS, USUAL_END,
};
use super::{POLL_SECONDS, holds_within, now, sleep};
use crate::common::varied_text;
use crate::harness::StoreSocket;

/// The time limit for each stage of the start. Like the other times here, it is in seconds.
const START_MAX: f64 = 90.0;

/// Work goes on for up to a lease after a fault starts, and its loss is due [`LOSS`] later. A member that can still ping
/// the seeds first uses up its pause tolerance, which [`EXTENSION_MAX`] covers.
const FAULT: f64 = 45.0;

/// The fault lasts up to this much longer, until each loss has been due for [`DUE`].
const EXTENSION_MAX: f64 = 30.0;
const DUE: f64 = 10.0;

/// Every grant of a stopped seed expires, and the interruption that follows is long enough to count.
const STOP: f64 = LEASE_SECONDS as f64 + INTERRUPTION + 2.0;

/// The seeds have this first part of a stop to elect a leader. A commit must succeed in the rest.
const ELECTION_MAX: f64 = 7.0;

/// The longest wait for a stopped seed, and then for the work, to return.
const RETURN_MAX: f64 = 30.0;

/// A worker whose work has failed pauses for up to a minute, and TCP backs off for as long as a cut has lasted.
const RECOVERY_MAX: f64 = 150.0;

/// The trial ends after this many samples in a row without a problem to wait for.
const CLEAR_SAMPLES: usize = 5;
const SAMPLE_PAUSE: f64 = 1.0;

/// A client gives up on one instance and reaches another within [`INTERRUPTION`].
const SERVICE_TIMEOUT: f64 = 1.5;
const COMMIT_TIMEOUT: f64 = 3.0;

struct Trial<'a> {
    cluster: Cluster<'a>,
    record: Arc<Mutex<Record>>,
}

/// Runs a trial, and saves the operator's `screens` during its faults. Panics if it cannot be carried out.
pub(super) fn run(lab: &mut Lab, faults: &[Fault], screens: Option<&Path>) -> Record {
    let erratic_hosts = faults.iter().flat_map(Fault::erratic_hosts).collect();
    let record =
        Arc::new(Mutex::new(Record { erratic_hosts, is_control: faults.is_empty(), ..Record::default() }));
    let stored = Arc::clone(&record);
    let _store = StoreSocket::listen(lab.path(), move |bytes| {
        write(&mut stored.lock().unwrap(), serde_json::from_slice(bytes).unwrap());
    });
    let trial = &Trial { cluster: Cluster::new(lab), record };
    std::thread::scope(|scope| {
        let _supervisor = repeat(scope, POLL_SECONDS, || trial.cluster.supervise());
        let mut last_answering = None;
        let _client = repeat(scope, POLL_SECONDS, move || trial.use_service(&mut last_answering));
        trial.start();
        trial.record().started_at = now();
        let _sampler = repeat(scope, SAMPLE_PAUSE, || {
            let sample = trial.sample(&[GATEWAY]);
            trial.record().samples.push(sample);
        });
        let _timer = repeat(scope, 0.0, || trial.measure_stall());
        faults.iter().for_each(|it| it.set(&trial.cluster, true));
        // Every trial does this, so that the tags do not reveal the fault.
        trial.change_large_tags(1);
        if faults.is_empty() {
            trial.do_routine_work();
        } else {
            trial.watch_losses(screens);
        }
        trial.stop_each_seed();
        faults.iter().rev().for_each(|it| it.set(&trial.cluster, false));
        trial.watch_recovery();
    });
    trial.cluster.assert_no_panic();
    std::mem::take(&mut *trial.record())
}

/// Repeats `task` in a thread until the result is dropped.
fn repeat<'a>(scope: &'a Scope<'a, '_>, pause: f64, mut task: impl FnMut() + Send + 'a) -> mpsc::Sender<()> {
    let (handle, dropped) = mpsc::channel();
    scope.spawn(move || {
        while dropped.recv_timeout(Duration::from_secs_f64(pause)) == Err(RecvTimeoutError::Timeout) {
            task();
        }
    });
    handle
}

fn write(record: &mut Record, (unit, host, token, is_productive): (String, String, u64, bool)) {
    let at = now();
    record.receive(Span { unit, host, token, start: at, end: at, is_productive });
}

impl Trial<'_> {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }

    fn measure_stall(&self) {
        let due = now() + POLL_SECONDS;
        sleep(POLL_SECONDS);
        let (stall, mut record) = (now() - due, self.record());
        record.stall_seconds = record.stall_seconds.max(stall);
    }

    /// Returns the problems that the nodes of `hosts` list.
    fn sample(&self, hosts: &[usize]) -> Sample {
        let lists = hosts.iter().map(|host| self.cluster.get(*host, "/v1/problems")["problems"].take());
        let lists = lists.filter_map(|it| serde_json::from_value::<Option<Vec<Problem>>>(it).unwrap());
        Sample { problems: lists.flatten().collect(), at: now() }
    }

    fn instances(&self) -> Vec<SocketAddr> {
        let service = self.cluster.get(GATEWAY, &format!("/v1/services/{SERVICE}?available=true"));
        let instances = service["instances"].as_array().into_iter().flatten();
        instances.map(|it| it["address"].as_str().unwrap().parse().unwrap()).collect()
    }

    fn answers(&self, instance: SocketAddr) -> bool {
        self.cluster.request(GATEWAY, instance, "GET /", "", SERVICE_TIMEOUT).is_some()
    }

    /// Acts as a client. The catalog only supplies addresses: the service has work if a request succeeds.
    fn use_service(&self, last_answering: &mut Option<SocketAddr>) {
        let mut instances = self.instances();
        instances.sort_by_key(|it| Some(*it) != *last_answering);
        if let Some(instance) = instances.into_iter().find(|it| self.answers(*it)) {
            *last_answering = Some(instance);
            write(&mut self.record(), (SERVICE.to_owned(), HOSTS[GATEWAY].to_owned(), 0, true));
        }
    }

    /// Returns whether the seeds commit a change of the gateway's tags.
    fn commits(&self, tags: &Value) -> bool {
        self.cluster.call(GATEWAY, "PATCH /v1/tags", &tags.to_string(), COMMIT_TIMEOUT).is_some()
    }

    /// Sends a large change to every node. An idle cluster of this size has only small packets.
    fn change_large_tags(&self, round: usize) -> bool {
        self.commits(&(0..10).map(|it| (format!("digest{it}"), varied_text(10 * round + it, 100))).collect())
    }

    fn is_running(&self, unit: &str) -> bool {
        self.record().is_running(unit, now())
    }

    /// Returns whether all work runs, every worker has a part of it, and every node is ready.
    fn is_all_well(&self) -> bool {
        let is_recent = |span: &Span| span.is_productive && now() - span.end < 1.0;
        UNITS.iter().all(|unit| self.is_running(unit))
            && WORKERS
                .iter()
                .all(|host| self.record().spans.iter().any(|it| it.host == HOSTS[*host] && is_recent(it)))
            && (0..HOSTS.len()).all(|host| self.cluster.is_ready(host))
            && self.instances().into_iter().filter(|it| self.answers(*it)).count() == WORKERS.len()
    }

    fn start(&self) {
        let peers = [&WORKERS[..], &[GATEWAY]].concat();
        for (hosts, program) in
            [(&SEEDS[..], Program::Node), (&peers, Program::Node), (&WORKERS, Program::Worker)]
        {
            hosts.iter().for_each(|host| self.cluster.start(*host, program));
            let are_ready = || hosts.iter().all(|host| self.cluster.is_ready(*host));
            assert!(holds_within(START_MAX, are_ready), "not all of the hosts {hosts:?} become ready");
        }
        // A commit or a list that never works would look like the effect of a fault.
        let has_list = || self.cluster.get(GATEWAY, "/v1/problems")["problems"].is_array();
        let works = || self.is_all_well() && self.change_large_tags(0) && has_list();
        assert!(holds_within(START_MAX, works), "the cluster does not work without a fault");
    }

    fn do_routine_work(&self) {
        let settle = |action: &str, host: usize| {
            let is_well = holds_within(RECOVERY_MAX, || self.is_all_well());
            assert!(is_well, "the cluster has not recovered from {action} of {}", HOSTS[host]);
        };
        // A worker's program stops cleanly only if it is a member itself.
        let nodes = SEEDS.into_iter().chain(WORKERS).map(|host| (host, Program::Node));
        for (host, program) in nodes.chain([(MEMBER_WORKER, Program::Worker)]) {
            self.cluster.restart(host, program);
            sleep(if WORKERS.contains(&host) { INTERRUPTION } else { 0.0 });
            settle("a restart", host);
        }
        for host in WORKERS {
            let drain = format!("drain --host={}", self.cluster.address(host).ip());
            assert_success(&self.cluster.operate(&drain));
            sleep(INTERRUPTION);
            assert_success(&self.cluster.operate(&format!("{drain} --undo")));
            settle("a drain", host);
        }
    }

    fn watch_losses(&self, screens: Option<&Path>) {
        sleep(FAULT);
        screens.inspect(|it| self.save_screens(it));
        let is_undecided =
            |unit: &&str| (INTERRUPTION..LOSS + DUE).contains(&self.record().idle_time(unit, now()));
        holds_within(EXTENSION_MAX, || !UNITS.iter().any(is_undecided));
    }

    /// Saves what an operator can see, for a reviewer who does not know the faults.
    fn save_screens(&self, directory: &Path) {
        std::fs::create_dir_all(directory).unwrap();
        let save = |name: &str, text: &str| std::fs::write(directory.join(name), text).unwrap();
        let hosts =
            HOSTS.iter().enumerate().map(|(host, name)| format!("{} {name}\n", self.cluster.address(host)));
        save("hosts.txt", &hosts.collect::<String>());
        let lines =
            format!("doctor,status,members,elections,shards,shards {GROUP},services,explain --since 5m");
        // Commands wait for silent seeds. Run together, they show the same moment.
        std::thread::scope(|scope| {
            for line in lines.split(',') {
                scope.spawn(move || {
                    let output = self.cluster.operate(line);
                    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
                    let name = format!("{}.txt", line.replace(' ', "_"));
                    save(&name, &format!("$ coterie {line}\n{text}[{}]\n", output.status));
                });
            }
            save("problems.json", &format!("{:#}\n", self.cluster.get(GATEWAY, "/v1/problems")));
        });
    }

    /// Returns whether the cluster lets `seed` stop, and its reason.
    fn ask(&self, seed: usize) -> (bool, String) {
        let output = self.cluster.operate(&format!("seed-can-stop {}", self.cluster.address(seed)));
        assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    }

    /// Asks whether each running seed can stop, and then finds out by stopping it.
    fn stop_each_seed(&self) {
        let mut calm_since = self.record().started_at;
        for seed in SEEDS.into_iter().filter(|seed| self.cluster.is_running(*seed)) {
            let was_ready = self.cluster.is_ready(seed);
            let (mut is_allowed, mut reason) = self.ask(seed);
            if !is_allowed {
                // The previous stop may have changed which seeds are spare, and the list has `LOSS` to show that.
                let is_listed = || self.record().samples.last().is_some_and(Sample::lists_no_tolerance);
                holds_within(calm_since + LOSS - now(), is_listed);
                (is_allowed, reason) = self.ask(seed);
            }
            let running: Vec<_> = UNITS.into_iter().filter(|unit| self.is_running(unit)).collect();

            let start = now();
            self.cluster.stop(seed, Program::Node);
            let end = now() + STOP;
            sleep(ELECTION_MAX);
            let has_commits =
                holds_within(end - now(), || self.commits(&json!({"probe": now().to_string()})));
            sleep(end - now());
            let stop =
                Stop { seed: HOSTS[seed].to_owned(), is_allowed, reason, start, end: now(), has_commits };
            self.record().stops.push(stop);

            self.cluster.start(seed, Program::Node);
            // The fault may keep the seed or the work from returning. The next answer must then take that into account.
            holds_within(RETURN_MAX, || !was_ready || self.cluster.is_ready(seed));
            holds_within(RETURN_MAX, || running.iter().all(|unit| self.is_running(unit)));
            sleep(STEADY);
            calm_since = now();
        }
    }

    fn watch_recovery(&self) {
        self.record().healed_at = now();
        if !holds_within(RECOVERY_MAX, || self.is_all_well()) {
            return;
        }
        let (well_at, waits_long) = (now(), std::env::var_os("COTERIE_NEMESIS_WAIT_LONG").is_some());
        self.record().well_at = Some(well_at);
        let mut clear_samples = 0;
        while clear_samples < CLEAR_SAMPLES {
            let sample = self.sample(&[&[GATEWAY], &SEEDS[..]].concat());
            let is_awaited = |limit: f64| (waits_long || limit <= USUAL_END) && sample.at - well_at <= limit;
            clear_samples =
                if sample.alarms().any(|it| is_awaited(it.ends_within())) { 0 } else { clear_samples + 1 };
            self.record().final_samples.push(sample);
            sleep(SAMPLE_PAUSE);
        }
    }
}
