//! The builder and the handle for a seed that runs in this process.

use std::future::{Future, IntoFuture};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::{FIRST_EPOCH_MAX, LEASE_RANGE};
use coterie_common::detection::presets::NetworkKind;
use coterie_common::net::key_file::{SEED_KEY_FILE, key_file_of, own_key};
use coterie_common::net::own_address::Listening;
use coterie_common::net::startup::Startup;
use coterie_common::net::switch;
use coterie_common::state::record::check_pause_tolerance;
use coterie_common::{Address, Epoch, Role};
use coterie_seed::raft;
use coterie_seed::tokio_shell::{Handle, Options, start_listening};
use tokio::sync::{oneshot, watch};

use crate::error::Error;
use crate::node_config::{NodeConfig, ResolvedNode};
use crate::thread::{Started, spawn};

/// Returns a builder that starts a seed in this process when it is awaited. Requires the `seed` feature.
///
/// Seeds replicate the member list with Raft. Membership can change only while a quorum (a majority) of them runs.
/// `address` is this seed's `host:port` as it appears in the seed list. A seed is not a member; call
/// [`join`](fn@crate::join) as well if this process should appear in the view. See [`StartSeed`] for errors, waiting
/// and cancellation.
pub fn seed(address: impl Into<String>) -> StartSeed {
    StartSeed {
        node: NodeConfig::new(address.into()),
        data: None,
        key_file: None,
        insecure: None,
        lease: Duration::ZERO,
        pause_tolerance: None,
        first_epoch: None,
        network: NetworkKind::Default,
        timeout: None,
    }
}

/// A builder for a seed, created by [`seed`](fn@seed). Await it to start the seed and get a [`LocalSeed`].
///
/// Starting waits until the port is bound and the data directory is open. It does not wait for other seeds or for a
/// quorum. If the address is a name, it waits for the name to resolve to an address of this host, and logs the cause as
/// a `tracing` warning. There is no time limit unless [`timeout`](Self::timeout) sets one.
///
/// # Errors
///
/// - [`Error::Usage`] if the address, the seed list, the lease duration, the pause tolerance, the first epoch or the key file is invalid, or
///   if the seed list has keys and the `tls` feature is off. Also if the list has no keys, the seed would bind or
///   advertise an address beyond the loopback, and [`insecure`](Self::insecure) does not allow that.
/// - [`Error::System`] if the port cannot be bound, the data directory cannot be used, the address is not in the seed
///   list, the timeout expires, or the seed's thread or log file cannot be created.
/// - [`Error::Ended`] if the seed's thread stops unexpectedly.
///
/// # Cancellation
///
/// If the future is dropped, the seed stops waiting, or stops as soon as it has started.
/// It may already have created its data directory.
#[derive(Clone, Debug)]
#[must_use = "a `StartSeed` does nothing until it is awaited"]
pub struct StartSeed {
    node: NodeConfig,
    data: Option<PathBuf>,
    key_file: Option<PathBuf>,
    insecure: Option<bool>,
    lease: Duration,
    pause_tolerance: Option<Duration>,
    first_epoch: Option<Epoch>,
    network: NetworkKind,
    timeout: Option<Duration>,
}

impl StartSeed {
    /// Adds seeds to the seed list, each as `host:port`, or as `key@host:port` in a secure cluster.
    ///
    /// List all seeds of the cluster, including this one. If any seeds are given here, no seed list file is read.
    pub fn seeds<S: Into<String>>(mut self, seeds: impl IntoIterator<Item = S>) -> Self {
        self.node.seeds.extend(seeds.into_iter().map(Into::into));
        self
    }

    /// Reads the seeds from a seed list file, in any format that `--config` accepts.
    ///
    /// If neither this method nor [`seeds`](Self::seeds) is called, the environment variable `COTERIE_CONFIG` must name
    /// the file, or `COTERIE_SEEDS` must list the seeds.
    pub fn seed_list(mut self, file: impl Into<PathBuf>) -> Self {
        self.node.seed_list = Some(file.into());
        self
    }

