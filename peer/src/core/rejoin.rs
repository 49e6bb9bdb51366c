//! The peer's rejoin period. It decides whether the view and the catalog may be served to other programs.
//!
//! When the seeds begin another history, as after a restore, the peer's view lacks the members that have not rejoined
//! yet. The peer therefore *withholds* it, and the shell keeps serving what it served before. That ends as soon as every
//! member of the former view is back with its services, and otherwise with the period. A recovery that keeps all members
//! needs no rule of its own, because its first view already has them.
//!
//! Only the return of an awaited member extends the period. Other joins would let one dead member freeze the catalog of
//! a busy cluster for a minute.
//!
//! The same applies after the seeds have removed or marked this peer together with most others (`cut_off`).
//!
//! A peer that first joins during a seed's period has no former view, and so waits for a whole period.

use std::collections::BTreeMap;

use coterie_common::state::rejoin::RejoinPeriod;
use coterie_common::{
    Address, Catalog, Certainty, Change, Endpoint, Epoch, Event, Instant, MemberId, RunId, Timeouts, View,
};

/// The state of this peer's rejoin period.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rejoin(Option<Wait>);

#[derive(Clone, Debug, Default)]
struct Wait {
    /// The members of the last view that was served. `None` if the peer has served none.
    former: Option<BTreeMap<Address, FormerMember>>,
    /// The epoch of the former history's view, while the peer still has that view.
    stale_epoch: Option<Epoch>,
    /// Whether the epochs were reset. The seeds may then list members from an older copy, which have yet to rejoin.
    is_reset: bool,
    /// Whether the history continues, and the seeds have only failed to reach the members.
    is_cut_off: bool,
    /// The epoch of the view that was last compared with `former`.
    compared: Option<Epoch>,
    /// The fewest members of `former` that a comparison has found missing in this period.
    fewest_missing: Option<usize>,
    /// `None` while members cannot rejoin, as far as this peer knows.
    period: Option<RejoinPeriod>,
}

#[derive(Clone, Copy, Debug)]
struct FormerMember {
    id: MemberId,
    run_id: RunId,
    has_advertisement: bool,
    has_instances: bool,
    was_available: bool,
}

impl Rejoin {
    /// Returns whether the view and the catalog must not be served.
    pub(crate) fn is_withholding(&self) -> bool {
        self.0.is_some()
    }

    /// Handles a seed's notice of its own period, before this peer's first admission.
    pub(crate) fn handle_notice(&mut self) {
        self.0.get_or_insert_default();
    }

    /// Starts withholding, because the seeds no longer continue `view`. `keeps_view` is false if the peer discards it.
    pub(crate) fn handle_new_history(&mut self, view: &View, catalog: &Catalog, keeps_view: bool) {
        let members = view.members().map(|member| {
            let has_advertisement = catalog.advertised_by(member.id).is_some();
            let has_instances = !catalog.registered_by(member.id).is_empty();
            (
                member.id.address,
                FormerMember {
                    id: member.id,
                    run_id: member.life,
                    has_advertisement,
                    has_instances,
                    was_available: is_available(catalog, member.id),
                },
            )
        });
        let former = self.0.take().map_or_else(|| Some(members.collect()), |wait| wait.former);
        let stale_epoch = keeps_view.then_some(view.epoch);
        self.0 = Some(Wait { former, stale_epoch, is_reset: !keeps_view, ..Wait::default() });
    }

    /// Starts withholding the views after `view`, because the seeds have lost this peer and most others.
    pub(crate) fn handle_cut_off(&mut self, view: &View, catalog: &Catalog) {
        if !self.is_withholding() {
            self.handle_new_history(view, catalog, true);
            self.0.get_or_insert_default().is_cut_off = true;
        }
    }

