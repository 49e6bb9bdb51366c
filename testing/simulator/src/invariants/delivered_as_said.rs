//! *Nobody is given words that their origin has not said.* In closed worlds a peer forges those of others.

use coterie_common::Instant;

use crate::check::invariant::Invariant;
use crate::check::observed::{FORGED, Observed};
use crate::check::truth::Truth;

pub(super) struct DeliveredAsSaid;

impl Invariant for DeliveredAsSaid {
    fn name(&self) -> &'static str {
        "delivered_as_said"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        let Observed::Delivered { peer, origin, content, .. } = observed else { return Ok(()) };
        match content.starts_with(FORGED) {
            true => Err(format!("{peer} received {content:?}, which {origin} did not send")),
            false => Ok(()),
        }
    }
}
