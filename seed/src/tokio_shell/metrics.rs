//! The metrics that a seed exports.

use coterie_common::health::metric::{Metric, Metrics};
use coterie_common::health::problems::{GroupState, ProblemList, Verdicts, kinds};
use coterie_common::state::shard_group::GroupSummary;
use coterie_common::wire::message::{Capacity, Failures, ResourceUse, SeedStatus};
use coterie_common::{Availability, Build, Catalog, Histogram, Leaders, Timestamp, Version};

use super::token_use::token_gauges;
use crate::core::{Counter, Seed};

/// A gauge's name, its help text, and the function that reads its value.
type Gauge = (&'static str, &'static str, fn(&SeedStatus) -> u64);

const GAUGES: [Gauge; 10] = [
    ("term", "Current Raft term", |status| status.term),
    ("applied", "Index of the last applied log entry", |status| status.applied),
    ("seeds", "Number of seeds in the cluster", |status| status.seeds.len() as u64),
    ("seeds_available", "Number of voting seeds that this seed sees as available", |status| status.available),
    ("led", "1 if this seed knows a leader, otherwise 0", |status| u64::from(status.leader.is_some())),
    ("is_leader", "1 if this seed is the leader and has a quorum, otherwise 0", |status| {
        u64::from(status.leader.as_ref() == Some(&status.seed))
    }),
    ("sessions", "Number of open sessions with members and observers", |status| status.sessions),
    (
        "health_score",
        "Local health score, from 1 (healthy) to 8; a higher score lengthens timeouts",
        |status| u64::from(status.metrics.health_score),
    ),
    ("suspicion_probes", "Number of running probes of suspected members", |status| status.metrics.probes),
    ("health_warnings", "Number of active health warnings; `coterie status` lists them", |status| {
        status.warnings.len() as u64
    }),
];

const HISTOGRAMS: [&str; 6] =
    ["wake_delay", "log_write", "death_jury", "death_ballot", "death_waits_for_others", "death_commit"];

/// The maximum number of services that have series of their own.
const SERVICE_SERIES_MAX: usize = 256;

/// Returns the gauges of the services. Above the limit, those with the worst availability have series.
pub(super) fn service_gauges(catalog: &Catalog, lost: &[String]) -> [Metric; 4] {
    let counts = catalog.availability(lost);
    let family = |name, help, read: fn(&Availability<'_>) -> usize| {
        let listed = counts.iter().take(SERVICE_SERIES_MAX);
        Metric::gauge_family(
            name,
            help,
            listed.map(|it| (vec![("service", it.service.to_owned())], read(it) as u64)),
        )
    };
    let unavailable = counts.iter().filter(|it| it.available == 0).count();
    [
        Metric::gauge(
            "services",
            "Number of services, including those whose last instance died within an hour; absent while the seed serves no view",
            counts.len() as u64,
        ),
        Metric::gauge(
            "services_unavailable",
            "Number of services without an available instance",
            unavailable as u64,
        ),
        family("service_instances", "Number of instances of the service in the label `service`", |it| {
            it.total
        }),
        family(
            "service_instances_available",
            "Number of instances of the service in the label `service` that are healthy and not draining",
            |it| it.available,
        ),
    ]
}

