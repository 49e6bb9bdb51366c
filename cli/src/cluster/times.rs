//! The options that set the times of a whole cluster. They are checked here: a node that refuses one would only be
//! missed.

use std::fmt;
use std::time::Duration;

use clap::Args;
use coterie_common::net::options::{as_typed, parse_lease};
use coterie_common::network::NetworkKind;

/// Network and lease, as typed. Shown, they end a title: `, --network lan`; nothing for the defaults.
#[derive(Args, Clone, Copy, Debug)]
pub struct TimesArgs {
    /// The network for which its times are: see `coterie peer --help`
    #[arg(long, value_name = "KIND", default_value = "default")]
    network: NetworkKind,
    #[command(flatten)]
    lease: LeaseArgs,
}

impl TimesArgs {
    /// How long a lease lasts; zero without one.
    pub fn lease(self) -> Duration {
        self.lease.lease.unwrap_or_default()
    }

    /// What the seeds are started with.
    pub fn for_seeds(self) -> Vec<String> {
        [self.for_peers(), self.lease.for_seeds()].concat()
    }

    /// What the peers are started with.
    pub fn for_peers(self) -> Vec<String> {
        vec!["--network".to_owned(), as_typed(&self.network)]
    }

    /// The same for peers that are measured: they say nothing by themselves.
    pub fn for_quiet_peers(self) -> Vec<String> {
        [self.for_peers(), vec!["--messages".to_owned(), "0".to_owned()]].concat()
    }
}

impl fmt::Display for TimesArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.network != NetworkKind::Default {
            write!(f, ", --network {}", as_typed(&self.network))?;
        }
        self.lease.fmt(f)
    }
}

/// The lease alone.
#[derive(Args, Clone, Copy, Debug)]
pub struct LeaseArgs {
    /// Members have leases: see `coterie seed --help`
    #[arg(long, value_name = "TIME", value_parser = parse_lease)]
    lease: Option<Duration>,
}

impl LeaseArgs {
    /// What the seeds are started with.
    pub fn for_seeds(self) -> Vec<String> {
        self.lease.iter().flat_map(|time| ["--lease".to_owned(), format!("{}ms", time.as_millis())]).collect()
    }
}

impl fmt::Display for LeaseArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lease.map_or(Ok(()), |time| write!(f, ", --lease {time:?}"))
    }
}
