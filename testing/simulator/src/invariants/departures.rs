//! A member that left gracefully is not suspected, because its departure is committed before it exits and it sends
//! `CLOSE` on every link.
//!
//! The check applies only while there are no faults. A peer that was cut off during the departure may rightly suspect
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::max_scaled;
use coterie_common::{Instant, MemberId};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::observed::member_in_line;
use crate::check::truth::Truth;

/// The fault-free period that must precede a departure, so that the effects of earlier faults are over.
const CALM_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Departures {
    left: BTreeMap<MemberId, Instant>,
}

impl Invariant for Departures {
    fn name(&self) -> &'static str {
        "departures"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        let calm = truth.calm_since().is_some_and(|since| now.since(since) >= max_scaled(CALM_FOR));
        match observed {
            Observed::LeftGracefully { member } if calm => {
                self.left.insert(*member, now);
            }
            Observed::Logged { by, line } if line.event() == "SUSPICION" && calm => {
                let suspect =
                    member_in_line(line, "suspect").ok_or("the SUSPICION event names no suspect")?;
                if let Some(at) = self.left.get(&suspect) {
                    return Err(format!("{by} suspects {suspect}, which left {:?} ago", now.since(*at)));
                }
            }
            // The restored seeds list those members again, so finding them dead is right.
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => {
                self.left.retain(|member, _| truth.removal_of(*member).is_some());
            }
            _ => {}
        }
        Ok(())
    }
}
