//! Formats the evidence of a death as a text timeline.

use coterie_common::net::observer::Circumstances;
use coterie_common::wire::message::{Cause, Evidence, Stages};
use coterie_common::{Finding, Timestamp};

/// Converts the timestamps of a death to microseconds since its first step.
///
/// The reporter is the peer that reported the death. Its clock and the leader's may differ, so they are never compared.
/// The ballot, in which the seeds vote on the removal, counts as opened at the moment of the report.
pub(crate) struct DeathClock {
    began: Timestamp,
    /// The time from the suspicion to the report, in microseconds.
    jury_micros: u64,
    opened: Timestamp,
}

impl DeathClock {
    /// Creates the clock for a death with these stages.
    pub(crate) fn new(stages: &Stages) -> Self {
        let began = stages.suspected.or(stages.reported).unwrap_or_default();
        let jury_micros = stages.reported.map_or(0, |reported| micros_between(began, reported));
        DeathClock { began, jury_micros, opened: stages.opened }
    }

    /// Converts a timestamp of the reporter. The result is capped at the time of the report.
    pub(crate) fn reporter_micros(&self, at: Timestamp) -> u64 {
        micros_between(self.began, at).min(self.jury_micros)
    }

    /// Converts a timestamp of the leader. A time before the ballot counts as the opening of the ballot.
    pub(crate) fn leader_micros(&self, at: Timestamp) -> u64 {
        self.jury_micros + micros_between(self.opened, at)
    }
}

fn micros_between(from: Timestamp, to: Timestamp) -> u64 {
    to.as_micros().saturating_sub(from.as_micros())
}

fn describe_cause(cause: Cause) -> &'static str {
    match cause {
        Cause::ConnectionLost => "its connection broke",
        Cause::PingsMissed => "it stopped answering",
        Cause::ConnectRefused => "its port refuses connections",
        Cause::Asked => "a member asked for a probe",
        Cause::Absent => "it has no session with any seed",
        Cause::Deaf => "it sends data, but answers no ping",
        Cause::Complaint => "an application reported it",
        Cause::Lapsing => "it stopped renewing its lease",
    }
}

fn describe_finding(finding: Finding) -> &'static str {
    match finding {
        Finding::Alive => "alive",
        Finding::Refused => "refused",
        Finding::OtherLife(_) => "another process answers",
        Finding::Silent => "no answer",
        Finding::CannotProbe => "cannot probe",
    }
}

/// Returns a title and one line per step of the detection, in milliseconds since the first step.
///
/// `confirmed` gives the time at which each node learned of the death.
pub(crate) fn timeline(evidence: &Evidence, confirmed: &[(String, Timestamp)]) -> Vec<String> {
    let Stages { suspected, reported, opened, carried: passed, proposed } = evidence.stages;
    let clock = DeathClock::new(&evidence.stages);
    let dead_votes = evidence.jurors.iter().filter(|vote| vote.dead).count();
    let mut steps = Vec::new();
    if let Some(reporter) = evidence.reporter {
        let jury = evidence.jurors.len();
        steps.extend(
            suspected.map(|_| (0, format!("{reporter} suspects it: {}", describe_cause(evidence.cause)))),
        );
        steps.extend(evidence.jurors.iter().map(|vote| {
            let found = if vote.dead { "dead" } else { "alive" };
            (clock.reporter_micros(vote.at), format!("juror {} votes {found}", vote.juror.address))
        }));
        let report =
            format!("{reporter} reports it: {dead_votes} of the {jury} jurors that had answered voted dead");
        steps.extend(reported.map(|at| (clock.reporter_micros(at), report)));
    }
    let cause = if evidence.reporter.is_none() {
        format!(": {}", describe_cause(evidence.cause))
    } else {
        String::new()
    };
    let mut add_leader_step = |at: Timestamp, text: String| steps.push((clock.leader_micros(at), text));
    add_leader_step(opened, format!("the leader opens ballot {}{cause}", evidence.ballot));
    for probe in &evidence.seeds {
        add_leader_step(
            probe.at,
            format!("seed {} probes it: {}", probe.seed, describe_finding(probe.finding)),
        );
    }
    add_leader_step(passed, format!("the ballot passes with the votes of {} seeds", evidence.seeds.len()));
    add_leader_step(proposed, format!("the leader proposes the removal as epoch {}", evidence.epoch));
    for (node, at) in confirmed {
        add_leader_step((*at).max(proposed), format!("{node} learns of the death"));
    }
    steps.sort_by_key(|(at, _)| *at);
    let line = |(at, description): (u64, String)| format!("{:>12.3} ms  {description}", at as f64 / 1e3);
    let members = match dead_votes {
        0 => String::new(),
        1 => "1 member and ".to_owned(),
        several => format!("{several} members and "),
    };
    let last = steps.last().map_or(0, |(at, _)| *at) as f64 / 1e3;
    let known = match confirmed.len() {
        0 => String::new(),
        nodes => format!(", known to {nodes} nodes after {last:.1} ms"),
    };
    let dead = evidence.dead.address;
    let took = clock.leader_micros(proposed) as f64 / 1e3;
    let title = format!(
        "death of {dead}, detected by {members}{} seeds in {took:.1} ms{known}:",
        evidence.seeds.len()
    );
    [title].into_iter().chain(steps.into_iter().map(line)).collect()
}

