//! Leader elections among members.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use coterie_common::history::Claims;
use coterie_common::state::election::check_name;
use coterie_common::{KnownLeaders, MemberId, Program, RejectReason, Rejection};
use coterie_peer::core::{CampaignState, LossReason};
use coterie_peer::tokio_shell::CampaignHandle;
use futures_core::Stream;
use tokio::sync::watch;

use crate::error::Error;
use crate::member::LocalMember;

/// One member's handle to a named election, returned by [`LocalMember::election`].
///
/// Candidates lead in the order in which the seeds committed their campaigns. A later candidate never displaces a
/// leader. The handle keeps the member running, as a clone of the [`LocalMember`] does.
///
/// ```no_run
/// # async fn work(_token: u64) {}
/// # async fn example(member: coterie::LocalMember) -> Result<(), coterie::Error> {
/// let leadership = member.election("scheduler").campaign().await?;
/// tokio::select! { _ = work(leadership.token()) => {}, _ = leadership.lost() => {} }
/// leadership.resign().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    member: LocalMember,
    name: String,
}

impl LocalMember {
    /// Returns a handle to the election called `name`, with which this member can campaign or follow the leader.
    ///
    /// A name has 1 to 63 ASCII letters, digits, `-`, `_` and `.`, and starts with a letter or a digit. An election with
    /// an invalid name has no leader, and [`Election::campaign`] fails. The call itself sends nothing.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election { member: self.clone(), name: name.into() }
    }
}

impl Election {
    /// Returns the name of the election.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Makes this member a candidate, and waits without a time limit until it leads.
    ///
    /// The campaign starts at the first poll. It keeps waiting while the seeds have no quorum. If the member is removed
    /// or its lease lapses while it waits, the campaign starts again at the end of the queue. Each call is a separate
    /// campaign, so a second call in the same election waits behind the first. After five
    /// [failed](Leadership::fail) leaderships in a row, a new campaign first waits for a pause while another
    /// member leads.
    ///
    /// # Errors
    ///
    /// - [`Error::Usage`] if the name is invalid. See [`LocalMember::election`].
    /// - [`Error::Limit`] if this member already has 32 campaigns, or the cluster has 256 other elections.
    /// - [`Error::NotAllowed`] if the member's token does not allow the election.
    /// - [`Error::Refused`] if the seeds reject the campaign for another reason.
    /// - [`Error::Ended`] if this member has left or stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future ends the campaign, so a new call starts at the end of the queue.
    pub fn campaign(&self) -> impl Future<Output = Result<Leadership, Error>> + Send + use<> {
        let Election { member, name } = self.clone();
        async move {
            check_name(&name).map_err(|error| Error::Usage(error.to_string()))?;
            loop {
                let campaign = member.elections().campaign(name.clone());
                match campaign.wait_for(|state| *state != CampaignState::Waiting).await {
                    CampaignState::Leading { member: id, token, .. } => {
                        return Ok(Leadership { campaign, leader: Leader { id, token }, member });
                    }
                    CampaignState::Rejected(rejection) => return Err(campaign_error(rejection)),
                    CampaignState::Lost(LossReason::Left) => return Err(Error::Ended),
                    // The leadership began and ended between two polls, so the caller never had it.
                    CampaignState::Lost(_) | CampaignState::Waiting => {}
                }
            }
        }
    }

    /// Returns the leader that this member last learned of, without waiting.
    ///
    /// The result is `None` if the election has no candidate or this member has stopped. It is also `None` if this
    /// member has lost the leadership and cannot learn of its successor. It may lag behind the seeds,
    /// and a member learns the leaders shortly after it joins. Use it to find the leader. To decide whether this member
    /// may act as the leader, use [`Leadership::is_leader`].
    pub fn leader(&self) -> Option<Leader> {
        let leaders = self.member.elections().leaders();
        leaders.has_changed().ok()?;
        leader_of(&leaders.borrow(), &self.name)
    }

