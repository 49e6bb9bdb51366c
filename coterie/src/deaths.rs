//! The stream of deaths, for programs that fence dead members.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use coterie_common::net::departures::Departures;
use coterie_common::{Epoch, MemberId};
use futures_core::Stream;

use crate::changes::Changes;
use crate::death_cursor::{DeathCursor, Pending};
use crate::error::Error;
use crate::evidence::Evidence;
use crate::member::LocalMember;

/// The pause before the seeds are asked again after none could answer.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An item of the [`Deaths`] stream: a death, or a gap in the sequence of deaths.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum DeathEvent {
    /// A member died. Members that leave or are replaced at their address do not produce this event.
    Died {
        /// The dead member. Fence this incarnation and not its address, where another member may run by now.
        member: MemberId,
        /// How the death was detected, or `None` if the seeds no longer have it. They keep the last 1,000 deaths.
        evidence: Option<Box<Evidence>>,
    },
    /// Deaths may be missing at this point. Reconcile your own state with the view.
    ///
    /// Either the seeds no longer have them, because they keep only the last 10,000 departures, or [epochs were
    /// reset](crate::ViewEvent::EpochsReset).
    Gap {
        /// Every death up to this epoch was delivered.
        after: Epoch,
    },
}

/// A stream of deaths with their evidence, returned by [`LocalMember::deaths`].
///
/// The stream holds a clone of the member, so it keeps the member running.
pub struct Deaths {
    /// Produces the next event. It is kept between polls, so that a cancelled call loses nothing.
    next: Pin<Box<dyn Future<Output = (Option<DeathEvent>, Reader)> + Send>>,
}

impl std::fmt::Debug for Deaths {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Deaths").finish_non_exhaustive()
    }
}

impl Deaths {
    /// Waits for the next death or gap. Returns `None` once the member has stopped.
    ///
    /// After a death, the call also waits until a quorum of the seeds can supply the evidence, and retries every
    /// second. Neither wait has a time limit.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no event, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<DeathEvent> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for Deaths {
    type Item = DeathEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<DeathEvent>> {
        let (event, reader) = std::task::ready!(self.next.as_mut().poll(cx));
        self.next = Box::pin(reader.advance());
        Poll::Ready(event)
    }
}

/// The state behind [`Deaths`]. It turns view changes into deaths, and fetches missed deaths from the seeds.
struct Reader {
    member: LocalMember,
    changes: Changes,
    cursor: DeathCursor,
}

impl Reader {
    async fn advance(mut self) -> (Option<DeathEvent>, Self) {
        (self.next().await, self)
    }

    async fn next(&mut self) -> Option<DeathEvent> {
        loop {
            match self.cursor.pop() {
                Some(Pending::Gap { after }) => return Some(DeathEvent::Gap { after }),
                Some(Pending::Death(member)) => {
                    let evidence = self.retry(|| self.member.evidence(member)).await?;
                    return Some(DeathEvent::Died { member, evidence: evidence.map(Box::new) });
                }
                None => {}
            }
            let change = self.changes.next().await?;
            if self.cursor.needs_record(&change) {
                let read = |mut seed| async move { Departures::read_linearizable(&mut seed).await };
                let record = self.retry(|| self.member.query_seeds(read)).await?;
                self.cursor.catch_up(&change, &record);
            } else {
                self.cursor.handle_change(&change);
            }
        }
    }

    /// Repeats a request until a seed answers. Returns `None` if the member ends first.
    async fn retry<T, F: Future<Output = Result<T, Error>>>(&self, request: impl Fn() -> F) -> Option<T> {
        loop {
            match request().await {
                Err(Error::Unsure(_)) => self.member.sleep(RETRY_AFTER).await.ok()?,
                answer => return answer.ok(),
            }
        }
    }
}

impl LocalMember {
    /// Returns a stream of every death from now on, oldest first and each once.
    ///
    /// If the reader is slow or the member was disconnected, the stream fetches the missed deaths from the seeds. It
    /// reports a [gap](DeathEvent::Gap) if they no longer have all of them. The position in the stream does not survive
    /// a restart of this process. For a durable position, use `coterie peer --on-death`.
    ///
    /// ```no_run
    /// # async fn run(member: coterie::LocalMember) {
    /// let mut deaths = member.deaths();
    /// while let Some(event) = deaths.next().await {
    ///     match event {
    ///         coterie::DeathEvent::Died { member, .. } => println!("release the locks of {member}"),
    ///         _ => println!("release the locks of all that are not in {}", member.view()),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn deaths(&self) -> Deaths {
        // Subscribe before reading the view, so that no death falls between the two.
        let changes = self.changes();
        let reader = Reader { member: self.clone(), changes, cursor: DeathCursor::new(self.view()) };
        Deaths { next: Box::pin(reader.advance()) }
    }

    /// Calls `fence` for each death from now on, one at a time, with its evidence.
    ///
    /// The deaths are those of [`deaths`](Self::deaths). A gap is only logged, as a `tracing` warning; use `deaths` to
    /// handle gaps in the program. The future completes when the member has stopped.
    ///
    /// ```no_run
    /// # async fn take_locks_from(_: coterie::MemberId) {}
    /// # async fn run(member: coterie::LocalMember) {
    /// member.on_death(|dead, _evidence| take_locks_from(dead)).await;
    /// # }
    /// ```
    ///
    /// # Cancellation
    ///
    /// Dropping the future ends the subscription, cancels a running `fence` call, and discards the deaths that were not
    /// handled yet. In a `select!` loop, create the future once outside the loop, or use `deaths`.
    pub fn on_death<F: Future<Output = ()>>(
        &self,
        mut fence: impl FnMut(MemberId, Option<Evidence>) -> F,
    ) -> impl Future<Output = ()> {
        let mut deaths = self.deaths();
        async move {
            while let Some(event) = deaths.next().await {
                match event {
                    DeathEvent::Died { member, evidence } => {
                        fence(member, evidence.map(|evidence| *evidence)).await;
                    }
                    DeathEvent::Gap { after } => {
                        tracing::warn!(
                            "on_death: deaths after epoch {after} may be missing from the seeds' record; \
                             use LocalMember::deaths to handle gaps"
                        );
                    }
                }
            }
        }
    }
}
