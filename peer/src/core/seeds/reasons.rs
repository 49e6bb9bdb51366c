//! The reasons that seeds are unavailable, for warnings and errors.

use std::collections::BTreeMap;

use super::session::SessionState;
use super::slots::SeedSlots;
use crate::core::effect::SeedSlot;

/// The last session error of each seed.
#[derive(Clone, Debug, Default)]
pub(super) struct Reasons {
    /// An entry is removed when the seed sends a frame.
    why: BTreeMap<SeedSlot, String>,
}

impl Reasons {
    /// Records why a session failed to open or ended.
    pub(super) fn note(&mut self, seed: SeedSlot, why: String) {
        assert!(!why.is_empty(), "{seed:?} was lost without a reason");
        self.why.insert(seed, why);
    }

    /// Clears the error of a seed that sent a frame.
    pub(super) fn heard(&mut self, seed: SeedSlot) {
        self.why.remove(&seed);
    }

    /// Lists the errors of the current seeds, such as `10.0.0.1:5011 refused the connection`. `registering_with` is the
    /// seed that has not answered the registration yet.
    pub(super) fn reasons(&self, slots: &SeedSlots, asked: Option<SeedSlot>) -> String {
        let reason = |seed: SeedSlot| {
            let waits = (asked == Some(seed)).then_some("has not answered the registration yet");
            let why = self.why.get(&seed).map(String::as_str).or(waits)?;
            Some(format!("{} {why}", slots.names[seed.0]))
        };
        slots.in_use().filter_map(reason).collect::<Vec<_>>().join(", ")
    }

    /// Explains why this member reaches no seed with a quorum.
    pub(super) fn unserved(&self, slots: &SeedSlots) -> String {
        let known = slots.that_are(|state| matches!(state, SessionState::Up { introduced: true, .. }));
        let names: Vec<&str> = known.map(|seed| slots.names[seed.0].as_str()).collect();
        if names.is_empty() {
            format!("no session is open: {}", self.reasons(slots, None))
        } else {
            format!("no quorum or no leader at {}", names.join(", "))
        }
    }
}
