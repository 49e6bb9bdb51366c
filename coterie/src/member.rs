//! The handle to a member that runs in this process.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::clock::time_including_suspend;
use coterie_common::base::limits::{CONTENT_BYTES_MAX, TAG_BYTES_MAX};
use coterie_common::health::metric::Metrics;
use coterie_common::net::failover::Failover;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Address, Epoch, MemberId, RejectReason, Tags, View, tag_bytes};
use coterie_peer::tokio_shell::{Elections, Handle, Services};
use tokio::runtime;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::changes::{Changes, ViewChange};
use crate::error::Error;
use crate::evidence::Evidence;
use crate::feed::{Feed, FeedItem};
use crate::messages::{Messages, Queued};

/// How long `inactive` waits for the first lease. Work that runs until then has no lease, so the time must be short.
const FIRST_GRANT_WAIT: Duration = Duration::from_secs(2);

/// How long a call waits by default for the commit of its change. It matches the seeds' own limit for a request.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle to a cluster member that runs in this process, returned by awaiting [`Join`](crate::Join).
///
/// The member runs on its own thread, so it keeps answering pings while the application blocks. Clones refer to the
/// same member. Dropping the last clone stops the member abruptly, and the cluster records a death. Call
/// [`leave`](Self::leave) to leave gracefully.
///
/// Methods that are not `async` return without waiting. Each `async` method documents how long it waits and what
/// happens if its future is dropped.
#[derive(Clone, Debug)]
pub struct LocalMember {
    address: Address,
    auth: Authenticator,
    handle: Handle,
    runtime: runtime::Handle,
    view: watch::Receiver<Arc<View>>,
    feeds: Arc<Feeds>,
    commit_timeout: Duration,
    /// Closes when the last clone is dropped, which stops the member's thread.
    _alive: Arc<oneshot::Sender<()>>,
}

/// State that the member's thread shares with the handles.
#[derive(Debug)]
pub(crate) struct Feeds {
    pub(crate) changes: Feed<ViewChange>,
    pub(crate) messages: Feed<Queued>,
    /// Tag updates that the seeds rejected, each with the reason.
    pub(crate) rejections: Feed<(Tags, String)>,
    /// Held while a view and its changes are published, so that no reader subscribes between the two. It holds
    /// the number of epoch resets up to that view.
    pub(crate) publishing: std::sync::Mutex<u64>,
    /// Serializes tag updates. A second request would replace the first, whose caller would never see its tags.
    pub(crate) set_tags_lock: Mutex<()>,
}

impl Feeds {
    pub(crate) fn lock_publishing(&self) -> MutexGuard<'_, u64> {
        self.publishing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn end(&self) {
        self.changes.end();
        self.messages.end();
        self.rejections.end();
    }
}

impl FeedItem for (Tags, String) {
    const QUEUED_SIZE_MAX: usize = 8;

    fn size(&self, _: Option<&Self>) -> usize {
        1
    }

    fn absorb_dropped(&mut self, _: &Self) {}
}

/// Checks the size limit for one member's tags. The limit exists because every member stores all tags.
pub(crate) fn check_tags(tags: &Tags) -> Result<(), Error> {
    match tag_bytes(tags) {
        0..=TAG_BYTES_MAX => Ok(()),
        bytes => Err(Error::TooLong { what: "tags", bytes, most: TAG_BYTES_MAX }),
    }
}

impl LocalMember {
    /// Creates the first handle. Call it on the runtime of the member's thread.
    pub(crate) fn new(
        address: Address,
        auth: Authenticator,
        handle: Handle,
        view: watch::Receiver<Arc<View>>,
        feeds: Arc<Feeds>,
        alive: oneshot::Sender<()>,
    ) -> Self {
        let runtime = runtime::Handle::current();
        let commit_timeout = COMMIT_TIMEOUT;
        LocalMember { address, auth, handle, runtime, view, feeds, commit_timeout, _alive: Arc::new(alive) }
    }

    /// Returns a clone whose calls wait for a commit for at most `limit`, instead of 10 s.
    ///
    /// The limit applies to the changes of tags, services and instances, and to the resignation of a leadership that the
    /// clone has won. [`Duration::MAX`] means no limit.
    #[must_use]
    pub fn with_commit_timeout(&self, limit: Duration) -> Self {
        LocalMember { commit_timeout: limit, ..self.clone() }
    }

    /// Waits without a time limit until this member knows the leaders, and holds a lease if it has asked for one.
    ///
    /// That takes a few round trips after a join. The call also completes if the member stops.
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe.
    pub async fn settled(&self) {
        self.handle.settled().await;
    }

