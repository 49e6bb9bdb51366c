//! `coterie doctor`: checks this host, the seed list and the seeds, and prints the cluster's problems.

mod report;
mod state;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coterie_common::Timestamp;
use coterie_common::base::clock::wall;
use coterie_common::base::log_event::escape_controls;
use coterie_common::health::problems::{ProblemList, Severity, Workload, kinds};
use coterie_common::health::warnings::{NOT_IN_CLUSTER, Received};
use coterie_common::health::wording::counted;
use coterie_common::identity::seed_list::{parse_port, split_host_port};
use coterie_common::net::icmp::Pinger;
use coterie_common::net::observer::Observer;
use coterie_common::net::ports::ephemeral_range;
use coterie_common::net::resolve::resolve_all;
use coterie_common::net::{Failure, platform};
use coterie_common::wire::message::{ClusterId, SeedStatus};
use coterie_integrations::open_services_directory;

use self::report::{CheckResult, Finding, Report};
use crate::seed_client::{AnySeed, print};
use crate::snapshot::{Snapshot, observe_with_groups};
use crate::tokens::advice;
use crate::tokens::inventory::{Inventory, SHORT_WAIT};

/// The lowest acceptable open-file limit. A node needs one descriptor per connection, and more while it probes.
const DESCRIPTORS_MIN: u64 = 4_096;

/// The largest acceptable clock skew. With more, timestamps from different hosts cannot be ordered.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(1);

/// Options of `coterie doctor`.
#[derive(Args, Clone, Debug)]
pub struct DoctorArgs {
    /// Only validate the service definitions in this directory, as `peer --services-dir DIR` does; needs no cluster
    #[arg(long, value_name = "DIR")]
    services_dir: Option<PathBuf>,
    /// Accept script checks in those definitions; the command does not run them
    #[arg(long, requires = "services_dir")]
    enable_script_checks: bool,
    /// Also exit with status 1 if the seeds list an outage
    #[arg(long, conflicts_with = "services_dir")]
    fail_on_outage: bool,
    #[command(flatten)]
    seed: AnySeed,
}

/// Runs all checks and prints the results. Fails if any check fails.
pub async fn doctor(args: DoctorArgs) -> Result<(), Failure> {
    match args.services_dir {
        Some(path) => check_directory(&path, args.enable_script_checks),
        None => check_cluster(args.seed, args.fail_on_outage).await,
    }
}

fn check_directory(path: &Path, allows_scripts: bool) -> Result<(), Failure> {
    match open_services_directory(path, allows_scripts) {
        Ok(directory) => {
            directory
                .notices()
                .try_for_each(|notice| print(&format!("WARN  {}", escape_controls(&notice))).map(drop))?;
            print(&format!("ok    {}", directory.summary())).map(drop)
        }
        Err(error) => {
            print(&format!("FAIL  {}", escape_controls(&error)))?;
            Err(Failure::running("the service definitions are invalid"))
        }
    }
}

