//! A peer delivers each broadcast to its application at most once.

use std::collections::BTreeSet;

use bytes::Bytes;
use coterie_common::{Address, Instant, RunId};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct DeliveredOnce {
    /// The deliveries so far, by peer, run ID, origin and content. Every broadcast of a run has unique content.
    delivered: BTreeSet<(Address, RunId, Address, Bytes)>,
}

impl Invariant for DeliveredOnce {
    fn name(&self) -> &'static str {
        "delivered_once"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        let Observed::Delivered { peer, run_id, origin, content } = observed else { return Ok(()) };
        if self.delivered.insert((*peer, *run_id, *origin, (*content).clone())) {
            Ok(())
        } else {
            Err(format!("{peer} received {content:?} from {origin} twice"))
        }
    }
}
