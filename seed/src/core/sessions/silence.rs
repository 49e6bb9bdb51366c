//! Finds the sessions that have been silent for too long.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::{JSON_PROBE_EVERY, SESSION_SILENCE_MAX};
use coterie_common::{Instant, MemberId};

use super::session::Session;
use crate::core::context::Context;
use crate::core::effect::SessionId;

/// Returns the default silence timeout of a session, scaled by the failure timeout.
pub(super) fn silence_max(cx: &Context) -> Duration {
    cx.config.timeouts().scale(SESSION_SILENCE_MAX.get())
}

/// A view of all sessions for silence checks.
pub(crate) struct Silence<'a>(pub(super) &'a mut BTreeMap<SessionId, Session>);

impl Silence<'_> {
    /// Discounts a stall of this seed from every session's silence. Frames sent during the stall are still in the
    /// socket buffers.
    pub(crate) fn discount_stall(&mut self, now: Instant, time: Duration) {
        for session in self.0.values_mut() {
            assert!(
                session.last_frame_at <= now,
                "the last frame at {:?} is later than now ({now:?})",
                session.last_frame_at
            );
            session.last_frame_at = (session.last_frame_at + time).min(now);
        }
    }

    /// Returns the number of quiet sessions of members that ping, and the number of all their sessions. A session is
    /// quiet after half its timeout, when a ping is overdue.
    pub(crate) fn quiet(&self, cx: &Context) -> (usize, usize) {
        let silence = silence_max(cx);
        let peers = || self.0.values().filter(|s| !s.is_json() && s.member.is_some());
        (peers().filter(|s| s.is_quiet(cx.now, silence)).count(), peers().count())
    }

    /// Returns the members' sessions that have timed out. Observers just listen, and JSON members are probed.
    pub(crate) fn timed_out(&self, cx: &Context) -> Vec<SessionId> {
        let silence = silence_max(cx);
        let is_silent = |s: &Session| {
            !s.is_json()
                && s.member.is_some()
                && cx.now >= s.transfer_until.max(s.last_frame_at + s.silence_timeout(silence))
        };
        self.0.iter().filter(|(_, s)| is_silent(s)).map(|(id, _)| *id).collect()
    }

    /// Returns the JSON members that are due a probe, and records the probe time. They send nothing after registering,
    /// so the seed probes their listening port.
    pub(crate) fn poll_quiet_json_members(&mut self, now: Instant) -> Vec<MemberId> {
        let is_quiet = |s: &Session| {
            s.is_json()
                && now.since(s.last_frame_at) >= JSON_PROBE_EVERY.get()
                && now.since(s.probed_at) >= JSON_PROBE_EVERY.get()
        };
        let mut quiet = Vec::new();
        for session in self.0.values_mut().filter(|session| is_quiet(session)) {
            if let Some(member) = session.member {
                session.probed_at = now;
                quiet.push(member);
            }
        }
        quiet
    }
}
