//! The disturbances and the measurements.

use std::io;
use std::time::Duration;

use crate::logs;
use clap::ValueEnum;
use coterie_common::base::clock::{sleep_thread, wall};
use coterie_local_cluster::LogEvent;

use super::subject::{MEMBERS, State, Subject};

/// The time after a disturbance in which its late removals still happen.
const AFTERMATH: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Case {
    /// Pause one member for 1 to 5 s
    PauseOne,
    /// Pause a third of the members for 1 to 5 s
    PauseThird,
    /// Drop all packets of one member for 1 to 5 s
    CutOne,
    /// Drop all packets of a third of the members for 1 to 5 s
    CutThird,
    /// Pause a member until it gets no requests, and resume it
    Hang,
    /// Pause a member until its lease ends, so that its work moves (only the system coterie)
    Failure,
    /// Kill a member without a lease (not in Serf)
    Kill,
}

/// Disturbs members for 1, 2, 3, 4 and 5 s, and returns the total cost. The leader is among the victims of the longest.
pub(super) fn disturb(subject: &mut dyn Subject, count: usize, is_cut: bool) -> io::Result<State> {
    let before = subject.observe()?;
    for seconds in 1..=5 {
        for (is_disturbed, time) in [(true, Duration::from_secs(seconds as u64)), (false, AFTERMATH)] {
            for host in MEMBERS.cycle().skip((5 - seconds) * count).take(count) {
                if is_cut {
                    subject.lab().set_forwarding(host, !is_disturbed)?;
                } else {
                    subject.set_paused(host, is_disturbed)?;
                }
            }
            sleep_thread(time);
        }
        subject.wait_until_whole()?;
    }
    let after = subject.observe()?;
    Ok(State {
        removals: after.removals - before.removals,
        leader_changes: after.leader_changes - before.leader_changes,
        shard_moves: after.shard_moves - before.shard_moves,
        ..after
    })
}

/// Waits for a random time, so that a fault does not keep its place among the pings.
pub(super) fn settle() {
    sleep_thread(Duration::from_millis(rand::random_range(1_000..2_000)));
}

/// Returns the times until a paused member gets no requests, and until it gets them again after it has resumed.
pub(super) fn hang(subject: &mut dyn Subject, host: usize) -> io::Result<[Duration; 2]> {
    subject.set_paused(host, true)?;
    let gone = subject.wait_for("the loss of a member", &|state| state.available < MEMBERS.len())?;
    // Some pauses end before the member's sessions time out, and some after.
    sleep_thread(Duration::from_millis(rand::random_range(0..3_500)));
    subject.set_paused(host, false)?;
    Ok([gone, subject.wait_until_whole()?])
}

/// Returns the time until the shards of a paused member move.
pub(super) fn failure(subject: &mut dyn Subject, host: usize) -> io::Result<Duration> {
    let before = subject.observe()?.shard_moves;
    subject.set_paused(host, true)?;
    let time = subject.wait_for("shards to move", &|state| state.shard_moves > before)?;
    subject.set_paused(host, false)?;
    subject.wait_for("the shards to return", &|state| state.available == MEMBERS.len())?;
    Ok(time)
}

/// Returns the time from the first broken link of a killed member until all nodes know of its death. That leaves out
/// the time that Docker needs to send the signal.
pub(super) fn kill(subject: &mut dyn Subject, host: usize) -> io::Result<Duration> {
    subject.observe()?;
    let lab = subject.lab();
    let began = wall();
    lab.kill(host)?;
    // Polling would take processor time from the nodes.
    sleep_thread(AFTERMATH);
    let events: Vec<LogEvent> = lab.events().into_iter().map(|(_, event)| event).collect();
    let first = events.iter().find(|it| it.event == "LINK_DOWN");
    let last = events.iter().filter(|it| logs::confirms(it, lab.hosts[host].address)).nth(MEMBERS.end - 2);
    let Some((first, last)) = first.zip(last) else {
        let logs = lab.keep_files().display();
        return Err(io::Error::other(format!("a kill was not confirmed within {AFTERMATH:?}; see {logs}")));
    };
    lab.start(host)?;
    subject.wait_until_whole()?;
    Ok(last.after(began).saturating_sub(first.after(began)))
}
