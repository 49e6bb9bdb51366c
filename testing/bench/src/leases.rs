//! The option that runs a benchmark in a cluster in which every member holds a lease.

use std::time::Duration;

use clap::Args;
use coterie_common::Address;
use coterie_common::net::Failure;
use coterie_common::net::options::parse_lease;
use coterie_local_cluster::Cluster;

use crate::logs;

/// The command-line option `--lease`.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct LeaseArgs {
    /// Let every member hold a lease of this length, such as 10s. Each kill of a peer then adds that time to the run
    #[arg(long, value_name = "DURATION", value_parser = parse_lease)]
    lease: Option<Duration>,
}

impl LeaseArgs {
    /// Returns whether every member asks for a lease.
    pub(crate) fn is_wanted(self) -> bool {
        self.lease.is_some()
    }

    /// Returns the arguments for the seeds, which set the length, and for the peers, which ask for a lease.
    pub(crate) fn node_args(self) -> Vec<String> {
        self.lease.iter().map(|lease| format!("--lease={}ms", lease.as_millis())).collect()
    }

    /// Returns the end of a benchmark's title.
    pub(crate) fn title(self) -> String {
        self.lease.map_or_default(|lease| format!(", leases of {lease:?}"))
    }

    /// Waits until the lease of the killed peer at `dead` has ended and the seeds have removed it. The next round then
    /// starts from the same cluster as without this option.
    pub(crate) fn wait_for_removal(self, cluster: &mut Cluster, dead: Address) -> Result<(), Failure> {
        let Some(lease) = self.lease else { return Ok(()) };
        let is_removed =
            || cluster.events().iter().any(|(_, event)| logs::confirms(event, dead)).then_some(());
        logs::poll_within(lease + logs::STEP_TIME_MAX, "the removal of the killed peer", is_removed)
            .map_err(Failure::running)
    }
}
