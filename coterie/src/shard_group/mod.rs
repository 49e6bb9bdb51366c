//! Shard groups: shards that the seeds assign, each to one member at a time.

mod owners;
mod shard;

use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::state::record::Topic;
use coterie_common::state::shard_group::check_group;
use coterie_common::{RejectReason, Rejection};
use coterie_peer::tokio_shell::{CandidacyHandle, CandidacyState};
use futures_core::Stream;

pub use owners::{OwnerChanges, ShardOwner, ShardOwners};
pub use shard::Shard;

use crate::error::Error;
use crate::member::LocalMember;

/// One member's handle to a named shard group, returned by [`LocalMember::shard_group`].
///
/// The seeds spread the shards evenly over the group's candidates. They move a shard only after its owner has released or
/// lost it. The handle keeps the member running, as a clone of the [`LocalMember`] does.
///
/// ```no_run
/// # async fn process_one(_shard: u32, _token: u64) {}
/// # async fn example(member: coterie::LocalMember) -> Result<(), coterie::Error> {
/// let mut shards = member.shard_group("jobs", 256).join().await?;
/// while let Some(shard) = shards.next().await {
///     tokio::spawn(async move {
///         let work = async { while !shard.is_release_requested() { process_one(shard.index(), shard.token()).await } };
///         tokio::select! { _ = work => {}, _ = shard.lost() => {} }
///         drop(shard); // Releases it to the next owner.
///     });
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct ShardGroup {
    member: LocalMember,
    name: String,
    shards: u32,
}

impl LocalMember {
    /// Returns a handle to the shard group called `name`, with which this member can own shards or find their owners.
    ///
    /// A group has 1 to 16,384 `shards`, and all its users must give the same number. Its name follows the rule for
    /// [elections](Self::election). The call itself checks and sends nothing.
    pub fn shard_group(&self, name: impl Into<String>, shards: u32) -> ShardGroup {
        ShardGroup { member: self.clone(), name: name.into(), shards }
    }
}

impl ShardGroup {
    /// Returns the name of the group.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Makes this member a candidate, and waits without a time limit until the seeds have committed that.
    ///
    /// The call also waits while the member is drained, or lacks a lease that the seeds require. Each call starts a
    /// separate candidacy with its own share of the shards.
    ///
    /// # Errors
    ///
    /// - [`Error::Usage`] if the name or the number of shards is invalid.
    /// - [`Error::Refused`] if the group's candidates use another number of shards.
    /// - [`Error::Limit`] if this member already has 32 candidacies, or the cluster has the maximum number of groups,
    ///   shards or candidacies.
    /// - [`Error::NotAllowed`] if the member's token does not allow the group.
    /// - [`Error::Ended`] if this member is leaving or has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future withdraws the candidacy.
    pub fn join(&self) -> impl Future<Output = Result<Candidacy, Error>> + Send + use<> {
        let ShardGroup { member, name, shards } = self.clone();
        async move {
            check_group(&name, shards).map_err(|rejection| Error::Usage(rejection.detail))?;
            let handle = member.peer().candidacies().join(name, shards);
            error_of(handle.decided().await).map_or_else(|| Ok(Candidacy { handle, member }), Err)
        }
    }

    /// Subscribes to the owners of the shards, and waits without a time limit until the seeds have sent them.
    ///
    /// The member need not be a candidate. Keep the result for as long as you look owners up, because the seeds push
    /// only the changes to it.
    ///
    /// # Errors
    ///
    /// - [`Error::Usage`] if the name or the number of shards is invalid.
    /// - [`Error::Refused`] if the group's candidates use another number of shards.
    /// - [`Error::Limit`] if this member already watches 224 other groups.
    /// - [`Error::Ended`] if this member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future ends the subscription.
    pub fn watch(&self) -> impl Future<Output = Result<OwnerChanges, Error>> + Send + use<> {
        let ShardGroup { member, name, shards } = self.clone();
        async move {
            check_group(&name, shards).map_err(|rejection| Error::Usage(rejection.detail))?;
            let watch = member.peer().topics().watch(Topic::shard_group(&name)).await.map_err(to_error)?;
            OwnerChanges::start(watch, &name, shards).await
        }
    }
}

