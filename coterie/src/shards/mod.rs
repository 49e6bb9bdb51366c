//! The stream of the shards that the local member gains and loses.
//!
//! The stream compares the shards that its reader holds with those that the newest view assigns. That comparison misses
//! a shard that moved away and back, whose resource now rejects the reader's token. The stream therefore also examines
//! every change, and *expires* each token that another owner may have superseded. The reader loses such a shard and
//! gains it again.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use coterie_common::state::rendezvous::{Assignment, Contender, InvalidShardCount, ShardHash, Shards};
use coterie_common::{Address, Epoch, Member, MemberId, View};
use futures_core::Stream;

use crate::changes::{Changes, ViewChange, ViewEvent};
use crate::error::Error;
use crate::member::LocalMember;

/// A change in the shards that the local member owns. The events of one shard alternate, and start with `Gained`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardEvent {
    /// This member owns the shard. The previous owner may still be working on it.
    Gained {
        /// The shard's number.
        shard: u32,
        /// The fencing token: the epoch of a view in which this member owns the shard. Use it until the shard is lost.
        token: u64,
    },
    /// This member must stop working on the shard and discard what it has cached. The next owner may have started.
    Lost {
        /// The shard's number.
        shard: u32,
        /// The token with which the shard was gained.
        token: u64,
    },
}

/// A stream of the shards that a member gains and loses, returned by [`LocalMember::shards`].
///
/// Every event reflects the newest view that the member has received, and pending losses come before pending gains. A
/// slow reader receives no event for a shard that was gained and lost between two reads. If a shard may have had
/// another owner since it was gained, the stream reports it as lost and then as gained with a new token.
///
/// A seed that has just restarted may omit past tag changes, and with them such an owner. If a resource rejects a token,
/// call [`renew`](Self::renew).
#[derive(Debug)]
pub struct ShardEvents {
    shards: Shards,
    address: Address,
    changes: Changes,
    /// The newest view that the stream has read. It is empty once the member has stopped.
    view: Arc<View>,
    /// The owners in `view`, unless `is_outdated`.
    assignment: Assignment,
    /// The members as of the last change that the stream has read, which may be older than `view`.
    known: BTreeSet<MemberId>,
    /// The local member, with the key under which it gained the shards in `held`.
    holder: Option<Contender>,
    /// The shards that the reader has gained and need not give up.
    held: BTreeMap<u32, Held>,
    /// The losses to report, each with its token.
    losses: BTreeMap<u32, Epoch>,
    /// The gains to report.
    gains: BTreeSet<u32>,
    /// Whether `losses` and `gains` must be recomputed.
    is_outdated: bool,
    has_ended: bool,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    hash: ShardHash,
    token: Epoch,
    /// Whether the reader has asked for a higher token.
    is_rejected: bool,
}

impl LocalMember {
    /// Returns a stream of the shards that this member gains and loses. It starts with those that the member owns now.
    ///
    /// Each shard has one owner per epoch. The old and the new owner can overlap in time, so the
    /// resource must reject a token that is lower than the highest that it has seen for the shard.
    ///
    /// The stream does not keep the member running. Dropping it does not give up the shards: to do that, leave or
    /// remove a tag that `shards` requires.
    ///
    /// ```no_run
    /// # async fn run() -> Result<(), coterie::Error> {
    /// use coterie::{ShardEvent, Shards};
    ///
    /// let member = coterie::join("127.0.0.1:0").tag("role", "cache").tag("name", "cache-1").await?;
    /// let mut events = member.shards(&Shards::new(256)?.tag("role", "cache"));
    /// while let Some(event) = events.next().await {
    ///     match event {
    ///         ShardEvent::Gained { shard, token } => println!("start shard {shard} with token {token}"),
    ///         ShardEvent::Lost { shard, .. } => println!("stop shard {shard}"),
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn shards(&self, shards: &Shards) -> ShardEvents {
        // Subscribe before reading the view, so that no change is missed.
        let changes = self.changes();
        ShardEvents::new(shards.clone(), self.address(), changes, self.view())
    }
}

impl ShardEvents {
    fn new(shards: Shards, address: Address, changes: Changes, view: Arc<View>) -> Self {
        ShardEvents {
            assignment: shards.assign(&view),
            known: member_ids(&view),
            shards,
            address,
            changes,
            view,
            holder: None,
            held: BTreeMap::new(),
            losses: BTreeMap::new(),
            gains: BTreeSet::new(),
            is_outdated: true,
            has_ended: false,
        }
    }

