//! Finds the descendants of a process in Linux's `/proc`, and signals them.
//!
//! A listing can miss a process, so it proves nothing. It never leads to a signal for an unrelated process that has
//! reused an ID.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// The process names that this program gives to its supervisors.
const SUPERVISORS: [&str; 3] = ["lead-supervisor", "peer-supervisor", "cmd-supervisor"];

/// A process as `/proc` has shown it. Its IDs are those of the PID namespace that has mounted `/proc`.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) id: i32,
    pub(super) group: i32,
    pub(super) session: i32,
    pub(super) name: String,
    pub(super) is_zombie: bool,
    parent: i32,
    /// Distinguishes the process from a later one with the same ID.
    started_at: u64,
}

impl Entry {
    pub(super) fn read(id: i32) -> Option<Self> {
        Entry::parse(id, &String::from_utf8_lossy_owned(fs::read(format!("/proc/{id}/stat")).ok()?))
    }

    fn parse(id: i32, stat: &str) -> Option<Self> {
        // The name can contain anything.
        let (name, rest) = stat.split_once(" (")?.1.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        let [state, parent, group, session, ..] = fields[..] else { return None };
        Some(Entry {
            id,
            group: group.parse().ok()?,
            session: session.parse().ok()?,
            name: name.to_owned(),
            is_zombie: state == "Z",
            parent: parent.parse().ok()?,
            started_at: fields.get(19)?.parse().ok()?,
        })
    }

    fn identity(&self) -> (i32, u64) {
        (self.id, self.started_at)
    }

    /// Sends `signal`, unless the ID now belongs to another process.
    pub(super) fn signal(&self, signal: Signal) {
        // The open directory names one process for good. The check must therefore follow the opening.
        let Ok(directory) = fs::File::open(format!("/proc/{}", self.id)) else { return };
        if Entry::read(self.id).is_none_or(|now| now.identity() != self.identity()) {
            return;
        }
        #[cfg(target_os = "linux")]
        if let Ok(()) | Err(rustix::io::Errno::SRCH) = rustix::process::pidfd_send_signal(&directory, signal)
        {
            return;
        }
        drop(directory);
        // Linux has that call from version 5.1, and a sandbox may deny it.
        if let Some(id) = Pid::from_raw(self.id).filter(|_| has_own_ids()) {
            let _ = kill_process(id, signal);
        }
    }
}

/// Returns this process's ID in `/proc`, or `None` on other systems than Linux.
pub(super) fn own_id() -> Option<i32> {
    fs::read_link("/proc/self").ok().filter(|_| cfg!(target_os = "linux"))?.to_str()?.parse().ok()
}

/// Returns whether system calls take the IDs of `/proc`. They do not if an outer PID namespace has mounted it.
pub(super) fn has_own_ids() -> bool {
    own_id() == Some(std::process::id().cast_signed())
}

/// Returns the IDs of all visible processes, in rising order.
pub(super) fn list() -> Vec<i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Returns the descendants of the process `root`, each after its parent. `root` must adopt orphans.
pub(super) fn descendants(root: Option<i32>) -> Vec<Entry> {
    let Some(root) = root.and_then(Entry::read) else { return Vec::new() };
    let mut children = BTreeMap::<i32, Vec<i32>>::new();
    for entry in list().into_iter().filter_map(Entry::read) {
        children.entry(entry.parent).or_default().push(entry.id);
    }
    let (mut found, mut known) = (Vec::new(), BTreeSet::from([root.identity()]));
    let mut candidates = children.remove(&root.id).unwrap_or_default();
    while let Some(id) = candidates.pop() {
        // An ID can change its owner during the listing. A known parent that still exists has kept its own.
        let confirm = || {
            let entry = Entry::read(id)?;
            known.contains(&Entry::read(entry.parent)?.identity()).then_some(entry)
        };
        // If the parent ends between the two reads, the second attempt finds the process that has adopted its child.
        if let Some(entry) = confirm().or_else(confirm) {
            known.insert(entry.identity());
            found.push(entry);
        }
        candidates.extend(children.remove(&id).unwrap_or_default());
    }
    found
}

/// Removes each supervisor and its descendants from a result of [`descendants`].
pub(super) fn remove_supervised(found: &mut Vec<Entry>) {
    let mut removed = BTreeSet::new();
    for entry in found.iter() {
        if SUPERVISORS.contains(&entry.name.as_str()) || removed.contains(&entry.parent) {
            removed.insert(entry.id);
        }
    }
    found.retain(|entry| !removed.contains(&entry.id));
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use super::*;

    #[test]
    fn name_cannot_forge_the_other_fields() {
        let stat = "7 (a) S 1 1 1 (\n) S 2 3 4 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 555 0";
        let Entry { name, parent, group, session, started_at, .. } = Entry::parse(7, stat).unwrap();
        assert_eq!((&*name, parent, group, session, started_at), ("a) S 1 1 1 (\n", 2, 3, 4, 555));
    }

    #[test]
    fn later_process_with_the_same_id_gets_no_signal() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let id = child.id().cast_signed();
        let entry = descendants(own_id()).into_iter().find(|it| it.id == id).unwrap();
        Entry { started_at: entry.started_at - 1, ..entry.clone() }.signal(Signal::KILL);
        entry.signal(Signal::TERM);
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
    }
}
