//! Keeps the time at which this seed was last ready, so that it can measure an outage that includes its own restart.
//!
//! The time is the modification time of an empty file. It is never synced, and without it an outage only seems shorter.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use coterie_common::base::clock::wall;
use coterie_common::net::platform::open_private;
use coterie_common::{Instant, Timestamp};
use tokio::task::{JoinHandle, spawn_blocking};

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct ReadyMark {
    path: PathBuf,
    next_at: Instant,
    /// The last write. A stalled disk must block neither the node nor a growing number of threads.
    writing: Option<JoinHandle<()>>,
}

impl ReadyMark {
    pub(super) fn new(directory: &Path) -> Self {
        ReadyMark { path: directory.join("last-ready"), next_at: Instant::START, writing: None }
    }

    /// Returns the time since the last mark, or zero if there is none.
    pub(super) fn age(&self) -> Duration {
        let marked = self.path.metadata().and_then(|it| it.modified()).ok();
        let marked = marked.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        marked.map_or(Duration::ZERO, |time| wall().since(Timestamp::default().after(time)))
    }

    /// Renews the mark if that is due and the seed `is_ready`.
    pub(super) fn poll(&mut self, now: Instant, is_ready: impl FnOnce() -> bool) {
        if now >= self.next_at && is_ready() && self.writing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.next_at = now + INTERVAL;
            let (path, time) = (self.path.clone(), UNIX_EPOCH + wall().since(Timestamp::default()));
            let open = move || open_private(&path);
            self.writing = Some(spawn_blocking(move || drop(open().and_then(|it| it.set_modified(time)))));
        }
    }
}
