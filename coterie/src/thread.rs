//! The thread that runs a member.
//!
//! Each member has its own thread and runtime. An application handler that blocks or panics therefore cannot make it
//! miss a ping, and the application can use any async runtime.

use std::sync::Arc;

use coterie_common::net::startup::Startup;
use coterie_common::net::tcp::Bound;
use coterie_common::state::pinned::REJOIN_WARNING;
use coterie_common::{Change, Epoch, View};
use coterie_peer::tokio_shell::{self as peer, PeerEvent};
#[cfg(not(coterie_simulated))]
use tokio::runtime::Builder;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::task::coop::unconstrained;

use crate::changes::{ViewChange, ViewEvent};
use crate::error::Error;
use crate::feed::Feed;
use crate::member::{Feeds, LocalMember};
use crate::messages::{Queued, overflow};

/// The channel that sends the started node, or the start-up error, to the caller.
pub(crate) type Started<T> = oneshot::Sender<Result<T, Error>>;

/// A member on its way to the caller. It leaves if the caller has cancelled the join, because a stop would be a death.
pub(crate) struct Admitted(Option<LocalMember>);

impl Admitted {
    pub(crate) fn claim(mut self) -> Result<LocalMember, Error> {
        self.0.take().ok_or(Error::Ended)
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        drop(self.0.take().map(LocalMember::start_leave));
    }
}

/// Runs `run` on a new thread with its own runtime, and returns the result that `run` sends.
#[cfg(not(coterie_simulated))]
pub(crate) async fn spawn<T: Send + 'static>(
    run: impl AsyncFnOnce(Started<T>) + Send + 'static,
) -> Result<T, Error> {
    let (started, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("coterie".to_owned());
    let spawned = thread.spawn(move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            runtime.block_on(run(started));
            // Dropping the runtime would block on pending DNS lookups.
            runtime.shutdown_background();
        }
        // The caller may have dropped the receiver.
        Err(error) => drop(started.send(Err(Error::System(error.to_string())))),
    });
    spawned.map_err(|e| Error::System(format!("cannot spawn a thread: {e}")))?;
    result.await.unwrap_or(Err(Error::Ended))
}

/// Runs `run` as a local task, because a simulation has only one thread.
#[cfg(coterie_simulated)]
pub(crate) async fn spawn<T: Send + 'static>(
    run: impl AsyncFnOnce(Started<T>) + Send + 'static,
) -> Result<T, Error> {
    let (started, result) = oneshot::channel();
    tokio::task::spawn_local(run(started));
    result.await.unwrap_or(Err(Error::Ended))
}

/// Joins the cluster, and runs the member until it leaves or its last handle is dropped.
///
/// `prepare` binds the listener, so it must run on the member's runtime. The join timeout is the limit of
/// `waits`.
pub(crate) async fn run_member(
    waits: &Startup,
    changes_from: Option<peer::ChangeSource>,
    witness: Option<std::path::PathBuf>,
    prepare: impl Future<Output = Result<(Bound, peer::Options), Error>>,
    mut started: Started<Admitted>,
) {
    let startup = async {
        let (listener, options) = prepare.await?;
        let address = options.address;
        let auth = options.auth.clone();
        let (handle, running) =
            peer::start_since(waits.clock(), listener, options).map_err(|e| Error::System(e.to_string()))?;
        Ok((address, auth, handle, running))
    };
    let startup = tokio::select! {
        biased;
        // The caller cancelled the join.
        () = started.closed() => return,
        startup = startup => startup,
    };
    let (address, auth, handle, mut running) = match startup {
        Ok(startup) => startup,
        Err(error) => return drop(started.send(Err(error))),
    };
    // Subscribe before the peer's task first runs, so that no event is missed.
    let mut events = handle.subscribe();
    handle.accept_drains_from(changes_from).await;
    if let Some(socket) = witness {
        tokio::spawn(peer::keep_witness(handle.clone(), socket));
    }
    let feeds = Arc::new(Feeds {
        changes: Feed::new(),
        messages: Feed::new(),
        rejections: Feed::new(),
        publishing: std::sync::Mutex::default(),
        set_tags_lock: Mutex::default(),
    });
    let mut forwarder =
        EventForwarder { view: watch::Sender::default(), feeds, handle: handle.clone(), has_skipped: false };
    let not_admitted = tokio::select! {
        waited = forwarder.wait_for_first_view(&mut events, waits) => waited.err(),
        ended = &mut running => match ended {
            Ok(Err(failure)) => Some(Error::NotAdmitted(failure.to_string())),
            Ok(Ok(())) | Err(_) => Some(Error::Ended),
        },
        // The caller cancelled the join.
        () = started.closed() => Some(Error::Ended),
    };
    if let Some(error) = not_admitted {
        if !running.is_finished() {
            // The member may have been admitted. Without a leave, the cluster would record a death.
            handle.stop().await;
            let _ = running.await;
        }
        return drop(started.send(Err(error)));
    }
    let (alive, abandoned) = oneshot::channel();
    let feeds = Arc::clone(&forwarder.feeds);
    let member = LocalMember::new(address, auth, handle, forwarder.view.subscribe(), feeds, alive);
    drop(started.send(Ok(Admitted(Some(member)))));
    tokio::select! {
        () = forwarder.forward_events(&mut events) => {}
        ended = &mut running => if let Ok(Err(failure)) = ended {
            tracing::error!("the member at {address} has stopped: {failure}");
        },
        // The last handle was dropped. The connections close without a leave, so the cluster records a death.
        _ = abandoned => {}
    }
    running.abort();
    forwarder.feeds.end();
}

