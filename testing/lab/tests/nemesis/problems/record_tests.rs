//! Checks that each verdict fails on the records that it should, and only on those.

use super::record::{Problem, Record, Sample, Span, Stop, UNITS};

const END: usize = 1_000;

/// The severity, the kind and the names of a problem.
const BLOCKED: &str = "outage shards_blocked jobs";
const NO_TOLERANCE: &str = "warning no_fault_tolerance";

fn problem(text: &str) -> Problem {
    let mut words = text.split(' ').map(str::to_owned);
    Problem { severity: words.next().unwrap(), kind: words.next().unwrap(), names: words.collect() }
}

fn span(unit: &str, token: u64, start: usize, end: usize) -> Span {
    let (unit, host) = (unit.to_owned(), format!("worker-{token}"));
    Span { unit, host, token, start: start as f64, end: end as f64, is_productive: true }
}

fn healthy() -> Record {
    let samples = (0..END).map(|at| Sample { at: at as f64, problems: Vec::new() }).collect();
    Record {
        spans: UNITS.map(|it| span(it, 1, 0, END)).into(),
        samples,
        well_at: Some(0.0),
        ..Record::default()
    }
}

/// Returns a record in which `unit` has no work from `start` to `end`, and then another holder.
fn with_break(unit: &str, start: usize, end: usize) -> Record {
    let mut record = healthy();
    record.spans.iter_mut().find(|it| it.unit == unit).unwrap().end = start as f64;
    record.spans.push(span(unit, 2, end, END));
    record
}

fn lingering(text: &str, seconds: usize) -> Record {
    Record { final_samples: vec![Sample { at: seconds as f64, problems: vec![problem(text)] }], ..healthy() }
}

impl Record {
    fn listing(mut self, text: &str, times: impl IntoIterator<Item = usize>) -> Self {
        times.into_iter().for_each(|at| self.samples[at].problems.push(problem(text)));
        self
    }

    fn unproductive(mut self, start: usize, end: usize) -> Self {
        self.spans.push(Span { is_productive: false, ..span("jobs/2", 1, start, end) });
        self
    }

    /// Adds a stop from second 100 to 115.
    fn stopping(mut self, is_allowed: bool) -> Self {
        let (seed, reason) = ("seed-2".to_owned(), String::new());
        self.stops.push(Stop { seed, is_allowed, reason, start: 100.0, end: 115.0, has_commits: true });
        self
    }

    /// Asserts that the record has one miss for each of `parts`, which contains that text.
    #[track_caller]
    fn expect(&self, parts: &[&str]) {
        let misses = self.misses();
        let is_equal =
            misses.len() == parts.len() && misses.iter().zip(parts).all(|(it, part)| it.contains(part));
        assert!(is_equal, "{misses:?}");
    }
}

#[test]
fn store_fences_writes_and_joins_them_into_spans() {
    let mut record = Record::default();
    for (token, at) in [(1, 0.0), (1, 0.5), (1, 2.0), (2, 2.5), (1, 2.6)] {
        record.receive(Span { start: at, end: at, ..span("jobs/2", token, 0, 0) });
    }
    let spans: Vec<_> = record.spans.iter().map(|it| (it.token, it.start, it.end)).collect();
    assert_eq!(spans, [(1, 0.0, 0.5), (1, 2.0, 2.0), (2, 2.5, 2.5)]);
}

#[test]
fn loss_must_be_listed_steadily_after_30_seconds() {
    with_break("jobs/2", 10, 39).expect(&[]);
    for (unit, subject) in [("jobs/2", "jobs"), ("scheduler", "scheduler"), ("web", "web")] {
        with_break(unit, 10, 60).expect(&[&format!("{subject} had no work for 30 s, and 20 of 20")]);
    }
    let lost = || with_break("jobs/2", 10, 60);
    lost().listing(BLOCKED, 40..60).expect(&[]);
    lost().listing("outage no_quorum", 40..60).expect(&[]);
    lost().listing(BLOCKED, (40..60).step_by(2)).expect(&["10 of 20"]);
}