async fn check_cluster(seed: AnySeed, fail_on_outage: bool) -> Result<(), Failure> {
    let names = seed.addresses()?;
    let mut report = Report::default();
    report.extend([check_descriptor_limit(), check_icmp()]);
    report.extend(names.iter().filter_map(|name| check_port(name, ephemeral_range()?)));
    for name in &names {
        report.extend(check_host_name(name).await);
    }
    let list: Option<BTreeSet<&str>> = seed.has_list().then(|| names.iter().map(String::as_str).collect());
    let mut cluster = None;
    let mut snapshot = None;
    let mut outages = Vec::new();
    let mut sessions = Vec::new();
    for name in &names {
        let auth = seed.auth_for(name)?;
        crate::seed_client::find_own_seeds(&auth, names.clone()).await;
        let queried = async {
            let mut session = Observer::open(&auth, name).await?;
            Ok((session.status().await?, session))
        };
        match queried.await {
            Ok((status, mut session)) => {
                cluster = cluster.or(status.cluster);
                report.extend(check_seed_status(&status, list.as_ref(), cluster));
                report.extend(check_clock(&status.seed, status.metrics.clock, wall()));
                outages.push(session.outages().clone());
                // A seed that is out of sync is the source only if no other serves a view.
                if snapshot.as_ref().is_none_or(|(it, _): &(Snapshot, _)| it.status.stale_for.is_some()) {
                    snapshot = observe_with_groups(&mut session).await.ok().or(snapshot);
                }
                if status.cluster.is_some() && status.cluster == cluster {
                    sessions.push(session);
                }
            }
            Err::<_, Failure>(failure) => {
                let text = format!(
                    "{failure}. This host cannot query that seed. If the seed did not answer, check that it is \
                     running and that no firewall blocks its port"
                );
                report.extend([Finding::of_failed_query(name, text)]);
            }
        }
    }
    report.extend(check_token(&seed, sessions.first().map(Observer::name)).await);
    let comparison = state::compare(sessions).await;
    report.extend(comparison.result);
    let (failed, checks) = report.counts();
    let list = seed.problems().await?;
    for text in report.describe_checks(&list, wall()) {
        print(&text)?;
    }
    for warning in comparison.warnings {
        print(&format!("WARN  {warning}"))?;
    }
    let work = snapshot.map(|(it, groups)| {
        Workload::new(&it.catalog, &it.leaders, groups, &it.failures, &outages, it.status.stale_for.is_none())
    });
    print_work(work.as_ref(), &list)?;
    // An insecure cluster has no tokens, and the checks above have reported each seed that does not answer.
    if let Ok(Inventory { tokens, .. }) = Inventory::fetch(&seed, SHORT_WAIT).await {
        let warnings = advice::warnings(&tokens);
        // The inventory lacks a token whose every join was rejected.
        if warnings.is_empty() && list.count(&kinds::JOINS_FAILING) == 0 {
            print("ok    no token that the seeds know needs attention")?;
        }
        for warning in warnings {
            print(&format!("WARN  {warning}"))?;
        }
    }
    // The failed checks have each seed's error, which may only be a rejected credential.
    if failed == 0 || list.seed.is_some() {
        for text in report.describe_problems(&list, wall()) {
            print(&text)?;
        }
        print_verdict(&list)?;
    }
    if failed > 0 {
        Err(Failure::running(format!("{failed} of {checks} checks failed")))
    } else if fail_on_outage && list.problems.iter().any(|it| it.severity == Severity::Outage) {
        Err(Failure::running("the seeds list an outage"))
    } else {
        Ok(())
    }
}

/// Prints the services, elections and groups that `list` does not name.
fn print_work(work: Option<&Workload>, list: &ProblemList) -> Result<(), Failure> {
    for line in work.iter().flat_map(|work| work.describe("a majority of the seeds")) {
        if !list.problems.iter().any(|it| line.is_covered_by(it)) {
            let is_bad = line.is_outage || line.is_warning || line.is_unconfirmed;
            print(&format!("{}  {}", if is_bad { "WARN" } else { "ok  " }, line.text))?;
        }
    }
    Ok(())
}

/// Prints the number of problems that `list` omits, and then its headline.
fn print_verdict(list: &ProblemList) -> Result<(), Failure> {
    if list.omitted_count() > 0 {
        print(&format!("WARN  {} more problems of the same kinds are not listed", list.omitted_count()))?;
    }
    let mut verdict =
        list.headline().unwrap_or_else(|| "ok    the seeds list no outage and no warning".to_owned());
    let count = |severity| -> u64 {
        kinds::ALL.iter().filter(|kind| kind.severity == severity).map(|kind| list.count(kind)).sum()
    };
    if let (1.., warnings @ 1..) = (count(Severity::Outage), count(Severity::Warning)) {
        verdict += &format!("; also {}", counted(warnings as usize, "warning"));
    }
    print(&verdict).map(drop)
}

