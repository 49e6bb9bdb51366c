//! The phases of one fleet, and their results.

use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use coterie_common::base::clock::{sleep_thread, wall};
use coterie_common::net::Failure;
use coterie_common::net::observer::PING_EVERY;
use coterie_common::{MemberId, Role, Timestamp};
use coterie_local_cluster::Cluster;

use super::canary::Canary;
use super::host::{Host, Order};
use super::member::Action;
use super::nodes::{Fleet, HOSTS};
use super::usage::{Meter, Usage, highest};
use super::workload::CANARY;
use super::{FleetArgs, plain_loop};
use crate::light_member::address_of;
use crate::{Results, Series};

const HEALTH_CHANGES_PER_SECOND: u32 = 50;

const REDEPLOYMENTS_PER_SECOND: u32 = 10;

/// The time from one single death to the next. The seeds finish their pushes within it.
const DEATH_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time from the end of a load until all members have its changes. It covers the canary's last withdrawal,
/// and two turns of pushes by a seed that serves every member.
const CATCH_UP_MAX: Duration = Duration::from_secs(15);

/// The figures that are compared between fleets: the JSON key, the description and the value of each.
pub(super) type Summary = [(&'static str, &'static str, f64); 8];

/// Starts a fleet of `size` members in `cluster`, and runs all phases. Each result's name starts with `name`.
pub(super) fn measure(
    cluster: &mut Cluster,
    name: &str,
    size: u32,
    args: &FleetArgs,
    results: &mut Results,
) -> Result<Summary, Failure> {
    let (fleet, canary) = Fleet::start(cluster, args.all_read_services, args.lease.is_wanted())?;
    let light = (CANARY + 1..size - args.peers).collect();
    let mut run = Run { fleet, canary, name, size, light, results };
    let start = run.start()?;
    let rest = run.rest(args.time)?;
    let death = run.single_deaths(&rest, args.deaths)?;
    run.takeover()?;
    let (health, change, withdrawal) = run.health(&rest, args.time)?;
    let deployment = run.deployment(args.time)?;
    run.lose_a_tenth()?;
    if cfg!(unix) {
        run.cut_off_a_third(args.time)?;
    }
    run.lose_the_leader()?;
    Ok([
        ("start_bytes", "the bytes that all seeds send at the start", start.sent.iter().sum()),
        ("rest_cpu", "a seed's CPU at rest", highest(&rest.cores)),
        ("rest_memory", "a seed's memory at rest", highest(&rest.memory)),
        ("death_cpu", "a seed's CPU per death", death),
        ("change_cpu", "a seed's CPU per change of health", change),
        ("health_cpu", "a seed's CPU during the changes of health", highest(&health.cores)),
        ("deployment_cpu", "a seed's CPU during the deployment", highest(&deployment.cores)),
        ("withdrawal", "the delay of a withdrawal during the changes of health", withdrawal.as_secs_f64()),
    ])
}

struct Run<'a> {
    fleet: Fleet<'a>,
    canary: Canary,
    name: &'a str,
    size: u32,
    /// The numbers of the live light members, without the canary.
    light: Vec<u32>,
    results: &'a mut Results,
}

