//! An accept loop that outlives a lack of descriptors.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use super::guard::Guard;
use super::platform::{descriptor_limit, is_own_shortage};
use super::stream::Stream;
use super::tcp::{TcpListener, TcpStream, VANISHED_AFTER, notice_vanishing};
use crate::limits::{CONNECTIONS_MAX, DESCRIPTORS_SET_ASIDE, HANDSHAKE_TIME_MAX, HANDSHAKES_MAX};

/// How long to wait when there is no descriptor left.
const NO_DESCRIPTOR_PAUSE: Duration = Duration::from_millis(50);

/// Why this process accepts nobody, if it cannot. One for all its listeners: what they lack is the process's.
static SHORTAGE: Mutex<Option<String>> = Mutex::new(None);

/// A shortage, for as long as this lives.
struct Shortage;

impl Shortage {
    fn of(error: &io::Error) -> Self {
        *SHORTAGE.lock().unwrap_or_else(PoisonError::into_inner) = Some(error.to_string());
        Shortage
    }
}

impl Drop for Shortage {
    fn drop(&mut self) {
        *SHORTAGE.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Why no connection is accepted, if that is so.
pub(super) fn shortage() -> Option<String> {
    SHORTAGE.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// The next connection. Waits where there is no descriptor for it, and passes over those that are gone already.
pub async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                if stream.set_nodelay(true).is_ok() {
                    notice_vanishing(&stream, VANISHED_AFTER);
                    return stream;
                }
            }
            Err(error) if is_own_shortage(&error) => {
                // It is over with the pause: where it is not, the next attempt fails before anybody looks.
                let _short = Shortage::of(&error);
                tokio::time::sleep(NO_DESCRIPTOR_PAUSE).await;
            }
            Err(_) => {}
        }
    }
}

/// Feeds the connections of `listener` to a node, each as an `arrival`, at the node's pace. Where they are encrypted,
/// both ends agree on how first, and nobody who is slow at that keeps others waiting.
pub async fn feed<A>(
    listener: TcpListener,
    guard: Guard,
    arrivals: mpsc::Sender<A>,
    arrival: fn(Stream) -> A,
) {
    let mut handshakes = JoinSet::new();
    let mut in_order = VecDeque::new();
    while !arrivals.is_closed() {
        let arrived = tokio::select! {
            biased;
            Some(done) = handshakes.join_next() => done.ok().flatten(),
            stream = accept(&listener) => match guard.is_closed() {
                false => Some(stream.into()),
                true => {
                    let guard = guard.clone();
                    let host = stream.peer_addr().map(|remote| remote.ip()).ok();
                    let handshake = handshakes.spawn(async move {
                        timeout(HANDSHAKE_TIME_MAX, guard.accepted(stream)).await.ok()?.ok()
                    });
                    in_order.push_back((host, handshake));
                    None
                }
            },
        };
        if let Some(stream) = arrived {
            let _ = arrivals.send(arrival(stream)).await;
        }
        in_order.retain(|(_, handshake)| !handshake.is_finished());
        if in_order.len() > HANDSHAKES_MAX {
            give_up_one(&mut in_order);
        }
    }
}

/// Gives up the oldest handshake of the host that has the most: whoever means it is done in a moment, and whoever does
/// not keeps nobody else out.
fn give_up_one(in_order: &mut VecDeque<(Option<IpAddr>, AbortHandle)>) {
    let mut hosts = BTreeMap::new();
    in_order.iter().for_each(|(host, _)| *hosts.entry(*host).or_insert(0) += 1);
    let most = hosts.into_iter().max_by_key(|(_, count)| *count).map(|(host, _)| host);
    let oldest = in_order.iter().position(|(host, _)| Some(*host) == most);
    if let Some((_, oldest)) = oldest.and_then(|place| in_order.remove(place)) {
        oldest.abort();
    }
}

/// Connections that a node may keep at once: as many as the process may open, but for what is set aside for its files,
/// for those that it dials itself, and for probes. The limit may be lowered while it runs.
pub fn connections_max() -> usize {
    let Some(descriptors) = descriptor_limit() else { return CONNECTIONS_MAX };
    let left = descriptors.saturating_sub(descriptors / 4 + DESCRIPTORS_SET_ASIDE);
    usize::try_from(left).unwrap_or(CONNECTIONS_MAX).clamp(1, CONNECTIONS_MAX)
}