/// Checks the command's token at the seed `name`, if the other checks have used a seed's key in its place.
async fn check_token(seed: &AnySeed, name: Option<&str>) -> Option<CheckResult> {
    let (name, file, auth) = (name?, seed.token_file()?, seed.auth().ok()?);
    seed.seed_key(&auth, name).ok()??;
    let status = async { Observer::open(&auth, name).await?.status().await };
    Some(match status.await {
        Ok(_) => Ok(format!("the seeds accept the token in {}", file.display())),
        Err(failure) => {
            Err(format!("{}: {failure}. The other checks have used a seed's key", file.display()))
        }
    })
}

fn check_descriptor_limit() -> CheckResult {
    platform::raise_descriptor_limit();
    match platform::descriptor_limit() {
        Some(limit) if limit < DESCRIPTORS_MIN => Err(format!(
            "the open-file limit is {limit}. A node needs one file descriptor per connection and may run out. Raise \
             the hard limit to at least {DESCRIPTORS_MIN} (`ulimit -Hn`, or LimitNOFILE in a systemd unit)"
        )),
        Some(limit) => Ok(format!("the open-file limit is {limit}")),
        None => Ok("there is no open-file limit".to_owned()),
    }
}

fn check_icmp() -> CheckResult {
    match Pinger::new().1 {
        Some(warning) => {
            Err(format!("{warning}. To allow ICMP, run `sysctl net.ipv4.ping_group_range=\"0 2147483647\"`"))
        }
        None => Ok("ICMP is allowed".to_owned()),
    }
}

/// Whether `list`, such as `5011,6001-6100`, contains `port`.
fn is_reserved(list: &str, port: u16) -> bool {
    let parts = list.trim().split(',').map(|part| part.split_once('-').unwrap_or((part, part)));
    let mut ranges = parts.filter_map(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?));
    ranges.any(|range| range.contains(&port))
}

/// Checks that no outgoing connection can take a seed's port. Returns `None` if `name` has no valid port.
fn check_port(name: &str, ephemeral: RangeInclusive<u16>) -> Option<CheckResult> {
    let port = parse_port(split_host_port(name).ok()?.1).ok()?;
    let reserved = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_reserved_ports").unwrap_or_default();
    if !ephemeral.contains(&port) || is_reserved(&reserved, port) {
        return Some(Ok(format!("{name}: the port is outside the ephemeral range or reserved")));
    }
    let all = match reserved.trim() {
        "" => port.to_string(),
        others => format!("{others},{port}"),
    };
    Some(Err(format!(
        "{name}: port {port} is in this host's ephemeral range ({} to {}). An outgoing connection may take it and keep \
         the seed from starting. Use another port, or run `sysctl net.ipv4.ip_local_reserved_ports={all}`",
        ephemeral.start(),
        ephemeral.end()
    )))
}

/// Checks that a seed's host name resolves, and not to loopback. Returns `None` for an IP address or `localhost`.
async fn check_host_name(name: &str) -> Option<CheckResult> {
    let (host, port) = split_host_port(name).ok()?;
    if host.parse::<IpAddr>().is_ok() || host == "localhost" {
        return None;
    }
    Some(match resolve_all(host, parse_port(port).ok()?).await {
        Ok(found) if found.iter().any(|address| address.ip().is_loopback()) => Err(format!(
            "{name}: {host} resolves to a loopback address on this host (first result: {}). Other hosts cannot reach a \
             seed there. Correct /etc/hosts or DNS",
            found[0].ip()
        )),
        Ok(found) => Ok(format!("{name} resolves to {}", found[0].ip())),
        Err(reason) => Err(format!(
            "{name}: {reason}. Nodes on this host cannot find that seed. Correct the seed list, DNS or /etc/hosts"
        )),
    })
}

