//! A successful registration or a `DEAD_CONFIRMED` was first on disk at a majority of the seeds, and survives `kill -9`
//! of all seeds at once.
//!
//! Whatever a node announces must be committed. Each log index is decided once, and every seed applies the same entry
//! at that index.

use std::collections::BTreeMap;

use coterie_common::{Event, Instant, MemberId};
use coterie_seed::core::Payload;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::observed::member_in_line;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Durability {
    decided: BTreeMap<u64, Payload>,
    admitted: BTreeMap<MemberId, u64>,
}

impl Invariant for Durability {
    fn name(&self) -> &'static str {
        "durability"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Committing { index, payload } => {
                match self.decided.insert(*index, (*payload).clone()) {
                    Some(before) if before != **payload => {
                        Err(format!("entry {index} was {before:?} and is now {payload:?}"))
                    }
                    Some(_) | None => Ok(()),
                }
            }
            Observed::EntryDelivered { seed, index, payload } => match self.decided.get(index) {
                Some(decided) if decided == *payload => Ok(()),
                decided => Err(format!(
                    "seed {seed} applies {payload:?} as entry {index}, but the committed entry is \
                     {decided:?}"
                )),
            },
            Observed::Committed { index, outcome: Some(outcome) } => {
                for change in &outcome.changes {
                    if let Event::Joined(new) | Event::Replaced { new, .. } = &change.event {
                        self.admitted.insert(new.id, *index);
                    }
                }
                Ok(())
            }
            Observed::RegistrationAccepted { member } if !self.admitted.contains_key(member) => {
                Err(format!("the registration of {member} succeeded, but no committed entry admits it"))
            }
            Observed::Logged { by, line } if line.event() == "DEAD_CONFIRMED" => {
                let dead = member_in_line(line, "dead").ok_or("the DEAD_CONFIRMED event names no member")?;
                if truth.removal_of(dead).is_some() || truth.may_be_stale(by.address()) {
                    Ok(())
                } else {
                    Err(format!("{by} announced the death of {dead}, which is not in any committed entry"))
                }
            }
            Observed::SeedsRestored { entries } | Observed::EntriesLost { entries } => {
                self.decided.retain(|index, _| index < entries);
                self.admitted.retain(|_, index| *index < *entries);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
