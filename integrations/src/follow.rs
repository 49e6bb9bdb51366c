//! Follows a seed's view, its catalog and the elections' leaders through an observer session.
//!
//! A seed opens such a session to itself, because it publishes view changes only to its sessions.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::net::observer::{Observer, PING_EVERY};
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Catalog, KnownLeaders, PendingCatalog};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::known::KnownMembers;

/// The pause before a session is reopened. A seed rejects sessions until it has known a leader.
pub(crate) const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// Keeps `known` equal to the view of `seed`, and `leaders` and `catalog` equal to its own. Never returns.
pub async fn follow_seed(
    auth: Authenticator,
    seed: String,
    known: Arc<watch::Sender<KnownMembers>>,
    leaders: watch::Sender<KnownLeaders>,
    catalog: watch::Sender<Option<Arc<Catalog>>>,
) {
    loop {
        if let Ok(mut session) = Observer::open(&auth, &seed).await {
            let Err(failure) = follow_session(&mut session, &known, &leaders, &catalog).await;
            tracing::debug!("the session that follows the view ended; reconnecting: {failure}");
        }
        sleep(RECONNECT_INTERVAL).await;
    }
}

/// Waits for the end of the seed's rejoin period, during which it would reject the session.
async fn wait_for_rejoins(
    session: &mut Observer,
    known: &watch::Sender<KnownMembers>,
) -> Result<(), Failure> {
    loop {
        let status = session.status().await?;
        if !status.is_in_rejoin_period() {
            return Ok(());
        }
        if known.borrow().withheld() != Some(status.epoch) {
            known.send_modify(|known| known.withhold(status.epoch));
        }
        sleep(RECONNECT_INTERVAL).await;
    }
}

async fn follow_session(
    session: &mut Observer,
    known: &watch::Sender<KnownMembers>,
    leaders: &watch::Sender<KnownLeaders>,
    catalog: &watch::Sender<Option<Arc<Catalog>>>,
) -> Result<!, Failure> {
    wait_for_rejoins(session, known).await?;
    session.send(SessionMessage::Cluster(None));
    session.send(SessionMessage::Observe { linearizable: false });
    // The leaders follow the view, but only if an election was ever held. The status marks the end of both, so that
    // the HTTP server never has the view without the leaders.
    let mut first_messages = Vec::new();
    let collect = |message| {
        let is_status = matches!(message, SessionMessage::Status(_));
        first_messages.push(message);
        is_status.then_some(())
    };
    session.request(SessionMessage::StatusRequest, collect).await?;
    let first_leaders = first_messages.iter().find_map(|message| match message {
        SessionMessage::Leaders { leaders, .. } => Some(Arc::clone(leaders)),
        _ => None,
    });
    leaders.send_replace(first_leaders.unwrap_or_default().into());
    let mut cluster = None;
    // The services of the next view message. The catalog is always published before that view.
    let mut services = PendingCatalog::default();
    let mut handle_message = |session: &Observer, message| match message {
        SessionMessage::Cluster(id) => cluster = id,
        SessionMessage::Instances(instances) => services.handle_instances(instances),
        SessionMessage::InstanceChanges(changes) => services.handle_changes(changes),
        SessionMessage::Catalog(update) => services.handle_catalog(update),
        SessionMessage::Whole { roster, .. } => {
            let view = roster.view().with_cluster(cluster);
            let mut whole = Catalog::default();
            whole.apply(&services.take().unwrap_or_default(), &view);
            let whole = Arc::new(whole);
            catalog.send_replace(Some(Arc::clone(&whole)));
            known.send_modify(|known| known.reset(view, whole));
        }
        SessionMessage::Changes { previous, epoch, changes } => {
            let known_epoch = known.borrow().view().epoch;
            let continues =
                epoch <= known_epoch || services.expand(&catalog.borrow().clone().unwrap_or_default());
            let services = services.take().filter(|_| epoch > known_epoch);
            if previous > known_epoch || !continues {
                session.send(SessionMessage::ChangesSince(known_epoch));
            } else {
                if let Some(update) = services {
                    let mut next = catalog.borrow().as_deref().cloned().unwrap_or_default();
                    // The own seed names every removal, and sends the services of current members only.
                    next.remove_ended(&changes);
                    next.merge(&update, |_| true);
                    catalog.send_replace(Some(Arc::new(next)));
                }
                let services = catalog.borrow().clone().unwrap_or_default();
                known.send_modify(|known| known.apply(epoch, &changes, services));
            }
        }
        SessionMessage::Leaders { leaders: newest, .. } => drop(leaders.send_replace(newest.into())),
        _ => {}
    };
    for message in first_messages {
        handle_message(session, message);
    }
    loop {
        match timeout(PING_EVERY, session.next()).await {
            Ok(message) => handle_message(session, message?),
            Err(_) => session.ping()?,
        }
    }
}