    /// Returns the condition of this member that may keep a call waiting, or `None` if it knows of none.
    ///
    /// The text is for people, for example in the message of a timeout.
    pub fn obstacle(&self) -> Option<String> {
        let contact = self.handle.seed_contact();
        if self.check_alive().is_err() {
            Some("this member has stopped".to_owned())
        } else if self.id().is_none() {
            Some("this member was removed from the cluster and is rejoining".to_owned())
        } else if !contact.has_quorum() {
            Some(format!("no seed with a quorum has answered for {:.1} s", contact.age().as_secs_f64()))
        } else if contact.lacks_lease() {
            Some(
                "this member has no lease; a majority of the seeds must answer, and at cluster version 8 run with --lease"
                    .to_owned(),
            )
        } else {
            self.services().desired().is_draining.then(|| "this member is draining".to_owned())
        }
    }

    /// Returns the address at which other nodes reach this member, with the actual port if port 0 was requested.
    pub fn address(&self) -> Address {
        self.address
    }

    /// Returns this member's ID in its current view, or `None` if it is rejoining or has stopped.
    ///
    /// The cluster may remove a member that is paused or partitioned. When the member learns this, it rejoins
    /// automatically with a new incarnation. Until it learns this, the method still returns the old ID.
    pub fn id(&self) -> Option<MemberId> {
        self.check_alive().ok()?;
        self.view.borrow().at(self.address).map(|own| own.id)
    }

    /// Returns whether this member holds a lease, during which the seeds do not remove it.
    ///
    /// The first call asks for the lease, unless [`Join::lease`](crate::Join::lease), a campaign or a candidacy has. The
    /// result is `false` for a few round trips after that. The call only reads a clock. It is not a fence: the process may pause right after the check. Make the
    /// resource reject stale epochs.
    pub fn is_active(&self) -> bool {
        self.active_until().is_some()
    }

    /// Returns the ID that holds the current lease and the time at which the lease expires, or `None` without a lease.
    ///
    /// The time is not the remaining duration. It is a reading of a monotonic clock that includes system suspend
    /// (`CLOCK_BOOTTIME` on Linux). Before that time the seeds do not declare the member dead, replace it or revoke it,
    /// so work that relies on the lease must finish by then. If the incarnation differs from that of an earlier call,
    /// the member was removed and has rejoined in between.
    ///
    /// Like [`is_active`](Self::is_active), the first call asks for the lease.
    pub fn active_until(&self) -> Option<(MemberId, Duration)> {
        self.handle.elections().request_lease();
        let (incarnation, until) = self.handle.active_until().get()?;
        Some((MemberId { address: self.address, incarnation }, until))
    }

    /// Waits until this member no longer holds a lease, so that [`is_active`](Self::is_active) is `false`.
    ///
    /// The call waits for as long as the seeds renew the lease. It completes when the lease expires, and earlier if the
    /// member drops the lease, rejoins, leaves or stops. It completes at once if the member is not active, as after a
    /// leave. The exception is a member that has never had a lease: the call asks for one, and waits for it until 2 s
    /// after the first request. Start the work that needs a lease only when `is_active` is `true`.
    ///
    /// A timer on the member's thread marks the expiry, so completion can be late by a scheduling delay. A lease that
    /// expires and is renewed within that delay goes unnoticed; the member was then not removed. Work that must end
    /// before the expiry needs a margin from [`active_until`](Self::active_until).
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe.
    pub async fn inactive(&self) {
        let (lease, first_grant_by) =
            (self.handle.active_until(), self.handle.elections().request_lease() + FIRST_GRANT_WAIT);
        let mut holder = None;
        loop {
            // Subscribe before reading, so that no change is missed.
            let (changed, has_begun) = (lease.changed(), lease.has_begun());
            let until = match self.active_until() {
                Some((id, until)) if *holder.get_or_insert(id) == id => until,
                None if !has_begun
                    && self.check_alive().is_ok()
                    && time_including_suspend() < first_grant_by =>
                {
                    first_grant_by
                }
                Some(_) | None => return,
            };
            // The timer runs on the member's runtime, because the caller may not run on Tokio. Dropping the set cancels it.
            let mut timer = JoinSet::new();
            let expiry =
                async move { tokio::time::sleep(until.saturating_sub(time_including_suspend())).await };
            timer.spawn_on(expiry, &self.runtime);
            tokio::select! {
                biased;
                () = changed => {}
                // The timer fails only if the runtime shuts down, which also ends the lease.
                Some(Ok(())) = timer.join_next() => {}
            }
        }
    }

