//! The reasons that seeds are unavailable, for warnings and errors.

use std::collections::BTreeMap;

use super::session::SessionState;
use super::slots::SeedSlots;
use crate::core::effect::SeedSlot;

/// The last session error of each seed.
#[derive(Clone, Debug, Default)]
pub(super) struct SessionErrors {
    /// An entry is removed when the seed sends a frame.
    by_seed: BTreeMap<SeedSlot, String>,
}

impl SessionErrors {
    /// Records why a session failed to open or ended.
    pub(super) fn record(&mut self, seed: SeedSlot, error: String) {
        assert!(!error.is_empty(), "{seed:?} was lost without a reason");
        self.by_seed.insert(seed, error);
    }

    /// Clears the error of a seed that sent a frame, or whose slot is reused.
    pub(super) fn clear(&mut self, seed: SeedSlot) {
        self.by_seed.remove(&seed);
    }

    /// Lists the errors of the current seeds, such as `10.0.0.1:5011 refused the connection`. For a seed without an
    /// error, `waits_for` may give another reason.
    pub(super) fn describe(
        &self,
        slots: &SeedSlots,
        waits_for: impl Fn(SeedSlot) -> Option<String>,
    ) -> String {
        let reason = |seed: SeedSlot| {
            let error = self.by_seed.get(&seed).cloned().or_else(|| waits_for(seed))?;
            Some(format!("{} {error}", slots.names[seed.0]))
        };
        slots.in_use().filter_map(reason).collect::<Vec<_>>().join(", ")
    }

    /// Explains why this member reaches no seed with a quorum.
    pub(super) fn describe_no_quorum(&self, slots: &SeedSlots) -> String {
        let known = slots.in_state(|state| matches!(state, SessionState::Up { introduced: true, .. }));
        let names: Vec<&str> = known.map(|seed| slots.names[seed.0].as_str()).collect();
        if names.is_empty() {
            format!("no session is open: {}", self.describe(slots, |_| None))
        } else {
            format!("no quorum or no leader at {}", names.join(", "))
        }
    }
}
