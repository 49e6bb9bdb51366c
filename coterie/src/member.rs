//! This program, as a member of its cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::limits::CONTENT_BYTES_MAX;
use coterie_common::message::SessionMessage;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, Guard};
use coterie_common::{Address, Epoch, MemberId, Tags, View};
use coterie_peer::shell::Handle;
use tokio::runtime;
use tokio::sync::{Mutex, oneshot, watch};

use crate::changes::{Changes, ViewChange};
use crate::error::Error;
use crate::evidence::Evidence;
use crate::feed::{Feed, Item};
use crate::join::check_tags;
use crate::messages::{Delivery, Messages};

/// How long one seed may take to accept a connection and answer a request.
const ASK_SEED_TIME_MAX: Duration = Duration::from_secs(15);

/// How long [`LocalMember::set_tags`] waits for the seeds. It matches their own limit for a request.
const SET_TAGS_TIME_MAX: Duration = Duration::from_secs(10);

/// This program, as a member of its cluster. Clones are the same member; when the last one is dropped, it stops without
/// a word, as if its process had been killed. [`leave`](Self::leave) says goodbye.
///
/// Methods that are not `async` never wait. Each `async` method states how long it can wait, and is safe to cancel.
#[derive(Clone, Debug)]
pub struct LocalMember {
    address: Address,
    guard: Guard,
    handle: Handle,
    runtime: runtime::Handle,
    view: watch::Receiver<Arc<View>>,
    told: Arc<Feeds>,
    /// Dropped with the last clone.
    _alive: Arc<oneshot::Sender<()>>,
}

/// What readers are told.
#[derive(Debug)]
pub(crate) struct Feeds {
    pub(crate) changes: Feed<ViewChange>,
    pub(crate) messages: Feed<Delivery>,
    /// Tags that the seeds did not take, and why.
    pub(crate) refusals: Feed<(Tags, String)>,
    /// One wish for tags at a time: a second would take the place of the first, whose caller waited for ever.
    pub(crate) wishes: Mutex<()>,
}

impl Feeds {
    pub(crate) fn end(&self) {
        self.changes.end();
        self.messages.end();
        self.refusals.end();
    }
}

impl Item for (Tags, String) {
    const WAITS_MAX: usize = 8;

    fn size(&self, _: Option<&Self>) -> usize {
        1
    }

    fn follows_lost(&mut self, _: &Self) {}
}

impl LocalMember {
    pub(crate) fn new(
        (address, guard): (Address, Guard),
        handle: Handle,
        runtime: runtime::Handle,
        (view, told): (watch::Receiver<Arc<View>>, Arc<Feeds>),
        alive: oneshot::Sender<()>,
    ) -> Self {
        LocalMember { address, guard, handle, runtime, view, told, _alive: Arc::new(alive) }
    }

    /// Where it is reached.
    pub fn address(&self) -> Address {
        self.address
    }

    /// Who it is in the view: its address, and which of the lives there. None while it is no member: the others may
    /// take it for dead, when it was cut off or stood still; then it comes back by itself, as another life.
    pub fn id(&self) -> Option<MemberId> {
        self.check_alive().ok()?;
        self.view.borrow().at(self.address).map(|own| own.id)
    }

    /// Whether this member holds a lease, so that the seeds cannot have removed it.
    ///
    /// Always false unless the seeds run with `--lease`, and false for a moment after joining. The call only reads a
    /// clock. It is not a fence: the process may pause right after the check. Make the resource reject stale epochs.
    pub fn is_active(&self) -> bool {
        self.active_until().is_some()
    }

    /// As which member that is certain, and until when, by the clock that goes on while the machine sleeps (on Linux
    /// `CLOCK_BOOTTIME`); none, if it is not. The seeds do not declare it dead, replace it or revoke it sooner, so work
    /// that starts now has to end by then. Who looks seldom sees by the incarnation that it was removed, and is back.
    pub fn active_until(&self) -> Option<(MemberId, Duration)> {
        let (incarnation, until) = self.handle.active_until().get()?;
        Some((MemberId { address: self.address, incarnation }, until))
    }

