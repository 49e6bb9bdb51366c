//! Lets openraft's clock tick only while an election may be due.
//!
//! By itself it wakes five times between two heartbeats to look at the time, which was half of what an idle seed took.
//! A leader needs one wake for each heartbeat, and a follower none for as long as it hears these.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{Options, Raft};

/// Keeps the time for the log, until it ends. `followed` changes whenever it has taken a leader's word.
pub(super) async fn keep(raft: Raft, options: Options, mut followed: watch::Receiver<()>) {
    let mut metrics = raft.server_metrics();
    loop {
        let leads = metrics.borrow_watched().state == ServerState::Leader;
        raft.runtime_config().tick(!leads);
        let goes_on = tokio::select! {
            biased;
            changed = metrics.changed() => changed.is_ok(),
            () = beat(&raft, options.heartbeat), if leads => false,
            () = listen(&raft, options.election.1, &mut followed), if !leads => false,
        };
        if !goes_on {
            return;
        }
    }
}

/// Sends heartbeats until the log ends.
async fn beat(raft: &Raft, every: Duration) {
    let mut beats = interval(every);
    beats.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        beats.tick().await;
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Stops the clock while a leader was heard `lately`: for so long nobody would vote for another.
async fn listen(raft: &Raft, lately: Duration, followed: &mut watch::Receiver<()>) {
    loop {
        match timeout(lately, followed.changed()).await {
            Ok(Ok(())) => raft.runtime_config().tick(false),
            Ok(Err(_ended)) => return,
            Err(_silent) => raft.runtime_config().tick(true),
        }
    }
}
