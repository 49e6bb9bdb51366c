//! Recovery when the seeds have a different history from this peer's view. `seeds/history` explains the check.

use coterie_common::message::Roster;
use coterie_common::{CatalogUpdate, Ended, Epoch, EventLine, Incarnation, MemberId};

use crate::core::Counter;
use crate::core::Peer;
use crate::core::effect::{Effect, SeedSlot};
use crate::core::seeds::Comparison;

impl Peer {
    /// Handles the answer to a linearizable read about `member`.
    pub(super) fn handle_confirmed(
        &mut self,
        seed: SeedSlot,
        member: MemberId,
        epoch: Epoch,
        is_member: bool,
    ) {
        if self.membership.id() != Some(member) {
            return;
        }
        let leaders = self.seeds.leaders_of_read(seed);
        match self.seeds.handle_confirmed(&mut self.cx, seed, self.membership.view(), epoch, is_member) {
            Comparison::Consistent => {
                if let Some((known, announced)) = leaders {
                    self.elections.handle_history_read(&mut self.cx, known, announced);
                    self.topics.handle_history_read(seed);
                    self.shard_groups.handle_history_read();
                    if self.topics.needs_another_read() {
                        self.seeds.repeat_history_check(self.cx.now);
                    }
                }
            }
            Comparison::Removed => self.handle_own_removal(epoch, member.incarnation, 1),
            Comparison::Diverged => self.reset_epochs(epoch),
        }
    }

    /// Handles the answer to a list request.
    pub(super) fn handle_list(&mut self, seed: SeedSlot, roster: &Roster) {
        let services = self.services.take_pending(seed);
        let has_other_services = self.contradicts_catalog(roster, services.as_deref());
        let view = self.membership.view();
        let found = self.seeds.handle_list(&mut self.cx, seed, view, &roster.view(), has_other_services);
        if found == Comparison::Diverged {
            self.reset_epochs(roster.epoch);
        }
    }

    /// Handles a whole view, which a seed sends when it no longer has all the changes that this peer missed.
    pub(super) fn handle_whole_view(
        &mut self,
        seed: SeedSlot,
        roster: Roster,
        ended: &[Ended],
        services: Option<&CatalogUpdate>,
    ) {
        if self.contradicts_view(seed, &roster, ended) {
            // A leaving peer does not rejoin. It keeps its view, because no changes lead to the seed's.
            if self.membership.is_leaving() {
                return;
            }
            let was_member = self.membership.is_member();
            self.reset_epochs(roster.epoch);
            if was_member {
                return;
            }
        }
        self.apply_whole_view(seed, roster, ended, services);
    }

    /// Discards the view if the admission that `seed` reports cannot belong to the view's history.
    pub(super) fn check_admission(
        &mut self,
        seed: SeedSlot,
        incarnation: Incarnation,
        roster: &Roster,
        services: Option<&CatalogUpdate>,
    ) {
        let view = self.membership.view();
        let own = MemberId { address: self.cx.me, incarnation };
        let reuses_epoch = incarnation.0 <= view.epoch.0 && view.get(own).is_none();
        // An admission at the view's epoch replaces neither the view nor the catalog, and a history check may not follow.
        let has_other_history =
            !self.seeds.is_verified(seed) && (reuses_epoch || self.contradicts_catalog(roster, services));
        if has_other_history || self.contradicts_view(seed, roster, &[]) {
            self.reset_epochs(roster.epoch);
        }
    }

    /// Returns whether `seed` reports that this member ended at an epoch at which the view still has it.
    pub(super) fn end_contradicts_view(&self, seed: SeedSlot, ended_at: Epoch) -> bool {
        self.membership.is_member()
            && ended_at <= self.membership.view().epoch
            && !self.seeds.is_verified(seed)
            && self.seeds.is_newer_than_admission(seed)
    }

