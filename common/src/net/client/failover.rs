//! Tries the seeds in turn, for a request that is safe to repeat.

use crate::net::observer::Observer;
use crate::net::{Authenticator, Failure};

/// The seeds that have not been tried yet, and the errors of the others.
#[derive(Debug)]
pub struct Failover<'a> {
    auth: &'a Authenticator,
    seeds: std::vec::IntoIter<String>,
    errors: Vec<String>,
}

impl<'a> Failover<'a> {
    /// Prepares to try `seeds` in order.
    pub fn new(auth: &'a Authenticator, seeds: Vec<String>) -> Self {
        Failover { auth, seeds: seeds.into_iter(), errors: Vec::new() }
    }

    /// Opens a session with the next seed that accepts one. Returns `None` when no seed is left.
    pub async fn next_session(&mut self) -> Option<Observer> {
        loop {
            let seed = self.seeds.next()?;
            let opened = Observer::open(self.auth, &seed).await;
            if let Some(session) = self.check(opened) {
                return Some(session);
            }
        }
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