/// Checks a seed's health warnings. Compares its seed set with `list`, and its cluster ID with that of earlier seeds.
fn check_seed_status(
    status: &SeedStatus,
    list: Option<&BTreeSet<&str>>,
    cluster: Option<ClusterId>,
) -> Vec<Finding> {
    let seed = &status.seed;
    let warnings: Vec<_> = status.warnings.iter().map(|(text, _)| Received::new(text)).collect();
    // The list of problems has the other warnings.
    let failing = warnings.iter().filter(|it| it.kind.is_none_or(|kind| kind.fails_doctor));
    let mut findings: Vec<_> = failing.map(|warning| Finding::of_warning(seed, warning)).collect();
    let Some((own, cluster)) = status.cluster.zip(cluster) else {
        // After its delay, the seed's warning states the same, and names what the seed waits for.
        if !warnings.iter().any(|it| it.kind == Some(&NOT_IN_CLUSTER)) {
            let text = format!(
                "{seed} has not joined a cluster yet, so it cannot admit peers. For a new cluster, start every seed in \
                 its list. If the cluster is already running, add this seed with `coterie seed-add`. If data \
                 directories were lost, read docs/operate/recovery.md first"
            );
            findings.push(Finding::from(Err(text)).about_unready(seed));
        }
        return findings;
    };
    let mut differences = Vec::new();
    if own != cluster {
        differences.push(format!(
            "is in cluster {own}, but an earlier seed in the list is in cluster {cluster}. Seeds of different \
             clusters reject each other. Check the seed list and each seed's --data-dir"
        ));
    }
    let known: BTreeSet<&str> = status.seeds.iter().map(|(seed, _)| seed.as_str()).collect();
    let join = |seeds: &BTreeSet<&str>| seeds.iter().copied().collect::<Vec<_>>().join(", ");
    if let Some(list) = list.filter(|list| **list != known) {
        differences.push(format!(
            "reports the seeds {}, but the seed list has {}. A node that starts with this list may not find the \
             cluster. Correct the list, or change the seeds with `coterie seed-add` and `coterie seed-remove`",
            join(&known),
            join(list)
        ));
    }
    if differences.is_empty() {
        let agrees = if list.is_some() { " and agrees with the seed list" } else { "" };
        findings.insert(0, Ok(format!("{seed} answers{agrees}")).into());
    }
    findings.extend(differences.iter().map(|predicate| Finding::of_seed(seed, predicate)));
    findings
}

/// Checks the skew between a seed's clock and this host's.
fn check_clock(seed: &str, seed_time: Timestamp, local_time: Timestamp) -> Option<CheckResult> {
    let (skew, direction) = if seed_time > local_time {
        (seed_time.since(local_time), "ahead of")
    } else {
        (local_time.since(seed_time), "behind")
    };
    (skew > CLOCK_SKEW_MAX).then(|| {
        Err(format!(
            "{seed}: its clock is {:.1} s {direction} this host's. The times that it reports are off by as much. \
             Synchronise both hosts with NTP",
            skew.as_secs_f64()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_fails_the_check() {
        let at = |seconds| Timestamp::default().after(Duration::from_secs(seconds));
        let describe = |local_time| check_clock("s1:5001", at(10), at(local_time));
        assert!(describe(9).is_none() && describe(11).is_none());
        std::assert_matches!(
            describe(3),
            Some(Err(reason)) if reason.starts_with("s1:5001: its clock is 7.0 s ahead of ")
        );
        std::assert_matches!(describe(12), Some(Err(reason)) if reason.contains(" is 2.0 s behind "));
    }

    #[test]
    fn reserved_list_matches_single_ports_and_ranges() {
        assert!(is_reserved("5011,6001-6100\n", 5011) && is_reserved("5011,6001-6100\n", 6050));
        assert!(!is_reserved("5011,6001-6100\n", 5012) && !is_reserved("\n", 5011));
    }
}
