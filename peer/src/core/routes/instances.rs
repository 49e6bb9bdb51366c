//! Connects this peer's record of instances to the membership and the sessions.

use coterie_common::health::warnings::INSTANCE_REFUSED;
use coterie_common::state::record::RecordKind;
use coterie_common::wire::message::OwnAction;
use coterie_common::{Feature, Instant, MemberId};

use crate::core::Peer;
use crate::core::record_sender::Form;

const KIND: RecordKind = RecordKind::Instances;

impl Peer {
    /// Sends the record if it is due, and warns while the seeds refuse a part of it.
    pub(super) fn poll_instances(&mut self) {
        if self.instances.is_basic() && self.seeds.have_all_reached(Feature::ConsulFields) {
            self.instances.set_basic(false);
        }
        if let Some(me) = self.member_for_instances().filter(|me| self.cx.now >= self.instances.deadline(*me))
            && let Some(to) = self.recipients(KIND.name(), KIND.feature(), false)
        {
            match to.form {
                Ok(form) => {
                    if form == Form::Basic {
                        self.instances.set_basic(true);
                    }
                    let (attempt, update) = self.instances.next_update(self.cx.now, me, form == Form::Full);
                    let claims = self.instances.claims.clone();
                    self.send_own_request(&to.seeds, attempt, OwnAction::Record(update), claims);
                }
                Err(rejection) => self.instances.handle_unsupported(self.cx.now, me, &rejection),
            }
        }
        let reason = self.instances.first_error();
        self.cx.set_warning(&INSTANCE_REFUSED, reason);
    }

    /// Returns this peer's ID, if it may send its instances.
    ///
    /// A draining peer first commits its drain, unless the catalog already has its instances. They would otherwise get requests.
    pub(in crate::core) fn member_for_instances(&self) -> Option<MemberId> {
        let me = self.membership.id().filter(|_| self.membership.is_member())?;
        let needs_drain = self.advertisement.is_draining() && !self.advertisement.is_mode_committed(me);
        (!needs_drain || self.instances.is_in_catalog(me)).then_some(me)
    }

    /// Returns when the record must next be sent. Without a suitable session, it waits for one instead.
    pub(in crate::core) fn instances_deadline(&self) -> Instant {
        let deadline = self.member_for_instances().map_or(Instant::NEVER, |me| self.instances.deadline(me));
        self.deadline_of_update(deadline, KIND.feature())
    }
}
