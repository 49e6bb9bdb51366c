//! The availability of services, elections and shard groups. These rules decide what an outage is.

use std::collections::BTreeMap;

use super::group_state::GroupState;
use super::kinds::{
    CANDIDATE_FAILING, ELECTION_BLOCKED, Kind, MEMBER_UNREACHABLE, SERVICE_UNAVAILABLE, SHARDS_BLOCKED,
};
use crate::health::wording::{UNCONFIRMED, describe_unreachable, name_unreachable};
use crate::state::shard_group::GroupSummary;
use crate::wire::message::{Failures, Outages};
use crate::wire::message::{Problem, Severity, Verdicts};
use crate::{Address, Availability, Catalog, Leaders};

/// The maximum number of services, of elections and of shard groups in the text of `status` and `doctor`.
const LISTED_MAX: usize = 20;

/// The services, the elections and the shard groups of a cluster. Each list has its outages first.
#[derive(Debug)]
pub struct Workload {
    /// The numbers of available and of all instances, by service.
    services: BTreeMap<String, (usize, usize)>,
    /// The members that the seeds cannot reach, and whose removal waits for a lease or pause tolerance.
    pub unreachable: Vec<Address>,
    /// The elections whose last candidate has failed.
    pub stopped_elections: Vec<String>,
    /// The elections that have a candidate.
    pub elections: Vec<ElectionState>,
    /// The shard groups.
    pub groups: Vec<GroupState>,
    /// Whether the seed that served the leaders and the groups is in sync with a quorum.
    pub is_confirmed: bool,
}

/// The state of one election that has a candidate.
#[derive(Debug)]
pub struct ElectionState {
    /// The name.
    pub election: String,
    /// The first candidate.
    pub leader: Address,
    /// False if the leader is unreachable, or has no lease.
    pub is_active: bool,
    /// Whether the leaders keep failing. Only a seed's list of problems shows that.
    pub is_failing: bool,
    /// Whether the seeds have marked that candidate.
    pub is_unreachable: bool,
}

/// One line about a service, an election, a shard group or the unreachable members.
#[derive(Debug)]
pub struct Line {
    /// Whether work is not being done.
    pub is_outage: bool,
    /// Whether the line is about unreachable members or failing candidates, whose work others may have taken over.
    pub is_warning: bool,
    /// Whether the line is about leaders or owners that no quorum confirms.
    pub is_unconfirmed: bool,
    /// The subject and its state.
    pub text: String,
    /// The type and the name of the service, election or group that the line describes.
    subject: Option<(&'static str, String)>,
    problem: Option<Problem>,
}

impl Line {
    fn new(text: String, problem: Option<Problem>) -> Self {
        let [is_outage, is_warning] = [Severity::Outage, Severity::Warning]
            .map(|severity| problem.as_ref().is_some_and(|it| it.severity == severity));
        Line {
            is_outage,
            is_warning,
            is_unconfirmed: false,
            subject: None,
            problem: problem.map(|it| it.with_detail(&text)),
            text,
        }
    }

    /// Marks the line as that of `name`, which problems of `kind` can affect.
    fn about(self, kind: &Kind, name: &str) -> Self {
        Line { subject: Some((kind.subject, name.to_owned())), ..self }
    }

    /// Returns whether `problem` describes the same thing as this line.
    pub fn is_covered_by(&self, problem: &Problem) -> bool {
        match &self.subject {
            Some((subject, name)) => problem.subject == *subject && problem.key == *name,
            None => self.problem.as_ref().is_some_and(|own| own.kind == problem.kind),
        }
    }
}

impl Workload {
    /// Combines one seed's catalog, leaders, groups and failures with the `reports` of the seeds that answered. A leader
    /// counts as active if it is not unreachable, and a majority of those seeds has granted it a lease.
    pub fn new(
        catalog: &Catalog,
        leaders: &Leaders,
        groups: Vec<GroupSummary>,
        failures: &Failures,
        reports: &[Outages],
        is_confirmed: bool,
    ) -> Self {
        let mut groups: Vec<GroupState> =
            groups.into_iter().map(|it| GroupState::new(it, failures)).collect();
        groups.sort_by_key(|group| (group.outage().is_none(), !group.has_failing_candidate()));
        let states = leaders.elections.iter().map(|(election, leader)| {
            let denials = reports.iter().filter(|it| it.leaders_without_grant.contains(election)).count();
            let is_unreachable = failures.unreachable.contains(&leader.member);
            let is_active = !is_unreachable && (denials == 0 || 2 * denials < reports.len());
            ElectionState {
                election: election.clone(),
                leader: leader.member.address,
                is_active,
                is_failing: false,
                is_unreachable,
            }
        });
        let mut elections: Vec<ElectionState> = states.collect();
        elections.sort_by_key(|state| state.is_active);
        let lost: Vec<String> = reports.iter().flat_map(|it| it.lost_services.clone()).collect();
        // The failures are read after the leaders, so a leader may have failed in between.
        let stopped = failures.stopped_elections.iter().filter(|name| !leaders.elections.contains_key(*name));
        Workload {
            services: catalog
                .availability(&lost)
                .iter()
                .map(|it| (it.service.to_owned(), (it.available, it.total)))
                .collect(),
            unreachable: failures.unreachable.iter().map(|member| member.address).collect(),
            stopped_elections: stopped.cloned().collect(),
            elections,
            groups,
            is_confirmed,
        }
    }

