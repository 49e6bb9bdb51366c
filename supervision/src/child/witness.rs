//! The supervisor's proof that a wrapper and its command have ended, and its report to the seeds.
//!
//! The proof has three parts, and the supervisor reports nothing if one is missing:
//!
//! - The wrapper's pidfd is readable.
//! - The command's process group and session have no process with a running thread. A zombie counts as ended only if its
//!   pidfd is readable, because a process also appears as one when only its first thread has ended.
//! - No process holds the pipe that the command has inherited. That covers descendants that start a session of their own.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use coterie_common::Backoff;
use coterie_common::identity::seed_list::{SeedEntry, SeedList};
use coterie_common::net::diagnostics::print_line;
use coterie_common::net::exit_report::report_exit;
use coterie_common::net::platform::{Process, session_of};
use coterie_common::wire::message::{ExitReport, ExitStatement, Witness};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};

/// The first and the longest pause between checks of the command's group.
const POLL_PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

/// The least time that the processes have to end, if the lease is about to end or no command runs.
const PROOF_TIME_MIN: Duration = Duration::from_secs(1);

/// How often one scan lists the processes before it gives up, on a host that starts them constantly.
const LISTINGS_MAX: usize = 16;

/// A wrapper's exit statement, and the seeds to send it to.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Testimony {
    statement: ExitStatement,
    seeds: Vec<SeedEntry>,
}

impl Testimony {
    /// Parses `SEEDS STATEMENT`, in which commas separate the seeds.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (seeds, statement) = text.split_once(' ')?;
        let seeds = SeedList::parse_inline("the seeds", seeds).ok()?.seeds;
        Some(Testimony { statement: statement.parse().ok()?, seeds })
    }

    /// Reports the exit if it is proved within `time`. `marker` is the reading end of the command's pipe.
    pub(super) async fn give(self, wrapper: &Process, group: Option<Pid>, marker: OwnedFd, time: Duration) {
        let Ok(mut marker) = pipe::Receiver::from_owned_fd(marker) else { return };
        let ended = async move {
            wrapper.ended().await;
            loop {
                match marker.read(&mut [0; 512]).await {
                    Ok(0) => break,
                    Ok(_) => {}
                    Err(_) => return false,
                }
            }
            let mut backoff = Backoff::new(POLL_PAUSE.0, POLL_PAUSE.1);
            loop {
                match group.map_or(Remains::Nothing, remains_of) {
                    Remains::Nothing => return true,
                    Remains::Running(process) => process.ended().await,
                    Remains::Unknown => sleep(backoff.next_delay()).await,
                }
            }
        };
        let proof = async {
            let is_proved = timeout(time.max(PROOF_TIME_MIN), ended).await.unwrap_or_default();
            if !is_proved {
                print_line(
                    "coterie: a process of the command still exists, so the successor waits for the lease",
                );
            }
            is_proved.then(|| ExitReport::new(self.statement, Witness::Supervisor))
        };
        report_exit(&self.seeds, proof).await;
    }
}

/// What is left of a command's process group and session.
enum Remains {
    Nothing,
    /// This process, and perhaps others.
    Running(Process),
    /// There may be a process that this one cannot watch.
    Unknown,
}

/// Returns whether every process has ended that is in the process group or the session with the ID `group`.
pub fn is_gone(group: u32) -> bool {
    let group = group.try_into().ok().and_then(Pid::from_raw);
    group.is_some_and(|group| matches!(remains_of(group), Remains::Nothing))
}

/// Looks at the whole session, which covers a child such as `timeout` that starts a group of its own.
///
/// It cannot wait for an empty group, because the first process of some containers never reaps the zombies.
fn remains_of(group: Pid) -> Remains {
    let can_list = match test_kill_process_group(group) {
        Err(Errno::SRCH) => true,
        Ok(()) => fs::read_to_string("/proc/self/mounts").is_ok_and(|mounts| !mounts.contains("hidepid=")),
        Err(_) => false,
    };
    // A `/proc` of another PID namespace has other IDs.
    let is_own =
        fs::read_link("/proc/self").is_ok_and(|own| own == Path::new(&std::process::id().to_string()));
    if can_list && is_own { scan_session(group, list_processes) } else { Remains::Unknown }
}

fn list_processes() -> Option<Vec<u32>> {
    let names = fs::read_dir("/proc").ok()?.map(|entry| Some(entry.ok()?.file_name()));
    let names: Vec<_> = names.collect::<Option<_>>()?;
    Some(names.iter().filter_map(|name| name.to_str()?.parse().ok()).collect())
}

/// A process can fork and exit between a listing and its check, so the scan ends only when a listing has no new ID.
fn scan_session(session: Pid, mut list: impl FnMut() -> Option<Vec<u32>>) -> Remains {
    let mut checked = BTreeSet::new();
    for _ in 0..LISTINGS_MAX {
        let Some(mut new) = list() else { break };
        new.retain(|pid| checked.insert(*pid));
        if new.is_empty() {
            return Remains::Nothing;
        }
        for pid in new {
            match session_of(pid) {
                Ok(id) if id == session.as_raw_nonzero().get() => {}
                Err(error) if Errno::from_io_error(&error) != Some(Errno::SRCH) => return Remains::Unknown,
                Ok(_) | Err(_) => continue,
            }
            match Process::with_id(pid) {
                Ok(process) if process.has_ended() => {}
                Ok(process) => return Remains::Running(process),
                Err(_) => return Remains::Unknown,
            }
        }
    }
    Remains::Unknown
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::process::Command;

    use super::*;

    /// Scans the session that `setsid` has started for a running process. `list` gets that process's ID.
    fn scan(mut list: impl FnMut(u32) -> Vec<u32>) -> Remains {
        let mut child = Command::new("setsid").args(["sleep", "100"]).spawn().unwrap();
        let session = Pid::from_child(&child);
        coterie_test_support::wait_until("the session", || {
            session_of(child.id()).unwrap() == session.as_raw_nonzero().get()
        });
        let remains = scan_session(session, || Some(list(child.id())));
        child.kill().unwrap();
        child.wait().unwrap();
        remains
    }

    #[test]
    fn process_that_the_first_listing_misses_is_found() {
        let (own, mut is_first) = (std::process::id(), true);
        let late = scan(|child| if std::mem::take(&mut is_first) { vec![own] } else { vec![own, child] });
        assert!(matches!(late, Remains::Running(_)));
        assert!(matches!(scan(|_| vec![own]), Remains::Nothing));
    }

    #[test]
    fn listings_that_keep_changing_prove_nothing() {
        // Linux has no process with such an ID.
        let mut unused = (1 << 23)..;
        assert!(matches!(scan(|_| unused.next().into_iter().collect()), Remains::Unknown));
    }
}