    /// Sets the data directory, which holds this seed's Raft log and snapshots.
    ///
    /// The default is `coterie_data_{host}_{port}` in the working directory. Never start two seeds from copies of one
    /// directory. If the directory is lost, the other seeds still have the data, and `coterie seed-replace` replaces
    /// this seed.
    pub fn data_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.data = Some(directory.into());
        self
    }

    /// Sets the file with this seed's private key, for a secure cluster.
    ///
    /// The default is `seed_{host}_{port}.key` in the working directory. The file is read only if the seed list has a
    /// public key for this seed.
    pub fn key_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.key_file = Some(file.into());
        self
    }

    /// Lets a seed without keys bind and advertise addresses beyond the loopback.
    ///
    /// Every host that can reach the seed can then join, read and lead. If this method is not called, the environment
    /// variable `COTERIE_INSECURE` decides, and the default is `false`. It has no effect if the seed list has keys.
    pub fn insecure(mut self, is_allowed: bool) -> Self {
        self.insecure = Some(is_allowed);
        self
    }

    /// Sets the longest lease that this seed grants. Every leader and shard owner holds a lease.
    ///
    /// The duration must be between 200 ms and 60 s. Zero, the default, selects the cluster's length, which is 10 s at
    /// first. Use the same value on all seeds. See [`LocalMember::is_active`](crate::LocalMember::is_active).
    pub fn lease(mut self, time: Duration) -> Self {
        self.lease = time;
        self
    }

    /// Sets how long the seeds keep a silent member that states no [tolerance](crate::Join::pause_tolerance) of its own.
    ///
    /// The limit is 60 s. The default is the pause that the lease covers, which is 8 s for a lease of 10 s.
    pub fn pause_tolerance(mut self, time: Duration) -> Self {
        self.pause_tolerance = Some(time);
        self
    }

    /// Makes the epochs and incarnations of a new cluster start above `epoch`, which may be at most 9 * 10^15.
    ///
    /// The default is the time in microseconds, so fencing tokens rise even after all data directories are lost. Seeds with
    /// different values do not bootstrap together. It has no effect on a data directory that holds a log.
    pub fn first_epoch(mut self, epoch: Epoch) -> Self {
        self.first_epoch = Some(epoch);
        self
    }

    /// Sets the socket address to bind, if it differs from the address that other nodes connect to.
    ///
    /// Use this behind NAT or in a container.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.node.listen = Some(address);
        self
    }

    /// Limits how long the seed waits for its name and its port. By default there is no limit.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = Some(limit);
        self
    }

    /// Selects the preset of timeouts for the cluster's network. Use the same preset on all nodes.
    pub fn network(mut self, kind: NetworkKind) -> Self {
        self.network = kind;
        self
    }

    /// Writes the seed's event log to a file, one line per event. By default there is no event log.
    ///
    /// `{ip}` and `{port}` in `pattern` expand to the seed's address. Each call adds a file.
    pub fn log_file(mut self, pattern: impl Into<String>) -> Self {
        self.node.log_files.push(pattern.into());
        self
    }

    async fn run(mut self, mut started: Started<LocalSeed>) {
        let startup = async {
            self.node.is_insecure =
                self.insecure.map_or_else(|| switch::read("COTERIE_INSECURE"), Ok).map_err(Error::Usage)?;
            if !self.lease.is_zero() && !LEASE_RANGE.contains(&self.lease) {
                let min = LEASE_RANGE.start();
                let max = LEASE_RANGE.end();
                return Err(Error::Usage(format!(
                    "invalid lease duration {:?}: use {min:?} to {max:?}, or zero for the default",
                    self.lease
                )));
            }
            check_pause_tolerance(self.pause_tolerance.unwrap_or_default())
                .map_err(|rejection| Error::Usage(rejection.detail))?;
            if let Some(epoch) = self.first_epoch.filter(|epoch| epoch.0 > FIRST_EPOCH_MAX) {
                return Err(Error::Usage(format!(
                    "invalid first epoch {epoch}: use at most {FIRST_EPOCH_MAX}"
                )));
            }
            let ResolvedNode { own, listening, seeds: list, config, event_log, auth } =
                self.node.resolve(Role::Seed, &Startup::begin(self.timeout)).await?;
            let Listening { address, listener, others } = listening;
            let key_file = self.key_file.unwrap_or_else(|| key_file_of(SEED_KEY_FILE, &own.host, own.port));
            let key = own_key(&key_file, &own).map_err(|failure| Error::Usage(failure.to_string()))?;
            if let Some(key) = &key {
                auth.set_key(key);
            }
            let default_dir = || PathBuf::from(format!("coterie_data_{}_{}", own.host, own.port));
            let data = self.data.unwrap_or_else(default_dir);
            let options = Options {
                config,
                patience: self.network.patience(),
                lease: self.lease,
                pause_tolerance: self.pause_tolerance,
                raft: raft::Options::from_timeouts(self.network.patience()),
                first_epoch: self.first_epoch,
                key,
                auth,
                ..Options::new(own, address, list, data, event_log)
            };
            let listeners = std::iter::once(listener).chain(others).collect();
            let (handle, running) =
                start_listening(listeners, options).map_err(|e| Error::System(e.to_string()))?;
            Ok((address, handle, running))
        };
        let startup = tokio::select! {
            biased;
            // The caller cancelled the start.
            () = started.closed() => return,
            startup = startup => startup,
        };
        let (address, handle, mut running) = match startup {
            Ok(startup) => startup,
            Err(error) => return drop(started.send(Err(error))),
        };
        let (alive, abandoned) = oneshot::channel();
        let (running_sender, ended) = watch::channel(());
        if started.send(Ok(LocalSeed { address, handle, ended, _alive: Arc::new(alive) })).is_ok() {
            tokio::select! {
                _ = &mut running => {}
                _ = abandoned => {}
            }
            running.abort();
        }
        drop(running_sender);
    }
}

