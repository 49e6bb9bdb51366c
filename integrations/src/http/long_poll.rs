//! The parameters that all long polls share.

use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::IF_NONE_MATCH;
use coterie_common::net::options::parse_any_duration;

use crate::cursor::Cursor;
use crate::http::problem::Problem;

/// How long a request may wait for a change. Many proxies give up on a silent server after 60 s.
const WAIT_MAX: Duration = Duration::from_secs(55);

/// Parses the `wait` parameter and caps it.
pub(crate) fn parse_wait(wait: &str) -> Result<Duration, Problem> {
    let invalid = |error| Problem::bad_request(format!("invalid wait={wait}: {error}"));
    Ok(parse_any_duration(wait).map_err(invalid)?.min(WAIT_MAX))
}

/// Returns the cursor in the `If-None-Match` header, if it has one.
pub(crate) fn if_none_match(headers: &HeaderMap) -> Option<Cursor> {
    // A proxy that compresses the response makes the ETag weak, as in `W/"9-4f"`.
    headers.get(IF_NONE_MATCH)?.to_str().ok()?.trim_start_matches("W/").trim_matches('"').parse().ok()
}
