//! A hook through which a simulation observes every step of the seed cores on its thread.

use std::cell::RefCell;

use coterie_common::{Address, Instant};

use crate::core::{Effect, Input, Seed};

/// An observer of core steps.
pub trait Tap {
    /// Called before the core of the seed at `me` handles `input`.
    fn before_step(&mut self, me: Address, input: &Input, core: &Seed);

    /// Called after a step, with its effects and the updated core.
    fn after_step(&mut self, me: Address, effects: &[Effect], core: &Seed);
}

thread_local! {
    static TAP: RefCell<Option<Box<dyn Tap>>> = const { RefCell::new(None) };
}

/// Installs `tap` for all seeds on this thread.
pub fn install(tap: impl Tap + 'static) {
    TAP.set(Some(Box::new(tap)));
}

/// Steps the core, and calls the installed tap before and after.
pub(super) fn step(core: &mut Seed, me: Address, now: Instant, input: Input) -> Vec<Effect> {
    TAP.with_borrow_mut(|tap| tap.iter_mut().for_each(|tap| tap.before_step(me, &input, core)));
    let effects = core.step(now, input);
    TAP.with_borrow_mut(|tap| tap.iter_mut().for_each(|tap| tap.after_step(me, &effects, core)));
    effects
}