    /// All members, as this one was told last. Costs nothing, and is a value: it does not change under its reader.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// Every change of the view from now on.
    pub fn changes(&self) -> Changes {
        Changes::new(self.told.changes.subscribe())
    }

    /// Everything that other members say from now on.
    pub fn messages(&self) -> Messages {
        Messages(self.told.messages.subscribe())
    }

    /// Sends a message to every member. Each receives it once.
    ///
    /// Waits while a link to a neighbour is congested, for at most 5 s after a link last became congested, and behind
    /// earlier broadcasts. It never waits for the seeds. If the call is cancelled, the message is not sent.
    pub async fn broadcast(&self, content: impl Into<Bytes>) -> Result<(), Error> {
        let content = content.into();
        if content.len() > CONTENT_BYTES_MAX {
            return Err(Error::TooLong { what: "a message", bytes: content.len(), most: CONTENT_BYTES_MAX });
        }
        self.check_alive()?;
        // What it says meanwhile nobody would hear.
        self.id().ok_or(Error::Away)?;
        self.handle.broadcast(content).await;
        self.check_alive()
    }

    /// Whether that life is still a member. Not by what this one was told last: a majority of the seeds is asked, so
    /// the answer is as new as anything that anybody was told before.
    ///
    /// Tries each seed for at most 15 s, and then fails with [`Error::Unsure`]. Cancelling the call has no effect.
    pub async fn confirm(&self, member: MemberId) -> Result<bool, Error> {
        self.ask_seeds(move |mut seed| async move { is_member(&mut seed, member).await }).await
    }

    /// How the death of that life was found: who doubted it, what the jurors and the seeds found, and when. For whoever
    /// makes sure that the dead do nothing any more. None, if it did not die, or so long ago that it is forgotten.
    ///
    /// Tries each seed for at most 15 s, and then fails with [`Error::Unsure`]. Cancelling the call has no effect.
    pub async fn evidence(&self, dead: MemberId) -> Result<Option<Evidence>, Error> {
        self.ask_seeds(move |mut seed| async move {
            // Afterwards this seed knows all that was decided before, such as a death that another one told of.
            is_member(&mut seed, dead).await?;
            let is_answer = |message| match message {
                SessionMessage::Evidence(evidence) => Some(evidence.map(|evidence| *evidence)),
                _ => None,
            };
            seed.ask(SessionMessage::EvidenceRequest(dead), is_answer).await
        })
        .await
    }

