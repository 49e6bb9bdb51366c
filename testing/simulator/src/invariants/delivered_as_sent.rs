//! No peer delivers a broadcast that its origin did not send. In secure clusters one peer forges broadcasts to test
//! this.

use coterie_common::Instant;

use crate::check::invariant::Invariant;
use crate::check::observed::{FORGED, Observed};
use crate::check::truth::Truth;

pub(super) struct DeliveredAsSent;

impl Invariant for DeliveredAsSent {
    fn name(&self) -> &'static str {
        "delivered_as_sent"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        let Observed::Delivered { peer, origin, content, .. } = observed else { return Ok(()) };
        if content.starts_with(FORGED) {
            Err(format!("{peer} received {content:?}, which {origin} did not send"))
        } else {
            Ok(())
        }
    }
}
