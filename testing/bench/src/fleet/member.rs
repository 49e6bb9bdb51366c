//! A member of the fleet: a light member that has tags, advertises services, signs its requests and answers probes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::base::clock::{Clock, entropy, wall};
use coterie_common::net::Authenticator;
use coterie_common::wire::message::{Cause, DeathReport, OwnAction, OwnRequest, SessionMessage};
use coterie_common::{
    Address, Advertisement, Epoch, Instant, MemberId, Message, PublicKey, SecretKey, Service, ServiceUpdate,
    Token,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep_until;

use super::workload::{PORT, SHARED_SERVICE, application, tags};
use crate::light_member::{Config, LightMember, Received, address_of};
use crate::stub_peer::StubPeer;

/// The time after which a member repeats a request that its pushes do not show.
const RESEND_AFTER: Duration = Duration::from_secs(2);

/// The state that the members of one process share.
pub(super) struct Shared {
    pub(super) seeds: Vec<Address>,
    /// The seeds' keys and the join token, in a secure cluster.
    pub(super) seed_keys: Vec<PublicKey>,
    pub(super) token: Option<Token>,
    /// The number of times that a member's lease has run out.
    pub(super) lapses: Cell<u32>,
    /// Whether the process was cut off, so that its members may have fallen behind.
    pub(super) was_cut_off: Cell<bool>,
    /// The links that each member reports.
    pub(super) links: Vec<Address>,
    pub(super) reads_services: bool,
    pub(super) wants_lease: bool,
    /// The runtime that answers probes. It has its own thread, so that no member delays another member's answer.
    pub(super) probes: tokio::runtime::Handle,
    pub(super) join_permits: Semaphore,
    pub(super) clock: Clock,
}

/// An order for a running member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Action {
    /// Reverses the health of the member's application.
    ToggleHealth,
    /// Drains, leaves, and joins again as a new member.
    Redeploy,
    /// Reports a death, as a neighbour would after a broken link.
    Report(MemberId),
}

/// The epoch that a member has reached, or `None` while it lacks a session or waits for a commit.
pub(super) type Progress = Rc<Cell<Option<Epoch>>>;

/// Runs member `number` until it fails.
pub(super) async fn run(
    shared: &Shared,
    number: u32,
    mut actions: mpsc::UnboundedReceiver<Action>,
    progress: &Progress,
) -> Result<(), String> {
    loop {
        let permit = shared.join_permits.acquire().await;
        let mut member = FleetMember::new(shared, number)?;
        member.light.join(tags(number)).await?;
        drop(permit);
        member.serve_until_left(&mut actions, progress).await?;
    }
}

struct FleetMember<'a> {
    shared: &'a Shared,
    number: u32,
    key: SecretKey,
    light: LightMember<'a>,
    _listener: StubPeer,
    is_healthy: bool,
    is_draining: bool,
    sequence: u64,
    /// The request that no push has shown yet, and when it was last sent.
    pending: Option<(OwnAction, Instant)>,
    has_left: bool,
}

impl<'a> FleetMember<'a> {
    fn new(shared: &'a Shared, number: u32) -> Result<Self, String> {
        let _on_probe_thread = shared.probes.enter();
        let key = SecretKey::from_bytes(entropy());
        let auth = if shared.seed_keys.is_empty() {
            Authenticator::default()
        } else {
            let seeds = shared.seeds.iter().map(Address::to_string).zip(shared.seed_keys.iter().copied());
            Authenticator::secure(&key.clone().into(), seeds)
                .map_err(|error| format!("has no certificate: {error}"))?
        };
        let listener = StubPeer::bind_with((address_of(number), 0).into(), auth.clone())
            .map_err(|error| format!("cannot listen: {error}"))?;
        let run_id = key.public().run_id(listener.address());
        listener.set_run_id(run_id);
        let light = LightMember::new(Config {
            number,
            port: listener.address().port(),
            run_id,
            seeds: &shared.seeds,
            links: &shared.links,
            reads_services: shared.reads_services,
            wants_lease: shared.wants_lease,
            clock: shared.clock,
            auth,
            token: shared.token.as_ref(),
        });
        Ok(FleetMember {
            shared,
            number,
            key,
            light,
            _listener: listener,
            is_healthy: true,
            is_draining: false,
            sequence: 0,
            pending: None,
            has_left: false,
        })
    }

