//! The log of requests that only Consul can serve. It shows an operator which programs still depend on Consul.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use axum::http::Method;
use coterie_common::base::short_line::short_line;
use coterie_common::{EventLine, Instant};

/// The time after which a kind is logged again.
const PERIOD: Duration = Duration::from_secs(3_600);

/// The maximum number of lines in a period.
const LINES_MAX: usize = 256;

/// The maximum lengths of the request and the reason in a line. The client chooses parts of both.
const REQUEST_BYTES_MAX: usize = 64;
const REASON_BYTES_MAX: usize = 256;

/// The groups of routes whose further segments name a route, with the number of those segments.
const LONGER_ROUTES: [(&str, usize); 5] =
    [("agent/service/", 3), ("agent/check/", 3), ("agent/", 2), ("catalog/", 2), ("health/", 2)];

/// The kinds that the node has logged in this period. A kind is a client host, a route and a reason.
#[derive(Debug, Default)]
pub(super) struct UnsupportedLog {
    period_end: Instant,
    logged: BTreeSet<(Option<IpAddr>, String, String)>,
}

impl UnsupportedLog {
    /// Returns the line for a request, unless its kind is logged already or the period has reached its limit.
    pub(super) fn record(
        &mut self,
        now: Instant,
        from: Option<IpAddr>,
        (method, path): (&Method, &str),
        reason: &str,
    ) -> Option<EventLine> {
        if now >= self.period_end {
            *self = UnsupportedLog { period_end: now + PERIOD, logged: BTreeSet::new() };
        }
        let route = route_of(path);
        let request = short_line(&format!("{method} {route}"), REQUEST_BYTES_MAX);
        let reason = short_line(&reason.replace(path, route), REASON_BYTES_MAX);
        if self.logged.len() >= LINES_MAX || !self.logged.insert((from, request.clone(), reason.clone())) {
            return None;
        }
        let from = from.map_or_default(|ip| ip.to_string());
        let line = EventLine::new("CONSUL_UNSUPPORTED")
            .with("from", from)
            .with("request", request)
            .with("reason", reason);
        Some(if self.logged.len() == LINES_MAX { line.with("last", "true") } else { line })
    }
}

/// Returns the start of `path` that names its route. The rest may hold a key, a session or a token.
fn route_of(path: &str) -> &str {
    let rest = path.strip_prefix("/v1/").unwrap_or_default();
    let segments =
        LONGER_ROUTES.iter().find(|(group, _)| rest.starts_with(group)).map_or(1, |(_, count)| *count);
    path.match_indices('/').nth(segments + 1).map_or(path, |(end, _)| &path[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_logged_once_per_period_without_its_names() {
        let mut log = UnsupportedLog::default();
        let mut record = |now, path: &str| {
            let line = log.record(now, None, (&Method::PUT, path), &format!("{path} is missing"));
            line.map(|line| line.body())
        };
        let (start, later) = (Instant::START, Instant::START + PERIOD);
        let line = record(start, "/v1/acl/token/secret").unwrap();
        assert!(line.ends_with(r#"request="PUT /v1/acl" reason="/v1/acl is missing""#), "{line}");
        assert_eq!(record(start, "/v1/acl/token/other"), None);
        assert!(record(start, "/v1/agent/token/default").unwrap().contains("PUT /v1/agent/token\""));
        let flood: Vec<_> = (0..1_000).filter_map(|number| record(start, &format!("/v1/{number}"))).collect();
        assert!(flood.len() == LINES_MAX - 2 && flood[flood.len() - 1].ends_with(" last=true"));
        assert_eq!(record(later, "/v1/acl/login"), Some(line));
    }
}
