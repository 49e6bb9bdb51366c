//! Routes for the digests by which `coterie doctor` compares the seeds' state.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::wire::codec::digest;
use coterie_common::wire::message::{CloseReason, SessionMessage, StateMessage};
use coterie_common::{Extensions, Instant};

use crate::core::Seed;
use crate::core::effect::SessionId;

/// The maximum number of sessions that wait for a digest.
const WAITING_MAX: usize = 16;

/// The pause before the next digest, for each hashed byte. It is an estimate: ten times the cost of that byte.
const PAUSE_PER_BYTE: Duration = Duration::from_nanos(100);

/// The unanswered requests for a digest, and the last digest.
#[derive(Clone, Debug, Default)]
pub(in crate::core) struct StateDigests {
    /// The index for which each session waits.
    waiting: BTreeMap<SessionId, u64>,
    last: Option<(u64, [u8; 32])>,
    paused_until: Instant,
}

impl Seed {
    pub(super) fn handle_state_request(&mut self, id: SessionId, index: u64) {
        let waiting = &mut self.state_digests.waiting;
        waiting.retain(|other, _| *other != id && self.sessions.contains(*other));
        if index > self.registry.applied() && waiting.len() >= WAITING_MAX {
            let reason =
                format!("at most {WAITING_MAX} clients may wait for a digest of the state; retry later");
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason));
        }
        waiting.insert(id, index);
        self.answer_state_requests();
    }

    /// Answers the requests whose index is applied. Called after each entry, so that all seeds answer at that index.
    pub(super) fn answer_state_requests(&mut self) {
        if self.registry.is_outdated() {
            return;
        }
        let applied = self.registry.applied();
        let StateDigests { waiting, last, paused_until } = &mut self.state_digests;
        for (id, _) in waiting.extract_if(.., |_, index| *index <= applied) {
            if !self.sessions.contains(id) {
                continue;
            }
            last.take_if(|(index, _)| *index != applied && self.cx.now >= *paused_until);
            let (index, hash) = *last.get_or_insert_with(|| {
                let bytes = self.registry.comparable_bytes();
                *paused_until = self.cx.now + PAUSE_PER_BYTE * u32::try_from(bytes.len()).unwrap_or(u32::MAX);
                (applied, digest(&bytes))
            });
            let answer = StateMessage::Digest { index, hash, extensions: Extensions::default() };
            self.sessions.send(&mut self.cx, id, SessionMessage::State(answer));
        }
    }
}
