//! The builder for joining a cluster.

use std::future::{Future, IntoFuture};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::base::text;
use coterie_common::detection::presets::NetworkKind;
use coterie_common::net::startup::Startup;
use coterie_common::net::tcp::Bound;
use coterie_common::net::token_file::{join_token_beside, read_token};
use coterie_common::state::record::check_pause_tolerance;
use coterie_common::{Role, Timeouts, detection::timeouts};
use coterie_peer::core::Config;
use coterie_peer::tokio_shell::{ChangeSource, Options};

use crate::error::Error;
use crate::member::{LocalMember, check_tags};
use crate::node_config::{NodeConfig, ResolvedNode};
use crate::thread::{run_member, spawn};

/// Returns a builder that joins a cluster when it is awaited.
///
/// `address` is the `host:port` on which this member listens and at which the other nodes reach it. The host is an IP
/// address, a name, or `auto` for the local address of a connection to a seed. Port 0 selects a free port. See [`Join`]
/// for errors, waiting and cancellation.
///
/// ```no_run
/// # async fn example() -> Result<(), coterie::Error> {
/// let member = coterie::join("10.0.0.7:6001").seeds(["10.0.0.1:5011", "10.0.0.2:5012"]).tag("role", "cache").await?;
/// println!("{} members", member.view().len());
/// # Ok(()) }
/// ```
pub fn join(address: impl Into<String>) -> Join {
    Join {
        node: NodeConfig::new(address.into()),
        core: Config::default(),
        token: None,
        changes_from: None,
        witness: None,
    }
}

/// A builder for a member, created by [`join`](fn@join). Await it to join the cluster and get a [`LocalMember`].
///
/// Joining waits until a quorum of the seeds has admitted the member and its first view has arrived. It also
/// waits for a name to resolve to an address of this host, and logs the cause as a `tracing` warning. There is no time
/// limit unless [`timeout`](Self::timeout) sets one.
///
/// If seeds of the previous release run the cluster below this release's oldest version, joining waits for
/// `coterie upgrade`. A warning and the error of the timeout name that command.
///
/// # Errors
///
/// - [`Error::Usage`] if the address is invalid or is a seed's, the seed list is missing or invalid, the token is
///   malformed, the lease or the pause tolerance is out of range, or the seed list has keys and the `tls` feature is off.
/// - [`Error::TooLong`] if the tags exceed 16 KiB.
/// - [`Error::System`] if the port cannot be bound, or the member's thread or log file cannot be created.
/// - [`Error::NotAdmitted`] if the seeds reject the member permanently or the timeout expires.
/// - [`Error::Ended`] if the member's thread stops unexpectedly.
///
/// # Cancellation
///
/// Dropping the future stops the member. If it has learned of its admission, it leaves first.
#[derive(Clone, Debug)]
#[must_use = "a `Join` does nothing until it is awaited"]
pub struct Join {
    node: NodeConfig,
    core: Config,
    token: Option<String>,
    changes_from: Option<ChangeSource>,
    witness: Option<PathBuf>,
}

impl Join {
    /// Adds seeds to contact, each as `host:port`, or as `key@host:port` in a secure cluster.
    ///
    /// They do not all have to be running. If any seeds are given here, no seed list file is read.
    pub fn seeds<S: Into<String>>(mut self, seeds: impl IntoIterator<Item = S>) -> Self {
        self.node.seeds.extend(seeds.into_iter().map(Into::into));
        self
    }

    /// Reads the seeds from a seed list file, in any format that `--config` accepts.
    ///
    /// If neither this method nor [`seeds`](Self::seeds) is called, the environment variable `COTERIE_CONFIG` must name
    /// the file, or `COTERIE_SEEDS` must list the seeds.
    ///
    /// If the file has keys and no token is set, a `join.token` beside it is the [`token_file`](Self::token_file).
    pub fn seed_list(mut self, file: impl Into<PathBuf>) -> Self {
        self.node.seed_list = Some(file.into());
        self
    }

