//! The log of requests that a node refuses because of their credential or their source.
//!
//! Any client can cause a denial, so the number and the size of the lines are limited.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::base::short_line::short_line;
use crate::{EventLine, Instant, TokenId};

/// The period to which the limits apply. It starts with a denial.
const PERIOD: Duration = Duration::from_secs(10);

/// The maximum number of lines in a period.
const LINES_MAX: usize = 50;

/// The maximum number of lines about one host in a period, so that one client cannot hide the others.
const HOST_LINES_MAX: usize = 10;

/// The maximum length of a logged action, which an HTTP client chooses.
const ACTION_BYTES_MAX: usize = 64;

/// The maximum length of a logged reason, which may quote the client.
const REASON_BYTES_MAX: usize = 512;

/// A refused request. No field may hold a secret.
#[derive(Clone, Debug)]
pub struct Denial {
    /// The client's IP address, with or without a port.
    pub from: String,
    /// What the client has requested.
    pub action: String,
    /// The explanation that the client has received.
    pub reason: String,
    /// The token that the client has presented.
    pub token: Option<TokenId>,
}

impl Denial {
    /// Describes a connection that has failed before its first request.
    pub fn of_connection(from: String, reason: String) -> Self {
        Denial { from, action: "connect".to_owned(), reason, token: None }
    }

    fn host(&self) -> Option<IpAddr> {
        let host = self.from.parse::<SocketAddr>().map(|it| it.ip()).or_else(|_| self.from.parse());
        host.ok().map(|host| host.to_canonical())
    }

    fn into_line(self) -> EventLine {
        let mut line = EventLine::new("ACCESS_DENIED")
            .with("from", self.from)
            .with("action", short_line(&self.action, ACTION_BYTES_MAX));
        if let Some(token) = self.token {
            line = line.show("token", token);
        }
        line.with("reason", short_line(&self.reason, REASON_BYTES_MAX))
    }
}

/// Decides which denials a node logs.
#[derive(Debug, Default)]
pub struct DenialLog {
    period_end: Option<Instant>,
    /// The host of each line in this period.
    hosts: Vec<Option<IpAddr>>,
    omitted: u64,
}

impl DenialLog {
    /// Returns the lines to log for `denial`.
    pub fn record(&mut self, now: Instant, denial: Denial) -> Vec<EventLine> {
        let mut lines = Vec::from_iter(self.poll(now));
        self.period_end.get_or_insert(now + PERIOD);
        let host = denial.host();
        if self.hosts.len() < LINES_MAX
            && self.hosts.iter().filter(|it| **it == host).count() < HOST_LINES_MAX
        {
            self.hosts.push(host);
            lines.push(denial.into_line());
        } else {
            self.omitted += 1;
        }
        lines
    }

    /// Calls [`end_period`](Self::end_period) if that is due.
    pub fn poll(&mut self, now: Instant) -> Option<EventLine> {
        if now >= self.period_end? { self.end_period() } else { None }
    }

    /// Resets the limits. Returns the line that counts the omitted denials, if there are any.
    pub fn end_period(&mut self) -> Option<EventLine> {
        let omitted = std::mem::take(self).omitted;
        (omitted > 0).then(|| EventLine::new("DENIALS_OMITTED").with("lines", omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(from: String) -> Denial {
        Denial { from, action: "é\n".repeat(1_000), reason: "no".to_owned(), token: None }
    }

    #[test]
    fn flood_is_counted_and_hides_no_other_host() {
        let (mut log, start) = (DenialLog::default(), Instant::START);
        let mut logged =
            |from: fn(u8) -> String| (0..100).flat_map(|it| log.record(start, denial(from(it)))).count();
        assert_eq!(logged(|port| format!("10.0.0.1:{port}")), 10);
        assert_eq!(logged(|host| format!("10.0.1.{host}")), 40);
        assert_eq!(log.poll(start + PERIOD / 2), None);

        let lines = log.record(start + PERIOD, denial("10.0.0.1".to_owned()));
        assert_eq!(lines[0].body(), "DENIALS_OMITTED lines=150");
        assert_eq!(
            lines[1].body(),
            format!("ACCESS_DENIED from=10.0.0.1 action={:?} reason=no", "é ".repeat(21))
        );
        assert_eq!(log.poll(start + 2 * PERIOD), None);
    }
}
