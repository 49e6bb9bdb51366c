//! The supervisor's proof that a wrapper and its command have ended, and its report to the seeds.
//!
//! The proof has three parts, and the supervisor reports nothing if one is missing:
//!
//! - The wrapper's pidfd is readable.
//! - The command's process group and session have no process, not even a zombie.
//! - No process holds the pipe that the command has inherited. That covers descendants that start a session of their own.

use std::os::fd::OwnedFd;
use std::time::Duration;

use coterie_common::identity::seed_list::{SeedEntry, SeedList};
use coterie_common::net::diagnostics::print_line;
use coterie_common::net::observer::Observer;
use coterie_common::net::platform::{Process, session_of};
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::{ExitMessage, ExitReport, ExitStatement, SessionMessage, Witness};
use coterie_common::{Backoff, Feature};
use futures_util::FutureExt;
use futures_util::future::join_all;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};

/// The first and the longest pause between checks of the command's group.
const POLL_PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

/// The least time that the processes have to end, if the lease is about to end or no command runs.
const PROOF_TIME_MIN: Duration = Duration::from_secs(1);

/// The time for the report after the proof. A service manager restarts the wrapper only when the supervisor has ended.
const REPORT_TIME_MAX: Duration = Duration::from_secs(2);

/// The first and the longest pause before a seed is dialled again.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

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
        let (Ok(auth), Ok(mut marker)) =
            (Authenticator::for_seeds(&self.seeds), pipe::Receiver::from_owned_fd(marker))
        else {
            return;
        };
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
            while group.is_some_and(|it| !is_gone(it.as_raw_nonzero().get().unsigned_abs())) {
                sleep(backoff.next_delay()).await;
            }
            true
        };
        let proof = timeout(time.max(PROOF_TIME_MIN), ended).map(Result::unwrap_or_default).shared();
        let report = ExitReport::new(self.statement, Witness::Supervisor);
        // The sessions open while the processes end.
        let sends = self.seeds.iter().map(|seed| keep_sending(&auth, seed, &report, proof.clone()));
        let out_of_time = async {
            if proof.clone().await {
                sleep(REPORT_TIME_MAX).await;
            } else {
                print_line(
                    "coterie: a process of the command still exists, so the successor waits for the lease",
                );
            }
        };
        tokio::select! {
            biased;
            () = out_of_time => {}
            _ = join_all(sends) => {}
        }
    }
}

/// Sends `report` to `seed` as soon as `proof` is true. Retries until that seed has it, or is too old for it.
async fn keep_sending(
    auth: &Authenticator,
    seed: &SeedEntry,
    report: &ExitReport,
    proof: impl Future<Output = bool> + Clone,
) {
    let mut backoff = Backoff::new(RETRY_PAUSE.0, RETRY_PAUSE.1);
    let send = async || {
        let mut session = Observer::open(auth, &seed.to_string()).await?;
        session.round_trip().await?;
        if session.supports(Feature::ProvedExits) && proof.clone().await {
            session.send(SessionMessage::Exit(ExitMessage::Report(Box::new(report.clone()))));
            session.round_trip().await?;
        }
        Ok::<_, Failure>(())
    };
    while send().await.is_err() {
        sleep(backoff.next_delay()).await;
    }
}

/// Returns whether no process is left in the process group or the session with the ID `group`.
///
/// The session covers a child such as `timeout`, which starts a group of its own. Only Linux can list it.
pub fn is_gone(group: u32) -> bool {
    let Some(group) = group.try_into().ok().and_then(Pid::from_raw) else { return false };
    let is_in_session = |pid: u32| session_of(pid) == Some(group.as_raw_nonzero().get());
    test_kill_process_group(group) == Err(Errno::SRCH)
        && std::fs::read_dir("/proc").is_ok_and(|entries| {
            !entries.flatten().filter_map(|it| it.file_name().to_str()?.parse().ok()).any(is_in_session)
        })
}
