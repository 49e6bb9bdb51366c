//! Tries the seeds in turn, for a request that is safe to repeat.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::net::observer::Observer;
use crate::net::{Authenticator, Failure};

/// How long a seed may be silent before the next one is dialled too. A near seed answers in milliseconds.
const NEXT_SEED_AFTER: Duration = Duration::from_millis(500);

/// Opens a session with the first of `seeds` that answers, and removes that seed. Also removes each seed that fails, and
/// passes its error to `record`. A seed that is only slow keeps its place. Returns `None` when no seed is left.
pub async fn open_first(
    seeds: &mut VecDeque<(String, Authenticator)>,
    mut record: impl FnMut(Failure),
) -> Option<Observer> {
    let (mut attempts, mut untried) = (JoinSet::new(), seeds.clone());
    let has_choice = seeds.len() > 1;
    loop {
        if let Some((name, auth)) = untried.pop_front() {
            attempts.spawn(async move { (open(&auth, &name, has_choice).await, name) });
        }
        let (opened, name) = tokio::select! {
            biased;
            // No attempt is aborted or panics.
            ended = attempts.join_next() => ended?.ok()?,
            () = sleep(NEXT_SEED_AFTER), if !untried.is_empty() => continue,
        };
        seeds.retain(|(seed, _)| *seed != name);
        match opened {
            Ok(session) => return Some(session),
            Err(failure) => record(failure),
        }
    }
}

/// Opens a session. The kernel also accepts for a seed that hangs, so only TLS or a ping shows that it `must_answer`.
async fn open(auth: &Authenticator, name: &str, must_answer: bool) -> Result<Observer, Failure> {
    let mut session = Observer::open(auth, name).await?;
    if must_answer && !auth.is_secure() {
        session.round_trip().await?;
    }
    Ok(session)
}

/// The seeds that have not been tried yet, and the errors of the others.
#[derive(Debug)]
pub struct Failover {
    seeds: VecDeque<(String, Authenticator)>,
    errors: Vec<String>,
}

impl Failover {
    /// Prepares to try `seeds` in order.
    pub fn new(auth: &Authenticator, seeds: Vec<String>) -> Self {
        Failover { seeds: seeds.into_iter().map(|seed| (seed, auth.clone())).collect(), errors: Vec::new() }
    }

    /// Opens a session with the next seed that answers. Returns `None` when no seed is left.
    pub async fn next_session(&mut self) -> Option<Observer> {
        open_first(&mut self.seeds, |failure| self.errors.push(failure.to_string())).await
    }

    /// Returns the answer in `result`, or records its error.
    pub fn check<T>(&mut self, result: Result<T, Failure>) -> Option<T> {
        result.map_err(|failure| self.errors.push(failure.to_string())).ok()
    }

    /// Returns a message with the error of each seed.
    pub fn into_error(self) -> String {
        if self.errors.is_empty() {
            return "this node has no seed to query; check its seed list".to_owned();
        }
        self.errors.join("; ")
    }
}