    async fn serve_until_left(
        &mut self,
        actions: &mut mpsc::UnboundedReceiver<Action>,
        progress: &Progress,
    ) -> Result<(), String> {
        self.light.open_missing_sessions().await?;
        self.advertise();
        while !self.has_left && !self.light.is_removed {
            self.light.open_missing_sessions().await?;
            let deadline = self.poll_timers();
            let is_settled = self.pending.is_none()
                && self.light.ready_sessions() == self.light.sessions.len()
                && self.light.is_active();
            progress.set(is_settled.then_some(self.light.epoch));
            tokio::select! {
                received = self.light.next() => {
                    if let Some(received) = received? {
                        self.handle_received(received)?;
                    }
                }
                Some(action) = actions.recv(), if !self.is_draining => self.handle_action(action),
                () = sleep_until(self.shared.clock.timer(deadline)) => {}
            }
        }
        progress.set(None);
        Ok(())
    }

    /// Sends the pings and the repeated request that are due. Returns the time of the next ping.
    fn poll_timers(&mut self) -> Instant {
        let now = self.shared.clock.now();
        if let Some((action, _)) = self.pending.take_if(|(_, sent)| now.since(*sent) >= RESEND_AFTER) {
            self.request(action);
        }
        self.shared.lapses.update(|lapses| lapses + self.light.grants.take_lapses(now));
        self.light.poll_pings()
    }

    fn request(&mut self, action: OwnAction) {
        self.light.send_to_all(SessionMessage::Own(OwnRequest::new(&self.key, action.clone())));
        self.pending = Some((action, self.shared.clock.now()));
    }

    fn advertise(&mut self) {
        self.sequence += 1;
        let services = BTreeMap::from([
            (application(self.number), Service { port: PORT, is_healthy: self.is_healthy }),
            (SHARED_SERVICE.to_owned(), Service { port: PORT + 1, is_healthy: true }),
        ]);
        let advertisement = Advertisement { services, is_draining: self.is_draining };
        self.request(OwnAction::Services(ServiceUpdate::new(self.light.id, self.sequence, advertisement)));
    }

    fn handle_action(&mut self, action: Action) {
        match action {
            Action::ToggleHealth => self.is_healthy = !self.is_healthy,
            Action::Redeploy => self.is_draining = true,
            Action::Report(dead) => return self.report(dead),
        }
        self.advertise();
    }

    fn report(&mut self, dead: MemberId) {
        let (cause, timestamp) = (Cause::ConnectionLost, wall());
        self.light.send_to_all(SessionMessage::Hint { suspect: dead, cause });
        let report = DeathReport {
            dead,
            suspected: Some(timestamp),
            timestamp,
            cause,
            votes: Vec::new(),
            undecided: true,
        };
        if let Some(session) = self.light.sessions.first_mut() {
            session.socket.send(&Message::Session(SessionMessage::Report(report)));
        }
    }

    fn handle_received(&mut self, received: Received) -> Result<(), String> {
        match received {
            Received::Catalog(Some(sequence)) if sequence == self.sequence => {
                let committed = self.pending.take_if(|(action, _)| matches!(action, OwnAction::Services(_)));
                if committed.is_some() && self.is_draining {
                    self.request(OwnAction::Leave(self.light.id));
                }
            }
            Received::Changes { has_left, .. } => self.has_left |= has_left,
            Received::Other(Some(message))
                if matches!(*message, Message::Session(SessionMessage::Whole { .. }))
                    && !self.shared.was_cut_off.get() =>
            {
                return Err("fell so far behind that it got the whole view".to_owned());
            }
            Received::Admitted(..) | Received::Catalog(_) | Received::Other(_) => {}
        }
        Ok(())
    }
}
