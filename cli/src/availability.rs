//! The availability of services, elections and shard groups, as `coterie status`, `top` and `doctor` show it.

use std::collections::BTreeSet;

use coterie_common::message::{Failures, Outages, SeedStatus};
use coterie_common::shard_group::GroupSummary;
use coterie_common::{Address, Availability, Catalog, Leaders};

use crate::group_state::GroupState;
use crate::seed_client::staleness_warning;
use crate::wording::{UNCONFIRMED, describe_unreachable};

/// The maximum number of services, of elections and of shard groups in the text of `status` and `doctor`.
const LISTED_MAX: usize = 20;

/// The services, the elections and the shard groups of a cluster. Each list has its outages first.
pub(crate) struct Workload {
    catalog: Catalog,
    lost_services: Vec<String>,
    /// The members that the seeds cannot reach, and whose removal waits for a lease or pause tolerance.
    pub(crate) unreachable: Vec<Address>,
    /// The elections whose last candidate has failed.
    pub(crate) stopped_elections: Vec<String>,
    pub(crate) elections: Vec<ElectionState>,
    pub(crate) groups: Vec<GroupState>,
    /// Whether the seed that served the leaders and the groups is in sync with a quorum.
    pub(crate) is_confirmed: bool,
}

/// The state of one election that has a candidate.
pub(crate) struct ElectionState {
    pub(crate) election: String,
    pub(crate) leader: Address,
    /// False if the leader is unreachable, or needs a lease and has none.
    pub(crate) is_active: bool,
    pub(crate) is_unreachable: bool,
}

/// One line about a service, an election, a shard group or the unreachable members.
pub(crate) struct Line {
    pub(crate) is_outage: bool,
    /// Whether the line is about unreachable members or failing candidates, whose work others may have taken over.
    pub(crate) is_warning: bool,
    /// Whether the line is about leaders or owners that no quorum confirms.
    pub(crate) is_unconfirmed: bool,
    pub(crate) text: String,
}

impl Line {
    fn new(is_outage: bool, text: String) -> Self {
        Line { is_outage, is_warning: false, is_unconfirmed: false, text }
    }
}

impl Workload {
    /// Combines one seed's catalog, leaders, groups and failures with the `reports` of the seeds that answered. A leader
    /// counts as active if it is not unreachable, and a majority of those seeds has granted it a lease.
    pub(crate) fn new(
        catalog: Catalog,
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
                is_unreachable,
            }
        });
        let mut elections: Vec<ElectionState> = states.collect();
        elections.sort_by_key(|state| state.is_active);
        let lost: BTreeSet<&String> = reports.iter().flat_map(|it| &it.lost_services).collect();
        // The failures are read after the leaders, so a leader may have failed in between.
        let stopped = failures.stopped_elections.iter().filter(|name| !leaders.elections.contains_key(*name));
        Workload {
            catalog,
            lost_services: lost.into_iter().cloned().collect(),
            unreachable: failures.unreachable.iter().map(|member| member.address).collect(),
            stopped_elections: stopped.cloned().collect(),
            elections,
            groups,
            is_confirmed,
        }
    }

    pub(crate) fn services(&self) -> Vec<Availability<'_>> {
        self.catalog.availability(&self.lost_services)
    }

    /// Describes the unreachable members, the services, the elections and the groups. `grantors` names the seeds whose
    /// grants a leader lacks.
    pub(crate) fn describe(&self, grantors: &str) -> Vec<Line> {
        let unreachable = describe_unreachable(&self.unreachable)
            .map(|text| Line { is_warning: true, ..Line::new(false, text) });
        let services = self.services().into_iter().map(|Availability { service, available, total }| {
            let text = match total {
                0 => format!("service {service}: its last instance has died"),
                _ => format!("service {service}: {available} of {total} instances available"),
            };
            Line::new(available == 0, text)
        });
        let stopped = self.stopped_elections.iter().map(|election| {
            Line::new(true, format!("election {election}: stopped, because its last candidate has failed"))
        });
        let elections =
            self.elections.iter().map(|ElectionState { election, leader, is_active, is_unreachable }| {
                let text = if !self.is_confirmed {
                    format!("election {election}: {leader} is {UNCONFIRMED}")
                } else if *is_active {
                    format!("election {election}: {leader} leads")
                } else if *is_unreachable {
                    format!("election {election}: {leader} is first, but is unreachable")
                } else {
                    format!("election {election}: {leader} is first, but has no lease from {grantors}")
                };
                Line {
                    is_unconfirmed: !self.is_confirmed,
                    ..Line::new(self.is_confirmed && !is_active, text)
                }
            });
        let groups = self.groups.iter().map(|group| Line {
            is_outage: group.outage().is_some(),
            is_warning: group.has_failing_candidate(),
            is_unconfirmed: !self.is_confirmed,
            text: format!("shard group {}: {}", group.summary.name, group.describe(self.is_confirmed)),
        });
        let mut lines = Vec::from_iter(unreachable);
        lines.extend(limited(services.collect(), "services", "services"));
        lines.extend(limited(stopped.chain(elections).collect(), "elections", "elections"));
        lines.extend(limited(groups.collect(), "shard groups", "shards"));
        lines
    }
}

