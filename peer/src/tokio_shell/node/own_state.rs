//! Applies an operator's change to this peer's own state, and waits until it is committed.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::access::denials::Denial;
use coterie_common::base::limits::TAG_BYTES_MAX;
use coterie_common::history::Claims;
use coterie_common::wire::message::{DrainCause, MemberChange, TagEdits};
use coterie_common::{EventLine, RejectReason, Rejection, Scope, ServiceError, Tags, tag_bytes};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::change_policy::{ChangePolicy, ChangeSource};
#[cfg(feature = "cli")]
use super::change_policy::{DrainStore, TagStore};
use super::leave_gate::DRAINED_LEADER_TIME_MAX;
use super::own_event::{OwnEvent, OwnState};
use super::{Handle, Node, NodeEvent, PeerEvent};
#[cfg(feature = "cli")]
use crate::core::SavedView;
use crate::core::{Counter, Input};

/// How long a change may take to commit. It matches the seeds' own limit for a request.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(10);

impl Node {
    pub(super) fn handle_own_event(&mut self, event: OwnEvent) {
        match event {
            OwnEvent::Read(reply) => {
                let own = self.core.member().and_then(|id| self.core.view().get(id));
                let _ = reply.send(OwnState {
                    #[cfg(feature = "cli")]
                    address: self.options.address,
                    desired_tags: self.desired_tags(),
                    committed_tags: own.map(|own| own.tags.clone()),
                });
            }
            OwnEvent::EditTags(edits, claims, reply) => {
                let _ = reply.send(self.edit_tags(edits, claims));
            }
            OwnEvent::ReplaceTags(tags, reply) => {
                let _ = reply.send(self.replace_tags(tags, Claims::default()));
            }
            OwnEvent::ReadScope(reply) => {
                let _ = reply.send(self.core.scope().cloned());
            }
            OwnEvent::DrainCampaigns(reply) => {
                // The core pauses the campaigns only if it knows of the drain.
                while let Some(input) = self.services.try_next() {
                    self.step(input);
                }
                self.step(Input::PauseCampaigns);
                if self.core.has_paused_campaigns() {
                    self.campaigns.drain_leaders(DRAINED_LEADER_TIME_MAX);
                }
                let _ = reply.send(());
            }
            OwnEvent::Log(line) => self.event_log.log(&line),
            OwnEvent::Denied(denial) => self.record_denial(denial),
            OwnEvent::SetPolicy { source, allows_tags } => {
                let source = source.unwrap_or(ChangeSource::default_for(self.options.auth.is_secure()));
                self.operators.policy = ChangePolicy { source, allows_tags };
            }
            OwnEvent::SetDrainStore(store) => self.operators.store = Some(store),
            OwnEvent::SetTagStore(store) => self.operators.tag_store = Some(store),
            OwnEvent::ReadTagStore(reply) => drop(reply.send(self.operators.tag_store.clone())),
            #[cfg(feature = "cli")]
            OwnEvent::CanBequeath(reply) => drop(reply.send(self.core.can_bequeath())),
            #[cfg(feature = "cli")]
            OwnEvent::Resume(saved) => self.core.resume_from(*saved),
            #[cfg(feature = "cli")]
            OwnEvent::ViewToSave { at_exit: true, reply } => self.view_at_exit = Some(reply),
            #[cfg(feature = "cli")]
            OwnEvent::ViewToSave { at_exit: false, reply } => drop(reply.send(self.core.view_to_save())),
        }
    }

    pub(super) fn record_denial(&mut self, denial: Denial) {
        self.core.count(Counter::AccessDenied);
        self.denials.record(self.clock.now(), denial).iter().for_each(|line| self.event_log.log(line));
    }

    /// Returns the tags that the application has set, and those that the token fixes.
    fn desired_tags(&self) -> Tags {
        let requested = self.core.requested_tags();
        self.core.scope_of_tags().map_or_else(|| requested.clone(), |scope| scope.with_fixed_tags(requested))
    }

    fn replace_tags(&mut self, tags: Tags, claims: Claims) -> Result<Tags, Rejection> {
        let completed = self.core.complete_tags(&tags);
        // The core logs a refusal, and then keeps its tags.
        self.step(Input::SetTagsOnRequest(tags, claims));
        completed
    }

    /// Edits the desired tags. Returns the edits that undo this.
    fn edit_tags(&mut self, edits: TagEdits, claims: Claims) -> Result<TagEdits, Rejection> {
        if let Some(scope) = self.core.scope_of_tags() {
            // The core would add a removed fixed tag again without an error.
            let mut kept = scope.fixed_tags.clone();
            kept.retain(|key, _| edits.get(key) != Some(&None));
            scope
                .check_tags(&kept)
                .inspect_err(|rejection| tracing::warn!("tag update rejected: {rejection}"))?;
        }
        let mut tags = self.core.requested_tags().clone();
        let mut undo = TagEdits::new();
        for (key, value) in edits {
            let former = match value {
                Some(value) => tags.insert(key.clone(), value),
                None => tags.remove(&key),
            };
            undo.insert(key, former);
        }
        let bytes = tag_bytes(&tags);
        if bytes > TAG_BYTES_MAX {
            let detail = format!("the tags would take {bytes} bytes; the limit is {TAG_BYTES_MAX} bytes");
            return Err(Rejection::new(RejectReason::Limit, detail));
        }
        if let Some(scope) = self.core.scope_of_tags() {
            // An edit may repeat a fixed tag, but the undo must not remove it.
            undo.retain(|key, _| !scope.fixed_tags.contains_key(key));
        }
        self.replace_tags(tags, claims).map(|_| undo)
    }
}

