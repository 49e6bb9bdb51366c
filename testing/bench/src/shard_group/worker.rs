//! The hidden `benchmark worker`: an application that runs one task for each shard that it owns.
//!
//! A task reads the wall clock as its first and its last action. A line on stdin makes the worker withdraw, and the next
//! line makes it join again.

use std::future::poll_fn;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coterie_common::Address;
use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_peer::tokio_shell::{CandidacyState, ShardHandle, ShardState};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::{LocalSet, spawn_local};

use super::ownerships::{Event, Report};
use crate::election::candidate::{join, stdin_lines};

/// How long a worker collects reports before it prints them, so that printing takes no CPU from a move.
pub(super) const REPORT_DELAY: Duration = Duration::from_millis(50);

/// Command-line options of the hidden `benchmark worker`.
#[derive(Args, Clone, Debug)]
pub(crate) struct WorkerArgs {
    /// Number of this worker in its reports
    number: usize,
    /// Number of shards
    shards: u32,
    /// Address of a seed; repeatable
    #[arg(long, required = true)]
    seed: Vec<Address>,
    /// Socket of the peer that proves this process's exit
    #[arg(long)]
    witness: Option<PathBuf>,
}

/// Runs the worker until its stdin closes or it is killed.
pub(crate) fn run(args: &WorkerArgs) -> Result<(), Failure> {
    // The peer runs on the runtime's thread and the application's tasks on this one, as with the library.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    LocalSet::new().block_on(&runtime, work(args))
}

async fn work(args: &WorkerArgs) -> Result<(), Failure> {
    let peer = join(&args.seed, args.witness.clone(), format!("worker_{}.log", args.number)).await?;
    let mut orders = stdin_lines();
    let (reports, unprinted) = mpsc::unbounded_channel();
    spawn_local(print_reports(unprinted));
    loop {
        let mut candidacy = peer.candidacies().join("bench".to_owned(), args.shards);
        while let Some(shard) = tokio::select! {
            shard = poll_fn(|cx| candidacy.poll_next(cx)) => shard,
            _ = orders.recv() => None,
        } {
            spawn_local(own(args.number, shard, reports.clone()));
        }
        candidacy.withdraw();
        let state = candidacy.ended().await;
        if state != CandidacyState::Withdrawn {
            return Err(Failure::running(format!("the candidacy has ended: {state:?}")));
        }
        if orders.recv().await.is_none() {
            return Ok(());
        }
    }
}

/// The code of one shard. It releases the shard as soon as that is requested.
async fn own(worker: usize, shard: ShardHandle, reports: UnboundedSender<Report>) {
    let report = |event| {
        let _ = reports.send(Report {
            worker,
            shard: shard.index(),
            event,
            token: Some(shard.token()),
            at: wall(),
        });
    };
    report(Event::Started);
    let state = shard.wait_for(|state| state != ShardState::Owned).await;
    report(if state == ShardState::ReleaseRequested { Event::Released } else { Event::Lost });
}

/// Prints each batch of reports with a single write, so that the lines of different workers do not mix.
async fn print_reports(mut reports: UnboundedReceiver<Report>) {
    while let Some(first) = reports.recv().await {
        tokio::time::sleep(REPORT_DELAY).await;
        let batch = std::iter::once(first).chain(std::iter::from_fn(|| reports.try_recv().ok()));
        let lines: String = batch.map(|report| serde_json::json!(report).to_string() + "\n").collect();
        print!("{lines}");
    }
}
