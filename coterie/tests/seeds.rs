//! Seeds in this process that a test can restart.

use std::time::Duration;

use coterie::{LocalMember, LocalSeed};
use coterie_common::net::ports;
use coterie_test_support::with_deadline;
use futures_util::future::join_all;

/// Three seeds that a test can stop and start again on their data directories.
pub(crate) struct Seeds {
    addresses: Vec<String>,
    lease: Duration,
    running: Vec<LocalSeed>,
    directory: tempfile::TempDir,
}

impl Seeds {
    pub(crate) async fn start(lease: Duration) -> Self {
        let addresses =
            ports::free([127, 0, 0, 1].into(), 3).unwrap().iter().map(ToString::to_string).collect();
        let mut seeds =
            Seeds { addresses, lease, running: Vec::new(), directory: tempfile::tempdir().unwrap() };
        seeds.start_stopped().await;
        seeds
    }

    pub(crate) async fn stop_all_but(&mut self, count: usize) {
        with_deadline("the seeds to stop", join_all(self.running.drain(count..).map(LocalSeed::stop))).await;
    }

    pub(crate) async fn start_stopped(&mut self) {
        let started = async {
            while let Some(address) = self.addresses.get(self.running.len()) {
                let data = self.directory.path().join(self.running.len().to_string());
                // The previous seed may not have released its port and its file yet.
                match coterie::seed(address).seeds(&self.addresses).data_dir(data).lease(self.lease).await {
                    Ok(seed) => self.running.push(seed),
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        };
        with_deadline("the seeds to start", started).await;
    }

    pub(crate) async fn join(&self) -> LocalMember {
        let join = coterie::join("127.0.0.1:0").seeds(&self.addresses);
        with_deadline("joining", join.into_future()).await.unwrap()
    }
}