impl IntoFuture for StartSeed {
    type Output = Result<LocalSeed, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(spawn(async |started| self.run(started).await))
    }
}

/// A handle to a seed that runs in this process, returned by awaiting [`StartSeed`].
///
/// The seed runs on its own thread. Clones refer to the same seed. Dropping the last clone stops the seed abruptly, as
/// if its process were killed; no committed data is lost. Call [`stop`](Self::stop) to stop it gracefully.
#[derive(Clone, Debug)]
pub struct LocalSeed {
    address: Address,
    handle: Handle,
    ended: watch::Receiver<()>,
    /// Closes when the last clone is dropped, which stops the seed's thread.
    _alive: Arc<oneshot::Sender<()>>,
}

impl LocalSeed {
    /// Returns the address at which other nodes reach this seed.
    pub fn address(&self) -> Address {
        self.address
    }

    /// Returns this seed's metrics, under the names that the `seed` program serves at `/metrics`.
    ///
    /// The call waits only for the seed's thread, never for the network.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Ended`] if this seed has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe.
    pub async fn metrics(&self) -> Result<crate::Metrics, Error> {
        self.handle.metrics().await.ok_or(Error::Ended)
    }

    /// Stops the seed gracefully, and returns when it has stopped.
    ///
    /// The call waits at most 0.5 s for a leadership transfer, and then for pending disk writes. It needs no quorum.
    ///
    /// # Cancellation
    ///
    /// The first poll queues the stop request, unless the seed's input queue is full. Once the request is queued, the
    /// seed stops even if the future is dropped.
    pub async fn stop(mut self) {
        self.handle.stop().await;
        while self.ended.changed().await.is_ok() {}
    }
}