fn error_of(state: CandidacyState) -> Option<Error> {
    match state {
        CandidacyState::Joining | CandidacyState::Joined | CandidacyState::Withdrawn => None,
        CandidacyState::Stopped => Some(Error::Ended),
        CandidacyState::Rejected(rejection) => Some(to_error(rejection)),
    }
}

/// Converts the rejection of a request with a valid name and number of shards.
fn to_error(rejection: Rejection) -> Error {
    match rejection.reason {
        RejectReason::NotAllowed => Error::NotAllowed(rejection.detail),
        RejectReason::Limit => Error::Limit(rejection.detail),
        // A valid request is a bad one only to a cluster whose version is too low for it.
        RejectReason::BadRequest => Error::NeedsUpgrade(rejection.detail),
        RejectReason::Ended => Error::Ended,
        _ => Error::Refused(rejection.detail),
    }
}

/// This member's candidacy in a shard group, returned by [`ShardGroup::join`]. It is a stream of the shards that the seeds
/// grant.
///
/// The candidacy outlasts lost shards: after a removal, a lapsed lease or a drain, it gets new ones. If the group has
/// another number of shards by then, or a limit is reached, the member warns and keeps retrying.
///
/// Dropping it withdraws within 50 ms, without waiting. That counts as a failure if a panic drops it, or if the member is
/// dropped with it, as when `main` returns an error. The seeds show a group whose last candidate has failed as an outage.
/// After five failures in a row, the member delays its next [`ShardGroup::join`] in that group while another
/// candidate works. To end on purpose, call [`withdraw`](Self::withdraw) or [`LocalMember::leave`].
///
/// It keeps the member running, as a clone of the [`LocalMember`] does.
#[derive(Debug)]
#[must_use = "dropping a `Candidacy` withdraws it"]
pub struct Candidacy {
    handle: CandidacyHandle,
    member: LocalMember,
}

impl Candidacy {
    /// Waits without a time limit for the next shard that this member owns.
    ///
    /// It skips a shard that must move again before the call takes it. It returns `None` once the candidacy has ended;
    /// [`withdraw`](Self::withdraw) then returns the reason.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no shard, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<Shard> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Shard>> {
        self.handle.poll_next(cx).map(|handle| Some(Shard::new(handle?, self.member.clone())))
    }

    /// Requests the release of all its shards. Then waits without a time limit until you have dropped them, and the seeds
    /// have ended the candidacy.
    ///
    /// # Errors
    ///
    /// - [`Error::Ended`] if this member leaves or stops first.
    /// - [`Error::NotAllowed`] if the member has rejoined with a token that does not allow the group.
    ///
    /// # Cancellation
    ///
    /// If the future is dropped, the withdrawal continues in the background.
    pub async fn withdraw(self) -> Result<(), Error> {
        self.end(None);
        self.ended().await
    }

    /// Withdraws without waiting, and without consuming the handle. Only the first end counts.
    ///
    /// With a `failure`, the seeds record that the work has failed. The text says what has failed, and every member can
    /// read it in the history.
    pub fn end(&self, failure: Option<&str>) {
        let Some(failure) = failure else { return self.handle.withdraw() };
        self.handle.explain(failure.to_owned());
        self.handle.fail();
    }

    /// Waits without a time limit until the candidacy has ended. It does not withdraw.
    ///
    /// # Errors
    ///
    /// As [`withdraw`](Self::withdraw).
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe.
    pub fn ended(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let ended = self.handle.ended();
        async move { error_of(ended.await).map_or(Ok(()), Err) }
    }
}

impl Stream for Candidacy {
    type Item = Shard;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Shard>> {
        self.get_mut().poll(cx)
    }
}
