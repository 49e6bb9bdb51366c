//! A member that keeps updating its tags, which reveals when the seeds cannot commit.

use std::fs::File;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use coterie_common::clock::wall;
use coterie_common::{Epoch, Timestamp};

use crate::enter;

/// The pause between two updates: short enough to catch any outage, long enough to add no noticeable load.
const BETWEEN: Duration = Duration::from_millis(10);

/// One committed tag update of the canary. The seeds push it to every member.
#[derive(Clone, Copy, Debug)]
pub(super) struct CanaryWish {
    /// When the canary requested the update.
    pub(super) asked: Timestamp,
    /// The epoch at which the update was committed.
    pub(super) epoch: Epoch,
}

/// A handle to the canary's thread, which runs until the handle is dropped.
#[derive(Debug)]
pub(super) struct Canary {
    wishes: Receiver<Result<CanaryWish, coterie::Error>>,
}

impl Canary {
    /// Joins the cluster at `address`, which must belong to the network namespace `network`.
    pub(super) fn start(network: File, address: String, seeds: Vec<String>) -> io::Result<Self> {
        let (heard, wishes) = mpsc::channel();
        let sing = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            let sung =
                enter(&network).and(runtime).map(|runtime| runtime.block_on(sing(address, seeds, &heard)));
            if let Err(error) = sung.map_err(|e| coterie::Error::System(e.to_string())).flatten() {
                // If the receiver is gone, the error no longer matters.
                let _ = heard.send(Err(error));
            }
        };
        std::thread::Builder::new().name("canary".to_owned()).spawn(sing)?;
        Ok(Canary { wishes })
    }

    /// Returns the updates committed since the last call.
    pub(super) fn wishes(&self) -> Result<Vec<CanaryWish>, coterie::Error> {
        self.wishes.try_iter().collect()
    }
}

async fn sing(
    address: String,
    seeds: Vec<String>,
    heard: &Sender<Result<CanaryWish, coterie::Error>>,
) -> Result<(), coterie::Error> {
    let member = coterie::join(address).seeds(seeds).await?;
    for count in 0_u64.. {
        let asked = wall();
        let epoch = member.set_tags([("wish", count.to_string())]).await?;
        if heard.send(Ok(CanaryWish { asked, epoch })).is_err() {
            break;
        }
        tokio::time::sleep(BETWEEN).await;
    }
    Ok(())
}