    /// Waits for the next event, without a time limit.
    ///
    /// Once the member has stopped, the stream reports every remaining shard as lost and then returns `None`.
    ///
    /// # Cancellation
    ///
    /// Dropping the future loses no event, so the method is safe to use in `select!`.
    pub async fn next(&mut self) -> Option<ShardEvent> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    /// Asks for a higher token for `shard`. Call it when a resource has rejected the current one.
    ///
    /// The stream reports the shard as lost as soon as the view is newer than the token. If this member owns the shard
    /// in that view, it gains the shard again. The call does nothing if the reader does not hold the shard.
    pub fn renew(&mut self, shard: u32) {
        if let Some(held) = self.held.get_mut(&shard) {
            held.is_rejected = true;
            self.is_outdated = true;
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<ShardEvent>> {
        while !self.has_ended
            && let Poll::Ready(change) = Pin::new(&mut self.changes).poll_next(cx)
        {
            match change {
                Some(change) => self.handle_change(change),
                None => {
                    self.view = Arc::default();
                    self.has_ended = true;
                }
            }
            self.is_outdated = true;
        }
        if std::mem::take(&mut self.is_outdated) {
            self.reconcile();
        }
        if let Some((shard, token)) = self.losses.pop_first() {
            return Poll::Ready(Some(ShardEvent::Lost { shard, token: token.0 }));
        }
        if let Some(shard) = self.gains.pop_first() {
            let token = self.view.epoch;
            self.held.insert(shard, Held { hash: ShardHash::of(shard), token, is_rejected: false });
            return Poll::Ready(Some(ShardEvent::Gained { shard, token: token.0 }));
        }
        if self.has_ended { Poll::Ready(None) } else { Poll::Pending }
    }

    /// Expires the tokens that another owner may have superseded by the time of `change`.
    fn handle_change(&mut self, change: ViewChange) {
        let ViewChange { epoch, event, view } = change;
        match event {
            ViewEvent::Joined(member) => self.handle_join(&member),
            ViewEvent::Updated(member) => self.handle_tags(&member),
            ViewEvent::Left(id) | ViewEvent::Died(id, _) => self.handle_departure(id, epoch),
            ViewEvent::Replaced { old, new } => {
                self.handle_departure(old, epoch);
                self.handle_join(&new);
            }
            ViewEvent::Missed => {
                self.known = member_ids(&view);
                self.lose(|_, held| held.token < view.epoch);
            }
            // The tokens belong to another history, so their values say nothing.
            ViewEvent::EpochsReset | ViewEvent::ClusterChanged { .. } => self.lose(|_, _| true),
        }
        self.view = view;
    }

    fn handle_join(&mut self, member: &Member) {
        self.known.insert(member.id);
        // A seed that rebuilt its recent changes reports a join with later tags. The first tags are then unknown.
        if member.updated.0 > member.id.incarnation.0 {
            self.lose(|_, held| held.token < member.updated);
        }
        self.handle_tags(member);
    }

    /// Expires the tokens of the shards that the holder could not own while `member` had these tags.
    fn handle_tags(&mut self, member: &Member) {
        let Some(holder) = self.holder else { return };
        let contender = Contender::of(&self.shards, member);
        let displaces = |shard| {
            if member.id == holder.id() {
                contender != Some(holder)
            } else {
                contender.is_some_and(|rival| rival.outranks(holder, shard))
            }
        };
        self.lose(|_, held| held.token < member.updated && displaces(held.hash));
    }

    fn handle_departure(&mut self, id: MemberId, epoch: Epoch) {
        // A seed that rebuilt its recent changes omits the join of a departed member, which may have owned any shard.
        if !self.known.remove(&id) {
            self.lose(|_, held| held.token < epoch);
        }
    }

    /// Computes the losses and gains that lead from the held shards to those of the view.
    fn reconcile(&mut self) {
        self.assignment.update(&self.view);
        let own = self.view.at(self.address).and_then(|own| Contender::of(&self.shards, own));
        let is_same_holder = std::mem::replace(&mut self.holder, own) == own;
        let owned: BTreeSet<u32> =
            own.into_iter().flat_map(|own| self.assignment.shards_of(own.id())).collect();
        let epoch = self.view.epoch;
        self.lose(|shard, held| {
            !is_same_holder || !owned.contains(&shard) || (held.is_rejected && held.token < epoch)
        });
        self.gains = owned.into_iter().filter(|shard| !self.held.contains_key(shard)).collect();
    }

    /// Queues the loss of each held shard for which `is_lost` is true.
    fn lose(&mut self, is_lost: impl Fn(u32, &Held) -> bool) {
        let lost = self.held.extract_if(.., |shard, held| is_lost(*shard, held));
        self.losses.extend(lost.map(|(shard, held)| (shard, held.token)));
    }
}

fn member_ids(view: &View) -> BTreeSet<MemberId> {
    view.members().map(|member| member.id).collect()
}

impl Stream for ShardEvents {
    type Item = ShardEvent;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ShardEvent>> {
        self.get_mut().poll(cx)
    }
}

impl From<InvalidShardCount> for Error {
    fn from(error: InvalidShardCount) -> Self {
        Error::Usage(error.to_string())
    }
}

#[cfg(test)]
mod tests;
