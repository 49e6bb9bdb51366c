//! The availability of services and elections, as `coterie status`, `top` and `doctor` show it.

use std::collections::BTreeSet;

use coterie_common::message::Outages;
use coterie_common::{Address, Availability, Catalog, Leaders};

/// The maximum number of services, and of elections, in the text of `status` and `doctor`.
const LISTED_MAX: usize = 20;

/// The services and the elections of a cluster. Each list has its outages first.
pub(crate) struct Workload {
    catalog: Catalog,
    lost_services: Vec<String>,
    pub(crate) elections: Vec<ElectionState>,
}

/// The state of one election that has a candidate.
pub(crate) struct ElectionState {
    pub(crate) election: String,
    pub(crate) leader: Address,
    /// False if the leader needs a lease and has none, so that no candidate acts.
    pub(crate) is_active: bool,
}

/// One line about a service or an election.
pub(crate) struct Line {
    pub(crate) is_outage: bool,
    pub(crate) text: String,
}

impl Workload {
    /// Combines one seed's catalog and leaders with the `reports` of the seeds that answered. A leader counts as active
    /// if a majority of those seeds has granted it a lease.
    pub(crate) fn new(catalog: Catalog, leaders: &Leaders, reports: &[Outages]) -> Self {
        let states = leaders.elections.iter().map(|(election, leader)| {
            let denials = reports.iter().filter(|it| it.leaders_without_grant.contains(election)).count();
            let is_active = denials == 0 || 2 * denials < reports.len();
            ElectionState { election: election.clone(), leader: leader.member.address, is_active }
        });
        let mut elections: Vec<ElectionState> = states.collect();
        elections.sort_by_key(|state| state.is_active);
        let lost: BTreeSet<&String> = reports.iter().flat_map(|it| &it.lost_services).collect();
        Workload { catalog, lost_services: lost.into_iter().cloned().collect(), elections }
    }

    pub(crate) fn services(&self) -> Vec<Availability<'_>> {
        self.catalog.availability(&self.lost_services)
    }

    /// Describes the services and the elections. `grantors` names the seeds whose grants a leader lacks.
    pub(crate) fn describe(&self, grantors: &str) -> Vec<Line> {
        let services = self.services().into_iter().map(|Availability { service, available, total }| Line {
            is_outage: available == 0,
            text: match total {
                0 => format!("service {service}: its last instance has died"),
                _ => format!("service {service}: {available} of {total} instances available"),
            },
        });
        let elections = self.elections.iter().map(|ElectionState { election, leader, is_active }| Line {
            is_outage: !is_active,
            text: if *is_active {
                format!("election {election}: {leader} leads")
            } else {
                format!("election {election}: {leader} is first, but has no lease from {grantors}")
            },
        });
        let mut lines = limited(services.collect(), "services");
        lines.extend(limited(elections.collect(), "elections"));
        lines
    }
}

/// Replaces the lines beyond the limit with their count. `kind` is also the command that lists them all.
fn limited(mut lines: Vec<Line>, kind: &str) -> Vec<Line> {
    let rest = lines.split_off(lines.len().min(LISTED_MAX));
    if !rest.is_empty() {
        let outages = rest.iter().filter(|line| line.is_outage).count();
        let text = format!("{} more {kind}, {outages} in an outage; see `coterie {kind}`", rest.len());
        lines.push(Line { is_outage: outages > 0, text });
    }
    lines
}

#[cfg(test)]
mod tests {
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
            let workload = Workload::new(Catalog::default(), &leaders, &reports);
            assert_eq!(workload.elections[0].is_active, expected, "{denials} of {seeds}");
        }
    }

    #[test]
    fn outage_is_listed_before_the_limit_applies() {
        let services = (10..35).map(|port| (format!("s{port}"), Service { port, is_healthy: port != 34 }));
        let mut catalog = Catalog::default();
        catalog.set(member(), Some(Advertisement { services: services.collect(), is_draining: false }));
        let lines = Workload::new(catalog, &Leaders::default(), &[]).describe("");
        assert_eq!(lines[0].text, "service s34: 0 of 1 instances available");
        assert_eq!(lines[LISTED_MAX].text, "5 more services, 0 in an outage; see `coterie services`");
        assert_eq!(lines.iter().filter(|line| line.is_outage).count(), 1);
    }
}