impl Run<'_> {
    fn start(&mut self) -> Result<Usage, Failure> {
        self.under_load("start", |fleet, light| {
            light.iter().try_for_each(|number| fleet.send(*number, &Order::Start(*number)))?;
            fleet.wait_until_served()
        })
        .map(|(usage, _)| usage)
    }

    fn rest(&mut self, time: Duration) -> Result<Usage, Failure> {
        let meter = Meter::start(&self.fleet)?;
        sleep_thread(time);
        self.report_usage("rest", meter)
    }

    /// Kills light members one at a time. Returns a seed's CPU time per death, in milliseconds.
    fn single_deaths(&mut self, rest: &Usage, count: u32) -> Result<f64, Failure> {
        let meter = Meter::start(&self.fleet)?;
        let mut delays = Vec::new();
        for number in self.light.split_off(self.light.len() - count as usize) {
            let dead = member_id(&self.fleet, number)?;
            self.fleet.killed.insert(dead.address);
            self.fleet.send(number, &Order::Kill(number))?;
            self.fleet.wait("a member's port to close", |_| {
                Ok(TcpStream::connect(dead.address.socket()).is_err())
            })?;
            let reported = wall();
            self.canary.host.send(&Order::Act(CANARY, Action::Report(dead)))?;
            sleep_thread(DEATH_INTERVAL);
            self.fleet.wait_for_deaths()?;
            delays.push(self.last_confirmation_after(reported));
        }
        let seed = self.report_usage("single deaths", meter)?.cpu_ms_each(rest, count.into());
        self.report_delays("death", "from the report to every complete peer", &Series::new(delays));
        let sockets = self.fleet.status(0)?.sessions as u32;
        let example = member_id(&self.fleet, self.light[self.light.len() - 1])?;
        let plain = plain_loop::measure(&mut self.fleet, sockets, example, count, DEATH_INTERVAL)?
            .as_secs_f64()
            * 1e3;
        let ratio = seed / plain;
        self.results.add(
            &format!("{} death cost", self.name),
            format_args!("  CPU per death: {seed:.1} ms, {ratio:.2} times a plain loop over {sockets} sockets ({plain:.1} ms)"),
            &[("seed_ms", seed), ("plain_loop_ms", plain), ("sockets", sockets.into()), ("ratio", ratio)],
        );
        self.catch_up().map(|()| seed)
    }

    /// Kills the complete peer that leads the election. It has no witness, so its successor waits for its lease.
    fn takeover(&mut self) -> Result<(), Failure> {
        let (leader, _) =
            self.fleet.elected.take().ok_or_else(|| Failure::running("the election has no leader"))?;
        self.canary.lookups.remove(&leader);
        let node = &mut self.fleet.cluster.nodes[leader];
        self.fleet.killed.insert(node.record.address);
        let killed = wall();
        drop(node.process.take());
        self.fleet.wait("a new leader of the election", |fleet| Ok(fleet.elected.is_some()))?;
        let delay = self.fleet.elected.as_ref().map_or_default(|(_, event)| event.after(killed));
        self.report_time(
            "takeover",
            "from kill -9 of a complete peer until another leads its election",
            delay,
        );
        self.catch_up()
    }

    /// Returns the usage, a seed's CPU time per change in milliseconds, and the median delay of a withdrawal.
    fn health(&mut self, rest: &Usage, time: Duration) -> Result<(Usage, f64, Duration), Failure> {
        let (usage, delays) = self.under_load("health", |fleet, light| {
            // Each member fails and then recovers, so half of the changes are withdrawals.
            let members = light.iter().cycle().flat_map(|number| [*number; 2]);
            act_steadily(fleet, members, Action::ToggleHealth, HEALTH_CHANGES_PER_SECOND, time)
        })?;
        let cpu = usage.cpu_ms_each(rest, usage.entries as f64);
        let bytes = highest(&usage.sent) / usage.entries as f64;
        self.results.add(
            &format!("{} change cost", self.name),
            format_args!("  per change: {cpu:.2} ms of CPU and {:.0} kB", bytes / 1e3),
            &[("seed_ms", cpu), ("bytes", bytes)],
        );
        Ok((usage, cpu, delays.quantile(0.5)))
    }

    fn deployment(&mut self, time: Duration) -> Result<Usage, Failure> {
        self.under_load("deployment", |fleet, light| {
            act_steadily(fleet, light.iter().copied(), Action::Redeploy, REDEPLOYMENTS_PER_SECOND, time)
        })
        .map(|(usage, _)| usage)
    }

    /// Kills one process of light members. No neighbour reports them, so the seeds find them absent.
    fn lose_a_tenth(&mut self) -> Result<(), Failure> {
        for number in self.light.extract_if(.., |number| *number % HOSTS == 1) {
            self.fleet.killed.insert(member_id(&self.fleet, number)?.address);
        }
        let killed = wall();
        self.under_load("loss of a tenth", |fleet, _| {
            fleet.hosts.remove(&1);
            fleet.wait_for_deaths()
        })?;
        let delay = self.last_confirmation_after(killed);
        self.report_time("mass death", "from the kill until every complete peer has all deaths", delay);
        Ok(())
    }

    /// Pauses three of the nine remaining processes of light members for `time`. The seeds see only silence, as in a
    /// partition. The members that they remove join again.
    fn cut_off_a_third(&mut self, time: Duration) -> Result<(), Failure> {
        let is_cut_off = |number: &u32| (2..=4).contains(&(number % HOSTS));
        self.fleet
            .cut_off
            .extend(self.light.iter().filter(|it| is_cut_off(it)).map(|it| IpAddr::from(address_of(*it))));
        let lapses = |run: &mut Self| -> Result<u32, Failure> {
            let others = run.fleet.hosts.iter_mut().filter(|(key, _)| !is_cut_off(key)).map(|(_, host)| host);
            others.chain([&mut run.canary.host]).map(Host::lapses).sum()
        };
        let (lapses_before, admitted) = (lapses(self)?, self.fleet.admitted.clone());
        let mut returned = wall();
        self.under_load("cut of a third", |fleet, _| {
            for (_, host) in fleet.hosts.iter_mut().filter(|(key, _)| is_cut_off(key)) {
                host.send(&Order::CutOff)?;
                host.process.pause();
            }
            sleep_thread(time);
            fleet
                .hosts
                .iter_mut()
                .filter(|(key, _)| is_cut_off(key))
                .for_each(|(_, host)| host.process.resume());
            returned = wall();
            // A member needs a moment to notice that its sessions have ended.
            sleep_thread(PING_EVERY);
            fleet.wait_until_served()
        })?;
        let seconds = wall().since(returned).as_secs_f64();
        let (cut, lost) = (self.fleet.cut_off.len(), lapses(self)? - lapses_before);
        let rejoined =
            admitted.iter().filter(|(ip, member)| self.fleet.admitted.get(ip) != Some(member)).count();
        self.results.add(
            &format!("{} return of a third", self.name),
            format_args!(
                "  {cut} members are served {seconds:.1} s after their return, and {rejoined} have joined again; the others \
                 have lost {lost} leases"
            ),
            &[("members", cut as f64), ("seconds", seconds), ("rejoined", rejoined as f64), ("lost_leases", lost.into())],
        );
        Ok(())
    }

    fn lose_the_leader(&mut self) -> Result<(), Failure> {
        let mut leader = None;
        self.fleet.wait("a leading seed", |fleet| {
            leader = fleet.status(0)?.leader.and_then(|address| fleet.cluster.find(&address));
            Ok(leader.is_some())
        })?;
        self.under_load("loss of the leader", |fleet, _| {
            drop(leader.and_then(|leader| fleet.cluster.nodes[leader].process.take()));
            // The new leader removes no absent member before its grace period ends.
            sleep_thread(
                coterie_common::base::limits::ABSENCE_GRACE.get()
                    + coterie_common::base::limits::ABSENCE_TIME.get(),
            );
            fleet.wait_until_served()
        })
        .map(drop)
    }

    /// Runs `load` while the canary times withdrawals, waits until all members have caught up, and reports the phase.
    fn under_load(
        &mut self,
        name: &str,
        load: impl FnOnce(&mut Fleet<'_>, &[u32]) -> Result<(), Failure>,
    ) -> Result<(Usage, Series), Failure> {
        let meter = Meter::start(&self.fleet)?;
        let mut ended = wall();
        let delays =
            Series::new(self.canary.during(|| load(&mut self.fleet, &self.light).map(|()| ended = wall()))?);
        self.catch_up()?;
        let backlog = wall().since(ended);
        let usage = self.report_usage(name, meter)?;
        self.report_delays(&format!("{name} withdrawal"), "from a withdrawal to every DNS server", &delays);
        self.report_time(
            &format!("{name} catch-up"),
            "from the end of the load until every member has the view",
            backlog,
        );
        if backlog > CATCH_UP_MAX {
            return Err(Failure::running(format!(
                "the members needed over {CATCH_UP_MAX:?} to catch up, so a queue has grown"
            )));
        }
        Ok((usage, delays))
    }

    fn catch_up(&mut self) -> Result<(), Failure> {
        self.fleet.wait("the canary's last commit", |_| Ok(self.canary.host.progress()?.is_some()))?;
        self.fleet.catch_up(self.size as usize - self.fleet.killed.len())
    }

    fn last_confirmation_after(&self, moment: Timestamp) -> Duration {
        let last = self.fleet.running(Role::Peer).into_iter().filter_map(|peer| self.fleet.deaths.get(&peer));
        last.map(|(_, event)| event.after(moment)).max().unwrap_or_default()
    }

    fn report_usage(&mut self, name: &str, meter: Meter) -> Result<Usage, Failure> {
        let usage = meter.finish(&self.fleet)?;
        let Usage { entries, terms, .. } = usage;
        let seconds = usage.time.as_secs_f64();
        let (percent, mib, sent) =
            (highest(&usage.cores) * 1e2, highest(&usage.memory), highest(&usage.sent));
        self.results.add(
            &format!("{} {name}", self.name),
            format_args!(
                "{name}: {seconds:.1} s, {entries} log entries, {terms} new terms; {percent:.1} % of a core, {mib:.0} MiB, \
                 {:.2} MB/s sent",
                sent / seconds / 1e6
            ),
            &[
                ("seconds", seconds),
                ("entries", entries as f64),
                ("terms", terms as f64),
                ("core_percent", percent),
                ("memory_mib", mib),
                ("sent_bytes", sent),
            ],
        );
        self.report_contention(name, &usage);
        Ok(usage)
    }

    /// Reports how the seeds and the load shared the machine's cores.
    fn report_contention(&mut self, name: &str, usage: &Usage) {
        let (seeds, load) = (usage.cores.iter().sum::<f64>(), usage.load_cores);
        let waiting = highest(&usage.waiting) * 1e2;
        self.results.add(
            &format!("{} {name} cores", self.name),
            format_args!("  cores: {seeds:.2} for all seeds, {load:.2} for the load; a seed waits for one {waiting:.0} % of the time"),
            &[("seeds", seeds), ("load", load), ("waiting_percent", waiting)],
        );
    }

    fn report_delays(&mut self, name: &str, description: &str, delays: &Series) {
        let values @ [(_, count), _, (_, median), _, (_, max)] = delays.values();
        let line =
            format_args!("  {description}: median {median:.1} ms, maximum {max:.1} ms, {count} samples");
        self.results.add(&format!("{} {name}", self.name), line, &values);
    }

    fn report_time(&mut self, name: &str, description: &str, time: Duration) {
        let ms = time.as_secs_f64() * 1e3;
        self.results.add(
            &format!("{} {name}", self.name),
            format_args!("  {description}: {ms:.0} ms"),
            &[("ms", ms)],
        );
    }
}

fn member_id(fleet: &Fleet<'_>, number: u32) -> Result<MemberId, Failure> {
    let ip = address_of(number);
    fleet
        .admitted
        .get(&ip.into())
        .copied()
        .ok_or_else(|| Failure::running(format!("no seed logged the join of {ip}")))
}

/// Gives `action` to one of `members` after another, at `rate` per second for `time`. It does not wait for the seeds.
fn act_steadily(
    fleet: &mut Fleet<'_>,
    members: impl Iterator<Item = u32>,
    action: Action,
    rate: u32,
    time: Duration,
) -> Result<(), Failure> {
    let began = wall();
    let offsets = (0..).map(|count| Duration::from_secs(count) / rate).take_while(|offset| *offset < time);
    for (offset, number) in offsets.zip(members) {
        sleep_thread(began.after(offset).since(wall()));
        fleet.send(number, &Order::Act(number, action))?;
    }
    Ok(())
}
