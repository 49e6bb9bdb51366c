//! Applies the rate limit of each message's class, before any handler sees the message.
//!
//! A request over its limit closes the session. The exceptions are requests that have their own rejection, and those
//! that a peer retries by itself, which the seed counts and drops.

use coterie_common::base::limits::{LOOKUPS_PER_SECOND, REQUESTS_PER_SECOND, VIEWS_PER_SECOND};
use coterie_common::history::HistoryMessage;
use coterie_common::wire::message::{CloseReason, ExitMessage, RateLimit, SessionMessage};
use coterie_common::{RejectReason, Rejection};

use crate::core::effect::SessionId;
use crate::core::sessions::{MEMBERS_LISTED_PER_SECOND, REGISTRATIONS_PER_SECOND};
use crate::core::{Counter, Seed};

impl Seed {
    /// Counts `message` against `limit`. Returns it if it is within the limit, and otherwise refuses it.
    pub(super) fn apply_rate_limit(
        &mut self,
        id: SessionId,
        limit: RateLimit,
        message: SessionMessage,
    ) -> Option<SessionMessage> {
        if !self.sessions.allow(self.cx.now, &self.registry, id, limit) {
            self.refuse_over_limit(id, limit, message);
            return None;
        }
        if limit == RateLimit::Listings
            && !self.sessions.allow_full_list(self.cx.now, id, self.listing_cost(&message))
        {
            let reason = format!(
                "rate limit exceeded: this seed lists at most {MEMBERS_LISTED_PER_SECOND} members per second \
                 to all clients; retry later"
            );
            self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason));
            return None;
        }
        match message {
            // A linearizable listing also needs Raft.
            SessionMessage::Observe { linearizable: true }
            | SessionMessage::BackupRequest { linearizable: true }
                if limit == RateLimit::Listings =>
            {
                self.apply_rate_limit(id, RateLimit::Requests, message)
            }
            _ => Some(message),
        }
    }

    /// Returns the cost of the answer to `message`, in entries of a member list.
    fn listing_cost(&self, message: &SessionMessage) -> usize {
        match message {
            SessionMessage::History(HistoryMessage::Request(query)) => {
                self.registry.history_cost(&query.subject)
            }
            SessionMessage::Operator(_) => self.registry.drains().len() + self.registry.campaigns().len(),
            // The seed scans the members, but encodes none.
            SessionMessage::Problems(_) => self.registry.whole_view_cost() / 10,
            _ => self.registry.whole_view_cost(),
        }
    }

    fn refuse_over_limit(&mut self, id: SessionId, limit: RateLimit, message: SessionMessage) {
        let exceeded = |allowance: String| format!("rate limit exceeded: at most {allowance}");
        match message {
            // The death report follows a hint.
            SessionMessage::Hint { .. } => self.cx.count(Counter::HintsDropped),
            SessionMessage::Report(_)
            | SessionMessage::Own(_)
            | SessionMessage::Renewal(_)
            | SessionMessage::Exit(ExitMessage::Report(_)) => {
                self.cx.count(Counter::RequestsDropped);
            }
            SessionMessage::Register(joiner) => {
                let detail =
                    exceeded(format!("{REGISTRATIONS_PER_SECOND} registrations per second on one session"));
                self.submit_registration(id, joiner, Err(Rejection::new(RejectReason::TooOften, detail)));
            }
            SessionMessage::Broadcast { .. } => {
                let detail = exceeded(format!("{REQUESTS_PER_SECOND} messages per second"));
                self.sessions.send(&mut self.cx, id, SessionMessage::BroadcastResult(Err(detail)));
            }
            _ => {
                let reason = exceeded(match limit {
                    RateLimit::Requests => format!("{REQUESTS_PER_SECOND} linearizable reads per second"),
                    RateLimit::Lookups => format!("{LOOKUPS_PER_SECOND} queries per second on one session"),
                    _ => format!("{VIEWS_PER_SECOND} lists or views per second on one session"),
                });
                self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason));
            }
        }
    }
}