/// Returns the lines that follow the timeline: the member's pause tolerance, the proof of its exit, and the advice
/// for a death without a report.
pub(crate) fn remarks(
    evidence: &Evidence,
    Circumstances { pause_tolerance, witness }: Circumstances,
) -> Vec<String> {
    let is_silent =
        evidence.seeds.iter().all(|seed| seed.finding == Finding::Silent) && !evidence.cause.is_break();
    let tolerance = pause_tolerance.map(|time| {
        let effect = if is_silent { "" } else { ", which covers only silence, and not a crash" };
        format!("it had a pause tolerance of {time:?}{effect}")
    });
    let proof =
        witness.map(|it| format!("its exit was proved by {it}, so the seeds did not wait for its lease"));
    let unreported = (evidence.reporter.is_none() && proof.is_none()).then(|| {
        format!("no neighbour reported it; if it was still running, check for a firewall between the seeds and {}", evidence.dead.address)
    });
    tolerance.into_iter().chain(proof).chain(unreported).collect()
}

#[cfg(test)]
mod tests {
    use coterie_common::wire::message::{BallotId, Cause, JurorVote, SeedFinding};
    use coterie_common::{Epoch, Finding, HostEvidence, Incarnation, MemberId};

    use super::*;

    /// The reporter's clock is an hour behind the leader's. That hour must not appear in the timeline.
    #[test]
    fn timeline_ignores_clock_skew_between_hosts() {
        let micros = Timestamp::from_micros;
        let hour = 3_600_000_000;
        let member = |port: u16| MemberId {
            address: format!("10.0.0.9:{port}").parse().unwrap(),
            incarnation: Incarnation(7),
        };
        let seed = |seed: &str, at| {
            let finding = Finding::Refused;
            let host = HostEvidence::Unknown;
            SeedFinding { seed: seed.to_owned(), finding, host, at: micros(hour + at) }
        };
        let evidence = Evidence {
            dead: member(6003),
            epoch: Epoch(12),
            cause: Cause::PingsMissed,
            reporter: Some("10.0.0.8:6001".parse().unwrap()),
            jurors: vec![JurorVote { juror: member(6004), dead: true, at: micros(11_000) }],
            ballot: BallotId { term: 2, number: 5 },
            // `s1` probed before the ballot opened.
            seeds: vec![seed("s1", 12_500), seed("s2", 14_200)],
            stages: Stages {
                suspected: Some(micros(10_000)),
                reported: Some(micros(11_500)),
                opened: micros(hour + 14_000),
                carried: micros(hour + 14_250),
                proposed: micros(hour + 14_250),
            },
        };
        let expected = [
            "death of 10.0.0.9:6003, detected by 1 member and 2 seeds in 1.8 ms, known to 2 nodes after 2.8 ms:",
            "       0.000 ms  10.0.0.8:6001 suspects it: it stopped answering",
            "       1.000 ms  juror 10.0.0.9:6004 votes dead",
            "       1.500 ms  10.0.0.8:6001 reports it: 1 of the 1 jurors that had answered voted dead",
            "       1.500 ms  the leader opens ballot 2.5",
            "       1.500 ms  seed s1 probes it: refused",
            "       1.700 ms  seed s2 probes it: refused",
            "       1.750 ms  the ballot passes with the votes of 2 seeds",
            "       1.750 ms  the leader proposes the removal as epoch 12",
            "       2.500 ms  s1 learns of the death",
            "       2.750 ms  10.0.0.8:6001 learns of the death",
        ];
        let confirmations =
            [("s1".to_owned(), micros(hour + 15_000)), ("10.0.0.8:6001".to_owned(), micros(hour + 15_250))];
        assert_eq!(timeline(&evidence, &confirmations), expected);
    }
}
