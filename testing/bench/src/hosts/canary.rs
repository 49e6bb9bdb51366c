//! A member that keeps updating its tags, which reveals when the seeds cannot commit.

use std::fs::File;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::{Epoch, Timestamp};

use coterie_lab::enter;

/// The pause between two updates. With a shorter one, the member's pacing would delay them.
const UPDATE_INTERVAL: Duration = Duration::from_millis(20);

/// One committed tag update of the canary. The seeds push it to every member.
#[derive(Clone, Copy, Debug)]
pub(super) struct CanaryUpdate {
    /// When the canary requested the update.
    pub(super) requested: Timestamp,
    /// The epoch at which the update was committed.
    pub(super) epoch: Epoch,
}

/// A handle to the canary's thread, which runs until the handle is dropped.
#[derive(Debug)]
pub(super) struct Canary {
    updates: Receiver<Result<CanaryUpdate, coterie::Error>>,
}

impl Canary {
    /// Joins the cluster at `address`, which must belong to the network namespace `network`.
    pub(super) fn start(network: File, address: String, seeds: Vec<String>) -> io::Result<Self> {
        let (sender, updates) = mpsc::channel();
        let update_tags = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            let result = enter(&network)
                .and(runtime)
                .map(|runtime| runtime.block_on(update_tags(address, seeds, &sender)));
            if let Err(error) = result.map_err(|e| coterie::Error::System(e.to_string())).flatten() {
                // If the receiver is gone, the error no longer matters.
                let _ = sender.send(Err(error));
            }
        };
        std::thread::Builder::new().name("canary".to_owned()).spawn(update_tags)?;
        Ok(Canary { updates })
    }

    /// Returns the updates committed since the last call.
    pub(super) fn updates(&self) -> Result<Vec<CanaryUpdate>, coterie::Error> {
        self.updates.try_iter().collect()
    }
}

async fn update_tags(
    address: String,
    seeds: Vec<String>,
    sender: &Sender<Result<CanaryUpdate, coterie::Error>>,
) -> Result<(), coterie::Error> {
    let member = coterie::join(address).seeds(seeds).await?;
    for count in 0_u64.. {
        let requested = wall();
        let epoch = member.set_tags([("update", count.to_string())]).await?;
        if sender.send(Ok(CanaryUpdate { requested, epoch })).is_err() {
            break;
        }
        tokio::time::sleep(UPDATE_INTERVAL).await;
    }
    Ok(())
}