#[cfg(feature = "cli")]
impl Handle {
    /// Returns the address that the peer advertises now, or `None` if it has stopped.
    pub(crate) async fn address(&self) -> Option<coterie_common::Address> {
        self.request_own(OwnEvent::Read).await.ok().map(|state| state.address)
    }

    /// Pauses the campaigns of a draining peer before it starts any.
    pub(crate) fn drain_campaigns_at_start(&self) {
        let event = NodeEvent::Own(OwnEvent::DrainCampaigns(oneshot::channel().0));
        if let Err(error) = self.node_events.try_send(event) {
            let events = self.node_events.clone();
            tokio::spawn(async move { drop(events.send(error.into_inner()).await) });
        }
    }

    /// Sets the store that keeps an operator's drain over a restart.
    pub(crate) async fn set_drain_store(&self, store: Arc<dyn DrainStore>) {
        let _ = self.node_events.send(NodeEvent::Own(OwnEvent::SetDrainStore(store))).await;
    }

    /// Sets the store that keeps an operator's changes of the tags over a restart.
    pub(crate) async fn set_tag_store(&self, store: Arc<dyn TagStore>) {
        let _ = self.node_events.send(NodeEvent::Own(OwnEvent::SetTagStore(store))).await;
    }

    /// Returns the tags that the peer wants to have, or `None` if it has stopped.
    pub(crate) async fn desired_tags(&self) -> Option<Tags> {
        self.request_own(OwnEvent::Read).await.ok().map(|state| state.desired_tags)
    }

    /// Lets the first admission consist of the changes since `saved`.
    pub(crate) async fn resume_from(&self, saved: SavedView) {
        let _ = self.node_events.send(NodeEvent::Own(OwnEvent::Resume(Box::new(saved)))).await;
    }

    /// Returns the view and the catalog, unless they are incomplete or the peer has stopped.
    pub(crate) async fn view_to_save(&self) -> Option<SavedView> {
        self.request_view(false).await.await.ok()?
    }

    /// Returns a receiver that gets them when the peer stops.
    pub(crate) async fn view_at_exit(&self) -> oneshot::Receiver<Option<SavedView>> {
        self.request_view(true).await
    }

    async fn request_view(&self, at_exit: bool) -> oneshot::Receiver<Option<SavedView>> {
        let (reply, view) = oneshot::channel();
        let _ = self.node_events.send(NodeEvent::Own(OwnEvent::ViewToSave { at_exit, reply })).await;
        view
    }

    /// Sets the hosts from which the peer accepts changes on its cluster port, and whether they may change its tags.
    pub(crate) async fn set_change_policy(&self, (source, allows_tags): (Option<ChangeSource>, bool)) {
        let _ = self.node_events.send(NodeEvent::Own(OwnEvent::SetPolicy { source, allows_tags })).await;
    }
}

impl Handle {
    /// Sets the hosts from which the peer accepts a drain on its cluster port. It accepts no changes of its tags there.
    ///
    /// `None` selects every host in a secure cluster, and otherwise [`ChangeSource::Host`].
    pub async fn accept_drains_from(&self, source: impl Into<Option<ChangeSource>>) {
        let event = OwnEvent::SetPolicy { source: source.into(), allows_tags: false };
        let _ = self.node_events.send(NodeEvent::Own(event)).await;
    }

    /// Returns the scope of the peer while it is a member, if its token has one.
    pub async fn scope(&self) -> Option<Arc<Scope>> {
        self.request_own(OwnEvent::ReadScope).await.ok()?
    }

    /// Replaces this peer's tags as [`set_tags`](Self::set_tags) does. Returns the tags that the view will show, which
    /// include those that the token fixes.
    ///
    /// # Errors
    ///
    /// Returns the reason, and changes nothing, if the token does not allow the tags or the peer has stopped.
    pub async fn replace_tags(&self, tags: Tags) -> Result<Tags, Rejection> {
        self.request_own(|reply| OwnEvent::ReplaceTags(tags, reply)).await?
    }

    /// Writes `line` to the event log.
    pub(crate) async fn log(&self, line: EventLine) {
        let _ = self.node_events.send(NodeEvent::Own(OwnEvent::Log(line))).await;
    }

    /// Logs and counts a refused request.
    pub(crate) async fn record_denial(&self, denial: Denial) {
        let _ = self.node_events.send(NodeEvent::Own(OwnEvent::Denied(denial))).await;
    }

