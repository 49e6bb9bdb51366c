//! A change of this peer's own address.

use coterie_common::Address;

use crate::core::Peer;
use crate::core::effect::SeedSlot;

impl Peer {
    /// Joins again at `address`, as a new member. The seeds find the member at the old address dead, because its
    /// connections are gone and it cannot leave over them.
    pub(super) fn handle_moved(&mut self, address: Address) {
        if self.membership.is_leaving() || self.membership.is_stopped() {
            return;
        }
        if self.membership.is_member() {
            self.handle_records_dropped();
            self.drop_links();
            // Skip the rejoin delay, because this was not a false removal.
            let _ = self.membership.begin_rejoin(&mut self.cx, 0);
            self.seeds.forget_introductions(&mut self.cx);
            self.gossip.reset_sequence(self.cx.now);
        }
        self.cx.me = address;
        self.membership.handle_moved(&mut self.cx);
        // Closing the sessions also discards the answer to a registration of the old address.
        for seed in self.seeds.open().collect::<Vec<SeedSlot>>() {
            self.seeds.close(&mut self.cx, seed, "was disconnected because this peer changed its address");
        }
    }
}