    /// Adds a tag, a key and value that every member sees in its view.
    ///
    /// A member's tags may total 16 KiB. Use [`LocalMember::set_tags`] to change them after joining.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.core.tags.insert(key.into(), value.into());
        self
    }

    /// Sets the join token for a secure cluster, as `coterie token` prints it.
    ///
    /// A secure cluster also requires the `tls` feature and a seed list with the seeds' public keys.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self.core.token_file = None;
        self
    }

    /// Takes the join token from `file`, instead of from [`token`](Self::token).
    ///
    /// The member reads the file every 2 s and presents a new token to the seeds, so a renewal needs no restart. If the
    /// file is missing or invalid then, the member keeps its token. If it is at first, the join fails with
    /// [`Error::Usage`].
    pub fn token_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.core.token_file = Some(file.into());
        self
    }

    /// Declares that this member's work ends with this process, and names the `--socket` of the host's peer as its witness.
    ///
    /// When the kernel proves to that peer that this process has ended, the seeds do not wait for the member's lease. Its
    /// successors then start within milliseconds. Do not call this if another process may act on this member's lease, such
    /// as a child that got its deadline, or if this process may be checkpointed and restored.
    ///
    /// A missing or restarted peer delays neither the join nor the work. The member reconnects, and has a health warning
    /// meanwhile. It needs Linux 5.4; otherwise a crash costs the lease.
    pub fn witness(mut self, socket: impl Into<PathBuf>) -> Self {
        let socket = socket.into();
        // The application may change its working directory.
        self.witness = Some(std::path::absolute(&socket).unwrap_or(socket));
        self
    }

    /// Sets the hosts from which this member accepts `coterie drain`.
    ///
    /// In a secure cluster, the default is any host, and the command needs an operator's token or a seed's key. Otherwise
    /// the default is the member's own host and those of the seeds.
    pub fn accept_changes_from(mut self, source: ChangeSource) -> Self {
        self.changes_from = Some(source);
        self
    }

    /// Sets the socket address to bind, if it differs from the address that other nodes connect to.
    ///
    /// Use this behind NAT or in a container.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.node.listen = Some(address);
        self
    }

    /// Limits how long the first join waits for its address and the seeds together. By default there is no limit.
    ///
    /// After a restore of the seeds, that includes the 10 s or more in which the other members rejoin.
    ///
    /// When the limit expires, the join fails with [`Error::NotAdmitted`]. The limit does not apply to later rejoins.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.core.join_timeout = Some(limit);
        self
    }

    /// Limits how long [`LocalMember::leave`] waits for the release of this member's shards. The default is 30 s.
    ///
    /// The member then stops without a leave, and the seeds record a death. They first wait for its lease.
    pub fn hand_over_timeout(mut self, limit: Duration) -> Self {
        self.core.hand_over_timeout = limit;
        self
    }

    /// Lets this member be silent for `time`, at most 60 s, before the seeds remove it. By default the seeds decide, and
    /// usually wait for 8 s.
    ///
    /// While the member is paused or cut off, its instances are unavailable, but it keeps its incarnation. Its leaderships
    /// and shards last only as long as its lease. A crash of the process is detected as quickly as without a tolerance.
    pub fn pause_tolerance(mut self, time: Duration) -> Self {
        self.core.pause_tolerance = Some(time);
        self
    }

    /// Makes this member hold a lease of `time` from its join on. `time` must be between 200 ms and 60 s, and the seeds
    /// grant at most their own length.
    ///
    /// If the member's host dies, its leaderships and shards move after this time. They also move if the process pauses
    /// for almost as long. By default, the member asks for the seeds' length when it first needs a lease.
    pub fn lease(mut self, time: Duration) -> Self {
        self.core.lease = Some(time);
        self
    }

    /// Sets the failure timeout, the base value from which probe and ping timeouts scale.
    ///
    /// The default is 800 ms. The value is clamped to between 50 ms and 60 s. Use the same value on all nodes of a
    /// cluster. Call this method after [`network`](Self::network), which overwrites the timeout.
    pub fn failure_timeout(mut self, timeout: Duration) -> Self {
        self.core.patience = Timeouts::new(timeout.clamp(*timeouts::RANGE.start(), *timeouts::RANGE.end()));
        self
    }

    /// Selects the preset of timeouts and ping intervals for the cluster's network.
    ///
    /// Use the same preset on all nodes. This method overwrites an earlier [`failure_timeout`](Self::failure_timeout).
    pub fn network(mut self, kind: NetworkKind) -> Self {
        self.core.patience = kind.patience();
        self.core.ping_interval = kind.ping_interval();
        self.core.ping_misses = kind.ping_misses();
        self
    }

    /// Writes the member's event log to a file, one line per event. By default there is no event log.
    ///
    /// `{ip}` and `{port}` in `pattern` expand to the member's address. Each call adds a file. In a secure cluster, the
    /// log omits broadcasts.
    pub fn log_file(mut self, pattern: impl Into<String>) -> Self {
        self.node.log_files.push(pattern.into());
        self
    }

    /// Validates the options, binds the listener, and returns it with the options for the peer.
    async fn prepare(mut self, startup: &Startup) -> Result<(Bound, Options), Error> {
        check_tags(&self.core.tags)?;
        check_pause_tolerance(self.core.pause_tolerance.unwrap_or_default())
            .map_err(|rejection| Error::Usage(rejection.detail))?;
        if let Some(time) = self.core.lease.filter(|time| !LEASE_RANGE.contains(time)) {
            let (min, max) = LEASE_RANGE.into_inner();
            return Err(Error::Usage(format!("invalid lease duration {time:?}: use {min:?} to {max:?}")));
        }
        if let Some(file) = self.core.token_file.take() {
            use_token_file(&mut self.core, file)?;
        } else if let Some(token) = self.token {
            let token = text::decode(token.as_bytes()).map_err(drop).and_then(|text| text.trim().parse());
            let problem = "the join token is malformed; pass the text that `coterie token` prints";
            self.core.token = Some(token.map_err(|()| Error::Usage(problem.to_owned()))?);
        }
        let ResolvedNode { listening, seeds, config, event_log, auth, .. } =
            self.node.resolve(Role::Peer, startup).await?;
        let needs_token = self.core.token.is_none() && auth.is_secure() && !config.is_empty();
        if needs_token && let Some(file) = join_token_beside(Path::new(&config)) {
            use_token_file(&mut self.core, file)?;
        }
        let options = Options {
            address: listening.address,
            seeds,
            config,
            http: None,
            http_monitor: None,
            dns: None,
            consul: None,
            journal: event_log,
            console: false,
            core: self.core,
            auth,
        };
        Ok((listening.listener, options))
    }
}

/// Reads the token in `file`, and has the member watch that file for a renewal.
fn use_token_file(core: &mut Config, file: PathBuf) -> Result<(), Error> {
    core.token = Some(read_token(&file).map_err(|failure| Error::Usage(failure.to_string()))?);
    // The application may change its working directory.
    core.token_file = Some(std::path::absolute(&file).unwrap_or(file));
    Ok(())
}

impl IntoFuture for Join {
    type Output = Result<LocalMember, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let admitted = spawn(async |started| {
            let startup = Startup::begin(self.core.join_timeout);
            run_member(&startup, self.changes_from, self.witness.clone(), self.prepare(&startup), started)
                .await;
        });
        Box::pin(async { admitted.await?.claim() })
    }
}