/// Returns a warning if the seed is out of sync with the cluster. `holders` is `leaders` or `owners`.
pub(crate) fn unconfirmed_warning(status: &SeedStatus, holders: &str) -> Option<String> {
    staleness_warning(status).map(|warning| format!("{warning}; {holders} are {UNCONFIRMED}"))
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
        lines.push(Line { is_outage: outages > 0, is_warning, is_unconfirmed, text });
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coterie_common::shard_group::{CandidateId, CandidateSummary};
    use coterie_common::{Advertisement, Campaign, Epoch, Incarnation, MemberId, Service};

    use super::*;

    fn member() -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(1) }
    }

    #[test]
    fn leader_is_active_only_with_the_grants_of_a_majority() {
        let campaign = Campaign { member: member(), number: 1, token: 2 };
        let leaders = Leaders { epoch: Epoch(2), elections: [("jobs".to_owned(), campaign)].into() };
        for (denials, seeds, expected) in [(0, 0, true), (1, 3, true), (1, 2, false), (2, 3, false)] {
            let mut reports = vec![Outages::default(); seeds];
            reports[..denials].iter_mut().for_each(|it| it.leaders_without_grant.push("jobs".to_owned()));
            let workload =
                Workload::new(Catalog::default(), &leaders, Vec::new(), &Failures::default(), &reports, true);
            assert_eq!(workload.elections[0].is_active, expected, "{denials} of {seeds}");
        }
    }

    #[test]
    fn stopped_elections_and_unreachable_leaders_are_outages() {
        let campaign = Campaign { member: member(), number: 1, token: 2 };
        let leaders = Leaders { epoch: Epoch(2), elections: [("jobs".to_owned(), campaign)].into() };
        let describe = |unreachable, is_confirmed| {
            let stopped_elections = ["jobs", "mail"].map(str::to_owned).into();
            let failures =
                Failures { unreachable: vec![unreachable], stopped_elections, shard_groups: Vec::new() };
            let work = Workload::new(Catalog::default(), &leaders, Vec::new(), &failures, &[], is_confirmed);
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
        let leaders = Leaders { epoch: Epoch(2), elections: (0..LISTED_MAX + 2).map(campaign).collect() };
        let groups = [0, 3, 4].map(|unowned| GroupSummary {
            name: format!("g{unowned}"),
            epoch: Epoch(9),
            shards: 4,
            unowned,
            candidates: Vec::new(),
        });
        let report = Outages { leaders_without_grant: vec!["e0".to_owned()], lost_services: Vec::new() };
        let lines = Workload::new(
            Catalog::default(),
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
                name: name.to_owned(),
                epoch: Epoch(9),
                shards: 4,
                unowned,
                candidates: vec![candidate],
            }
        };
        let groups = vec![group("a", 0, 29), group("b", 0, 30), group("c", 3, 0), group("d", 3, 31)];
        let lines =
            Workload::new(Catalog::default(), &Leaders::default(), groups, &Failures::default(), &[], true)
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
        let lines = Workload::new(catalog, &Leaders::default(), Vec::new(), &Failures::default(), &[], true)
            .describe("");
        assert_eq!(lines[0].text, "service s34: 0 of 1 instances available");
        assert_eq!(lines[LISTED_MAX].text, "5 more services, 0 in an outage; see `coterie services`");
        assert_eq!(lines.iter().filter(|line| line.is_outage).count(), 1);
    }
}
