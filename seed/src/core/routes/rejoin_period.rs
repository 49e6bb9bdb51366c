//! The seed's rejoin period. A restored cluster starts without members, so its view is incomplete until they return.
//!
//! During the period the seed serves no observer, as if it were still starting. Its own DNS server, HTTP API and hooks
//! are observers too. Members get their views as usual, and each joiner is notified of the period.
//!
//! The log does not record the end of the period, because that would need a new cluster version. A seed that starts or
//! is added therefore runs a period of its own, unless the first member rejoined more than `REJOIN_TIME_MAX` ago.

use std::time::Duration;

use coterie_common::base::limits::REJOIN_TIME_MAX;
use coterie_common::health::warnings::{MEMBERS_REJOINING, Warning};
use coterie_common::state::rejoin::RejoinPeriod;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Change, Instant, Role};

use crate::core::Seed;
use crate::core::effect::{Effect, SessionId};

/// The progress of a seed's rejoin period.
#[derive(Clone, Copy, Debug)]
pub(in crate::core) enum Rejoin {
    /// The seed has not caught up with a quorum yet.
    Undecided,
    /// The period is running.
    Running(RejoinPeriod),
    /// The period has ended, or none was needed.
    Over,
}

impl Seed {
    /// Returns whether the view may still lack members that a restore has removed.
    pub(super) fn is_in_rejoin_period(&self) -> bool {
        match self.rejoin {
            Rejoin::Undecided => {
                let now = self.cx.system_time();
                let is_recent = |first| now.since(first) < REJOIN_TIME_MAX;
                self.registry.is_restored() && self.registry.first_rejoin_at().is_none_or(is_recent)
            }
            Rejoin::Running(_) => true,
            Rejoin::Over => false,
        }
    }

    /// Starts or ends the period. It starts again for as long as this seed cannot admit members.
    pub(super) fn poll_rejoin(&mut self) {
        let now = self.cx.now;
        let started = Rejoin::Running(RejoinPeriod::start(now, self.cx.config.timeouts()));
        let has_quorum = || self.leadership.is_ready(now, &self.registry) && self.has_caught_up();
        let waits_for_leases = || self.former_leases_delay_join(self.cx.config.address).is_some();
        self.rejoin = match self.rejoin {
            Rejoin::Undecided if !has_quorum() || self.registry.cluster().is_none() => Rejoin::Undecided,
            Rejoin::Undecided if self.is_in_rejoin_period() => {
                self.cx.emit(Effect::Warn(warning()));
                started
            }
            Rejoin::Running(_) if !has_quorum() || waits_for_leases() => started,
            Rejoin::Running(period) if now < period.end() => Rejoin::Running(period),
            Rejoin::Running(_) => {
                let members = self.registry.members().len();
                self.cx.emit(Effect::Warn(text(&format!("cleared with {members} members"))));
                Rejoin::Over
            }
            Rejoin::Undecided | Rejoin::Over => Rejoin::Over,
        };
    }

    /// Extends the period while members keep arriving.
    pub(super) fn extend_rejoin(&mut self, changes: &[Change]) {
        if let Rejoin::Running(period) = &mut self.rejoin {
            period.handle_changes(self.cx.now, changes);
        }
    }

    /// Returns the health warning of the period, with its duration. It has no delay, because clients act on it.
    pub(super) fn rejoin_warning(&self) -> Option<(String, Duration)> {
        // A seed that is replaying its log may not have reached the first rejoin yet.
        let is_known = self.leadership.has_known_leader() && self.has_caught_up();
        (is_known && self.is_in_rejoin_period()).then(|| (warning(), self.cx.now.since(Instant::START)))
    }

    /// Notifies a joiner of the period, before its admission. The status is a message of every version.
    pub(super) fn announce_rejoin_period(&mut self, id: SessionId) {
        if self.is_in_rejoin_period() && !self.sessions.is_json(id) {
            let status = SessionMessage::Status(Box::new(self.status()));
            self.sessions.send(&mut self.cx, id, status);
        }
    }
}

/// Returns the text of the health warning, which is also the reason that a rejected observer gets.
pub(super) fn warning() -> String {
    text("this seed lists no members, services or leaders until they have had time to return")
}

fn text(detail: &str) -> String {
    Warning::from(&MEMBERS_REJOINING).public_text(Role::Seed, detail)
}
