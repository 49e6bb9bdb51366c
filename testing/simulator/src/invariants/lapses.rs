//! The seeds end the campaigns of a member only while it holds no lease, and only if the fault is not their own.
//!
//! A member that runs and has working paths to all seeds gets a lease as soon as they have a quorum. So no outage of the
//! seeds, however long, may end its campaigns.

use std::collections::BTreeMap;

use coterie_common::base::knob::max_scaled;
use coterie_common::base::limits::{SESSION_SILENCE_MAX, STARTUP_WAIT_MAX};
use coterie_common::{Instant, MemberId};
use coterie_seed::core::entry::{Applied, Body};
use coterie_seed::core::{Entry, Payload};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Lapses {
    /// The end of each member's lease, as the member reported it last.
    active_until: BTreeMap<MemberId, Instant>,
    /// The member whose campaigns the entry that is being committed would end.
    committing: Option<MemberId>,
}

/// Fails if `member` has been able to get a lease for long enough to reconnect. After a fault of its own network, it
/// may first have to time out a session whose packets were lost.
fn check_cause(now: Instant, member: MemberId, truth: &Truth) -> Result<(), String> {
    let run_id = truth.registry().member(member).map(|member| member.life);
    let since = run_id.and_then(|run_id| truth.unhindered_since(member.address, run_id));
    let reconnect_time = SESSION_SILENCE_MAX.get() + max_scaled(STARTUP_WAIT_MAX);
    match since.map(|since| now.since(since)).filter(|time| *time >= reconnect_time) {
        Some(time) => Err(format!(
            "the leader proposes to end the campaigns of {member}, which has reached all seeds for {time:?}"
        )),
        None => Ok(()),
    }
}

impl Invariant for Lapses {
    fn name(&self) -> &'static str {
        "lapses"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match *observed {
            Observed::Active { member, until } => drop(self.active_until.insert(member, until)),
            Observed::Proposed { entry: Entry { body: Body::Lapse { lapse, .. }, .. } } => {
                return check_cause(now, lapse.member, truth);
            }
            Observed::Committing {
                payload: Payload::Entry(Entry { body: Body::Lapse { lapse, .. }, .. }),
                ..
            } => {
                self.committing = Some(lapse.member);
            }
            Observed::Committed { outcome: Some(outcome), .. } => {
                let ended = self.committing.take().filter(|_| outcome.applied == Applied::CampaignsEnded);
                if let Some((member, until)) =
                    ended.and_then(|member| self.active_until.get_key_value(&member))
                    && now < *until
                {
                    let left = until.since(now);
                    return Err(format!(
                        "the campaigns of {member} were ended with {left:?} of its lease left"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
