//! Answers successful registrations.
//!
//! An answer carries the whole view and catalog, or their digest. In a large cluster, both take milliseconds. So does
//! the compression of a long view or catalog. Answers that follow each other closely then wait, and share that work.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::wire::message::{Registration, SessionMessage, TransferMessage};
use coterie_common::{Epoch, MemberId, Wire};

use super::{Session, Sessions};
use crate::core::coalesce::Coalescer;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::presence::Presence;
use crate::core::registry::Registry;

/// The longest wait of an answer: per session, and in total. The total is a quarter of the default time after which the
/// leader finds a member without a session absent.
const WAIT: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(500));

/// The bytes of a compressed answer that lengthen the wait as much as one session. Their compression takes about an eighth
/// of that wait.
const BYTES_PER_WAIT: usize = 400;

/// The maximum number of answers that wait. Each takes a copy of the view until it is written.
const BATCH_MAX: usize = 32;

/// The admissions that are committed and not answered yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Admissions {
    waiting: BTreeMap<SessionId, MemberId>,
    pub(super) coalescer: Coalescer,
}

fn gets_compressed_view(session: &Session) -> bool {
    session.wire == Wire::Native && session.resumes_from.is_none()
}

impl Sessions {
    /// Makes the admissions of a session wait until the peer fetches them.
    pub(crate) fn hold_view(&mut self, id: SessionId) {
        self.session(id).holds_view = true;
    }

    /// Offers the admission of `member` if the session has requested that, and returns whether it did.
    #[must_use]
    pub(crate) fn offer_admission(&mut self, cx: &mut Context, id: SessionId, member: MemberId) -> bool {
        let Some(session) = self.all.get_mut(&id).filter(|session| session.holds_view) else { return false };
        session.offered = Some(member);
        self.send(cx, id, SessionMessage::Transfer(TransferMessage::Offer));
        true
    }

    /// Records the epoch of the peer's view. Returns the member whose admission was offered, if any.
    #[must_use]
    pub(crate) fn handle_fetch(&mut self, id: SessionId, epoch: Option<Epoch>) -> Option<MemberId> {
        let session = self.session(id);
        session.resumes_from = session.offered.and(epoch);
        session.offered
    }

    /// Queues the answer that admits `member`. Returns the earlier answer of this session that it displaces, if any.
    #[must_use]
    pub(crate) fn queue_admission(&mut self, id: SessionId, member: MemberId) -> Option<MemberId> {
        self.admissions.waiting.insert(id, member)
    }

    /// Removes and returns the queued admissions if they are due.
    #[must_use]
    pub(crate) fn poll_admissions(
        &mut self,
        cx: &Context,
        registry: &Registry,
    ) -> Option<BTreeMap<SessionId, MemberId>> {
        if self.admissions.waiting.is_empty() {
            return None;
        }
        let is_large = self.is_large();
        let Admissions { waiting, coalescer } = &mut self.admissions;
        if waiting.len() >= BATCH_MAX {
            coalescer.clear_pending();
            return Some(std::mem::take(waiting));
        }
        let (mut size, mut longest) = (registry.admission_bytes() / BYTES_PER_WAIT, WAIT.1);
        if is_large {
            size = size.max(self.all.len());
        } else {
            let is_plain =
                |id: &SessionId, _: &mut MemberId| !self.all.get(id).is_some_and(gets_compressed_view);
            let plain: BTreeMap<_, _> = waiting.extract_if(.., is_plain).collect();
            if waiting.is_empty() {
                coalescer.clear_pending();
            }
            if !plain.is_empty() {
                return Some(plain);
            }
            // Joiners that come one after another share nothing, so their pause does not grow.
            if waiting.len() == 1 && cx.now >= coalescer.next() {
                *coalescer = Coalescer::default();
            }
            longest = longest.min(cx.config.timeouts().scale(longest));
        }
        coalescer.try_send(cx.now, WAIT.0, longest, size).then(|| std::mem::take(waiting))
    }

    /// Sends each session its new incarnation, with either the catalog and the roster, or the changes that it lacks.
    pub(crate) fn send_admissions(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        admitted: &BTreeMap<SessionId, MemberId>,
    ) {
        let sessions: Vec<SessionId> = admitted.keys().copied().collect();
        let mut without_view = Vec::new();
        for &id in &sessions {
            let session = self.session(id);
            match session.resumes_from {
                Some(epoch) => session.sent_epoch = session.sent_epoch.max(Some(epoch.min(registry.epoch()))),
                None => without_view.push(id),
            }
        }
        // The removal of the previous member at an address must arrive before the admission. `routes::log` does not
        // guarantee that order within a batch of entries, so push the pending changes first.
        self.push_to(cx, registry, presence, &sessions);
        self.send_whole_catalog(cx, registry, &without_view);
        for (&id, &member) in admitted {
            let session = self.session(id);
            assert!(
                session.sent_epoch.is_none_or(|sent| sent >= registry.epoch()),
                "an admission must not overtake the removal of the previous member"
            );
            let is_peer_list = session.is_json();
            let answer = if session.resumes_from.is_some() {
                SessionMessage::Transfer(TransferMessage::Resumed(member.incarnation, self.digest(registry)))
            } else {
                let roster = self.rosters.get(cx, registry, presence, is_peer_list);
                SessionMessage::Registered(Registration::Admitted { incarnation: member.incarnation, roster })
            };
            self.bind(id, member);
            self.session(id).sent_epoch = Some(registry.epoch());
            self.send(cx, id, answer);
            self.send_voters(cx, registry, id);
        }
        self.send_leaders(cx, registry, sessions);
    }
}
