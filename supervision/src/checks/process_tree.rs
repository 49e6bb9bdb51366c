//! Kills the descendants of a command that have left its process group, as those of `timeout` and `su` do.
//!
//! It reads Linux's `/proc`. On other systems it finds nothing.

use std::collections::BTreeSet;
use std::fs;

/// A process that was running.
#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    id: u32,
    parent: u32,
    group: u32,
    /// Distinguishes the process from a later one with the same ID.
    started_at: u64,
}

impl Process {
    fn read(id: u32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        // The name before the last parenthesis can contain anything.
        let fields: Vec<&str> =
            str::from_utf8(stat.rsplit(|it| *it == b')').next()?).ok()?.split_whitespace().collect();
        let [state, parent, group, ..] = fields[..] else { return None };
        let started_at = fields.get(19)?.parse().ok()?;
        (state != "Z").then_some(Process {
            id,
            parent: parent.parse().ok()?,
            group: group.parse().ok()?,
            started_at,
        })
    }

    /// Returns whether the process still runs.
    pub(super) fn is_running(&self) -> bool {
        Process::read(self.id).is_some_and(|it| it.started_at == self.started_at)
    }
}

/// Sends SIGKILL to the descendants of the process group `group` that are outside it. Returns those and the group's own
/// processes. Call it before the group is killed, because an orphan gets another parent.
pub(super) async fn kill_descendants(group: Option<u32>) -> Vec<Process> {
    let Some(group) = group else { return Vec::new() };
    let found = tokio::task::spawn_blocking(move || find(group)).await.unwrap_or_default();
    #[cfg(unix)]
    for process in found.iter().filter(|it| it.group != group && it.is_running()) {
        use rustix::process::{Pid, Signal, kill_process};
        let _ = Pid::from_raw(process.id.cast_signed()).map(|id| kill_process(id, Signal::KILL));
    }
    found
}

fn find(group: u32) -> Vec<Process> {
    // The /proc of another PID namespace has other numbers.
    if fs::read_link("/proc/self").ok() != Some(std::process::id().to_string().into()) {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut others: Vec<_> =
        entries.filter_map(|it| Process::read(it.file_name().to_str()?.parse().ok()?)).collect();
    let (mut found, mut ids) = (Vec::new(), BTreeSet::from([group]));
    while !ids.is_empty() {
        let next: Vec<_> =
            others.extract_if(.., |it| ids.contains(&it.parent) || ids.contains(&it.group)).collect();
        ids = next.iter().map(|it| it.id).collect();
        found.extend(next);
    }
    found
}
