//! Reports a digest of this member's view to the seeds, so that operators can compare the members' views.
//!
//! A digest follows a ping, and only if the view has not changed since the previous ping on that session. A peer
//! therefore hashes nothing while its view changes quickly. It hashes each view at most once, and sends the digest once
//! per session.
//!
//! The seed takes a digest as proof that its answers arrive. A peer therefore sends none before the session's first `PONG`.

use coterie_common::wire::message::{SessionMessage, ViewDigest};
use coterie_common::{MemberId, Message, View};

use super::SeedSessions;
use super::digest_progress::ViewId;
use super::session::SessionState;
use crate::core::context::Context;
use crate::core::effect::{Effect, SeedSlot};

/// The latest digest that this peer has computed.
#[derive(Clone, Debug, Default)]
pub(super) struct DigestCache(Option<(ViewId, ViewDigest)>);

impl DigestCache {
    fn get(&mut self, id: ViewId, view: &View) -> ViewDigest {
        self.0.take_if(|(cached, _)| *cached != id);
        self.0.get_or_insert_with(|| (id, ViewDigest::of(view))).1
    }
}

impl SeedSessions {
    /// Sends the digests that are due with this step's pings. Call it after [`poll`](Self::poll).
    pub(crate) fn poll_digests(&mut self, cx: &mut Context, own: Option<MemberId>, view: &View) {
        let now = cx.now;
        let is_pinged = |seed: &SeedSlot| {
            let state = self.slots.get(*seed).state;
            matches!(state, SessionState::Up { pinged: Some(at), .. } if at == now)
        };
        for seed in self.introduced().filter(is_pinged).collect::<Vec<_>>() {
            let Some(member) = own.and_then(|own| view.get(own)) else { return };
            let id = (member.life, view.epoch);
            let slot = self.slots.get_mut(seed);
            if slot.session.digests.poll(now, id, slot.session.has_pong) {
                let message = Message::Session(SessionMessage::ViewDigest(self.digest.get(id, view)));
                cx.emit(Effect::SendToSeed { seed, message });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use coterie_common::{Address, Epoch, Incarnation, Member, RunId, Tags, Wire};

    use super::*;
    use crate::core::config::Config;

    const SEED: SeedSlot = SeedSlot(0);

    /// A member with one seed.
    struct Fixture {
        sessions: SeedSessions,
        cx: Context,
        own: Member,
        /// Whether the seed's answers arrive.
        hears_seed: bool,
    }

    impl Fixture {
        fn new() -> Self {
            let config = Config { seeds: vec!["10.0.0.1:1".to_owned()], ..Config::default() };
            let address = Address::new([127, 0, 0, 1].into(), 1);
            let mut cx = Context::new(address, config.clone(), [1; 32]);
            let sessions = SeedSessions::new(&config, &mut cx.rng);
            let id = MemberId { address, incarnation: Incarnation(1) };
            let own = Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) };
            let mut fixture = Fixture { sessions, cx, own, hears_seed: true };
            fixture.open();
            fixture
        }

        fn open(&mut self) {
            self.sessions.handle_opened(&mut self.cx, SEED);
            self.sessions.mark_introduced(SEED);
        }

        fn view(&self, epoch: u64) -> View {
            View::new(Epoch(epoch), [Arc::new(self.own.clone())])
        }

        /// Pings once with the view at `epoch`, polls twice, and returns the digests that the peer sent.
        fn ping(&mut self, epoch: u64) -> Vec<ViewDigest> {
            self.cx.take_effects();
            let now = self.cx.now + Duration::from_secs(1);
            self.cx.begin_step(now);
            self.sessions.handle_frame(&self.cx, SEED);
            assert_eq!(self.sessions.slots.poll_overdue(now).len(), 1, "a ping is due");
            let view = self.view(epoch);
            self.sessions.poll_digests(&mut self.cx, Some(self.own.id), &view);
            self.sessions.poll_digests(&mut self.cx, Some(self.own.id), &view);
            if self.hears_seed {
                self.sessions.handle_pong(SEED, now, true);
            }
            let digest = |effect| match effect {
                Effect::SendToSeed {
                    message: Message::Session(SessionMessage::ViewDigest(digest)), ..
                } => Some(digest),
                _ => None,
            };
            self.cx.take_effects().into_iter().filter_map(digest).collect()
        }
    }

    #[test]
    fn digest_is_sent_once_after_view_is_stable() {
        let mut peer = Fixture::new();
        let counts = [5, 6, 7, 7, 7, 8, 8, 8].map(|epoch| peer.ping(epoch).len());
        assert_eq!(counts, [0, 0, 0, 1, 0, 0, 1, 0]);
    }

    #[test]
    fn digest_is_sent_on_new_session_without_hashing_again() {
        let mut peer = Fixture::new();
        let expected = [vec![], vec![ViewDigest::of(&peer.view(5))]];
        assert_eq!([5; 2].map(|epoch| peer.ping(epoch)), expected);
        peer.open();
        // Hashing again would reveal this change, which no real view makes within an epoch.
        peer.own.updated = Epoch(2);
        assert_eq!([5; 2].map(|epoch| peer.ping(epoch)), expected);
    }

    #[test]
    fn digest_waits_for_the_first_pong() {
        let mut peer = Fixture { hears_seed: false, ..Fixture::new() };
        assert_eq!([5; 3].map(|epoch| peer.ping(epoch).len()), [0, 0, 0]);
        peer.hears_seed = true;
        assert_eq!([5; 2].map(|epoch| peer.ping(epoch).len()), [0, 1]);
    }

    #[test]
    fn digest_is_recomputed_when_epoch_repeats_after_rejoin() {
        let mut peer = Fixture::new();
        assert_eq!([5; 2].map(|epoch| peer.ping(epoch).len()), [0, 1]);
        peer.own.life = RunId(2);
        assert_eq!([5; 2].map(|epoch| peer.ping(epoch)), [vec![], vec![ViewDigest::of(&peer.view(5))]]);
    }
}
