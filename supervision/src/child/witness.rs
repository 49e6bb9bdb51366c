//! What a supervisor does with the proof that all processes of its command have ended.
//!
//! The supervisor of `coterie lead` reports the wrapper's exit to the seeds. That of a peer marks a file in the state
//! directory, which the peer's successor reads.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use coterie_common::identity::seed_list::{SeedEntry, SeedList};
use coterie_common::net::exit_report::report_exit;
use coterie_common::wire::message::{ExitReport, ExitStatement, Witness};
use tokio::time::timeout;

use super::ENDED_MARK;

/// The least time that the processes have to end, if the lease is about to end or no command runs.
const PROOF_TIME_MIN: Duration = Duration::from_secs(1);

/// Writes the mark into `file`. A failure only makes a successor wait for the lease.
pub(super) fn mark_ended(file: Option<&File>) {
    let _ = file.map(|file| file.write_all_at(ENDED_MARK, 0));
}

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

    /// Reports the exit if `proof` completes within `time`, after which the lease has ended anyway.
    pub(super) async fn give(self, proof: impl Future<Output = ()>, time: Duration) {
        let report = async {
            timeout(time.max(PROOF_TIME_MIN), proof).await.ok()?;
            Some(ExitReport::new(self.statement, Witness::Supervisor))
        };
        report_exit(&self.seeds, report).await;
    }
}
