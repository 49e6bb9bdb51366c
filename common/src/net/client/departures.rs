//! Reads the departures that the seeds remember, for readers that must not miss a death.

use super::observer::Observer;
use crate::base::limits::TOMBSTONES_KEPT;
use crate::net::Failure;
use crate::wire::message::{ClusterId, SessionMessage};
use crate::{Address, Epoch, Incarnation, MemberId, Past};

/// One seed's record of recent epochs, with the members that departed at each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departures {
    /// The seed's cluster.
    pub cluster: ClusterId,
    /// The remembered epochs, oldest first.
    pub past: Vec<Past>,
}

impl Departures {
    /// Reads the record from `seed`. A lagging seed may omit the latest epochs.
    pub async fn read(seed: &mut Observer) -> Result<Self, Failure> {
        let cluster = seed.status().await?.cluster;
        let cluster = cluster.ok_or_else(|| seed.failure("has not bootstrapped or joined a cluster yet"))?;
        let mut past = Vec::new();
        let is_complete = |message| match message {
            SessionMessage::Past(part) if part.is_empty() => Some(()),
            SessionMessage::Past(part) => {
                past.extend(part);
                None
            }
            _ => None,
        };
        seed.request(SessionMessage::PastRequest, is_complete).await?;
        Ok(Departures { cluster, past })
    }

    /// Reads a record that includes everything committed before the call. Fails without a quorum.
    pub async fn read_linearizable(seed: &mut Observer) -> Result<Self, Failure> {
        let placeholder =
            MemberId { address: Address::new([0, 0, 0, 0].into(), 1), incarnation: Incarnation::NONE };
        let is_answer = |message| matches!(message, SessionMessage::Confirmed { .. }).then_some(());
        seed.request(SessionMessage::Confirm(placeholder), is_answer).await?;
        Self::read(seed).await
    }

    /// Returns the newest epoch of the record.
    pub fn epoch(&self) -> Epoch {
        self.past.last().map_or(Epoch(0), |latest| latest.epoch)
    }

    /// Returns whether the seeds may have dropped a departure after `epoch`. They keep the last [`TOMBSTONES_KEPT`].
    pub fn has_gap_after(&self, epoch: Epoch) -> bool {
        let mut ended = self.past.iter().flat_map(|past| &past.ended);
        ended.clone().count() >= TOMBSTONES_KEPT
            && ended.next().is_some_and(|(oldest, _)| oldest.epoch > epoch)
    }
}
