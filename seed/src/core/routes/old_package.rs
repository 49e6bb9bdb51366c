//! Refuses the clients that need the JSON protocol's extension, as the Python package of 0.5.0 and older does.
//!
//! ```text
//! client                                   seed
//!   | COTERIE_EXTEND, PING ---------------> |   `codec::Decoder` turns the ping into a registration
//!   | <---- rejected: bad_request, remedy   |   older seeds may still serve the member
//!   | <---------- rejected: ended, remedy   |   no seed has for seconds, and the member answers probes
//! ```
//!
//! A member that no seed serves can neither resign nor leave, and its answers to probes would keep it in the cluster. After
//! `ended`, it stops its work and takes a new run ID, so the next probes fail. The ordinary ballot then removes it, after the
//! wait for its lease. The member stops before a successor starts.

use coterie_common::wire::message::{Joiner, Registration, SessionMessage};
use coterie_common::{EventLine, RejectReason, Rejection, RunId};

use crate::core::Seed;
use crate::core::effect::SessionId;

const REMEDY: &str = "this client uses the JSON protocol's extension, which release 0.6.0 has removed; install the \
                      Python package of 0.6.0 or later";

impl Seed {
    /// Rejects a registration on a session whose client has announced the extension.
    pub(super) fn refuse_old_package(&mut self, id: SessionId, Joiner { address, run_id, .. }: &Joiner) {
        let mut rejection = Rejection::new(RejectReason::BadRequest, REMEDY);
        let is_first = self.monitor.old_packages.record(self.cx.now, *address, None, &rejection);
        // Only in a secure cluster does the ping have a run ID, which the transport derives from the client's key.
        let member = self.registry.at(*address).filter(|it| [RunId::NONE, it.life].contains(run_id));
        if member.is_some_and(|it| self.voter.take_unserved(self.cx.now, it.id)) {
            rejection.reason = RejectReason::Ended;
        }
        // The client tries again without a backoff, and the list of problems shows for how long.
        if is_first || rejection.reason == RejectReason::Ended {
            self.cx
                .log(EventLine::new("REGISTER_REJECTED").with("peer", *address).show("reason", &rejection));
        }
        self.sessions.send(&mut self.cx, id, SessionMessage::Registered(Registration::Rejected(rejection)));
    }
}
