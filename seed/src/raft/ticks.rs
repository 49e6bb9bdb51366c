//! Runs openraft's ticker only while an election may be due.
//!
//! The ticker wakes five times per heartbeat, which would be half of an idle seed's work. A leader needs one wake-up
//! per heartbeat, and a follower needs none while heartbeats arrive.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{Options, Raft};

/// Drives heartbeats and the ticker until Raft stops. `leader_contact` signals each accepted append or heartbeat.
pub(super) async fn drive(raft: Raft, options: Options, mut leader_contact: watch::Receiver<()>) {
    let mut metrics = raft.server_metrics();
    loop {
        let leads = metrics.borrow_watched().state == ServerState::Leader;
        raft.runtime_config().tick(!leads);
        let is_running = tokio::select! {
            biased;
            changed = metrics.changed() => changed.is_ok(),
            () = send_heartbeats(&raft, options.heartbeat), if leads => false,
            () = tick_while_leader_silent(&raft, options.election.1, &mut leader_contact), if !leads => false,
        };
        if !is_running {
            return;
        }
    }
}

/// Sends heartbeats until Raft stops.
async fn send_heartbeats(raft: &Raft, every: Duration) {
    let mut beats = interval(every);
    beats.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        beats.tick().await;
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Disables the ticker until the leader has been silent for `silence_max`. No seed would grant a vote before then.
async fn tick_while_leader_silent(
    raft: &Raft,
    silence_max: Duration,
    leader_contact: &mut watch::Receiver<()>,
) {
    loop {
        match timeout(silence_max, leader_contact.changed()).await {
            Ok(Ok(())) => raft.runtime_config().tick(false),
            Ok(Err(_ended)) => return,
            Err(_silent) => raft.runtime_config().tick(true),
        }
    }
}
