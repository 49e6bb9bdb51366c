//! A linearizability checker for one key. A history is linearizable if each operation can take effect at one point
//! between its call and its answer, such that the resulting sequence is valid for the key.
//!
//! The search is Wing and Gong's, with Lowe's additions ("Testing for linearizability", 2016). It passes through the
//! history once, and linearizes an operation only when an answer requires it. It keeps every possible configuration:
//! the key's state, and the set of open operations that are already linearized. Three rules keep their number small:
//!
//! - An operation that changes nothing is linearized as early as possible.
//! - An unanswered operation is dropped once it can no longer change the key.
//! - If one configuration differs from another only by having used more unanswered operations, it is dropped.

use std::collections::BTreeSet;

use super::key::{Key, Op};

/// The maximum number of open operations.
const OPEN_MAX: usize = 128;

/// The maximum number of configurations.
const CONFIGURATIONS_MAX: usize = 200_000;

/// One step of a history, in recording order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Operation `number` begins. If it is never answered, it may or may not take effect.
    Call { number: usize, op: Op, is_answered: bool },
    /// Operation `number` has been answered.
    Return { number: usize },
}

/// The reason why a history did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The operation's answer is inconsistent with every state that was possible before it.
    Impossible { number: usize, op: Op, before: Vec<Key> },
    /// The search exceeded its limits.
    Undecided { at: usize, reason: &'static str },
}

/// One possible linearization of the history so far.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    key: Key,
    /// A bit mask of the linearized open operations that will be answered.
    done: u128,
    /// A bit mask of the linearized open operations that will never be answered.
    spent: u128,
}

/// The open operations. Each has a slot, which is its bit in the masks.
struct Open {
    slots: Vec<Option<(usize, Op, bool)>>,
}

/// Checks a history of one key.
pub(crate) fn check(history: &[Step]) -> Result<(), Problem> {
    let mut open = Open { slots: vec![None; OPEN_MAX] };
    let mut configs = vec![Configuration { key: Key::default(), done: 0, spent: 0 }];
    for step in history {
        match step {
            Step::Call { number, op, is_answered } => {
                if !open.put(*number, op, *is_answered) {
                    return Err(Problem::Undecided { at: *number, reason: "too many operations are open" });
                }
                configs.iter_mut().for_each(|config| open.linearize_no_ops(config));
            }
            Step::Return { number } => {
                let Some(slot) = open.slot_of(*number) else { continue };
                let before = configs.iter().map(|config| config.key.clone()).collect::<BTreeSet<Key>>();
                let undecided = Problem::Undecided { at: *number, reason: "too many orders are possible" };
                configs = open.extend_to_include(slot, configs).ok_or(undecided)?;
                let answered = open.slots[slot].take();
                if let (true, Some((number, op, _))) = (configs.is_empty(), answered) {
                    return Err(Problem::Impossible { number, op, before: before.into_iter().collect() });
                }
                configs.iter_mut().for_each(|config| config.done &= !(1 << slot));
                open.drop_obsolete(&mut configs);
                prune(&mut configs);
            }
        }
    }
    Ok(())
}

impl Open {
    fn put(&mut self, number: usize, op: &Op, is_answered: bool) -> bool {
        let free = self.slots.iter_mut().find(|slot| slot.is_none());
        free.map(|slot| *slot = Some((number, op.clone(), is_answered))).is_some()
    }

    fn slot_of(&self, number: usize) -> Option<usize> {
        self.slots.iter().position(|slot| slot.as_ref().is_some_and(|(n, ..)| *n == number))
    }

    fn iter(&self) -> impl Iterator<Item = (usize, &Op, bool)> {
        self.slots.iter().enumerate().filter_map(|(slot, taken)| {
            let (_, op, is_answered) = taken.as_ref()?;
            Some((slot, op, *is_answered))
        })
    }

    /// Linearizes every operation that will be answered and does not change the key.
    fn linearize_no_ops(&self, config: &mut Configuration) {
        for (slot, op, is_answered) in self.iter() {
            if is_answered
                && config.done & (1 << slot) == 0
                && config.key.apply(op).as_ref() == Some(&config.key)
            {
                config.done |= 1 << slot;
            }
        }
    }

    /// Extends the configurations until each has linearized the operation in slot `wanted`. Returns `None` if there are
    /// too many.
    fn extend_to_include(&self, wanted: usize, configs: Vec<Configuration>) -> Option<Vec<Configuration>> {
        let mut seen: BTreeSet<Configuration> = configs.iter().cloned().collect();
        let mut pending = configs;
        let mut found = Vec::new();
        while let Some(config) = pending.pop() {
            if config.done & (1 << wanted) != 0 {
                found.push(config);
                continue;
            }
            for (slot, op, is_answered) in self.iter() {
                if (config.done | config.spent) & (1 << slot) != 0 {
                    continue;
                }
                let Some(key) = config.key.apply(op).filter(|key| *key != config.key) else { continue };
                let mut next = Configuration { key, ..config.clone() };
                *(if is_answered { &mut next.done } else { &mut next.spent }) |= 1 << slot;
                self.linearize_no_ops(&mut next);
                if seen.insert(next.clone()) {
                    pending.push(next);
                }
            }
            if seen.len() > CONFIGURATIONS_MAX {
                return None;
            }
        }
        Some(found)
    }

    /// Frees the slots of unanswered operations that can no longer change the key.
    fn drop_obsolete(&mut self, configs: &mut [Configuration]) {
        for (slot, open) in self.slots.iter_mut().enumerate() {
            let is_past = |op: &Op| {
                configs.iter().all(|config| config.spent & (1 << slot) != 0 || config.key.is_obsolete(op))
            };
            if matches!(open, Some((_, op, false)) if is_past(op)) {
                *open = None;
                configs.iter_mut().for_each(|config| config.spent &= !(1 << slot));
            }
        }
    }
}

/// Removes duplicate and dominated configurations.
fn prune(configs: &mut Vec<Configuration>) {
    configs.sort();
    configs.dedup();
    let dominates =
        |a: &Configuration, b: &Configuration| a.key == b.key && a.done == b.done && a.spent & !b.spent == 0;
    let kept: Vec<Configuration> =
        configs.iter().filter(|b| !configs.iter().any(|a| a != *b && dominates(a, b))).cloned().collect();
    *configs = kept;
}
