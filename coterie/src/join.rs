//! Joining a cluster: what there is to say before, and the waiting.

use std::future::{Future, IntoFuture};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use coterie_common::limits::TAG_BYTES_MAX;
use coterie_common::net::tcp::Bound;
use coterie_common::network::NetworkKind;
use coterie_common::{Patience, Tags, patience, tag_bytes};
use coterie_peer::core::Config;
use coterie_peer::shell::Options;

use crate::error::Error;
use crate::member::LocalMember;
use crate::site::{Found, Site};
use crate::thread;

/// Joins the cluster of some seeds, to be reached by the other members at `address`: an IP or a name, and a port. Port
/// 0 takes one that is free.
///
/// Nothing happens until it is awaited.
///
/// ```no_run
/// # async fn example() -> Result<(), coterie::Error> {
/// let member = coterie::join("10.0.0.7:6001").seeds(["10.0.0.1:5011", "10.0.0.2:5012"]).tag("role", "cache").await?;
/// println!("{} members", member.view().len());
/// # Ok(()) }
/// ```
pub fn join(address: impl Into<String>) -> Join {
    Join { site: Site::new(address.into()), core: Config::default(), token: None }
}

/// The options of a member that has not joined yet. Awaiting it joins the cluster.
///
/// It waits until the seeds admit the member, without a limit unless [`timeout`](Self::timeout) sets one. Cancelling it
/// stops the member. If the seeds had already admitted it, they record a death.
#[derive(Clone, Debug)]
#[must_use = "nothing joins before it is awaited"]
pub struct Join {
    site: Site,
    core: Config,
    token: Option<String>,
}

impl Join {
    /// The seeds, each as `host:port`. Those that are up suffice; the others are told by them.
    pub fn seeds<S: Into<String>>(mut self, seeds: impl IntoIterator<Item = S>) -> Self {
        self.site.seeds.extend(seeds.into_iter().map(Into::into));
        self
    }

    /// A file that lists the seeds, as the programs take it. Without one, and without [`seeds`](Self::seeds), it is the
    /// file that `COTERIE_CONFIG` names.
    pub fn seed_list(mut self, file: impl Into<PathBuf>) -> Self {
        self.site.seed_list = Some(file.into());
        self
    }

    /// Something that every member sees of this one.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.core.tags.insert(key.into(), value.into());
        self
    }

    /// What lets it into a closed cluster, as `coterie token` prints it. The seed list of such a cluster has keys, and
    /// this library needs the feature `tls` for it.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// The address to bind, where it differs from the one to be reached at: behind a translation of addresses, or in a
    /// container.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.site.listen = Some(address);
        self
    }

    /// Gives up joining after so long. Without it, it waits for its seeds for ever.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.core.join_timeout = Some(limit);
        self
    }

    /// How long silence is borne before somebody is suspected; 800 ms by default, from 50 ms to a minute. The same for
    /// all members of a cluster.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.core.patience = Patience::new(patience.clamp(*patience::RANGE.start(), *patience::RANGE.end()));
        self
    }

    /// The network between the nodes of the cluster. The same for all of them, and before [`patience`](Self::patience).
    pub fn network(mut self, kind: NetworkKind) -> Self {
        self.core.patience = kind.patience();
        (self.core.ping_interval, self.core.ping_misses) = (kind.ping_interval(), kind.ping_misses());
        self
    }

    /// Writes what happens to a file, a line each. In its name `{ip}` and `{port}` stand for those of this member.
    pub fn log_file(mut self, pattern: impl Into<String>) -> Self {
        self.site.log_files.push(pattern.into());
        self
    }

    /// What a peer needs, and the socket on which it listens.
    pub(crate) async fn prepare(mut self) -> Result<(Bound, Options), Error> {
        check_tags(&self.core.tags)?;
        if let Some(token) = self.token {
            let token = token.trim().parse();
            self.core.token = Some(token.map_err(|()| Error::Usage("that is no token".to_owned()))?);
        }
        let Found { address, listener, seeds, config, journal, guard, .. } = self.site.find().await?;
        Ok((
            listener,
            Options { address, seeds, config, http: None, journal, console: false, core: self.core, guard },
        ))
    }
}

/// Every member holds everybody's tags.
pub(crate) fn check_tags(tags: &Tags) -> Result<(), Error> {
    match tag_bytes(tags) {
        0..=TAG_BYTES_MAX => Ok(()),
        bytes => Err(Error::TooLong { what: "tags", bytes, most: TAG_BYTES_MAX }),
    }
}

impl IntoFuture for Join {
    type Output = Result<LocalMember, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(thread::start(self))
    }
}