    /// Asks one seed after the other until one can answer.
    pub(crate) async fn ask_seeds<T: Send + 'static, F>(
        &self,
        ask: impl Fn(Observer) -> F + Send + Sync + 'static,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Failure>> + Send,
    {
        let (handle, guard) = (self.handle.clone(), self.guard.clone());
        let asked = self.runtime.spawn(async move {
            let mut problem = "there is none".to_owned();
            for seed in handle.seeds().await.ok_or(Error::Ended)? {
                let answer = async { ask(Observer::open(&guard, &seed).await?).await };
                match tokio::time::timeout(ASK_SEED_TIME_MAX, answer).await {
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(failure)) => problem = failure.to_string(),
                    Err(_) => problem = format!("{seed}: no answer"),
                }
            }
            Err(Error::Unsure(problem))
        });
        asked.await.unwrap_or(Err(Error::Ended))
    }

    /// Complains of a member that does not do its work, and says why. Others are asked to look after it. If it answers
    /// them it stays a member, whatever is said of it.
    ///
    /// Returns as soon as the member's own thread has taken the report. If the call is cancelled, nothing is reported.
    pub async fn report(&self, member: MemberId, evidence: impl Into<String>) -> Result<(), Error> {
        if self.id() == Some(member) || self.view().get(member).is_none() {
            return Err(Error::NotMember(member));
        }
        self.handle.complain(member, evidence.into()).await;
        self.check_alive()
    }

    /// Replaces this member's tags. Returns the epoch since which the view has them.
    ///
    /// Waits for at most 10 s, and then fails with [`Error::Unsure`], as it does while the seeds have no quorum. It fails
    /// with [`Error::Refused`] if the cluster has no room for the tags. After either error the member keeps asking for
    /// these tags in the background, until they are committed or a later call replaces them. If the call is cancelled,
    /// the tags are either never asked for or asked for in the same way.
    pub async fn set_tags<K: Into<String>, V: Into<String>>(
        &self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Epoch, Error> {
        let tags: Tags = tags.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        check_tags(&tags)?;
        tokio::select! {
            biased;
            result = self.commit_tags(tags) => result,
            slept = self.sleep(SET_TAGS_TIME_MAX) => {
                slept?;
                let why = format!("the tags were not committed within {SET_TAGS_TIME_MAX:?}; the member keeps asking");
                Err(Error::Unsure(why))
            }
        }
    }

    /// Asks for `tags`, and waits without a limit until the view has them or the seeds refuse them.
    async fn commit_tags(&self, tags: Tags) -> Result<Epoch, Error> {
        let _turn = self.told.wishes.lock().await;
        let refusals = self.told.refusals.subscribe();
        self.handle.carry(tags.clone()).await;
        let mut view = self.view.clone();
        let refused = async {
            // A refusal may be about tags that were wished for before.
            loop {
                match std::future::poll_fn(|cx| refusals.poll_next(cx)).await {
                    Some((refused, why)) if refused == tags => return why,
                    Some(_) => {}
                    // Then the view ends, too.
                    None => std::future::pending().await,
                }
            }
        };
        let is_carried = |view: &Arc<View>| view.at(self.address).is_some_and(|own| own.tags == tags);
        tokio::select! {
            carried = view.wait_for(is_carried) => {
                let carried = carried.map_err(|_| Error::Ended)?;
                carried.at(self.address).map(|own| own.updated).ok_or(Error::Ended)
            }
            why = refused => Err(Error::Refused(why)),
        }
    }

    /// Leaves the cluster, so that the departure is not recorded as a death.
    ///
    /// Always returns, also without a quorum and while other calls wait: the member gives up on the seeds after 2 s.
    /// Closing its connections takes at most 0.3 s more, and a log file on a stalled disk 5 s.
    /// Once polled, it goes on leaving even if the call is cancelled.
    pub async fn leave(self) {
        let runtime = self.runtime.clone();
        // The task owns `self`. Dropping the last clone earlier would stop the member without a leave.
        let left = runtime.spawn(async move {
            let member = self;
            member.handle.stop().await;
            let mut view = member.view.clone();
            // Until there is nobody left who could change it.
            while view.changed().await.is_ok() {}
        });
        // An error means that the member's runtime has shut down, so the member has ended.
        let _ = left.await;
    }

    /// Waits on the member's own runtime: the caller may have none.
    pub(crate) async fn sleep(&self, time: Duration) -> Result<(), Error> {
        self.runtime.spawn(async move { tokio::time::sleep(time).await }).await.map_err(|_| Error::Ended)
    }

    fn check_alive(&self) -> Result<(), Error> {
        self.view.has_changed().map(|_| ()).map_err(|_| Error::Ended)
    }
}

/// Whether that life is a member, by all that was decided before this question.
async fn is_member(seed: &mut Observer, about: MemberId) -> Result<bool, Failure> {
    let is_answer = |message| match message {
        SessionMessage::Confirmed { member, is_member, .. } if member == about => Some(is_member),
        _ => None,
    };
    seed.ask(SessionMessage::Confirm(about), is_answer).await
}
