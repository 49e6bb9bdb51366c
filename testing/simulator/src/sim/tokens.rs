//! The token file that all peers share.
//!
//! The simulated seeds admit peers without a valid token, as with `--admit open`. The registry still records every
//! token that a peer presents, and rejects a revoked one.

use std::time::Duration;

use coterie_common::{Timestamp, Token};
use coterie_peer::core::Input;
use rand::RngExt;

use super::Simulation;
use super::queue::SimEvent;
use crate::plan::fault::Fault;

/// The share of reads that find the file missing or half-written.
const READS_FAILING: f64 = 0.2;

/// The share of reads that outlast a registration attempt.
const READS_HANGING: f64 = 0.05;

impl Simulation {
    /// Returns whether the peers have a token file.
    pub(super) fn has_token_file(&self) -> bool {
        self.plan.faults.iter().any(|(_, fault)| matches!(fault, Fault::RenewToken { .. }))
    }

    /// Replaces the token in the file. Does nothing in an insecure cluster.
    pub(super) fn renew_token(&mut self, is_reusable: bool) {
        let uses = if is_reusable { Token::REUSABLE } else { Token::REUSABLE - 1 };
        let until = Timestamp::from_micros(u64::MAX);
        self.operator.token = self.key_of(0).map(|key| Token::signed(&key, self.now.as_nanos(), until, uses));
    }

    /// Starts a peer's read of the file.
    pub(super) fn read_token(&mut self, peer: usize) {
        let millis = if self.rng.random_bool(READS_HANGING) { 2_000 } else { 1 };
        self.after(
            Duration::from_millis(millis),
            SimEvent::TokenRead { peer, start: self.peers[peer].start },
        );
    }

    /// Ends a peer's read of the file.
    pub(super) fn finish_token_read(&mut self, peer: usize, start: u64) {
        let token = self.operator.token.clone().filter(|_| !self.rng.random_bool(READS_FAILING));
        self.tally.marks.hit("token_files_read");
        self.step_peer(peer, start, Input::TokenRead(token.map(Box::new)));
    }
}
