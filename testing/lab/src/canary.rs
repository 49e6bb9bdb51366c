//! A member that always wants something decided, so that it is seen when nothing can be.

use std::fs::File;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use coterie_common::clock::wall;
use coterie_common::{Epoch, Timestamp};

use crate::enter;

/// Between two wishes: so many that none is missed, and so few that they cost nothing that counts.
const BETWEEN: Duration = Duration::from_millis(10);

/// Other tags for the canary: the seeds decide that, and every member is told.
#[derive(Clone, Copy, Debug)]
pub(super) struct CanaryWish {
    /// When it was wished.
    pub(super) asked: Timestamp,
    /// The epoch in which it came true.
    pub(super) epoch: Epoch,
}

/// Sings until this is dropped.
#[derive(Debug)]
pub(super) struct Canary {
    wishes: Receiver<Result<CanaryWish, coterie::Error>>,
}

impl Canary {
    /// Joins at `address` in that network, which must be its own.
    pub(super) fn start(network: File, address: String, seeds: Vec<String>) -> io::Result<Self> {
        let (heard, wishes) = mpsc::channel();
        let sing = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            let sung =
                enter(&network).and(runtime).map(|runtime| runtime.block_on(sing(address, seeds, &heard)));
            if let Err(error) = sung.map_err(|e| coterie::Error::System(e.to_string())).flatten() {
                // Who does not listen any more need not know.
                let _ = heard.send(Err(error));
            }
        };
        std::thread::Builder::new().name("canary".to_owned()).spawn(sing)?;
        Ok(Canary { wishes })
    }

    /// The wishes that came true since this was asked last.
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
