//! No node is sent a frame above its highest version. An old program could not decode that frame, and would close the
//! connection.

use coterie_common::Instant;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;
use crate::check::versions::KnownVersions;

#[derive(Default)]
pub(super) struct FrameVersions {
    versions: KnownVersions,
}

impl Invariant for FrameVersions {
    fn name(&self) -> &'static str {
        "frame_versions"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        self.versions.observe(observed);
        let Observed::FrameReceived { by, from, message } = observed else { return Ok(()) };
        let max = self.versions.max_version(*by);
        if message.version() > max {
            return Err(format!("{from} sent {message:?} to {by}, whose highest version is {max}"));
        }
        Ok(())
    }
}
