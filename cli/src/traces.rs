//! Exports the evidence of a death to trace viewers.

use coterie_common::Timestamp;
use coterie_common::wire::message::{Evidence, Stages};
use serde_json::{Value, json};

use crate::evidence::DeathClock;

/// Returns a trace in the Chrome trace event format, which ui.perfetto.dev opens.
///
/// Each step has its own track: the suspicion, each vote and probe, the ballot, the log entry and each confirmation.
pub(crate) fn perfetto(evidence: &Evidence, confirmed: &[(String, Timestamp)]) -> Value {
    let Stages { reported, opened, carried: passed, proposed, .. } = evidence.stages;
    let clock = DeathClock::new(&evidence.stages);
    let dead = evidence.dead.address;
    let mut spans = Vec::new();
    if let Some(reporter) = evidence.reporter {
        let until = reported.map_or(0, |at| clock.reporter_micros(at));
        spans.push((reporter.to_string(), format!("suspects {dead}: {}", evidence.cause), 0, until));
        spans.extend(evidence.jurors.iter().map(|vote| {
            let found = if vote.dead { "dead" } else { "alive" };
            (vote.juror.address.to_string(), format!("votes {found}"), 0, clock.reporter_micros(vote.at))
        }));
    }
    let opened = clock.leader_micros(opened);
    let passed = clock.leader_micros(passed);
    spans.push(("ballot".to_owned(), evidence.ballot.to_string(), opened, passed));
    spans.extend(evidence.seeds.iter().map(|found| {
        (found.seed.clone(), format!("probe: {}", found.finding), opened, clock.leader_micros(found.at))
    }));
    let proposed = clock.leader_micros(proposed);
    spans.push(("log".to_owned(), format!("epoch {}", evidence.epoch), passed, proposed));
    for (node, at) in confirmed {
        let learned = clock.leader_micros(*at).max(proposed);
        spans.push((node.clone(), "learns of the death".to_owned(), proposed, learned));
    }
    let name = json!({ "name": format!("death of {dead}") });
    let mut events = vec![json!({ "name": "process_name", "ph": "M", "pid": 1, "args": name })];
    for (track, (track_name, description, from, to)) in (1..).zip(spans) {
        let name = json!({ "name": track_name });
        events.push(json!({ "name": "thread_name", "ph": "M", "pid": 1, "tid": track, "args": name }));
        events.push(json!({ "name": description, "ph": "X", "pid": 1, "tid": track, "ts": from, "dur": to.saturating_sub(from) }));
    }
    json!({ "traceEvents": events })
}

/// Returns a log for ShiViz's default parser. It has causal order but no timestamps.
///
/// Each event takes two lines: the host with its vector clock, then the description.
pub(crate) fn shiviz(evidence: &Evidence) -> Vec<String> {
    const LEADER: &str = "leader";
    let mut lines = Vec::new();
    let mut add_event = |host: &str, clock: Value, description: String| {
        lines.extend([format!("{host} {clock}"), description]);
    };
    let dead = evidence.dead.address;
    let mut vector_clock = serde_json::Map::new();
    if let Some(reporter) = evidence.reporter.map(|address| address.to_string()) {
        add_event(&reporter, json!({ &reporter: 1 }), format!("suspects {dead}: {}", evidence.cause));
        vector_clock.insert(reporter.clone(), 2.into());
        for vote in &evidence.jurors {
            let juror = vote.juror.address.to_string();
            let found = if vote.dead { "dead" } else { "alive" };
            if juror != reporter {
                add_event(&juror, json!({ &juror: 1, &reporter: 1 }), format!("votes {found} on {dead}"));
                vector_clock.insert(juror, 1.into());
            }
        }
        add_event(&reporter, vector_clock.clone().into(), format!("reports {dead}"));
    }
    vector_clock.insert(LEADER.to_owned(), 1.into());
    add_event(LEADER, vector_clock.clone().into(), format!("opens ballot {}", evidence.ballot));
    let ballot_clock = vector_clock.clone();
    for found in &evidence.seeds {
        let mut clock = ballot_clock.clone();
        clock.insert(found.seed.clone(), 1.into());
        add_event(&found.seed, clock.into(), format!("probes {dead}: {}", found.finding));
        vector_clock.insert(found.seed.clone(), 1.into());
    }
    vector_clock.insert(LEADER.to_owned(), 2.into());
    add_event(LEADER, vector_clock.into(), format!("commits epoch {}", evidence.epoch));
    lines
}
