//! Times how long a withdrawal takes to reach the DNS servers of all complete peers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coterie_common::base::clock::{sleep_thread, wall};
use coterie_common::net::Failure;
use rand::RngExt;

use super::host::{Host, Order};
use super::member::Action;
use super::workload::{CANARY, PORT};
use crate::logs::poll_until;
use crate::lookup::Lookup;

/// The pause before each withdrawal, in milliseconds. It is random, so that no sample is in step with the load.
const PAUSE_MS: std::ops::Range<u64> = 100..300;

/// A light member in a process of its own, and the DNS clients that look for its service.
pub(super) struct Canary {
    pub(super) host: Host,
    /// A client of each complete peer, by the peer's index.
    pub(super) lookups: BTreeMap<usize, Lookup>,
}

impl Canary {
    /// Runs `load`, and returns the delay of each withdrawal that began meanwhile. There is at least one.
    pub(super) fn during(
        &mut self,
        load: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<Vec<Duration>, Failure> {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let sampling = scope.spawn(|| {
                let mut delays = Vec::new();
                let is_done = |delays: &[Duration]| !delays.is_empty() && is_over.load(Ordering::Relaxed);
                loop {
                    poll_until("DNS to list the canary", || {
                        (is_done(&delays) || self.is_listed()).then_some(())
                    })
                    .map_err(Failure::running)?;
                    if is_done(&delays) {
                        return Ok(delays);
                    }
                    sleep_thread(Duration::from_millis(rand::rng().random_range(PAUSE_MS)));
                    delays.push(self.withdraw()?);
                }
            });
            let loaded = load();
            is_over.store(true, Ordering::Relaxed);
            loaded.and(
                sampling.join().unwrap_or_else(|_| Err(Failure::running("the canary's thread panicked"))),
            )
        })
    }

    fn is_listed(&self) -> bool {
        self.lookups.values().all(|lookup| matches!(lookup.ports(), Ok(Some(ports)) if ports == [PORT]))
    }

    /// Withdraws the service until no DNS server lists it, and returns how long that took.
    fn withdraw(&mut self) -> Result<Duration, Failure> {
        let toggle = Order::Act(CANARY, Action::ToggleHealth);
        let began = wall();
        self.host.send(&toggle)?;
        self.lookups.values().try_for_each(|lookup| lookup.time_until_gone(PORT, 0, began).map(drop))?;
        let delay = wall().since(began);
        self.host.send(&toggle)?;
        Ok(delay)
    }
}