    /// Returns the name and the address of the program behind `leader`, which campaigns through the socket of its peer.
    ///
    /// It is `None` if that member leads by itself, or if the election has another leader by now.
    pub fn program_of(&self, leader: Leader) -> Option<Program> {
        let leaders = self.member.elections().leaders();
        let leaders = leaders.borrow();
        leader_of(&leaders, &self.name).filter(|it| it.token == leader.token)?;
        leaders.announced.programs.get(&self.name).cloned()
    }

    /// Returns a stream that yields the current leader and then each change.
    pub fn watch(&self) -> LeaderChanges {
        let mut leaders = self.member.elections().leaders();
        leaders.mark_changed();
        LeaderChanges { name: self.name.clone(), last: None, update: next_update(leaders) }
    }
}

/// Converts the rejection of a campaign with a valid name.
fn campaign_error(rejection: Rejection) -> Error {
    match rejection.reason {
        RejectReason::NotAllowed => Error::NotAllowed(rejection.detail),
        RejectReason::Limit => Error::Limit(rejection.detail),
        // A valid campaign is a bad request only to a cluster whose version is too low for it.
        RejectReason::BadRequest => Error::NeedsUpgrade(rejection.detail),
        _ => Error::Refused(rejection.to_string()),
    }
}

/// The leader of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The member that leads.
    pub id: MemberId,
    /// The leader's fencing token. See [`Leadership::token`].
    pub token: u64,
}

fn leader_of(leaders: &KnownLeaders, name: &str) -> Option<Leader> {
    let campaign = leaders.announced.elections.get(name).filter(|_| !leaders.unknown.contains(name));
    campaign.map(|campaign| Leader { id: campaign.member, token: campaign.token })
}

/// This member's leadership of an election, returned by [`Election::campaign`].
///
/// Dropping it resigns within 50 ms, without waiting for the seeds. That counts as a failure if a panic drops it, or if the
/// member is dropped with it, as when `main` returns an error. The seeds show an election whose last candidate has failed
/// as an outage. To end on purpose, call [`resign`](Self::resign) or [`LocalMember::leave`].
///
/// A lost leadership never returns; campaign again for a new one.
/// No successor starts before a deadline from [`LocalMember::active_until`] unless you drop it, resign or
/// leave. That holds even if the leadership is lost earlier.
/// The handle keeps the member running, as a clone of the [`LocalMember`] does.
#[derive(Debug)]
#[must_use = "dropping a `Leadership` resigns"]
pub struct Leadership {
    /// Declared before `member`, so that the leadership ends before the member can stop.
    campaign: CampaignHandle,
    leader: Leader,
    member: LocalMember,
}

impl Leadership {
    /// Returns the fencing token, which is higher than that of every earlier leader of this election.
    ///
    /// Send it with every request to a shared resource, and make the resource reject a token that is lower than the
    /// highest it has seen. The token is an index of the Raft log. It does not change.
    pub fn token(&self) -> u64 {
        self.leader.token
    }

    /// Returns the ID under which this member won the election.
    pub fn id(&self) -> MemberId {
        self.leader.id
    }

    /// Returns whether this member still leads. Once the result is `false`, it stays `false`.
    ///
    /// The call compares the lease with the clock, and is never `true` on two members at once. It is
    /// not a fence: the process may pause right after the check. Use the [`token`](Self::token).
    pub fn is_leader(&self) -> bool {
        matches!(self.campaign.state(), CampaignState::Leading { .. })
    }

    /// Waits without a time limit until the leadership is lost, and returns the reason.
    ///
    /// It completes at once if the leadership is already lost. In a paused or overloaded process it can complete after
    /// the next leader has started.
    ///
    /// # Cancellation
    ///
    /// Dropping the future is safe, and does not resign.
    pub async fn lost(&self) -> LossReason {
        match self.campaign.wait_for(|_| false).await {
            CampaignState::Lost(reason) => reason,
            // Only a loss can follow `Leading`.
            _ => LossReason::Left,
        }
    }