    /// Stops waiting for the members that the seeds have removed. A peer without a former view cannot tell which
    /// members it awaits, so every join extends its period.
    pub(crate) fn handle_changes(&mut self, now: Instant, changes: &[Change]) {
        let Some(wait) = &mut self.0 else { return };
        let Some(former) = &mut wait.former else {
            return wait.period.iter_mut().for_each(|period| period.handle_changes(now, changes));
        };
        for change in changes {
            let address = match change.event {
                Event::Left(id) if wait.is_cut_off => Some(id.address),
                Event::Died(id, _) if wait.is_cut_off => {
                    former.get(&id.address).filter(|member| member.id != id).map(|_| id.address)
                }
                // A restore reports the former members in these two ways. Only a later incarnation has really departed.
                Event::Left(id) | Event::Died(id, Certainty::Forgotten) => {
                    former.get(&id.address).filter(|member| member.id != id).map(|_| id.address)
                }
                Event::Died(id, _) => Some(id.address),
                Event::Joined(_) | Event::Replaced { .. } | Event::Updated(_) => None,
            };
            if let Some(address) = address {
                former.remove(&address);
            }
        }
    }

    /// Ends the wait if the former members are back or the period is over. `is_served` says whether this peer is a
    /// member and its seeds have a quorum.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        timeouts: Timeouts,
        is_served: bool,
        view: &View,
        catalog: &Catalog,
    ) {
        let Some(wait) = &mut self.0 else { return };
        if !is_served || wait.stale_epoch == Some(view.epoch) {
            (wait.period, wait.fewest_missing) = (None, None);
            return;
        }
        let is_new_view = wait.compared.replace(view.epoch) != Some(view.epoch);
        let missing = is_new_view.then(|| wait.count_missing(view, catalog)).flatten();
        let period = wait.period.get_or_insert_with(|| RejoinPeriod::start(now, timeouts));
        if missing.is_some_and(|missing| wait.fewest_missing.is_none_or(|fewest| missing < fewest)) {
            wait.fewest_missing = missing;
            period.extend(now);
        }
        if now >= period.end() || missing == Some(0) {
            self.0 = None;
        }
    }

    /// Returns when the period ends.
    pub(crate) fn deadline(&self) -> Instant {
        self.0.as_ref().and_then(|wait| wait.period).map_or(Instant::NEVER, |period| period.end())
    }
}

fn is_available(catalog: &Catalog, member: MemberId) -> bool {
    catalog.endpoints_of(member).iter().any(Endpoint::is_available)
}