/// Turns the peer's events into the current view and the readers' streams.
struct EventForwarder {
    view: watch::Sender<Arc<View>>,
    feeds: Arc<Feeds>,
    handle: peer::Handle,
    /// Whether the next batch of changes omits members that both joined and departed since the previous batch.
    has_skipped: bool,
}

impl EventForwarder {
    /// Waits for the first view, which contains this member. If the seeds were just restored, also waits until the other
    /// members have had time to rejoin, because the catalog is incomplete until then.
    async fn wait_for_first_view(
        &mut self,
        events: &mut Receiver<PeerEvent>,
        waits: &Startup,
    ) -> Result<(), Error> {
        while self.view.borrow().is_empty() {
            self.handle_event(events.recv().await).await;
        }
        let catalog = self.handle.services().catalog();
        let complete = async {
            while catalog.borrow().is_none() {
                waits.set_cause(REJOIN_WARNING.to_owned());
                self.handle_event(events.recv().await).await;
            }
        };
        waits.limited(complete).await.map_err(|cause| Error::NotAdmitted(format!("failed to join {cause}")))
    }

    async fn forward_events(&mut self, events: &mut Receiver<PeerEvent>) {
        loop {
            // The peer can send more events in one turn than Tokio's budget would let this task take. Both run on one
            // thread, so the channel empties and this task yields.
            self.handle_event(unconstrained(events.recv()).await).await;
        }
    }

    async fn handle_event(&mut self, event: Result<PeerEvent, RecvError>) {
        match event {
            // The first view comes from the status, because only that names the cluster.
            Ok(PeerEvent::Changed { .. }) if self.view.borrow().cluster().is_none() => self.catch_up().await,
            Ok(PeerEvent::Changed { epoch, changes, .. }) => self.apply_changes(epoch, &changes),
            Ok(PeerEvent::Reset) => self.catch_up().await,
            Ok(PeerEvent::Complete) => {}
            Ok(PeerEvent::Skipped) => self.has_skipped = true,
            // The application knows its own messages, but not those that a seed has passed to this member.
            Ok(PeerEvent::Sent(rumor)) if rumor.via.is_none() => {}
            Ok(PeerEvent::Message(rumor) | PeerEvent::Sent(rumor)) => {
                self.feeds.messages.publish(&Queued::new(Ok(rumor.into())));
            }
            Ok(PeerEvent::Missed(missed)) => self.feeds.messages.publish(&Queued::new(Err(missed))),
            Ok(PeerEvent::TagsRejected { tags, reason }) => self.feeds.rejections.publish(&(tags, reason)),
            Err(RecvError::Lagged(count)) => {
                // Any of the dropped events may have been a message or a notice.
                self.feeds.messages.publish(&Queued::new(Err(overflow(count))));
                self.catch_up().await;
            }
            // The peer has stopped. The caller sees that through the peer's task.
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }

    fn apply_changes(&mut self, epoch: Epoch, changes: &[Change]) {
        let mut view = View::clone(&self.view.borrow());
        let applied = view.apply(epoch, changes.to_vec());
        let view = Arc::new(view);
        let _publishing = self.feeds.lock_publishing();
        // Publish the view first, so that a reader finds each change in the view.
        self.view.send_replace(Arc::clone(&view));
        let change = |epoch, event| ViewChange { epoch, event, view: Arc::clone(&view) };
        let missed = std::mem::take(&mut self.has_skipped).then(|| change(view.epoch, ViewEvent::Missed));
        let applied = applied.into_iter().map(|Change { epoch, event }| change(epoch, event.into()));
        self.feeds.changes.publish_all(&missed.into_iter().chain(applied).collect::<Vec<_>>());
    }

    /// Replaces the view with the peer's current one, after events were skipped or epochs were reset.
    async fn catch_up(&mut self) {
        let Some(status) = self.handle.status().await else { return };
        let view = Arc::new(status.view);
        let mut epoch_resets = self.feeds.lock_publishing();
        self.view.send_replace(Arc::clone(&view));
        let is_reset = std::mem::replace(&mut *epoch_resets, status.epoch_resets) != status.epoch_resets;
        let event = if is_reset { ViewEvent::EpochsReset } else { ViewEvent::Missed };
        self.feeds.changes.publish(&ViewChange { epoch: view.epoch, event, view });
    }
}
