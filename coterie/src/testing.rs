//! In-process clusters for testing programs that use this library. Requires the `testing` feature.
//!
//! ```
//! # fn main() -> Result<(), coterie::Error> {
//! # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
//! # runtime.block_on(async {
//! let cluster = coterie::testing::TestCluster::start(1).await?;
//! let (one, other) = (cluster.join().await?, cluster.join().await?);
//! # assert!(one.confirm(other.id().unwrap()).await?);
//! # Ok(()) }) }
//! ```

use std::time::Duration;

use coterie_common::net::ports::free;
use tempfile::TempDir;

use crate::error::Error;
use crate::join::{Join, join};
use crate::seed::{LocalSeed, seed};

#[cfg(coterie_simulated)]
pub use crate::simulated::SimulatedCluster;
/// The network simulator that [`SimulatedCluster`] runs on.
#[cfg(coterie_simulated)]
pub use turmoil;

/// A cluster whose seeds run in this process, on free loopback ports.
///
/// Dropping it stops the seeds and deletes their temporary data directories.
#[derive(Debug)]
pub struct TestCluster {
    /// The running seeds. Remove and drop one to simulate a crash.
    pub seeds: Vec<LocalSeed>,
    addresses: Vec<String>,
    _data_dir: TempDir,
}

impl TestCluster {
    /// Starts a cluster with `seeds` seeds, usually 1 or 3.
    ///
    /// The call returns when every seed is listening. It does not wait for a leader to be elected.
    ///
    /// # Errors
    ///
    /// Returns [`Error::System`] if the ports or the temporary directory are not available, or a seed cannot start.
    ///
    /// # Cancellation
    ///
    /// Dropping the future stops the seeds that have already started.
    pub async fn start(seeds: usize) -> Result<Self, Error> {
        TestCluster::start_with_leases(seeds, Duration::ZERO).await
    }

    /// Starts a cluster whose seeds grant leases of duration `time`. Zero selects the default of 10 s.
    ///
    /// A short lease also shortens the pause for which the seeds keep a silent member.
    ///
    /// Waiting and cancellation are as for [`start`](Self::start). See
    /// [`LocalMember::is_active`](crate::LocalMember::is_active) for leases.
    ///
    /// # Errors
    ///
    /// Fails like `start`, and with [`Error::Usage`] if `time` is neither zero nor between 200 ms and 60 s.
    pub async fn start_with_leases(seeds: usize, time: Duration) -> Result<Self, Error> {
        let system = |error: std::io::Error| Error::System(error.to_string());
        let free = free([127, 0, 0, 1].into(), seeds).map_err(system)?;
        let addresses: Vec<String> = free.iter().map(ToString::to_string).collect();
        let logs = tempfile::tempdir().map_err(system)?;
        let mut started = Vec::new();
        for (number, address) in addresses.iter().enumerate() {
            let data = logs.path().join(number.to_string());
            started.push(seed(address).seeds(&addresses).data_dir(data).lease(time).await?);
        }
        Ok(TestCluster { seeds: started, addresses, _data_dir: logs })
    }

    /// Returns a [`Join`] for a new member of this cluster, on a free loopback port.
    pub fn join(&self) -> Join {
        join("127.0.0.1:0").seeds(&self.addresses)
    }
}
