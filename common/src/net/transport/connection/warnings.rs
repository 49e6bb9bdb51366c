//! Rate-limited warnings about connections that a node closes because of what the remote end sent.

use std::time::Duration;

use crate::Instant;
use crate::net::transport::violation::Violation;

/// The minimum interval between two warnings about the same host and cause. A wrong health check repeats for ever.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of warnings within `WARN_INTERVAL`.
const WARNINGS_MAX: usize = 32;

/// Logs why connections were closed, once per host and cause in each interval.
#[derive(Debug, Default)]
pub struct ConnectionWarnings {
    /// The time, the host and the cause of each warning of the last interval.
    warned: Vec<(Instant, String, Violation)>,
}

impl ConnectionWarnings {
    /// Logs that the connection with `remote`, an `IP:PORT`, was closed because of `cause`.
    pub fn report(&mut self, now: Instant, remote: &str, cause: &Violation) {
        if self.record(now, remote, cause) {
            tracing::warn!("the connection with {remote} was closed: {cause}");
        } else {
            tracing::debug!("the connection with {remote} was closed: {cause}");
        }
    }

    /// Returns whether a warning is due, and records it if so.
    fn record(&mut self, now: Instant, remote: &str, cause: &Violation) -> bool {
        // A TCP health check connects and sends nothing, which is not a mistake.
        if *cause == Violation::NoMessage {
            return false;
        }
        self.warned.retain(|(at, ..)| now.since(*at) < WARN_INTERVAL);
        let host = remote.rsplit_once(':').map_or(remote, |(host, _)| host);
        let is_repeat = self.warned.iter().any(|(_, known, earlier)| known == host && earlier.is_like(cause));
        let is_due = self.warned.len() < WARNINGS_MAX && !is_repeat;
        if is_due {
            self.warned.push((now, host.to_owned(), cause.clone()));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::frame::FrameError;

    #[test]
    fn each_host_and_cause_warns_once_per_interval() {
        let mut warnings = ConnectionWarnings::default();
        let mut is_due = |seconds, remote, error: FrameError| {
            warnings.record(Instant::START + Duration::from_secs(seconds), remote, &error.into())
        };
        assert!(is_due(0, "10.0.0.1:1", FrameError::HttpRequest));
        assert!(!is_due(59, "10.0.0.1:2", FrameError::HttpRequest), "another port of the same host");
        assert!(is_due(59, "10.0.0.2:1", FrameError::HttpRequest), "another host");
        assert!(is_due(59, "10.0.0.1:3", FrameError::TooLong(1 << 24)), "another cause");
        assert!(!is_due(59, "10.0.0.1:4", FrameError::TooLong(1 << 25)), "the same cause with another value");
        assert!(is_due(60, "10.0.0.1:5", FrameError::HttpRequest));
    }

    #[test]
    fn warnings_about_many_hosts_are_bounded() {
        let mut warnings = ConnectionWarnings::default();
        let due = (0..100)
            .filter(|host| warnings.record(Instant::START, &format!("10.0.0.{host}:1"), &Violation::TooSlow));
        assert_eq!(due.count(), WARNINGS_MAX);
    }

    #[test]
    fn connection_that_sends_nothing_causes_no_warning() {
        assert!(!ConnectionWarnings::default().record(Instant::START, "10.0.0.1:1", &Violation::NoMessage));
    }
}
