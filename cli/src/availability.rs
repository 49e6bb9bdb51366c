//! The availability of services, elections and shard groups, as `coterie status`, `top` and `doctor` show it.

use std::collections::BTreeSet;

use coterie_common::message::{Outages, SeedStatus};
use coterie_common::shard_group::GroupSummary;
use coterie_common::{Address, Availability, Catalog, Leaders};

use crate::seed_client::staleness_warning;

/// The state of a leader or an owner while no quorum is known. Its work may have stopped or may continue, because seeds
/// that are only cut off from each other still renew leases.
pub(crate) const UNCONFIRMED: &str = "unconfirmed without a quorum";

/// The maximum number of services, of elections and of shard groups in the text of `status` and `doctor`.
const LISTED_MAX: usize = 20;

/// The services, the elections and the shard groups of a cluster. Each list has its outages first.
pub(crate) struct Workload {
    catalog: Catalog,
    lost_services: Vec<String>,
    pub(crate) elections: Vec<ElectionState>,
    pub(crate) groups: Vec<GroupSummary>,
    /// Whether the seed that served the leaders and the groups is in sync with a quorum.
    pub(crate) is_confirmed: bool,
}

/// The state of one election that has a candidate.
pub(crate) struct ElectionState {
    pub(crate) election: String,
    pub(crate) leader: Address,
    /// False if the leader needs a lease and has none, so that no candidate acts.
    pub(crate) is_active: bool,
}

/// One line about a service, an election or a shard group.
pub(crate) struct Line {
    pub(crate) is_outage: bool,
    /// Whether the line is about leaders or owners that no quorum confirms.
    pub(crate) is_unconfirmed: bool,
    pub(crate) text: String,
}

impl Workload {
    /// Combines one seed's catalog, leaders and groups with the `reports` of the seeds that answered. A leader counts as
    /// active if a majority of those seeds has granted it a lease.
    pub(crate) fn new(
        catalog: Catalog,
        leaders: &Leaders,
        mut groups: Vec<GroupSummary>,
        reports: &[Outages],
        is_confirmed: bool,
    ) -> Self {
        groups.sort_by_key(|group| group_outage(group).is_none());
        let states = leaders.elections.iter().map(|(election, leader)| {
            let denials = reports.iter().filter(|it| it.leaders_without_grant.contains(election)).count();
            let is_active = denials == 0 || 2 * denials < reports.len();
            ElectionState { election: election.clone(), leader: leader.member.address, is_active }
        });
        let mut elections: Vec<ElectionState> = states.collect();
        elections.sort_by_key(|state| state.is_active);
        let lost: BTreeSet<&String> = reports.iter().flat_map(|it| &it.lost_services).collect();
        Workload {
            catalog,
            lost_services: lost.into_iter().cloned().collect(),
            elections,
            groups,
            is_confirmed,
        }
    }

    pub(crate) fn services(&self) -> Vec<Availability<'_>> {
        self.catalog.availability(&self.lost_services)
    }

    /// Describes the services, the elections and the groups. `grantors` names the seeds whose grants a leader lacks.
    pub(crate) fn describe(&self, grantors: &str) -> Vec<Line> {
        let services = self.services().into_iter().map(|Availability { service, available, total }| Line {
            is_outage: available == 0,
            is_unconfirmed: false,
            text: match total {
                0 => format!("service {service}: its last instance has died"),
                _ => format!("service {service}: {available} of {total} instances available"),
            },
        });
        let elections = self.elections.iter().map(|ElectionState { election, leader, is_active }| Line {
            is_outage: self.is_confirmed && !is_active,
            is_unconfirmed: !self.is_confirmed,
            text: if !self.is_confirmed {
                format!("election {election}: {leader} is {UNCONFIRMED}")
            } else if *is_active {
                format!("election {election}: {leader} leads")
            } else {
                format!("election {election}: {leader} is first, but has no lease from {grantors}")
            },
        });
        let groups = self.groups.iter().map(|group| Line {
            is_outage: group_outage(group).is_some(),
            is_unconfirmed: !self.is_confirmed,
            text: format!("shard group {}: {}", group.name, self.describe_group(group)),
        });
        let mut lines = limited(services.collect(), "services", "services");
        lines.extend(limited(elections.collect(), "elections", "elections"));
        lines.extend(limited(groups.collect(), "shard groups", "shards"));
        lines
    }

    /// Describes the outage of `group`, or else its owners.
    pub(crate) fn describe_group(&self, group: &GroupSummary) -> String {
        match group_outage(group) {
            Some(outage) if self.is_confirmed || group.unowned == group.shards => outage,
            Some(outage) => format!("{outage}; owners are {UNCONFIRMED}"),
            None if self.is_confirmed => group_state(group),
            None => format!("owners are {UNCONFIRMED}"),
        }
    }
}

/// Returns a warning if the seed is out of sync with the cluster. `holders` is `leaders` or `owners`.
pub(crate) fn unconfirmed_warning(status: &SeedStatus, holders: &str) -> Option<String> {
    staleness_warning(status).map(|warning| format!("{warning}; {holders} are {UNCONFIRMED}"))
}

/// Returns `count` with `noun` in the singular or the plural.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Describes the shards and the candidates of a group.
fn group_state(group: &GroupSummary) -> String {
    let state = format!(
        "{} on {}",
        counted(group.shards as usize, "shard"),
        counted(group.candidates.len(), "candidate")
    );
    match group.releasing() {
        0 => state,
        releasing => format!("{state}, {releasing} moving"),
    }
}

/// Describes a group's shards without an owner and its oldest hanging release. Returns `None` if it has neither.
pub(crate) fn group_outage(group: &GroupSummary) -> Option<String> {
    let unowned = (group.unowned > 0)
        .then(|| format!("no owner for {} of {}", group.unowned, counted(group.shards as usize, "shard")));
    let hanging = group.hanging().map(|it| {
        format!("a release by {} has hung for {} s", it.id.member.address, it.releasing_for.as_secs())
    });
    unowned.into_iter().chain(hanging).reduce(|first, second| format!("{first}, and {second}"))
}

/// Replaces the lines beyond the limit with their count. `command` lists them all.
fn limited(mut lines: Vec<Line>, kind: &str, command: &str) -> Vec<Line> {
    let rest = lines.split_off(lines.len().min(LISTED_MAX));
    if !rest.is_empty() {
        let outages = rest.iter().filter(|line| line.is_outage).count();
        let is_unconfirmed = rest.iter().any(|line| line.is_unconfirmed);
        let state = if is_unconfirmed { UNCONFIRMED.to_owned() } else { format!("{outages} in an outage") };
        let text = format!("{} more {kind}, {state}; see `coterie {command}`", rest.len());
        lines.push(Line { is_outage: outages > 0, is_unconfirmed, text });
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
            let workload = Workload::new(Catalog::default(), &leaders, Vec::new(), &reports, true);
            assert_eq!(workload.elections[0].is_active, expected, "{denials} of {seeds}");
        }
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
        let lines = Workload::new(Catalog::default(), &leaders, groups.into(), &[report], false).describe("");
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
        let lines = Workload::new(Catalog::default(), &Leaders::default(), groups, &[], true).describe("");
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
        let lines = Workload::new(catalog, &Leaders::default(), Vec::new(), &[], true).describe("");
        assert_eq!(lines[0].text, "service s34: 0 of 1 instances available");
        assert_eq!(lines[LISTED_MAX].text, "5 more services, 0 in an outage; see `coterie services`");
        assert_eq!(lines.iter().filter(|line| line.is_outage).count(), 1);
    }
}
