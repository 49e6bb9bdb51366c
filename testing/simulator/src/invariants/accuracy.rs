//! A peer that answers the probes of a majority of the seeds stays a member. This holds under 20% packet loss, one-way
//! partitions, and long pauses of its reporters.
//!
//! Votes describe the moment at which they are cast, so the check happens when a death is proposed. A majority of the
//! seeds must not have been able to reach the peer during the whole period that the evidence can come from.
//!
//! This also holds behind a slow link, with the documented exception: a member whose connections break may be removed in
//! the seconds that the seeds need to measure a new delay. The exception does not apply to a member with a pause
//! tolerance.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::max_scaled;
use coterie_common::base::limits::EVIDENCE_AGE_MAX;
use coterie_common::detection::timeouts::PROBE_TIMEOUT_MAX;
use coterie_common::wire::message::BallotId;
use coterie_common::{Event, Instant, MemberId, Timeouts, majority};
use coterie_seed::core::Payload;
use coterie_seed::core::entry::{Body, DeathRecord};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;
use crate::model::host::Host;

/// The allowance for clock drift.
const DRIFT: Duration = Duration::from_millis(500);

/// The time within which a seed measures a new delay.
const MEASURED_AFTER: Duration = Duration::from_secs(5);

/// A site that the run has had.
struct Site {
    since: Instant,
    hosts: Vec<Host>,
    round_trip: Duration,
}

#[derive(Default)]
pub(super) struct Accuracy {
    /// The deaths that were proposed while the member was reachable, with the number of seeds that could reach it.
    wrong: BTreeMap<(MemberId, BallotId), usize>,
    /// The keys of `wrong` from before a restore of all seeds. The new history can use their ballot IDs again.
    discarded: BTreeSet<(MemberId, BallotId)>,
    /// The deaths from `wrong` that are in the entry that is being committed.
    committing: BTreeMap<MemberId, usize>,
    sites: Vec<Site>,
    /// Since when each member has had a pause tolerance.
    tolerant_since: BTreeMap<MemberId, Instant>,
}

impl Accuracy {
    /// Returns the sites whose link can lie between `member` and a seed.
    fn sites_of(&self, member: MemberId) -> impl Iterator<Item = &Site> {
        let concerns = move |host: &Host| matches!(host, Host::Seed(_)) || host.address() == member.address;
        self.sites.iter().filter(move |site| site.hosts.iter().any(concerns))
    }

    /// Returns the period that evidence can come from: its maximum age, plus a probe timeout, plus clock drift. The age and
    /// the timeout each grow for a distant member.
    fn evidence_window(&self, member: MemberId) -> Duration {
        let timeouts = Timeouts::default();
        let extension = timeouts.extension(self.sites_of(member).map(|site| site.round_trip).sum());
        timeouts.scale(EVIDENCE_AGE_MAX.get() + PROBE_TIMEOUT_MAX) + 2 * extension + DRIFT
    }

    /// Returns whether a site that is too new to be measured lies between `member` and the seed at `seed`.
    fn is_unmeasured(&self, now: Instant, member: MemberId, seed: &str) -> bool {
        self.sites.iter().any(|site| {
            let has = |address: &str| site.hosts.iter().any(|host| host.address().to_string() == address);
            let is_new = site.since > Instant::START && now.since(site.since) < max_scaled(MEASURED_AFTER);
            is_new && has(seed) != has(&member.address.to_string())
        })
    }
}

impl Invariant for Accuracy {
    fn name(&self) -> &'static str {
        "accuracy"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Proposed { entry, .. } => {
                let Body::Deaths(records) = &entry.body else { return Ok(()) };
                for record in records {
                    let Some(member) = truth.registry().member(record.dead) else { continue };
                    let window = self.evidence_window(member.id);
                    let mut reached = truth.reached_by(member.id.address, member.life, now, window);
                    let is_tolerant =
                        self.tolerant_since.get(&member.id).is_some_and(|at| now.since(*at) >= window);
                    if record.cause.is_break() && !is_tolerant {
                        let seeds = truth.registry().seeds();
                        reached.retain(|seed| {
                            !seeds.get(seed).is_some_and(|it| self.is_unmeasured(now, member.id, &it.address))
                        });
                    }
                    let enough =
                        |set: &BTreeSet<_>| set.intersection(&reached).count() >= majority(set.len());
                    if truth.registry().voter_sets().iter().all(enough) {
                        self.wrong.insert((record.dead, record.ballot), reached.len());
                    } else if self.discarded.remove(&(record.dead, record.ballot)) {
                        self.wrong.remove(&(record.dead, record.ballot));
                    }
                }
                Ok(())
            }
            Observed::Committing { payload: Payload::Entry(entry), .. } => {
                let Body::Deaths(records) = &entry.body else { return Ok(()) };
                let wrong = |v: &DeathRecord| Some((v.dead, *self.wrong.get(&(v.dead, v.ballot))?));
                self.committing = records.iter().filter_map(wrong).collect();
                Ok(())
            }
            Observed::Committed { outcome: Some(outcome), .. } => {
                for change in &outcome.changes {
                    let Event::Died(dead, _) = &change.event else { continue };
                    if let Some(seeds) = self.committing.remove(dead) {
                        return Err(format!(
                            "{dead} was confirmed dead although {seeds} seeds had been able to reach it for \
                             {:?}",
                            self.evidence_window(*dead)
                        ));
                    }
                }
                self.committing.clear();
                let tolerances = truth.registry().records().tolerances().current();
                self.tolerant_since.retain(|member, _| tolerances.contains_key(member));
                for member in tolerances.keys() {
                    self.tolerant_since.entry(*member).or_insert(now);
                }
                Ok(())
            }
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => {
                self.discarded = self.wrong.keys().copied().collect();
                self.tolerant_since.clear();
                Ok(())
            }
            Observed::SiteAdded { hosts, round_trip } => {
                self.sites.push(Site { since: now, hosts: hosts.to_vec(), round_trip: *round_trip });
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
