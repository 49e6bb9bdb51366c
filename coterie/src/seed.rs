//! A seed in this process.

use std::future::{Future, IntoFuture};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::Address;
use coterie_common::limits::LEASES;
use coterie_common::net::key_file::{SEED_KEY_FILE, key_file_of, own_key};
use coterie_common::network::NetworkKind;
use coterie_seed::raft;
use coterie_seed::shell::{ChangesFrom, Handle, Options, ProbeMode, start};
use tokio::sync::{oneshot, watch};

use crate::error::Error;
use crate::site::{Found, Site};
use crate::thread::{Started, spawn};

/// Starts a seed in this process, at an address that stands in the list of seeds: one of the few that keep the
/// registry. A majority of them must run for anything to be decided.
///
/// Nothing happens until it is awaited.
pub fn seed(address: impl Into<String>) -> StartSeed {
    StartSeed {
        site: Site::new(address.into()),
        data: None,
        key_file: None,
        lease: Duration::ZERO,
        network: NetworkKind::Default,
    }
}

/// A seed to be. Awaited, it starts.
#[derive(Clone, Debug)]
#[must_use = "nothing starts before it is awaited"]
pub struct StartSeed {
    site: Site,
    data: Option<PathBuf>,
    key_file: Option<PathBuf>,
    lease: Duration,
    network: NetworkKind,
}

impl StartSeed {
    /// All seeds of the cluster, this one among them, each as `host:port`.
    pub fn seeds<S: Into<String>>(mut self, seeds: impl IntoIterator<Item = S>) -> Self {
        self.site.seeds.extend(seeds.into_iter().map(Into::into));
        self
    }

    /// A file that lists them; otherwise the one that `COTERIE_CONFIG` names.
    pub fn seed_list(mut self, file: impl Into<PathBuf>) -> Self {
        self.site.seed_list = Some(file.into());
        self
    }

    /// The directory in which it keeps the log; otherwise one in the working directory, named after its address. What
    /// is lost with it, the other seeds have; and never give two seeds a copy of one.
    pub fn data_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.data = Some(directory.into());
        self
    }

    /// The file with its key, where the list has one for it; otherwise `seed_{ip}_{port}.key` in the working directory.
    pub fn key_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.key_file = Some(file.into());
        self
    }

    /// Promises members not to remove them for so long because they are silent: see [`LocalMember::is_active`]. Say the
    /// same to every seed.
    ///
    /// [`LocalMember::is_active`]: crate::LocalMember::is_active
    pub fn lease(mut self, time: Duration) -> Self {
        self.lease = time;
        self
    }

    /// The network between the nodes of the cluster, the same for all of them.
    pub fn network(mut self, kind: NetworkKind) -> Self {
        self.network = kind;
        self
    }

    /// Writes what happens to a file, a line each. In its name `{ip}` and `{port}` stand for those of this seed.
    pub fn log_file(mut self, pattern: impl Into<String>) -> Self {
        self.site.log_files.push(pattern.into());
        self
    }

    async fn run(self, started: Started<LocalSeed>) {
        let begun = async {
            let Found { own, address, listener, seeds: list, config, journal, guard } =
                self.site.find().await?;
            if !self.lease.is_zero() && !LEASES.contains(&self.lease) {
                let (least, most) = (LEASES.start(), LEASES.end());
                return Err(Error::Usage(format!(
                    "a lease of {:?}: it must be from {least:?} to {most:?}",
                    self.lease
                )));
            }
            let key_file = self.key_file.unwrap_or_else(|| key_file_of(SEED_KEY_FILE, &own.host, own.port));
            let key = own_key(&key_file, &own).map_err(|failure| Error::Usage(failure.to_string()))?;
            if let Some(key) = &key {
                guard.go_by(key);
            }
            let named = || PathBuf::from(format!("coterie_data_{}_{}", own.host, own.port));
            let options = Options {
                data: self.data.unwrap_or_else(named),
                own,
                address,
                list,
                config,
                http: None,
                journal,
                patience: self.network.patience(),
                lease: self.lease,
                raft: raft::Options::of(self.network.patience()),
                probe_mode: ProbeMode::Sockets,
                form_without: Vec::new(),
                directories: Vec::new(),
                force_new_cluster: None,
                changes_from: ChangesFrom::Host,
                wants_tokens: true,
                key,
                guard,
            };
            let (handle, running) = start(listener, options).map_err(|e| Error::System(e.to_string()))?;
            Ok((address, handle, running))
        };
        let (address, handle, mut running) = match begun.await {
            Ok(begun) => begun,
            Err(error) => return drop(started.send(Err(error))),
        };
        let (alive, abandoned) = oneshot::channel();
        let (runs, ended) = watch::channel(());
        if started.send(Ok(LocalSeed { address, handle, ended, _alive: Arc::new(alive) })).is_ok() {
            tokio::select! {
                _ = &mut running => {}
                _ = abandoned => {}
            }
            running.abort();
        }
        drop(runs);
    }
}

impl IntoFuture for StartSeed {
    type Output = Result<LocalSeed, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(spawn(async |started| self.run(started).await))
    }
}

/// A seed in this process. Clones are the same seed; when the last one is dropped, it stops as if its process had been
/// killed, which loses nothing.
#[derive(Clone, Debug)]
pub struct LocalSeed {
    address: Address,
    handle: Handle,
    ended: watch::Receiver<()>,
    /// Dropped with the last clone.
    _alive: Arc<oneshot::Sender<()>>,
}

impl LocalSeed {
    /// Where it is reached.
    pub fn address(&self) -> Address {
        self.address
    }

    /// Stops the seed gracefully, and returns when it has stopped.
    ///
    /// Waits for at most 0.5 s to transfer leadership, and for writes to its disk to finish. It needs no quorum. If the
    /// call is cancelled, the seed still stops.
    pub async fn stop(mut self) {
        self.handle.stop().await;
        while self.ended.changed().await.is_ok() {}
    }
}