    /// Replaces the catalog's counts, for a caller that has no catalog.
    #[must_use]
    pub fn with_services(mut self, counts: impl Iterator<Item = (String, (usize, usize))>) -> Self {
        self.services.extend(counts);
        self
    }

    /// Adds what a seed has concluded from the grants of all seeds and from the history.
    #[must_use]
    pub fn with_verdicts(mut self, verdicts: &Verdicts) -> Self {
        for state in &mut self.elections {
            state.is_failing = verdicts.failing_elections.contains(&state.election);
        }
        for group in &mut self.groups {
            group.idle = verdicts.idle_shards.get(&group.summary.name).cloned().unwrap_or_default();
        }
        self.elections.sort_by_key(|state| state.is_active && !state.is_failing);
        self.groups.sort_by_key(|group| group.outage().is_none());
        self
    }

    /// Returns the services, with the outages first.
    pub fn services(&self) -> Vec<Availability<'_>> {
        let mut all: Vec<_> = self
            .services
            .iter()
            .map(|(service, &(available, total))| Availability { service, available, total })
            .collect();
        all.sort_by_key(|it| (it.total > 0, it.available > 0, it.available == it.total));
        all
    }

    /// Describes the unreachable members, the services, the elections and the groups. `grantors` names the seeds whose
    /// grants a leader lacks.
    pub fn describe(&self, grantors: &str) -> Vec<Line> {
        let mut lines = Vec::from_iter(self.unreachable_line());
        lines.extend(limited(self.service_lines().collect(), "services", "services"));
        lines.extend(limited(self.election_lines(grantors).collect(), "elections", "elections"));
        lines.extend(limited(self.group_lines().collect(), "shard groups", "shards"));
        lines
    }

    /// Returns the problem of each line that has one.
    pub fn problems(&self) -> impl Iterator<Item = Problem> {
        let work = self
            .service_lines()
            .chain(self.election_lines("a majority of the seeds"))
            .chain(self.group_lines());
        work.chain(self.unreachable_line()).filter_map(|line| line.problem)
    }

    fn unreachable_line(&self) -> Option<Line> {
        let text = describe_unreachable(&self.unreachable)?;
        let summary = name_unreachable(&self.unreachable);
        let problem = Problem::new(&MEMBER_UNREACHABLE, "", summary).affecting(&self.unreachable);
        Some(Line::new(text, Some(problem)))
    }

    fn service_lines(&self) -> impl Iterator<Item = Line> {
        self.services().into_iter().map(|Availability { service, available, total }| {
            let text = match total {
                0 => format!("service {service}: its last instance has died"),
                _ => format!("service {service}: {available} of {total} instances available"),
            };
            let problem = || {
                Problem::new(
                    &SERVICE_UNAVAILABLE,
                    service,
                    format!("service {service} has no available instance"),
                )
            };
            Line::new(text, (available == 0).then(problem)).about(&SERVICE_UNAVAILABLE, service)
        })
    }