impl Wait {
    /// Returns the number of awaited members that are not back, or `None` if the peer has no former view.
    fn count_missing(&self, view: &View, catalog: &Catalog) -> Option<usize> {
        let former = self.former.as_ref()?;
        let is_back = |former: &FormerMember| {
            view.at(former.id.address).is_some_and(|member| {
                let must_rejoin = self.is_reset && member.life == former.run_id && member.life != RunId::NONE;
                // A marked member has its records, but none of its instances is available.
                let is_marked = self.is_cut_off && former.was_available && !is_available(catalog, member.id);
                !must_rejoin
                    && !is_marked
                    && (!former.has_advertisement || catalog.advertised_by(member.id).is_some())
                    && (!former.has_instances || !catalog.registered_by(member.id).is_empty())
            })
        };
        // The first pushes of an outage may have depleted the withheld catalog, so a fuller one replaces it.
        let is_fuller = self.is_cut_off
            && view.members().filter(|it| is_available(catalog, it.id)).count()
                > former.values().filter(|it| it.was_available).count();
        Some(if is_fuller { 0 } else { former.values().filter(|it| !is_back(it)).count() })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use coterie_common::{Advertisement, Incarnation, Member, Service, Tags, Wire};

    use super::*;

    fn id(port: u16, incarnation: u64) -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 1].into(), port), incarnation: Incarnation(incarnation) }
    }

    /// Returns a view of members given as port, incarnation and whether they have a service, with its catalog.
    fn state(epoch: u64, members: &[(u16, u64, bool)]) -> (View, Catalog) {
        let mut catalog = Catalog::default();
        let members = members.iter().map(|&(port, incarnation, has_service)| {
            let services = [("web".to_owned(), Service { port: 80, is_healthy: true })].into();
            let (id, updated) = (id(port, incarnation), Epoch(incarnation));
            catalog.set(id, has_service.then_some(Advertisement { services, is_draining: false }));
            Arc::new(Member { id, life: RunId(incarnation), wire: Wire::Native, tags: Tags::new(), updated })
        });
        (View::new(Epoch(epoch), members), catalog)
    }

    const FORMER: [(u16, u64, bool); 2] = [(1, 1, false), (2, 2, true)];

    fn withholding(keeps_view: bool) -> Rejoin {
        let (mut rejoin, (view, catalog)) = (Rejoin::default(), state(5, &FORMER));
        rejoin.handle_new_history(&view, &catalog, keeps_view);
        rejoin
    }

    /// Polls at `second`, and returns whether the view may be served.
    fn poll(rejoin: &mut Rejoin, second: u64, is_served: bool, (view, catalog): (View, Catalog)) -> bool {
        let now = Instant::START + Duration::from_secs(second);
        rejoin.poll(now, Timeouts::default(), is_served, &view, &catalog);
        !rejoin.is_withholding()
    }

    #[test]
    fn wait_ends_when_all_members_are_back_with_their_services() {
        let mut rejoin = withholding(true);
        assert!(!poll(&mut rejoin, 0, true, state(5, &FORMER)), "the view is still the former cluster's");
        assert!(!poll(&mut rejoin, 1, true, state(101, &[(1, 101, false)])));
        assert!(!poll(&mut rejoin, 1, true, state(102, &[(1, 101, false), (2, 102, false)])));
        assert!(poll(&mut rejoin, 1, true, state(103, &[(1, 101, false), (2, 102, true)])));
    }

    #[test]
    fn kept_members_end_the_wait_after_a_recovery_but_not_after_a_reset() {
        assert!(poll(&mut withholding(true), 0, true, state(100, &FORMER)));
        assert!(!poll(&mut withholding(false), 0, true, state(4, &FORMER)));
    }

    #[test]
    fn only_a_real_departure_ends_the_wait_for_a_member() {
        let events = [
            (Event::Left(id(2, 2)), false),
            (Event::Died(id(2, 2), Certainty::Forgotten), false),
            (Event::Died(id(2, 2), Certainty::Refused), true),
            (Event::Left(id(2, 102)), true),
        ];
        for (event, is_over) in events {
            let mut rejoin = withholding(true);
            rejoin.handle_changes(Instant::START, &[Change { epoch: Epoch(103), event: event.clone() }]);
            assert_eq!(poll(&mut rejoin, 0, true, state(103, &[(1, 101, false)])), is_over, "{event:?}");
        }
    }

    /// Lets the member `port_at(second)` join each second, while one of 30 former members stays dead. Returns the second at
    /// which the wait ends.
    fn end_of_wait(port_at: impl Fn(u16) -> u16) -> u16 {
        let former: Vec<_> = (1..=30).map(|port| (port, u64::from(port), false)).collect();
        let (mut rejoin, (view, catalog), mut members) = (Rejoin::default(), state(30, &former), Vec::new());
        rejoin.handle_new_history(&view, &catalog, true);
        let ends_at = |second: &u16| {
            let (port, epoch) = (port_at(*second), 100 + u64::from(*second));
            members.push((port, epoch, false));
            let (view, catalog) = state(epoch, &members);
            let event = Event::Joined(Arc::new(view.at(id(port, epoch).address).unwrap().clone()));
            let now = Instant::START + Duration::from_secs((*second).into());
            rejoin.handle_changes(now, &[Change { epoch: Epoch(epoch), event }]);
            poll(&mut rejoin, (*second).into(), true, (view, catalog))
        };
        (0..100).find(ends_at).unwrap()
    }

    #[test]
    fn only_the_return_of_an_awaited_member_extends_the_period() {
        assert_eq!(end_of_wait(|second| 100 + second), 10);
        assert_eq!(end_of_wait(|second| if second <= 20 { second + 1 } else { 100 + second }), 23);
    }

    #[test]
    fn period_starts_again_after_a_lost_quorum_or_a_second_restore() {
        let mut rejoin = withholding(true);
        let alone = |epoch| state(epoch, &[(1, epoch, false)]);
        assert!(!poll(&mut rejoin, 0, true, alone(101)) && !poll(&mut rejoin, 100, false, alone(101)));
        assert_eq!(rejoin.deadline(), Instant::NEVER);
        assert!(!poll(&mut rejoin, 200, true, alone(101)));
        rejoin.handle_new_history(&alone(101).0, &Catalog::default(), true);
        assert!(!poll(&mut rejoin, 205, true, alone(201)) && !poll(&mut rejoin, 214, true, alone(201)));
        assert!(poll(&mut rejoin, 215, true, alone(201)));
    }
}