/// Returns the gauges of the shard groups. Each has at most `SHARD_GROUPS_MAX` series.
pub(super) fn shard_group_gauges(
    groups: &[GroupSummary],
    failures: &Failures,
    verdicts: &Verdicts,
) -> [Metric; 7] {
    let unserved = groups.iter().map(|it| {
        let idle = verdicts.idle_shards.get(&it.name).cloned().unwrap_or_default();
        let state = GroupState { idle, ..GroupState::new(it.clone(), failures) };
        (vec![("group", it.name.clone())], state.unserved().into())
    });
    let failing = groups.iter().map(|it| {
        let candidates = failures.of_group(&it.name).map_or(0, |own| own.candidates.len());
        (vec![("group", it.name.clone())], candidates as u64)
    });
    let family = |name, help, read: fn(&GroupSummary) -> u64| {
        Metric::gauge_family(name, help, groups.iter().map(|it| (vec![("group", it.name.clone())], read(it))))
    };
    [
        family("shard_group_shards", "Number of shards of the shard group in the label `group`", |it| {
            it.shards.into()
        }),
        family("shard_group_shards_unowned", "Number of shards of the `group` that have no owner", |it| {
            it.unowned.into()
        }),
        Metric::gauge_family(
            "shard_group_shards_unserved",
            "Number of shards of the `group` that have no owner, whose owner is unreachable or has no lease, or whose work \
             keeps failing",
            unserved,
        ),
        family(
            "shard_group_shards_releasing",
            "Number of shards of the `group` whose release the seeds have requested",
            |it| it.releasing().into(),
        ),
        family(
            "shard_group_oldest_release_seconds",
            "Age of the oldest open request to release a shard of the `group`, or 0 if there is none",
            |it| it.releasing_for().as_secs(),
        ),
        family("shard_group_candidates", "Number of candidates in the `group`", |it| {
            it.candidates.len() as u64
        }),
        Metric::gauge_family(
            "shard_group_candidates_failing",
            "Number of candidates in the `group` that decline a shard, because its work has failed repeatedly",
            failing,
        ),
    ]
}

/// Returns the gauge that shows, for each election, whether a leader acts. A stopped election keeps its series, so that
/// an alert can fire.
pub(super) fn leader_active_gauge(
    leaders: &Leaders,
    without_grant: &[String],
    failures: &Failures,
    verdicts: &Verdicts,
) -> Metric {
    let help = "0 if the election in the label `election` has stopped, or its leader is unreachable, keeps failing, or holds \
                no grant from this seed; otherwise 1";
    let led = leaders.elections.iter().map(|(name, leader)| {
        let can_lead = !without_grant.contains(name) && !failures.unreachable.contains(&leader.member);
        (name, can_lead && !verdicts.failing_elections.contains(name))
    });
    // The leaders and the failures are read at different times, so both may name an election.
    let stopped = failures.stopped_elections.iter().filter(|name| !leaders.elections.contains_key(*name));
    let series = led.chain(stopped.map(|name| (name, false)));
    let series = series.map(|(name, is_active)| (vec![("election", name.clone())], u64::from(is_active)));
    Metric::gauge_family("election_leader_active", help, series)
}

/// Returns the gauge that counts the unreachable members.
pub(super) fn unreachable_gauge(failures: &Failures) -> Metric {
    let help = "Number of members that a majority of the seeds has failed to reach, and whose removal waits for a lease or pause tolerance";
    Metric::gauge("members_unreachable", help, failures.unreachable.len() as u64)
}

/// Returns the gauge that counts the members with leases.
pub(super) fn holders_gauge(holders: usize) -> Metric {
    Metric::gauge(
        "lease_holders",
        "Number of members that have asked for a lease; 0 below cluster version 9",
        holders as u64,
    )
}

/// Returns the gauges that show how full the view and the catalog are, and how many members read the catalog.
pub(super) fn capacity_gauges(capacity: &Capacity) -> [Metric; 4] {
    let series = |read: fn(&ResourceUse) -> u64| {
        capacity.resources.iter().map(move |it| (vec![("resource", it.name.clone())], read(it)))
    };
    let used = "Use of a limit that all members share; the label `resource` is `members`, `view_bytes`, \
                `tag_pool_bytes`, `instances` or `instance_bytes`";
    let limit = "Amount of each `resource` beyond which the seeds reject requests";
    let readers = "Number of sessions of members that read services, and so get each withdrawal at once";
    let large =
        "1 if the log has enabled large views, which a leader of this release does by itself, otherwise 0";
    [
        Metric::gauge_family("capacity_used", used, series(|it| it.used)),
        Metric::gauge_family("capacity_limit", limit, series(|it| it.limit)),
        Metric::gauge("large_views", large, capacity.has_large_views.into()),
        Metric::gauge("service_readers", readers, capacity.service_readers),
    ]
}

