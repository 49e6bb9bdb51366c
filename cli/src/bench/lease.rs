//! Leases in a cluster that is measured.

use std::time::Duration;

use clap::Args;
use coterie_common::net::options::parse_lease;

/// The option, as typed. It is checked here: a seed that refuses it would only be missed.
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
