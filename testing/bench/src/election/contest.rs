//! Runs candidate processes, ends one leadership after another, and times each takeover.

use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_local_cluster::process::DIES_WITH;
use coterie_local_cluster::{NodeProcess, Tail};

use super::terms::Terms;
use crate::fault::{Fault, reap};
use crate::{Series, logs};

/// The file to which all candidates append their reports.
const REPORTS: &str = "reports.txt";

/// How the benchmark ends a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Fault(Fault),
    Resign,
}

/// The candidates of one election. Dropping it kills them.
pub(super) struct Contest {
    directory: PathBuf,
    /// The arguments that tell a candidate which system to use.
    args: Vec<String>,
    candidates: Vec<NodeProcess>,
    reports: Tail,
    terms: Terms,
}

impl Contest {
    /// Starts `count` candidates with `args`, and waits until all of them campaign.
    pub(super) fn new(directory: &Path, args: Vec<String>, count: usize) -> Result<Self, Failure> {
        let mut contest = Contest {
            directory: directory.to_owned(),
            args,
            candidates: Vec::new(),
            reports: Tail::from_end(&directory.join(REPORTS)),
            terms: Terms::default(),
        };
        contest.candidates =
            (0..count).map(|candidate| contest.start(candidate)).collect::<Result<_, _>>()?;
        contest.wait("all candidates to campaign", |terms| (terms.ready.len() == count).then_some(()))?;
        Ok(contest)
    }

    /// Measures `rounds` takeovers. Before each, waits for `pause` and a random time within `jitter`.
    pub(super) fn measure(
        mut self,
        ending: Ending,
        rounds: usize,
        pause: Duration,
        jitter: Range<Duration>,
    ) -> Result<Series, Failure> {
        let mut times = Vec::new();
        while times.len() < rounds {
            logs::settle(pause + rand::random_range(jitter.clone()), Vec::new);
            times.extend(self.measure_takeover(ending)?);
            if self.terms.losses > rounds.max(10) {
                let losses = self.terms.losses;
                return Err(Failure::running(format!("{losses} leaderships were lost without a fault")));
            }
        }
        Ok(Series::new(times))
    }

    /// Ends the current leadership, and makes its holder a candidate again. Returns the time of the takeover, or `None`
    /// if a leadership ended by itself meanwhile.
    fn measure_takeover(&mut self, ending: Ending) -> Result<Option<Duration>, Failure> {
        let old = self.wait("a leader", |terms| terms.current)?;
        let losses = self.terms.losses;
        self.terms.ready.remove(&old.candidate);
        let process = &mut self.candidates[old.candidate];
        let began = wall();
        match ending {
            Ending::Fault(fault) => {
                fault.inject(process)?;
                self.terms.record_fault(began);
            }
            Ending::Resign => process.write_line("resign")?,
        }
        let new = self.wait("a successor", |terms| terms.current.filter(|new| new.token > old.token))?;
        let time = (self.terms.losses == losses).then(|| new.start.since(began));
        // The next campaign starts only now, so that its write does not delay the takeover.
        if ending == Ending::Resign && time.is_some() {
            self.candidates[old.candidate].write_line("campaign")?;
        } else {
            reap(&mut self.candidates[old.candidate]);
            self.candidates[old.candidate] = self.start(old.candidate)?;
        }
        self.wait("the former leader to campaign", |terms| terms.ready.get(&old.candidate).copied())?;
        Ok(time)
    }

    fn start(&self, candidate: usize) -> Result<NodeProcess, Failure> {
        let append = |name: &str| File::options().create(true).append(true).open(self.directory.join(name));
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["candidate", &candidate.to_string()])
            .args(&self.args)
            .current_dir(&self.directory)
            .env(DIES_WITH, std::process::id().to_string())
            .stdin(Stdio::piped())
            .stdout(append(REPORTS)?)
            .stderr(append(&format!("candidate_{candidate}.err"))?);
        Ok(NodeProcess::spawn(&mut command)?)
    }

    /// Reads and checks the reports until `found` returns a value.
    fn wait<T>(&mut self, description: &str, found: impl Fn(&Terms) -> Option<T>) -> Result<T, Failure> {
        let result = logs::poll_until(description, || {
            let read = self.reports.lines().iter().try_for_each(|line| {
                let report =
                    serde_json::from_str(line).map_err(|e| format!("invalid report {line:?}: {e}"))?;
                self.terms.apply(report)
            });
            read.map(|()| found(&self.terms)).transpose()
        });
        result.and_then(|found| found).map_err(Failure::running)
    }
}
