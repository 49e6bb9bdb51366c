//! Turns the arguments of `coterie.join` into the crate's builder.

use std::path::PathBuf;
use std::time::Duration;

use coterie::{ChangeSource, NetworkKind, Tags};
use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use coterie_common::detection::timeouts::RANGE;
use coterie_common::net::token_file::join_token_beside;
use pyo3::prelude::*;

use crate::errors::{invalid, raise_for_join};
use crate::member::Member;
use crate::operation::Operation;
use crate::seed_list;

/// The time that stands for a longer or an infinite one: ten years.
const TIME_MAX: Duration = Duration::from_hours(10 * 365 * 24);

/// The attributes of `coterie._options.Options`.
#[derive(FromPyObject)]
pub(crate) struct Options {
    address: String,
    seeds: Vec<String>,
    seed_list: Option<PathBuf>,
    token: Option<String>,
    token_file: Option<PathBuf>,
    timeout: Option<f64>,
    tags: Tags,
    hand_over_timeout: f64,
    lease: Option<f64>,
    pause_tolerance: Option<f64>,
    accept_changes_from: Option<String>,
    witness: Option<PathBuf>,
    network: String,
    failure_timeout: Option<f64>,
}

/// Starts a member.
#[pyfunction]
pub(crate) fn join(mut options: Options) -> PyResult<Operation> {
    let mut join = coterie::join(options.address)
        .network(network(&options.network)?)
        .hand_over_timeout(duration(options.hand_over_timeout));
    let text = options.seed_list.as_deref().map_or_else(|| Some(options.seeds.join("\n")), seed_list::peek);
    let shorter = text.as_deref().and_then(seed_list::without_extra_columns);
    if let Some(list) = shorter.as_ref().or(text.as_ref()) {
        seed_list::check_token(list, options.token.as_deref(), options.token_file.as_deref())?;
    }
    if let (Some(list), Some(file), None, None) =
        (&shorter, &options.seed_list, &options.token, &options.token_file)
    {
        // The crate gets only the shortened text, so it cannot look beside the file.
        options.token_file = seed_list::is_secure(list).then(|| join_token_beside(file)).flatten();
    }
    join = match options.seed_list {
        _ if shorter.is_some() => join.seeds(shorter),
        Some(file) => join.seed_list(file),
        // The crate would read the environment instead.
        None if options.seeds.is_empty() => {
            return Err(invalid("the seed list is empty; pass at least one host:port in `seeds`"));
        }
        None => join.seeds(options.seeds),
    };
    for (key, value) in options.tags {
        join = join.tag(key, value);
    }
    if let Some(token) = options.token {
        join = join.token(token);
    }
    if let Some(file) = options.token_file {
        join = join.token_file(file);
    }
    let timeout = options.timeout.map(duration);
    if let Some(timeout) = timeout {
        join = join.timeout(timeout);
    }
    if let Some(source) = options.accept_changes_from {
        join = join.accept_changes_from(change_source(&source)?);
    }
    if let Some(seconds) = options.lease {
        join = join.lease(duration(seconds));
    }
    if let Some(seconds) = options.pause_tolerance {
        join = join.pause_tolerance(duration(seconds));
    }
    if let Some(socket) = options.witness {
        join = join.witness(socket);
    }
    if let Some(seconds) = options.failure_timeout {
        join = join.failure_timeout(failure_timeout(seconds)?);
    }
    Ok(Operation::new(async move {
        // This clock starts before that of the join, so it has passed the timeout whenever the join has.
        let clock = Clock::start();
        let is_late = || timeout.is_some_and(|timeout| clock.now().since(Instant::START) >= timeout);
        join.await.map(|member| Member::new(&member)).map_err(|error| raise_for_join(error, is_late()))
    }))
}

fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).map_or(TIME_MAX, |time| time.min(TIME_MAX))
}

/// The crate would clamp a value outside the range, such as one in milliseconds.
fn failure_timeout(seconds: f64) -> PyResult<Duration> {
    let (least, most) = (RANGE.start().as_secs_f64(), RANGE.end().as_secs_f64());
    let timeout = Some(duration(seconds)).filter(|timeout| RANGE.contains(timeout));
    timeout
        .ok_or_else(|| invalid(format!("invalid failure_timeout {seconds}: pass {least} to {most} seconds")))
}

fn network(name: &str) -> PyResult<NetworkKind> {
    match name {
        "default" => Ok(NetworkKind::Default),
        "lan" => Ok(NetworkKind::Lan),
        "wan" => Ok(NetworkKind::Wan),
        _ => Err(invalid(format!(r#"invalid network {name:?}: pass "default", "lan" or "wan""#))),
    }
}

fn change_source(name: &str) -> PyResult<ChangeSource> {
    match name {
        "nowhere" => Ok(ChangeSource::Nowhere),
        "host" => Ok(ChangeSource::Host),
        "anywhere" => Ok(ChangeSource::Anywhere),
        _ => Err(invalid(format!(
            r#"invalid accept_changes_from {name:?}: pass "nowhere", "host" or "anywhere""#
        ))),
    }
}