    /// Ends the leadership, and waits at most 10 s until the seeds have committed that.
    ///
    /// Stop the leader's work first, because the next candidate can lead before the call returns. If the leadership is
    /// already lost, the call returns `Ok` at once.
    ///
    /// # Errors
    ///
    /// The leadership has ended on this member in both cases.
    ///
    /// - [`Error::Unsure`] if the resignation is not committed within 10 s, for example because there is no quorum. The
    ///   member keeps retrying in the background.
    /// - [`Error::Ended`] if this member leaves or stops while the call waits.
    ///
    /// # Cancellation
    ///
    /// If the future is dropped, the resignation continues in the background.
    pub async fn resign(self) -> Result<(), Error> {
        self.resign_shared().await
    }

    /// Like [`resign`](Self::resign), for a handle that several tasks share. [`lost`](Self::lost) then completes.
    ///
    /// # Errors
    ///
    /// As [`resign`](Self::resign).
    pub async fn resign_shared(&self) -> Result<(), Error> {
        let was_leader = self.is_leader();
        self.end(None);
        if !was_leader {
            return Ok(());
        }
        let commit = async {
            self.campaign.finished().await;
            if self.campaign.is_ended_by_stop() { Err(Error::Ended) } else { Ok(()) }
        };
        self.member.limit_commit("the resignation was", commit).await
    }

    /// Ends the leadership without waiting for the seeds, and without consuming the handle. Only the first end counts.
    ///
    /// With a `failure`, it has the effect of [`fail`](Self::fail). The text says what has failed, and every member can
    /// read it in the history.
    pub fn end(&self, failure: Option<&str>) {
        let Some(failure) = failure else { return self.campaign.resign() };
        self.campaign.explain(failure.to_owned());
        self.campaign.fail();
    }

    /// Ends the leadership without waiting for the seeds, and reports that its work has failed. Stop the work
    /// first.
    ///
    /// If the election has no other candidate, the seeds show it as an outage until one campaigns. After five
    /// failures in a row, this member's new campaigns give way to other leaders for a growing pause. A panic
    /// that drops the leadership has the same effect.
    pub fn fail(self) {
        self.end(Some(Claims::WORK_FAILED));
    }
}

type LeadersReceiver = watch::Receiver<KnownLeaders>;

/// A future that returns the receiver when it has new leaders, or `None` if the member has stopped.
type Update = Pin<Box<dyn Future<Output = Option<LeadersReceiver>> + Send + Sync>>;

fn next_update(mut leaders: LeadersReceiver) -> Update {
    Box::pin(async move {
        leaders.has_changed().ok()?;
        leaders.changed().await.ok()?;
        Some(leaders)
    })
}

/// A stream of an election's leaders, returned by [`Election::watch`].
///
/// An item is `None` if the election has no leader. The stream keeps only the latest leader, so it can skip one that
/// led briefly. It never yields the same item twice in a row. It does not keep the member running.
pub struct LeaderChanges {
    name: String,
    /// The last item, or `None` before the first.
    last: Option<Option<Leader>>,
    update: Update,
}

impl LeaderChanges {
    /// Returns the current leader on the first call. Later calls wait for a change, without a time limit. Returns
    /// `None` once the member has stopped.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no change, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<Option<Leader>> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Option<Leader>>> {
        while let Some(mut leaders) = std::task::ready!(self.update.as_mut().poll(cx)) {
            let leader = leader_of(&leaders.borrow_and_update(), &self.name);
            self.update = next_update(leaders);
            if self.last.replace(leader) != Some(leader) {
                return Poll::Ready(Some(leader));
            }
        }
        // A completed future must not be polled again.
        self.update = Box::pin(std::future::ready(None));
        Poll::Ready(None)
    }
}

impl Stream for LeaderChanges {
    type Item = Option<Leader>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Option<Leader>>> {
        self.get_mut().poll(cx)
    }
}

impl fmt::Debug for LeaderChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderChanges")
            .field("name", &self.name)
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}