#[test]
fn outage_of_the_seeds_covers_every_loss() {
    let mut record = with_break("jobs/2", 10, 60).listing("outage no_quorum", 40..60);
    record.spans.iter_mut().find(|it| it.unit == "scheduler").unwrap().end = 10.0;
    record.spans.push(span("scheduler", 2, 60, END));
    record.expect(&[]);
    record.samples.iter_mut().for_each(|it| it.problems.clear());
    record.expect(&["scheduler had no work", "jobs had no work"]);
}

#[test]
fn note_other_subject_or_failing_holder_hides_no_loss() {
    let lost = || with_break("jobs/2", 10, 60);
    lost().listing("note drain jobs", 0..END).expect(&["jobs had no work"]);
    lost().listing("outage election_blocked scheduler", 0..END).expect(&["jobs had no work"]);
    lost().unproductive(10, 60).expect(&["jobs had no work"]);
}

#[test]
fn seed_that_is_called_spare_must_cost_nothing() {
    healthy().stopping(true).expect(&[]);
    // A forced move is a loss despite a quick successor.
    for end in [109, 120] {
        let record = with_break("jobs/2", 109, end).listing(NO_TOLERANCE, 0..100);
        record.stopping(true).expect(&["its stop ended jobs/2"]);
    }
    let mut record = healthy().listing(NO_TOLERANCE, 0..100).stopping(true);
    record.stops[0].has_commits = false;
    record.expect(&["its stop ended commits"]);
}

#[test]
fn needed_seed_must_be_listed_before_its_stop() {
    let refused = |times| with_break("jobs/2", 109, 120).listing(NO_TOLERANCE, times).stopping(false);
    refused(0..100).expect(&[]);
    refused(0..90).expect(&["seed-2 was not spare"]);
    refused(101..120).expect(&["seed-2 was not spare"]);
}

#[test]
fn stop_is_not_blamed_for_a_hand_over_an_earlier_loss_or_an_erratic_worker() {
    with_break("jobs/2", 109, 109).unproductive(109, 109).stopping(true).expect(&[]);
    with_break("jobs/2", 98, 120).stopping(true).expect(&[]);
    let erratic_hosts = vec!["worker-1".to_owned()];
    Record { erratic_hosts, ..with_break("jobs/2", 109, 120) }.stopping(true).expect(&[]);
}

#[test]
fn needless_caution_and_unawaited_warning_are_only_facts() {
    let record = lingering("warning joins_failing", 5).stopping(false);
    record.expect(&[]);
    assert_eq!(record.facts()[1..], ["needless caution: seed-2", "listed at the end: joins_failing"]);
}

#[test]
fn work_must_return_and_problems_must_end_in_time() {
    Record { well_at: None, ..healthy() }.expect(&["have not recovered"]);
    for (text, seconds) in [
        (BLOCKED, 130),
        (NO_TOLERANCE, 130),
        ("warning members_lost", 15),
        ("warning member_restarting", 600),
    ] {
        lingering(text, seconds).expect(&[]);
        lingering(text, seconds + 1).expect(&[&format!("{} remains {seconds} s", problem(text).kind)]);
    }
    lingering("note past_outage", 700).expect(&[]);
}

#[test]
fn control_allows_warnings_but_no_outage() {
    let record = Record { is_control: true, ..healthy() }.listing(NO_TOLERANCE, 0..10);
    record.expect(&[]);
    record.listing(BLOCKED, [5]).expect(&["routine work raised shards_blocked"]);
}

/// The records are of real trials, of a program whose list missed slow failures and missing grants.
#[test]
fn recorded_misses_are_found() {
    let load = |text| serde_json::from_str::<Record>(text).unwrap();
    load(include_str!("recorded/work-fails-slowly.json")).expect(&["jobs had no work"]);
    let misses = ["seed-1 was called", "seed-1 was not", "seed-3 was called", "seed-3 was not"];
    load(include_str!("recorded/firewall-one-seed.json")).expect(&misses);
}
