//! `benchmark pauses`: compares the accuracy and the speed of failure detection, with and without a pause tolerance, with
//! Serf's.

mod cases;
mod cluster;
mod serf;
mod subject;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use crate::{Results, ResultsArgs, Series};
use clap::{Args, ValueEnum};
use coterie_common::base::clock::sleep_thread;
use coterie_common::net::Failure;
use coterie_common::net::options::{parse_duration, value_name};

use crate::loopback::Loopback;
use cases::Case;
use cluster::Cluster;
use coterie_lab::HostKind;
use serf::Serf;
use subject::{MEMBERS, State, Subject};

/// The time after a start in which the links form and their handshakes fade from the timeouts.
const WARM_UP: Duration = Duration::from_secs(5);

/// The highest ratio of each median with a tolerance to that of another system.
const TARGETS: [(&str, System, f64); 3] =
    [("gone", System::Strict, 1.15), ("back", System::TunedSerf, 2.0), ("killed", System::Strict, 1.15)];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum System {
    /// Coterie with --pause-tolerance 0s, and members without work or leases
    Strict,
    /// Coterie with its default pause tolerance and lease
    Coterie,
    /// Serf with its defaults
    Serf,
    /// Serf with --probe-interval
    TunedSerf,
}

/// Command-line options for `benchmark pauses`.
#[derive(Args, Clone, Debug)]
pub(crate) struct PausesArgs {
    /// Run Coterie in containers of this image, so that a kill is `docker kill`
    #[arg(long, requires = "cases")]
    image: Option<String>,
    /// Systems to measure; the last two need `serf` and `consul` on the PATH
    #[arg(long, value_delimiter = ',', default_value = "strict,coterie,serf,tuned-serf")]
    systems: Vec<System>,
    /// Cases to run, each on a new cluster [default: all]
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,
    /// Number of hangs, failures and kills
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Probe interval at which Serf detects a hang about as quickly as Coterie
    #[arg(long, value_name = "TIME", default_value = "180ms", value_parser = parse_duration)]
    probe_interval: Duration,
    #[command(flatten)]
    results: ResultsArgs,
}

impl PausesArgs {
    fn start(&self, system: System, case: Case) -> io::Result<Box<dyn Subject>> {
        let kind = match &self.image {
            Some(image) => HostKind::Containers { image: image.clone() },
            None => HostKind::Namespaces { program: crate::measured::program()? },
        };
        let mut subject: Box<dyn Subject> = match system {
            // A lease would delay the removal of a member, whatever its tolerance.
            System::Strict => Box::new(Cluster::start(kind, false, false)?),
            System::Coterie => Box::new(Cluster::start(kind, true, case != Case::Kill)?),
            System::Serf => Box::new(Serf::start("serf".as_ref(), None)?),
            System::TunedSerf => Box::new(Serf::start("consul".as_ref(), Some(self.probe_interval))?),
        };
        subject.wait_until_whole()?;
        sleep_thread(WARM_UP);
        Ok(subject)
    }

    /// Runs the rounds of a timed case, and returns each series by name. A cluster loses each member once, because a
    /// second removal would delay its return.
    fn measure(&self, system: System, case: Case) -> io::Result<BTreeMap<&'static str, Vec<Duration>>> {
        let mut series: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let victims: Vec<usize> = MEMBERS.cycle().take(self.rounds.into()).collect();
        for hosts in victims.chunks(MEMBERS.len()) {
            let subject = &mut *self.start(system, case)?;
            for &host in hosts {
                cases::settle();
                let times = match case {
                    Case::Kill => vec![("killed", cases::kill(subject, host)?)],
                    Case::Failure => vec![("moved", cases::failure(subject, host)?)],
                    _ => ["gone", "back"].into_iter().zip(cases::hang(subject, host)?).collect(),
                };
                times.into_iter().for_each(|(name, time)| series.entry(name).or_default().push(time));
            }
        }
        Ok(series)
    }
}

/// Runs `benchmark pauses` and prints the results. It fails if a disturbance within the tolerance has a cost, but not if a
/// time misses its target.
pub(crate) fn run(args: &PausesArgs) -> Result<(), Failure> {
    // A namespace for the bridge keeps the packets away from this machine's firewall.
    let _switch = args.image.is_none().then(Loopback::enter_new).transpose()?;
    let mut results =
        Results::new(format!("Pauses and outages among {} members", MEMBERS.len()), args.results);
    let (mut medians, mut failed) = (BTreeMap::new(), Vec::new());
    for &case in if args.cases.is_empty() { Case::value_variants() } else { &args.cases } {
        let applies = |system: &System| match case {
            Case::Failure => *system == System::Coterie,
            Case::Kill => *system <= System::Coterie,
            _ => true,
        };
        for system in args.systems.iter().copied().filter(applies) {
            if case >= Case::Hang {
                for (measure, times) in args.measure(system, case)? {
                    let (name, series) = (format!("{measure} {}", value_name(&system)), Series::new(times));
                    results.add(&name, format_args!("{name:<24} {series}"), &series.values());
                    medians.insert((measure, system), series.quantile(0.5));
                }
                continue;
            }
            let count = if matches!(case, Case::PauseOne | Case::CutOne) { 1 } else { MEMBERS.len() / 3 };
            let is_cut = matches!(case, Case::CutOne | Case::CutThird);
            let subject = &mut *args.start(system, case)?;
            let State { removals, leader_changes, shard_moves, .. } = cases::disturb(subject, count, is_cut)?;
            let costs =
                [("removals", removals), ("leader_changes", leader_changes), ("shard_moves", shard_moves)];
            let costs = if system == System::Coterie { &costs[..] } else { &costs[..1] };
            let name = format!("{} {}", value_name(&case), value_name(&system));
            let cells: Vec<String> = costs.iter().map(|(name, count)| format!("{name}={count}")).collect();
            results.add(&name, format_args!("{name:<24} {}", cells.join(" ")), costs);
            if system == System::Coterie && removals + leader_changes + shard_moves > 0 {
                failed.push(subject.lab().keep_files().display().to_string());
            }
        }
    }
    for (measure, other, target) in TARGETS {
        if let Some((own, theirs)) =
            medians.get(&(measure, System::Coterie)).zip(medians.get(&(measure, other)))
        {
            let (name, ratio) =
                (format!("{measure} coterie/{}", value_name(&other)), own.div_duration_f64(*theirs));
            let verdict = if ratio <= target { "met" } else { "missed" };
            results.add(
                &name,
                format_args!("{name:<24} {ratio:.2}; the target of {target} is {verdict}"),
                &[("ratio", ratio), ("target", target)],
            );
        }
    }
    results.finish();
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::running(format!("a disturbance within the tolerance had a cost; see {}", failed.join(", "))))
}
