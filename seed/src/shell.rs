//! The interface of release b7a2f8a for running a seed in this process, as a layer over [`tokio_shell`].
//!
//! Like that release, it supports only clusters without keys, grants no leases, and accepts seed changes from any host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::tcp::Bound;
use coterie_common::net::{EventLogOptions, Failure};
use coterie_common::wire::message::{Answer, Joiner, SeedId};
use coterie_common::{Address, Timeouts};
use tokio::task::JoinHandle;

use crate::core::Registry;
use crate::raft::{self, Store};
use crate::tokio_shell::{self, ChangesFrom};

pub use crate::tokio_shell::ProbeMode as Probing;
#[cfg(feature = "cli")]
pub use crate::tokio_shell::{SeedArgs, main};

/// The configuration of a seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// This seed's entry in the seed list.
    pub own: SeedEntry,
    /// The address at which other nodes reach this seed.
    pub address: Address,
    /// The seed list.
    pub list: Vec<SeedEntry>,
    /// The name of the seed list's file, for the `LISTENING` event.
    pub config: String,
    /// The data directory.
    pub data: PathBuf,
    /// The settings of the event log.
    pub journal: EventLogOptions,
    /// The failure-detection timeouts.
    pub patience: Timeouts,
    /// The Raft settings.
    pub raft: raft::Options,
    /// The way in which this seed probes members.
    pub probing: Probing,
}

impl Options {
    /// Converts to the current options. Fails if the seed list has keys.
    fn into_current(self) -> Result<tokio_shell::Options, Failure> {
        if self.list.iter().any(|seed| seed.key.is_some()) {
            return Err(Failure::usage(
                "the seed list has keys, but `coterie_seed::shell` cannot run a secure cluster; use the `coterie` crate",
            ));
        }
        Ok(tokio_shell::Options {
            config: self.config,
            patience: self.patience,
            raft: self.raft,
            probe_mode: self.probing,
            changes_from: ChangesFrom::Anywhere,
            ..tokio_shell::Options::new(self.own, self.address, self.list, self.data, self.journal)
        })
    }
}

/// A handle for controlling a seed that runs in this process.
#[derive(Clone, Debug)]
pub struct Handle(tokio_shell::Handle);

impl Handle {
    /// Registers a joiner without a session. Returns `None` if the seed has stopped.
    pub async fn register(&self, joiner: Joiner) -> Option<Answer> {
        self.0.register(joiner).await
    }

    /// Returns a copy of the registry, the known leader and the counters, or `None` if the seed has stopped.
    pub async fn look(&self) -> Option<(Registry, Option<SeedId>, BTreeMap<&'static str, u64>)> {
        self.0.inspect().await
    }

    /// Triggers a snapshot of the registry.
    pub async fn snapshot(&self) {
        self.0.snapshot().await;
    }

    /// Requests a graceful shutdown.
    pub async fn stop(&self) {
        self.0.stop().await;
    }
}

/// The earlier names of the accessors of the registry that [`Handle::look`] returns.
impl Registry {
    /// The earlier name of [`Registry::is_voter`].
    #[deprecated = "use `is_voter`"]
    pub fn votes(&self, seed: SeedId) -> bool {
        self.is_voter(seed)
    }

    /// The earlier name of [`Registry::desired_voters`].
    #[deprecated = "use `desired_voters`"]
    pub fn voters_wanted(&self) -> BTreeSet<SeedId> {
        self.desired_voters()
    }

    /// The earlier name of [`Registry::voter_sets`].
    #[deprecated = "use `voter_sets`"]
    pub fn seed_sets(&self) -> &[BTreeSet<SeedId>] {
        self.voter_sets()
    }
}

/// Runs a seed until `shutdown` completes, then stops it gracefully.
pub async fn run(
    listener: Bound,
    options: Options,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Failure> {
    tokio_shell::run(listener, options.into_current()?, shutdown, |_| Ok(())).await
}

/// Starts a seed in this process. Fails if the seed list has keys.
pub fn start(
    listener: Bound,
    options: Options,
) -> Result<(Handle, JoinHandle<Result<(), Failure>>), Failure> {
    let (seed, running) = tokio_shell::start(listener, options.into_current()?)?;
    Ok((Handle(seed), running))
}

/// Starts a seed on a store that is already open. Fails if the seed list has keys.
pub fn start_on(
    store: Store,
    listener: Bound,
    options: Options,
) -> Result<(Handle, JoinHandle<Result<(), Failure>>), Failure> {
    let (seed, running) = tokio_shell::start_on(store, listener, options.into_current()?)?;
    Ok((Handle(seed), running))
}