    /// Returns the latest view that this member has received.
    ///
    /// The view is an immutable snapshot, and the call only clones an `Arc`. The view may lag behind the seeds. Use
    /// [`confirm`](Self::confirm) for a linearizable check.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// Returns the [`view`](Self::view), and how often [epochs were reset](crate::ViewEvent::EpochsReset) before it.
    ///
    /// Compare epochs, incarnations and fencing tokens only between views with the same count.
    pub fn view_and_resets(&self) -> (Arc<View>, u64) {
        let resets = self.feeds.lock_publishing();
        (self.view(), *resets)
    }

    /// Returns the time since a seed with a quorum last answered this member, which shows how stale the view may be.
    ///
    /// It is normally about a second at most. It grows during an outage of the seeds, and after the member has stopped.
    pub fn view_age(&self) -> Duration {
        self.handle.seed_contact().age()
    }

    /// Returns this member's metrics, under the names that the `peer` program serves at `/metrics`.
    ///
    /// The call waits only for the member's thread, never for the network.
    ///
    /// ```no_run
    /// # async fn example(member: coterie::LocalMember) -> Result<(), coterie::Error> {
    /// let metrics = member.metrics().await?;
    /// let deaths = metrics.get("coterie_members_died_total");
    /// let prometheus_text = metrics.to_string();
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Ended`] if this member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe.
    pub async fn metrics(&self) -> Result<Metrics, Error> {
        self.handle.status().await.map(|status| status.to_metrics()).ok_or(Error::Ended)
    }

    /// Returns a stream of the view's changes from now on.
    ///
    /// To miss no change, call this method before [`view`](Self::view). The first changes may then already be part of
    /// that view.
    pub fn changes(&self) -> Changes {
        let _publishing = self.feeds.lock_publishing();
        Changes::new(self.view().cluster(), self.feeds.changes.subscribe())
    }

    pub(crate) fn peer(&self) -> &Handle {
        &self.handle
    }

    pub(crate) fn elections(&self) -> &Elections {
        self.handle.elections()
    }

    pub(crate) fn services(&self) -> &Services {
        self.handle.services()
    }

    /// Returns a stream of the messages that other members broadcast from now on.
    ///
    /// The stream also [reports](Messages::next_or_missed) when it may have lost messages.
    pub fn messages(&self) -> Messages {
        Messages::new(self.feeds.messages.subscribe())
    }

    /// Sends a message of up to 1 MiB to all other members by gossip.
    ///
    /// `Ok` means that the message is queued for sending. Each other member then receives it, or a
    /// [notice](Messages::next_or_missed) that it may have missed messages. If this member stops abruptly before a
    /// neighbour has the message, it can be lost without a notice, so call [`leave`](Self::leave).
    ///
    /// Messages may arrive out of order. Receivers drop duplicates, except that recent messages may repeat after
    /// [epochs were reset](crate::ViewEvent::EpochsReset).
    ///
    /// The call waits behind earlier broadcasts, and while a link to a neighbour is congested: for at most 5 s after a
    /// link last became congested. It never waits for the seeds.
    ///
    /// # Errors
    ///
    /// - [`Error::TooLong`] if `content` exceeds 1 MiB.
    /// - [`Error::Away`] if this member is rejoining.
    /// - [`Error::Ended`] if this member has stopped.
    ///
    /// # Cancellation
    ///
    /// If the future is dropped before it completes, the message is not sent.
    pub async fn broadcast(&self, content: impl Into<Bytes>) -> Result<(), Error> {
        let content = content.into();
        if content.len() > CONTENT_BYTES_MAX {
            return Err(Error::TooLong { what: "a message", bytes: content.len(), most: CONTENT_BYTES_MAX });
        }
        self.check_alive()?;
        // The peer discards broadcasts while it is not a member.
        self.id().ok_or(Error::Away)?;
        self.handle.broadcast(content).await;
        self.check_alive()
    }

    /// Asks the seeds whether `member` is still in the cluster.
    ///
    /// This is a linearizable read through a quorum. Unlike [`view`](Self::view), it reflects every change that was
    /// committed before the call. It tries the seeds in turn and waits at most 15 s for each.
    ///
    /// # Errors
    ///
    /// - [`Error::Unsure`] if no seed answers, for example because there is no quorum.
    /// - [`Error::Ended`] if this member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe. The read finishes in the background and changes nothing.
    pub async fn confirm(&self, member: MemberId) -> Result<bool, Error> {
        self.query_seeds(move |mut seed| async move { is_member(&mut seed, member).await }).await
    }

    /// Asks the seeds how the death of `dead` was detected.
    ///
    /// Returns `None` if that member has not died, or if its death is not among the last 1,000. No evidence proves
    /// that the process has stopped. The read is linearizable. It tries the seeds in turn and waits at most 15 s for
    /// each.
    ///
    /// # Errors
    ///
    /// - [`Error::Unsure`] if no seed answers, for example because there is no quorum.
    /// - [`Error::Ended`] if this member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe. The read finishes in the background and changes nothing.
    pub async fn evidence(&self, dead: MemberId) -> Result<Option<Evidence>, Error> {
        self.query_seeds(move |mut seed| async move {
            // The linearizable read makes this seed catch up, so it has any death that another seed announced.
            is_member(&mut seed, dead).await?;
            let is_answer = |message| match message {
                SessionMessage::Evidence(evidence) => Some(evidence.map(|evidence| *evidence)),
                _ => None,
            };
            seed.request(SessionMessage::EvidenceRequest(dead), is_answer).await
        })
        .await
    }

    /// Runs `query` against each seed in turn, on the member's runtime, and returns the first answer.
    pub(crate) async fn query_seeds<T: Send + 'static, F>(
        &self,
        query: impl Fn(Observer) -> F + Send + Sync + 'static,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Failure>> + Send,
    {
        let handle = self.handle.clone();
        let auth = self.auth.clone();
        let task = self.runtime.spawn(async move {
            let mut seeds = Failover::new(&auth, handle.seeds().await.ok_or(Error::Ended)?);
            while let Some(session) = seeds.next_session().await {
                // The session limits each request, and extends the limit while the answer is arriving.
                if let Some(answer) = seeds.check(query(session).await) {
                    return Ok(answer);
                }
            }
            Err(Error::Unsure(seeds.into_error()))
        });
        task.await.unwrap_or(Err(Error::Ended))
    }

    /// Reports that `member` appears to have failed, which starts a suspicion.
    ///
    /// Other nodes then probe the member. If it answers, it stays in the cluster, so a report alone cannot remove a
    /// member. `evidence` is free text for this member's event log.
    ///
    /// The call returns when the report is queued for the member's thread. It does not wait for the outcome.
    ///
    /// # Errors
    ///
    /// - [`Error::NotMember`] if `member` is not in the view, or is this member itself.
    /// - [`Error::Ended`] if this member has stopped.
    ///
    /// # Cancellation
    ///
    /// If the future is dropped before it completes, nothing is reported.
    pub async fn report(&self, member: MemberId, evidence: impl Into<String>) -> Result<(), Error> {
        if self.id() == Some(member) || self.view().get(member).is_none() {
            return Err(Error::NotMember(member));
        }
        self.handle.complain(member, evidence.into()).await;
        self.check_alive()
    }

    /// Replaces all of this member's tags, and returns the epoch at which the new tags took effect.
    ///
    /// The call waits until the tags appear in this member's view, for at most 10 s. Concurrent calls run one at a
    /// time. The member also keeps the tags that its token fixes, so `tags` need not repeat them.
    ///
    /// # Errors
    ///
    /// - [`Error::TooLong`] if the tags exceed 16 KiB.
    /// - [`Error::NotAllowed`] if the member's token does not allow a tag. The member keeps its former tags.
    /// - [`Error::Limit`] if the tags exceed 16 KiB only with those that the token fixes.
    /// - [`Error::Refused`] if the seeds reject the tags, for example because the tags of all members together would
    ///   exceed a limit. They share 512 KiB. Only the bytes above 256 per member count.
    /// - [`Error::Unsure`] if the tags are not committed within 10 s, for example because there is no quorum.
    /// - [`Error::Ended`] if this member has stopped.
    ///
    /// After `Refused` or `Unsure` the member keeps retrying in the background, until the tags are committed or a later
    /// call replaces them.
    ///
    /// # Cancellation
    ///
    /// If the future is dropped, the update either was never submitted or continues in the background.
    pub async fn set_tags<K: Into<String>, V: Into<String>>(
        &self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Epoch, Error> {
        let tags: Tags = tags.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        check_tags(&tags)?;
        self.limit_commit("the tags were", self.commit_tags(tags)).await
    }

    /// Requests `tags`, and waits without a time limit until the view has them or the seeds reject them.
    async fn commit_tags(&self, tags: Tags) -> Result<Epoch, Error> {
        let _lock = self.feeds.set_tags_lock.lock().await;
        let rejections = self.feeds.rejections.subscribe();
        let tags = self.handle.replace_tags(tags).await.map_err(|rejection| match rejection.reason {
            RejectReason::NotAllowed => Error::NotAllowed(rejection.detail),
            RejectReason::Limit => Error::Limit(rejection.detail),
            _ => Error::Ended,
        })?;
        let mut view = self.view.clone();
        let rejected = async {
            // Skip rejections of earlier requests.
            loop {
                match std::future::poll_fn(|cx| rejections.poll_next(cx)).await {
                    Some((rejected, reason)) if rejected == tags => return reason,
                    Some(_) => {}
                    // The member has stopped. The other branch reports that when the view's channel closes.
                    None => std::future::pending().await,
                }
            }
        };
        let has_tags = |view: &Arc<View>| view.at(self.address).is_some_and(|own| own.tags == tags);
        tokio::select! {
            committed = view.wait_for(has_tags) => {
                let committed = committed.map_err(|_| Error::Ended)?;
                committed.at(self.address).map(|own| own.updated).ok_or(Error::Ended)
            }
            reason = rejected => Err(Error::Refused(reason)),
        }
    }

    /// Leaves the cluster gracefully and stops the member, including all clones of this handle.
    ///
    /// If no neighbour has confirmed this member's broadcasts yet, the call first waits up to 5 s for that. If the time
    /// runs out, it logs a `tracing` warning and continues.
    ///
    /// The other members see [`ViewEvent::Left`](crate::ViewEvent::Left). If the seeds do not commit the leave within 2
    /// s, the member stops anyway, and the cluster may record a death instead. Closing the connections takes at most
    /// 0.3 s more, and flushing a log file to a stalled disk at most 5 s. Other pending calls do not delay the leave.
    ///
    /// Every [`Leadership`](crate::Leadership) of this member ends before the leave is sent. Stop the leader's work first.
    /// If a leadership or a candidacy has just failed, the call waits up to 2 s more for the seeds to commit that.
    ///
    /// If the member owns [`Shard`](crate::Shard)s, it first requests their release and waits until you have dropped them.
    /// After [`Join::hand_over_timeout`](crate::Join::hand_over_timeout), it loses the rest and stops without a leave.
    ///
    /// # Cancellation
    ///
    /// After its first poll, the leave continues even if the future is dropped.
    pub async fn leave(self) {
        // An error means that the member's runtime has shut down, so the member has ended.
        let _ = self.start_leave().await;
    }

    /// Starts a leave, which continues if the result is dropped.
    pub(crate) fn start_leave(self) -> JoinHandle<()> {
        let runtime = self.runtime.clone();
        // The task owns `self`. Dropping the last clone earlier would stop the member without a leave.
        runtime.spawn(async move {
            let member = self;
            member.handle.stop().await;
            let mut view = member.view.clone();
            // The channel closes when the member's thread ends.
            while view.changed().await.is_ok() {}
        })
    }

    /// Waits for `commit` until the commit timeout. `subject` begins the error, as in "the tags were".
    pub(crate) async fn limit_commit<T>(
        &self,
        subject: &str,
        commit: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let limit = self.commit_timeout;
        tokio::select! {
            biased;
            result = commit => result,
            slept = self.sleep(limit) => {
                slept?;
                Err(Error::Unsure(format!("{subject} not committed within {limit:?}; the member keeps retrying")))
            }
        }
    }

    /// Sleeps on the member's runtime, because the caller may not run on Tokio. Dropping the future cancels the timer.
    pub(crate) async fn sleep(&self, time: Duration) -> Result<(), Error> {
        let mut timer = JoinSet::new();
        timer.spawn_on(async move { tokio::time::sleep(time).await }, &self.runtime);
        timer.join_next().await.and_then(Result::ok).ok_or(Error::Ended)
    }

    fn check_alive(&self) -> Result<(), Error> {
        self.view.has_changed().map(|_| ()).map_err(|_| Error::Ended)
    }
}

/// Asks `seed` whether `subject` is a member, with a linearizable read.
async fn is_member(seed: &mut Observer, subject: MemberId) -> Result<bool, Failure> {
    let is_answer = |message| match message {
        SessionMessage::Confirmed { member, is_member, .. } if member == subject => Some(is_member),
        _ => None,
    };
    seed.request(SessionMessage::Confirm(subject), is_answer).await
}
