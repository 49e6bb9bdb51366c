//! Rate-limits the warnings that other hosts can cause.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::net::connection::ConnectionWarnings;

/// The minimum interval between two warnings on the same subject, such as a rejected connection.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of subjects that get a warning within `WARN_INTERVAL`.
const WARN_SUBJECTS_MAX: usize = 32;

/// A rate limiter for warnings, by subject.
#[derive(Default)]
pub(super) struct WarningLimiter {
    /// The time of the last warning on each subject.
    warned_at: BTreeMap<String, Instant>,
    /// The warnings about closed connections. They have their own limit, so that a port scan hides no other warning.
    pub(super) connections: ConnectionWarnings,
}

impl WarningLimiter {
    /// Logs `text` unless the rate limit suppresses it.
    pub(super) fn warn(&mut self, now: Instant, subject: &str, text: &str) {
        let due = self.warned_at.get(subject).is_none_or(|at| now.since(*at) >= WARN_INTERVAL);
        // Expired subjects need no entry. If there are more than `WARN_SUBJECTS_MAX` at once, as when many unknown
        // hosts connect, the first warnings are enough.
        self.warned_at.retain(|_, at| now.since(*at) < WARN_INTERVAL);
        if due && self.warned_at.len() < WARN_SUBJECTS_MAX {
            self.warned_at.insert(subject.to_owned(), now);
            tracing::warn!("{text}");
        }
    }
}
