//! Timing options for a whole cluster.
//!
//! The parent validates the options, because a node that rejects one would only show up as missing from the cluster.

use std::fmt;
use std::time::Duration;

use clap::Args;
use coterie_common::base::limits::LEASE_DEFAULT;
use coterie_common::detection::presets::NetworkKind;
use coterie_common::net::options::{parse_lease, value_name};

/// Timing options for all nodes of a cluster. They display as a title suffix, such as `, --network lan`.
#[derive(Args, Clone, Copy, Debug)]
pub struct TimesArgs {
    /// Timing preset for failure detection on all nodes
    #[arg(long, value_name = "KIND", default_value = "default", help_heading = "Failure detection")]
    network: NetworkKind,
    /// Length of the lease of a leader or a shard owner, from 200ms to 60s [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_lease, help_heading = "Failure detection")]
    lease: Option<Duration>,
}

impl TimesArgs {
    /// Returns the lease duration.
    pub fn lease(self) -> Duration {
        self.lease.unwrap_or(LEASE_DEFAULT)
    }

    /// Returns the command-line arguments for seeds. They remove a silent member at once, because one host runs them all.
    pub fn for_seeds(self) -> Vec<String> {
        let lease =
            self.lease.iter().flat_map(|time| ["--lease".to_owned(), format!("{}ms", time.as_millis())]);
        self.for_peers().into_iter().chain(lease).chain(["--pause-tolerance=0s".to_owned()]).collect()
    }

    /// Returns the command-line arguments for peers.
    pub fn for_peers(self) -> Vec<String> {
        vec!["--network".to_owned(), value_name(&self.network)]
    }
}

impl fmt::Display for TimesArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.network != NetworkKind::Default {
            write!(f, ", --network {}", value_name(&self.network))?;
        }
        self.lease.map_or(Ok(()), |time| write!(f, ", --lease {time:?}"))
    }
}