fn cluster_version_gauge(version: Version) -> Metric {
    let help = "Cluster version in this seed's log; absent until the seed is in a cluster";
    Metric::gauge("cluster_version", help, version.0.into())
}

/// Returns the gauge that names the leader of each election. It has at most `ELECTIONS_MAX` series.
pub(super) fn election_leader_gauge(leaders: &Leaders) -> Metric {
    let help =
        "Always 1; the labels `election` and `address` name each election that has a leader, and that leader";
    let series = leaders.elections.iter().map(|(name, leader)| {
        (vec![("election", name.clone()), ("address", leader.member.address.to_string())], 1)
    });
    Metric::gauge_family("election_leader", help, series)
}

/// Converts a seed's status and its cluster version to metrics. Counters and histograms exist from the start, so that
/// Prometheus sees their first increase.
pub(super) fn metrics(status: &SeedStatus, cluster_version: Version) -> Vec<Metric> {
    let counters = Counter::ALL.iter().map(|counter| {
        Metric::counter(
            counter.name(),
            counter.description(),
            recorded(&status.metrics.counters, counter.name()),
        )
    });
    let gauges = GAUGES.map(|(name, help, read)| Metric::gauge(name, help, read(status)));
    let histograms =
        HISTOGRAMS.map(|name| Metric::histogram(name, recorded(&status.metrics.histograms, name)));
    let version = status.cluster.map(|_| cluster_version_gauge(cluster_version));
    counters.chain(gauges).chain(histograms).chain(version).collect()
}

/// Reads all metrics from the core of a seed that accepts versions up to `max_version`.
pub(super) fn all_metrics(core: &mut Seed, max_version: Version) -> Metrics {
    let status = core.status();
    let node = Metric::node_gauges(status.epoch, status.members, core.passes_health_check());
    let (leaders, outages, failures) = (core.registry().leaders(), core.outages(), core.failures());
    let problems = core.problems();
    let verdicts = problems.verdicts().unwrap_or_default();
    let others = [
        Metric::build_info(Build::own(max_version)),
        problem_gauge(&problems),
        backup_gauge(&verdicts),
        election_leader_gauge(&leaders),
        leader_active_gauge(&leaders, &outages.leaders_without_grant, &failures, &verdicts),
        unreachable_gauge(&failures),
        holders_gauge(core.registry().holders().len()),
    ];
    let mut catalog = Catalog::default();
    catalog.merge(&core.registry().whole_catalog().unwrap_or_default(), |_| true);
    let services =
        core.serves_view().then(|| service_gauges(&catalog, &outages.lost_services)).into_iter().flatten();
    let groups = core
        .serves_view()
        .then(|| shard_group_gauges(&core.shard_groups(), &failures, &verdicts))
        .into_iter()
        .flatten();
    let tokens = token_gauges(&core.tokens(), &core.registry().seed_keys(), status.metrics.clock);
    metrics(&status, core.registry().version())
        .into_iter()
        .chain(others)
        .chain(capacity_gauges(&core.capacity()))
        .chain(services)
        .chain(groups)
        .chain(tokens)
        .chain(node)
        .collect()
}

/// Returns the time of the last backup.
pub(super) fn backup_gauge(verdicts: &Verdicts) -> Metric {
    let help = "Unix time at which a seed has last sent a backup, or 0 if the history has none";
    let seconds = verdicts.last_backup.unwrap_or_default().since(Timestamp::default()).as_secs();
    Metric::gauge("last_backup_timestamp_seconds", help, seconds)
}

