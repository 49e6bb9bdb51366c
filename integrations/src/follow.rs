//! Follows a seed's view through an observer session.
//!
//! A seed opens such a session to itself, because it publishes view changes only to its sessions.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::message::SessionMessage;
use coterie_common::net::observer::{Observer, PING_EVERY};
use coterie_common::net::{Authenticator, Failure};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::known::KnownMembers;

/// The pause before a session is reopened. A seed rejects sessions until it has known a leader.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// Keeps `known` equal to the view of `seed`. Never returns.
pub async fn follow_seed(auth: Authenticator, seed: String, known: Arc<watch::Sender<KnownMembers>>) {
    loop {
        if let Ok(mut session) = Observer::open(&auth, &seed).await {
            let Err(failure) = follow_session(&mut session, &known).await;
            tracing::debug!("the session that follows the view ended; reconnecting: {failure}");
        }
        sleep(RECONNECT_INTERVAL).await;
    }
}

async fn follow_session(
    session: &mut Observer,
    known: &watch::Sender<KnownMembers>,
) -> Result<Infallible, Failure> {
    session.send(SessionMessage::Cluster(None));
    session.send(SessionMessage::Observe { linearizable: false });
    let mut cluster = None;
    loop {
        let Ok(message) = timeout(PING_EVERY, session.next()).await else {
            session.ping()?;
            continue;
        };
        match message? {
            SessionMessage::Cluster(id) => cluster = id,
            SessionMessage::Whole { roster, .. } => {
                known.send_modify(|known| known.reset(roster.view().with_cluster(cluster)));
            }
            SessionMessage::Changes { previous, epoch, changes } => {
                let known_epoch = known.borrow().view().epoch;
                if previous > known_epoch {
                    session.send(SessionMessage::ChangesSince(known_epoch));
                } else {
                    known.send_modify(|known| known.apply(epoch, &changes));
                }
            }
            _ => {}
        }
    }
}