    fn election_lines(&self, grantors: &str) -> impl Iterator<Item = Line> {
        let line = |name: &str, state: String, outage: Option<&str>| {
            let problem =
                outage.map(|it| Problem::new(&ELECTION_BLOCKED, name, format!("election {name} has {it}")));
            Line::new(format!("election {name}: {state}"), problem).about(&ELECTION_BLOCKED, name)
        };
        let stopped = self.stopped_elections.iter();
        let stopped = stopped.map(move |name| {
            line(name, "stopped, because its last candidate has failed".to_owned(), Some("stopped"))
        });
        stopped.chain(self.elections.iter().map(
            move |ElectionState { election, leader, is_active, is_failing, is_unreachable }| {
                let (state, outage) = if !self.is_confirmed {
                    (format!("{leader} is {UNCONFIRMED}"), None)
                } else if *is_active && *is_failing {
                    (
                        format!("{leader} leads, but the work keeps failing"),
                        Some("a leader that keeps failing"),
                    )
                } else if *is_active {
                    (format!("{leader} leads"), None)
                } else if *is_unreachable {
                    (format!("{leader} is first, but is unreachable"), Some("an unreachable leader"))
                } else {
                    (format!("{leader} is first, but has no lease from {grantors}"), Some("no acting leader"))
                };
                Line { is_unconfirmed: !self.is_confirmed, ..line(election, state, outage) }
            },
        ))
    }

    fn group_lines(&self) -> impl Iterator<Item = Line> {
        self.groups.iter().map(|group| {
            let name = &group.summary.name;
            let failing =
                group.has_failing_candidate().then_some((&CANDIDATE_FAILING, "a failing candidate"));
            let found = group.outage().map(|outage| (&SHARDS_BLOCKED, outage)).or(failing);
            let problem =
                found.map(|(kind, what)| Problem::new(kind, name, format!("shard group {name} has {what}")));
            let text = format!("shard group {name}: {}", group.describe(self.is_confirmed));
            Line {
                is_unconfirmed: !self.is_confirmed,
                ..Line::new(text, problem).about(&SHARDS_BLOCKED, name)
            }
        })
    }
}