    /// Applies a change that `requester` was allowed to request, and waits for the commit.
    ///
    /// `claim` names the requester in the history. A rejected change is undone. After the reason `NoQuorum`, the peer keeps trying.
    pub(crate) async fn commit_change(
        &self,
        change: MemberChange,
        requester: &str,
        claim: String,
    ) -> Result<(), Rejection> {
        let line = EventLine::new("CHANGE_REQUEST").with("change", change.name()).with("from", requester);
        self.log(line.with("claim", claim.as_str())).await;
        let committed = async {
            match change {
                MemberChange::Draining(is_draining) => self.commit_draining(is_draining, false, &claim).await,
                MemberChange::Drain { resigns: false } => self.commit_draining(true, false, &claim).await,
                MemberChange::Drain { resigns: true } => {
                    // The drain can commit after the requester has given up, so the task outlives this call.
                    let handle = self.clone();
                    let task = tokio::spawn(async move {
                        handle.commit_draining(true, true, &claim).await?;
                        handle.request_own(OwnEvent::DrainCampaigns).await
                    });
                    task.await.map_err(|_| stopping())?
                }
                MemberChange::Tags(edits) => {
                    self.commit_tags(edits, Claims::single(Claims::MEMBER, &claim)).await
                }
            }
        };
        timeout(COMMIT_TIME_MAX, committed).await.unwrap_or_else(|_| {
            let detail = format!(
                "the change was not committed within {COMMIT_TIME_MAX:?}, and the member keeps trying; check the \
                 seeds' quorum with `coterie status`"
            );
            Err(Rejection::new(RejectReason::NoQuorum, detail))
        })
    }

    /// Saves the present values of the tags `keys`. Returns `None` if the peer has no store for them.
    pub(crate) async fn save_tags(&self, keys: Vec<String>) -> Option<Result<(), String>> {
        match self.request_own(OwnEvent::ReadTagStore).await {
            Ok(store) => Some(store?.save(keys).await),
            Err(rejection) => Some(Err(rejection.detail)),
        }
    }

    async fn commit_draining(&self, is_draining: bool, resigns: bool, claim: &str) -> Result<(), Rejection> {
        let services = self.services();
        let rejection = |error: ServiceError| Rejection::new(RejectReason::Limit, error.to_string());
        let has_reason = DrainCause::reason_in(claim).is_some();
        let claim = DrainCause::claim(
            claim,
            &if is_draining && !has_reason { services.drain_reason() } else { String::new() },
        );
        let mut was_draining = false;
        let replaced = services.update_with_notes(|own, notes| {
            was_draining = std::mem::replace(&mut own.is_draining, is_draining);
            // A repeated request replaces the cause only if it adds something.
            if was_draining != is_draining || has_reason || resigns {
                notes.claims.set(Claims::MEMBER, &claim);
            }
        });
        replaced.map_err(rejection)?;
        if let Err(error) = services.committed().await {
            // Otherwise the change would take effect much later, when the seeds accept a retry.
            let _ = services.update(|own| own.is_draining = was_draining);
            return Err(rejection(error));
        }
        if services.desired().is_draining == is_draining { Ok(()) } else { Err(superseded()) }
    }

    async fn commit_tags(&self, edits: TagEdits, claims: Claims) -> Result<(), Rejection> {
        if edits.contains_key("") {
            return Err(Rejection::new(RejectReason::BadRequest, "the key of a tag must not be empty"));
        }
        let is_edited = |tags: &Tags| edits.iter().all(|(key, value)| tags.get(key) == value.as_ref());
        let mut events = self.subscribe();
        let undo = self.request_own(|reply| OwnEvent::EditTags(edits.clone(), claims, reply)).await??;
        loop {
            let state = self.request_own(OwnEvent::Read).await?;
            if state.committed_tags.as_ref().is_some_and(is_edited) {
                return Ok(());
            }
            if !is_edited(&state.desired_tags) {
                return Err(superseded());
            }
            match events.recv().await {
                Ok(PeerEvent::TagsRejected { tags, reason })
                    if is_edited(&tags) && tags == state.desired_tags =>
                {
                    // Otherwise every later edit, and the next join, would include the rejected tags.
                    let _ =
                        self.request_own(|reply| OwnEvent::EditTags(undo, Claims::default(), reply)).await;
                    let detail = format!("the seeds rejected the tags: {reason}");
                    return Err(Rejection::new(RejectReason::Limit, detail));
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return Err(stopping()),
            }
        }
    }

    async fn request_own<T>(
        &self,
        event: impl FnOnce(oneshot::Sender<T>) -> OwnEvent,
    ) -> Result<T, Rejection> {
        let (reply, answer) = oneshot::channel();
        self.node_events.send(NodeEvent::Own(event(reply))).await.map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())
    }
}

fn superseded() -> Rejection {
    Rejection::new(RejectReason::Superseded, "a later request has replaced this change")
}

fn stopping() -> Rejection {
    Rejection::new(RejectReason::Ended, "the member is stopping")
}