/// Returns the number of problems of each kind.
pub(super) fn problem_gauge(list: &ProblemList) -> Metric {
    let series = kinds::ALL.map(|kind| {
        (
            vec![("kind", kind.name.to_owned()), ("severity", kind.severity.name().to_owned())],
            list.count(kind),
        )
    });
    Metric::gauge_family(
        "problems",
        "Problems with the labels `kind` and `severity` in this seed's list",
        series,
    )
}

/// Returns the value of `name`, or the empty value if the seed has recorded none.
fn recorded<T: Clone + Default>(values: &[(String, T)], name: &str) -> T {
    values.iter().find(|(key, _)| key == name).map_or_default(|(_, value)| value.clone())
}

/// Returns the metrics that a seed can export beside the common ones, with zero values.
pub fn metric_catalog() -> Vec<Metric> {
    let counters =
        Counter::ALL.iter().map(|counter| Metric::counter(counter.name(), counter.description(), 0));
    let gauges = GAUGES.map(|(name, help, _)| Metric::gauge(name, help, 0));
    let histograms = HISTOGRAMS.map(|name| Metric::histogram(name, Histogram::default()));
    let (leaders, failures) = (Leaders::default(), Failures::default());
    let others = [
        cluster_version_gauge(Version::LATEST),
        problem_gauge(&ProblemList::default()),
        backup_gauge(&Verdicts::default()),
        election_leader_gauge(&leaders),
        leader_active_gauge(&leaders, &[], &failures, &Verdicts::default()),
        unreachable_gauge(&failures),
        holders_gauge(0),
    ];
    counters
        .chain(gauges)
        .chain(histograms)
        .chain(others)
        .chain(capacity_gauges(&Capacity::default()))
        .chain(service_gauges(&Catalog::default(), &[]))
        .chain(shard_group_gauges(&[], &failures, &Verdicts::default()))
        .chain(token_gauges(&[], &[], Timestamp::default()))
        .collect()
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Advertisement, Campaign, Epoch, Incarnation, MemberId, Service};

    use super::*;

    #[test]
    fn stopped_election_and_unreachable_leader_are_inactive() {
        let member = |port| MemberId {
            address: Address::new([10, 0, 0, 1].into(), port),
            incarnation: Incarnation(1),
        };
        let led =
            |name: &str, port| (name.to_owned(), Campaign { member: member(port), number: 1, token: 2 });
        let leaders = Leaders::new(Epoch(2), [led("a", 1), led("b", 2)].into());
        let stopped_elections = ["a", "c"].map(str::to_owned).into();
        let failures = Failures { unreachable: vec![member(2)], stopped_elections, shard_groups: Vec::new() };
        let text = Metrics::from_iter([leader_active_gauge(&leaders, &[], &failures, &Verdicts::default())])
            .to_string();
        let series = text.lines().filter_map(|line| line.strip_prefix("coterie_election_leader_active"));
        assert_eq!(
            Vec::from_iter(series),
            [r#"{election="a"} 1"#, r#"{election="b"} 0"#, r#"{election="c"} 0"#]
        );
    }

    #[test]
    fn series_are_bounded_and_include_the_outage() {
        let mut catalog = Catalog::default();
        for port in 100..400 {
            let member =
                MemberId { address: Address::new([10, 0, 0, 1].into(), port), incarnation: Incarnation(1) };
            let services = [(format!("s{port}"), Service { port, is_healthy: port != 399 })].into();
            catalog.set(member, Some(Advertisement { services, is_draining: false }));
        }
        let text = Metrics::from_iter(service_gauges(&catalog, &[])).to_string();
        assert_eq!(text.matches("{service=").count(), 2 * SERVICE_SERIES_MAX);
        for line in
            ["services 300", "services_unavailable 1", "service_instances_available{service=\"s399\"} 0"]
        {
            assert!(text.contains(&format!("\ncoterie_{line}\n")), "{line}");
        }
    }
}