/// Replaces the lines beyond the limit with their count. `command` lists them all.
fn limited(mut lines: Vec<Line>, kind: &str, command: &str) -> Vec<Line> {
    let rest = lines.split_off(lines.len().min(LISTED_MAX));
    if !rest.is_empty() {
        let outages = rest.iter().filter(|line| line.is_outage).count();
        let is_unconfirmed = rest.iter().any(|line| line.is_unconfirmed);
        let state = if is_unconfirmed { UNCONFIRMED.to_owned() } else { format!("{outages} in an outage") };
        let text = format!("{} more {kind}, {state}; see `coterie {command}`", rest.len());
        let is_warning = rest.iter().any(|line| line.is_warning);
        lines.push(Line {
            is_outage: outages > 0,
            is_warning,
            is_unconfirmed,
            text,
            subject: None,
            problem: None,
        });
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::state::shard_group::{CandidateId, CandidateSummary};
    use crate::{Advertisement, Campaign, Epoch, Incarnation, MemberId, Service};

    use super::*;

    fn member() -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) }
    }

    #[test]
    fn leader_is_active_only_with_the_grants_of_a_majority() {
        let campaign = Campaign { member: member(), number: 1, token: 2 };
        let leaders = Leaders::new(Epoch(2), [("jobs".to_owned(), campaign)].into());
        for (denials, seeds, expected) in [(0, 0, true), (1, 3, true), (1, 2, false), (2, 3, false)] {
            let mut reports = vec![Outages::default(); seeds];
            reports[..denials].iter_mut().for_each(|it| it.leaders_without_grant.push("jobs".to_owned()));
            let workload = Workload::new(
                &Catalog::default(),
                &leaders,
                Vec::new(),
                &Failures::default(),
                &reports,
                true,
            );
            assert_eq!(workload.elections[0].is_active, expected, "{denials} of {seeds}");
        }
    }

    #[test]
    fn stopped_elections_and_unreachable_leaders_are_outages() {
        let campaign = Campaign { member: member(), number: 1, token: 2 };
        let leaders = Leaders::new(Epoch(2), [("jobs".to_owned(), campaign)].into());
        let describe = |unreachable, is_confirmed| {
            let stopped_elections = ["jobs", "mail"].map(str::to_owned).into();
            let failures =
                Failures { unreachable: vec![unreachable], stopped_elections, shard_groups: Vec::new() };
            let work = Workload::new(&Catalog::default(), &leaders, Vec::new(), &failures, &[], is_confirmed);
            Vec::from_iter(work.describe("").into_iter().map(|it| (it.is_outage, it.is_warning, it.text)))
        };
        let expected = |is_outage, text: &str| {
            let member =
                "member 10.0.0.1:1 is unreachable; its removal waits for its lease or pause tolerance";
            let stopped = "election mail: stopped, because its last candidate has failed";
            [(false, true, member), (true, false, stopped), (is_outage, false, text)]
                .map(|it| (it.0, it.1, it.2.to_owned()))
        };
        assert_eq!(
            describe(member(), true),
            expected(true, "election jobs: 10.0.0.1:1 is first, but is unreachable")
        );
        assert_eq!(
            describe(member(), false),
            expected(false, "election jobs: 10.0.0.1:1 is unconfirmed without a quorum")
        );
        let other = MemberId { incarnation: Incarnation(7), ..member() };
        assert_eq!(describe(other, true), expected(false, "election jobs: 10.0.0.1:1 leads"));
    }

    #[test]
    fn work_without_a_quorum_is_neither_running_nor_stopped() {
        let campaign = |index| (format!("e{index}"), Campaign { member: member(), number: 1, token: 2 });
        let leaders = Leaders::new(Epoch(2), (0..LISTED_MAX + 2).map(campaign).collect());
        let groups = [0, 3, 4].map(|unowned| GroupSummary {
            programs: [].into(),
            name: format!("g{unowned}"),
            epoch: Epoch(9),
            shards: 4,
            unowned,
            candidates: Vec::new(),
        });
        let report = Outages { leaders_without_grant: vec!["e0".to_owned()], lost_services: Vec::new() };
        let lines = Workload::new(
            &Catalog::default(),
            &leaders,
            groups.into(),
            &Failures::default(),
            &[report],
            false,
        )
        .describe("");
        assert!(lines.iter().all(|line| line.is_unconfirmed));
        let shown = lines[..2].iter().chain(&lines[LISTED_MAX..]);
        assert_eq!(
            Vec::from_iter(shown.map(|line| (line.is_outage, line.text.as_str()))),
            [
                (false, "election e0: 10.0.0.1:1 is unconfirmed without a quorum"),
                (false, "election e1: 10.0.0.1:1 is unconfirmed without a quorum"),
                (false, "2 more elections, unconfirmed without a quorum; see `coterie elections`"),
                (true, "shard group g3: no owner for 3 of 4 shards; owners are unconfirmed without a quorum"),
                (true, "shard group g4: no owner for 4 of 4 shards"),
                (false, "shard group g0: owners are unconfirmed without a quorum"),
            ]
        );
    }

    #[test]
    fn unowned_shards_and_hanging_releases_are_outages() {
        let group = |name: &str, unowned, seconds| {
            let candidate = CandidateSummary {
                id: CandidateId { member: member(), number: 1 },
                owned: 4 - unowned,
                releasing: 1,
                releasing_for: Duration::from_secs(seconds),
                is_withdrawing: false,
            };
            GroupSummary {
                programs: [].into(),
                name: name.to_owned(),
                epoch: Epoch(9),
                shards: 4,
                unowned,
                candidates: vec![candidate],
            }
        };
        let groups = vec![group("a", 0, 29), group("b", 0, 30), group("c", 3, 0), group("d", 3, 31)];
        let lines =
            Workload::new(&Catalog::default(), &Leaders::default(), groups, &Failures::default(), &[], true)
                .describe("");
        assert_eq!(
            Vec::from_iter(lines.iter().map(|line| (line.is_outage, line.text.as_str()))),
            [
                (true, "shard group b: a release by 10.0.0.1:1 has hung for 30 s"),
                (true, "shard group c: no owner for 3 of 4 shards"),
                (
                    true,
                    "shard group d: no owner for 3 of 4 shards, and a release by 10.0.0.1:1 has hung for 31 s"
                ),
                (false, "shard group a: 4 shards on 1 candidate, 1 moving"),
            ]
        );
    }

    #[test]
    fn outage_is_listed_before_the_limit_applies() {
        let services = (10..35).map(|port| (format!("s{port}"), Service { port, is_healthy: port != 34 }));
        let mut catalog = Catalog::default();
        catalog.set(member(), Some(Advertisement { services: services.collect(), is_draining: false }));
        let lines = Workload::new(&catalog, &Leaders::default(), Vec::new(), &Failures::default(), &[], true)
            .describe("");
        assert_eq!(lines[0].text, "service s34: 0 of 1 instances available");
        assert_eq!(lines[LISTED_MAX].text, "5 more services, 0 in an outage; see `coterie services`");
        assert_eq!(lines.iter().filter(|line| line.is_outage).count(), 1);
    }
}