    /// Returns whether a committed view contradicts this peer's. This needs no linearizable read, because an old view
    /// of the same history never does.
    fn contradicts_view(&self, seed: SeedSlot, roster: &Roster, ended: &[Ended]) -> bool {
        let view = self.membership.view();
        !view.is_empty() && !self.seeds.is_verified(seed) && !view.is_consistent_with(&roster.view(), ended)
    }

    /// Returns whether `roster` is at the view's epoch and came with other services than this peer has. Two histories
    /// can commit different advertisements of a member and still have equal views.
    fn contradicts_catalog(&self, roster: &Roster, services: Option<&CatalogUpdate>) -> bool {
        let view = self.membership.view();
        roster.epoch == view.epoch && services.is_some_and(|it| self.services.differs_from(it, view))
    }

    /// Applies a whole view, and reports that changes were skipped if it replaces an earlier one.
    pub(super) fn apply_whole_view(
        &mut self,
        seed: SeedSlot,
        roster: Roster,
        ended: &[Ended],
        services: Option<&CatalogUpdate>,
    ) {
        let had_view = self.membership.view().epoch != Epoch(0);
        let from = self.seeds.name_of(seed);
        let delta = self.membership.apply_whole_view(&mut self.cx, from, roster, ended);
        if delta.is_some() {
            self.services.replace(&mut self.cx, services, self.membership.view());
            self.instances.handle_whole_catalog(&mut self.cx, services, self.membership.view().epoch);
        }
        if let Some(delta) = delta.as_ref().filter(|_| had_view) {
            delta.changes().iter().for_each(|change| self.count_change(change));
            self.cx.emit(Effect::ChangesSkipped);
            if delta.changes().is_empty() {
                self.cx.emit(Effect::Changed { epoch: self.membership.view().epoch, changes: Vec::new() });
            }
        }
        self.handle_view_delta(delta);
    }

    /// Ends the rejoin period if it is due, and warns while it lasts.
    pub(super) fn poll_rejoin(&mut self) {
        if !self.rejoin.is_withholding() {
            return;
        }
        let is_served = self.membership.is_member() && self.has_seed_quorum();
        let (now, timeouts) = (self.cx.now, self.cx.config.timeouts());
        self.rejoin.poll(now, timeouts, is_served, self.membership.view(), self.services.catalog());
        let reason = || {
            "it serves its former members and services, if any, until the members have rejoined".to_owned()
        };
        self.cx.set_warning("this peer's view is incomplete", self.rejoin.is_withholding().then(reason));
    }

    /// Discards the view and all state derived from it, because the seeds' Raft log no longer continues that view. A
    /// member rejoins with a new incarnation. `seeds_epoch` is the epoch that the seeds reported.
    pub(super) fn reset_epochs(&mut self, seeds_epoch: Epoch) {
        let own_epoch = self.membership.view().epoch;
        let members = self.membership.view().len();
        self.rejoin.handle_new_history(self.membership.view(), self.services.catalog(), false);
        self.forget_records_history();
        self.cx.count(Counter::EpochResets);
        self.cx.log(EventLine::new("EPOCHS_RESET").with("from", own_epoch).with("to", seeds_epoch));
        self.cx.warn(format!(
            "the seeds' view at epoch {seeds_epoch} does not continue this peer's view at epoch {own_epoch}. The seeds \
             were probably restored from an older copy, so epochs and incarnations may repeat. Rejoining"
        ));
        if self.membership.is_member() {
            self.drop_links();
            // All members rejoin at about the same time, so use the delay for a mass removal.
            let pause = self.membership.begin_rejoin(&mut self.cx, members);
            self.seeds.restart_sessions(&mut self.cx);
            self.seeds.delay_registration(self.cx.now + pause);
        }
        self.seeds.forget_history();
        self.membership.forget_view(&mut self.cx);
        self.services.forget_history();
        self.instances.forget_history();
        self.gossip.reset_epochs(self.membership.run_id());
    }
}
