//! A hook through which a simulation observes every step of its peers' cores.

use std::cell::RefCell;

use coterie_common::{Address, Instant};

use crate::core::{Effect, Input, Peer};

/// An observer of the steps of peer cores.
pub trait Tap {
    /// Called before the core of the peer at `me` handles `input`.
    fn before_step(&mut self, me: Address, input: &Input, core: &Peer);

    /// Called after the step, with its effects and the resulting state.
    fn after_step(&mut self, me: Address, effects: &[Effect], core: &Peer);
}

thread_local! {
    static TAP: RefCell<Option<Box<dyn Tap>>> = const { RefCell::new(None) };
}

/// Installs `tap` for all peers on this thread.
pub fn install(tap: impl Tap + 'static) {
    TAP.set(Some(Box::new(tap)));
}

/// Steps the core and calls the tap before and after.
pub(super) fn step(core: &mut Peer, me: Address, now: Instant, input: Input) -> Vec<Effect> {
    TAP.with_borrow_mut(|tap| tap.iter_mut().for_each(|tap| tap.before_step(me, &input, core)));
    let effects = core.step(now, input);
    TAP.with_borrow_mut(|tap| tap.iter_mut().for_each(|tap| tap.after_step(me, &effects, core)));
    effects
}
