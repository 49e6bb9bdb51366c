//! This seed's view of the seeds: its own ID, the leader, the term and the connected seeds.
//!
//! Raft elects the leader (Ongaro and Ousterhout, *In search of an understandable consensus algorithm*, 2014). This
//! module records the outcome and derives whether the seed is ready. It also proposes the entries that a leader
//! originates itself: the bootstrap entry, directory IDs, keys and the lease duration.
//!
//! It reads only the context and the registry, and knows nothing of the leader's ballots. There is no leader lease for
//! local reads, because that would depend on clock rates.

mod failover;
mod quorum;
mod recording;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::limits::SEED_SILENCE_MAX;
use coterie_common::wire::message::{ClusterId, LogPosition, SeedId, SeedRecord};
use coterie_common::{EventLine, Instant, KeyChange, VersionRange, majority};

use crate::core::Counter;
use crate::core::bootstrap::Bootstrap;
use crate::core::config::Config;
use crate::core::context::Context;
use crate::core::entry::{Body, Entry};
use crate::core::progress::LogProgress;
use crate::core::registry::Registry;
use failover::Failover;

/// The leader, the term and the state of the other seeds, as this seed knows them.
#[derive(Clone, Debug)]
pub(crate) struct Leadership {
    /// This seed's ID. It differs from the configured one after the seed has adopted an ID from a cluster.
    me: SeedId,
    /// The seeds' addresses from the seed list, or from the cluster once this seed has adopted an ID.
    list: BTreeMap<SeedId, String>,
    /// The cluster that this seed's log belongs to, or `None` while the log is empty.
    cluster: Option<ClusterId>,
    /// The cluster that this seed is bootstrapping or resuming.
    bootstrap: Option<Bootstrap>,
    /// The current leader, if one is known.
    leader: Option<SeedId>,
    /// Whether this process has ever known a leader. Until then, the state on its disk may be stale.
    has_known_leader: bool,
    term: u64,
    /// The seeds with an outbound connection. A seed with only an inbound one cannot be sent to, and is not listed.
    others: BTreeMap<SeedId, OtherSeed>,
    /// The addresses of seeds that the registry does not contain yet, or no longer contains.
    names: BTreeMap<SeedId, String>,
    /// The versions that each other seed last stated. They outlast its connections.
    versions: BTreeMap<SeedId, VersionRange>,
    /// When this leader sent each seed the first and the last proposal since that seed's last vote. It outlasts the
    /// connections, because a path that drops large packets lets each new connection open.
    unanswered: BTreeMap<SeedId, (Instant, Instant)>,
    progress: LogProgress,
    /// Whether a quorum was available at the last check, or `None` if there has never been one.
    had_quorum: Option<bool>,
    /// Whether this leader's heartbeats have been answered too late for some time. Raft then accepts no entries,
    /// although all seeds are connected.
    is_unacknowledged: bool,
    /// Why the log cannot commit, if the shell has found that it cannot.
    commit_stall: Option<String>,
    /// The term in which the bootstrap entry was proposed. A failed proposal resets it, so that it is retried.
    bootstrap_proposed_in: Option<u64>,
    failover: Failover,
}

/// The state of a connected seed.
#[derive(Clone, Debug)]
struct OtherSeed {
    /// The ID of its data directory.
    directory_id: u64,
    /// The time of its last message.
    last_message_at: Instant,
    /// The last index that it has reported as stored and committed.
    committed: u64,
    /// The rotations that led to its current key.
    key_changes: Vec<KeyChange>,
}

/// A change of leader or term. Losing and regaining the same leader within a term counts too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Election {
    /// Whether the term has changed.
    pub(crate) is_new_term: bool,
}

impl Leadership {
    /// Creates the state of a seed that knows no leader yet.
    pub(crate) fn new(config: &Config, registry: &Registry) -> Self {
        Leadership {
            me: config.id,
            list: config.seeds.clone(),
            cluster: config.cluster.or(registry.cluster()),
            bootstrap: None,
            leader: None,
            has_known_leader: false,
            term: 0,
            others: BTreeMap::new(),
            names: BTreeMap::new(),
            versions: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            progress: LogProgress::new(config.printed),
            had_quorum: None,
            is_unacknowledged: false,
            commit_stall: None,
            bootstrap_proposed_in: None,
            failover: Failover::default(),
        }
    }

    /// Returns this seed's ID.
    pub(crate) fn me(&self) -> SeedId {
        self.me
    }

    /// Returns this seed's cluster, or `None` if neither its disk nor its log names one.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Returns the current leader, if one is known.
    pub(crate) fn leader(&self) -> Option<SeedId> {
        self.leader
    }

    /// Returns the latest term that Raft has reported, with or without a leader, or 0 before the first.
    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    /// Whether this seed leads. It becomes true only after an entry of this term is applied, and an outdated log is
    /// raised. It becomes false with a delay, during which Raft rejects the proposals.
    pub(crate) fn leads(&self) -> bool {
        self.leader == Some(self.me)
    }

    /// Whether this process has ever known a leader. Until then it serves no observers, because the view on its disk
    /// may be older than one that an observer already has.
    pub(crate) fn has_known_leader(&self) -> bool {
        self.has_known_leader
    }

    /// Whether `seed` can vote now: it is connected, is not silent, and has the directory that the log records. A seed
    /// that lost its directory may be connected, but does not count.
    pub(crate) fn is_available(&self, now: Instant, registry: &Registry, seed: SeedId) -> bool {
        let can_vote = |other: &OtherSeed| {
            let is_the_recorded = registry.directory_id_of(seed) == Some(other.directory_id);
            is_the_recorded && now.since(other.last_message_at) < SEED_SILENCE_MAX.get()
        };
        seed == self.me || self.others.get(&seed).is_some_and(can_vote)
    }

    /// Whether this seed accepts requests, which needs a leader and a cluster with this release's rules.
    pub(crate) fn accepts_requests(&self, registry: &Registry) -> bool {
        registry.has_current_rules() && self.leader.is_some()
    }

    /// Whether this seed passes its health check, as pongs and its status report. The leader and a quorum of each voter
    /// set must be available, the log must be able to commit, and this seed must not lag.
    pub(crate) fn is_ready(&self, now: Instant, registry: &Registry) -> bool {
        let of_set = |set: &BTreeSet<SeedId>| self.available(now, registry, set) >= majority(set.len());
        self.accepts_requests(registry)
            && self.leader.is_some_and(|leader| self.is_available(now, registry, leader))
            && registry.voter_sets().iter().all(of_set)
            && !self.is_unacknowledged
            && self.commit_stall.is_none()
            && self.progress.overdue_index(now).is_none()
    }

    /// Returns how many of `seeds` are available.
    pub(crate) fn available(&self, now: Instant, registry: &Registry, seeds: &BTreeSet<SeedId>) -> usize {
        seeds.iter().filter(|seed| self.is_available(now, registry, **seed)).count()
    }

    /// Returns a seed's address for messages, from the registry, an earlier record or the seed list.
    pub(crate) fn name(&self, registry: &Registry, seed: SeedId) -> String {
        let recorded = registry.seeds().get(&seed).map(|record| record.address.clone());
        let known = recorded.or_else(|| self.names.get(&seed).cloned());
        known.or_else(|| self.list.get(&seed).cloned()).unwrap_or_else(|| format!("seed {seed}"))
    }

    /// Remembers the current seeds' addresses, so that messages can still name them after their removal.
    pub(crate) fn remember_names(&mut self, registry: &Registry) {
        self.names.extend(registry.seeds().iter().map(|(id, record)| (*id, record.address.clone())));
    }

    /// Whether the entry at `index` was committed after this seed joined, and so belongs in its event log.
    pub(crate) fn is_new_entry(&self, index: u64) -> bool {
        self.progress.is_new_entry(self.cluster, index)
    }

    // ---- inputs ----

    /// Keeps the entries of `cluster` up to `index` out of the event log, unless this process has known a leader.
    pub(crate) fn mark_committed_before(&mut self, cluster: ClusterId, index: u64) {
        if !self.has_known_leader {
            self.progress.mark_committed_before(cluster, index);
        }
    }

    /// Adopts the ID that a cluster has reserved for this seed, whose log is empty.
    pub(crate) fn adopt_id(&mut self, id: SeedId, list: BTreeMap<SeedId, String>) {
        assert!(!self.leads(), "a leader cannot adopt the ID {id}");
        assert!(list.contains_key(&id), "the adopted ID {id} is not among the seeds: {list:?}");
        self.me = id;
        self.list = list;
        // Any other seed with this ID got it from an entry that was never committed.
        self.others.remove(&id);
    }

    /// Records the cluster that this seed is bootstrapping or resuming.
    pub(crate) fn bootstrap(&mut self, bootstrap: Bootstrap) {
        self.bootstrap = Some(bootstrap);
    }

    /// Records the committed cluster ID, and returns whether it has changed. It can differ from the ID on disk if that
    /// bootstrap entry was never committed.
    #[must_use]
    pub(crate) fn learn_cluster(&mut self, cluster: ClusterId) -> bool {
        self.cluster.replace(cluster) != Some(cluster)
    }

    /// Records the leader and the term that Raft reports. Returns `None` if both are unchanged, because treating a
    /// repeat as an election would discard the work in progress.
    #[must_use]
    pub(crate) fn handle_leader(&mut self, leader: Option<SeedId>, term: u64) -> Option<Election> {
        assert!(term >= self.term, "the term went back from {} to {term}", self.term);
        if (self.leader, self.term) == (leader, term) {
            return None;
        }
        let is_new_term = self.term != term;
        self.leader = leader;
        self.term = term;
        self.failover = Failover::default();
        self.unanswered.clear();
        self.has_known_leader |= leader.is_some();
        Some(Election { is_new_term })
    }

    /// Records that another seed is connected. A repeated call logs nothing but updates the directory ID, because
    /// another process may now answer at that address.
    pub(crate) fn handle_seed_up(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        seed: SeedId,
        directory_id: u64,
        address: String,
        key_changes: Vec<KeyChange>,
    ) {
        if seed == self.me {
            // With an empty log, this seed's ID is its rank in the seed list or comes from an uncommitted entry, so it
            // can collide.
            return cx.count(Counter::SeedsOfTheSameId);
        }
        self.names.insert(seed, address);
        self.cancel_failover_if_leader(seed);
        let other = OtherSeed { directory_id, last_message_at: cx.now, committed: 0, key_changes };
        if self.others.insert(seed, other).is_none() {
            cx.log(EventLine::new("SEED_CONNECTED").with("seed", self.name(registry, seed)));
        }
    }

    /// Records a message from another seed.
    pub(crate) fn record_message(&mut self, now: Instant, seed: SeedId) {
        self.cancel_failover_if_leader(seed);
        if let Some(other) = self.others.get_mut(&seed) {
            other.last_message_at = now;
        }
    }

    /// Discounts a stall of this seed from the others' silence. Their messages are still in the socket buffers.
    pub(crate) fn discount_stall(&mut self, now: Instant, time: Duration) {
        self.others
            .values_mut()
            .for_each(|other| other.last_message_at = (other.last_message_at + time).min(now));
    }

    /// Records that `seed` has stored the log up to `index` and knows it to be committed.
    pub(crate) fn record_committed(&mut self, seed: SeedId, index: u64) {
        if let Some(other) = self.others.get_mut(&seed) {
            other.committed = index.max(other.committed);
        }
    }

    /// Records whether this leader has gone too long without a quorum acknowledgement.
    pub(crate) fn set_unacknowledged(&mut self, is_unacknowledged: bool) {
        self.is_unacknowledged = is_unacknowledged;
    }

    /// Records why the log cannot commit, or that it can.
    pub(crate) fn set_commit_stall(&mut self, reason: Option<String>) {
        self.commit_stall = reason;
    }

    /// Records the current time if this seed is ready. Called in each upkeep pass.
    pub(crate) fn poll_readiness(&mut self, now: Instant, registry: &Registry) {
        if self.is_ready(now, registry) {
            self.progress.record_ready(now);
        }
    }

    /// Returns the time since this seed was last ready, or `None` if it is ready now.
    pub(crate) fn unready_for(&self, now: Instant, registry: &Registry) -> Option<Duration> {
        (!self.is_ready(now, registry)).then(|| self.progress.unready_for(now))
    }

    /// Compares the applied index with the leader's commit index. Called in each upkeep pass.
    pub(crate) fn poll_progress(&mut self, now: Instant, registry: &Registry) {
        let committed = self.leader.and_then(|leader| self.others.get(&leader)).map_or(0, |o| o.committed);
        self.progress.update(now, registry.applied(), committed);
    }

    /// Ends the catch-up of a seed that has applied its whole log, which ends at `log_end`, and all that the leader has
    /// committed. The entries that were on its disk at the start may have been truncated, and an idle cluster never
    /// reaches their index. Called in each upkeep pass.
    pub(crate) fn poll_caught_up(&mut self, registry: &Registry, log_end: LogPosition) {
        let applied = registry.applied();
        let leader = self.leader.and_then(|leader| self.others.get(&leader));
        let has_all = self.leads() || leader.is_some_and(|leader| (1..=applied).contains(&leader.committed));
        if has_all && log_end == (LogPosition { term: self.term, index: applied }) {
            self.progress.mark_log_end(applied);
        }
    }

    /// Records that another seed has disconnected.
    pub(crate) fn handle_seed_down(&mut self, cx: &mut Context, registry: &Registry, seed: SeedId) {
        // Check first, so that the loss of a quorum is logged even if it existed only between two upkeep passes.
        self.poll_quorum(cx, registry);
        if self.others.remove(&seed).is_some() {
            cx.log(EventLine::new("SEED_LOST").with("seed", self.name(registry, seed)));
        }
    }

    // ---- the leader's own proposals ----

    /// If this seed leads a cluster without a bootstrap entry, proposes one, at most once per term. The entry holds the
    /// cluster ID, the listed seeds and the directory IDs known when Raft started. Called after each election, each
    /// batch of commits and each upkeep pass.
    pub(crate) fn poll_bootstrap(&mut self, cx: &mut Context, registry: &Registry) {
        if !self.leads() || registry.cluster().is_some() {
            return;
        }
        // The shell reports the bootstrap decision before it starts Raft, so a leader always has one.
        let Some(Bootstrap { cluster, directories }) = &self.bootstrap else { return };
        // An entry proposed in this term is either applied or comes back as failed.
        if self.bootstrap_proposed_in.replace(self.term) == Some(self.term) {
            return;
        }
        let own = directories.get(&self.me);
        assert!(
            own.is_none_or(|own| *own == cx.config.directory_id),
            "the bootstrap names another directory"
        );
        let keys = &cx.config.keys.listed;
        let record = |id: &SeedId, address: &str| SeedRecord {
            address: address.to_owned(),
            directory_id: directories.get(id).copied(),
            key: keys.get(id).copied(),
        };
        let seeds = self.list.iter().map(|(id, address)| (*id, record(id, address))).collect();
        let version = self.highest_shared_version(cx, directories.keys().copied());
        cx.propose_entry(Entry { version, ..Entry::new(Body::Bootstrap { cluster: *cluster, seeds }) });
    }

    /// Allows the bootstrap entry to be proposed again after it has failed.
    pub(crate) fn handle_bootstrap_failed(&mut self) {
        self.bootstrap_proposed_in = None;
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub(crate) fn verify(&self) {
        assert!(self.leader.is_none() || self.term > 0, "{:?} leads in term 0", self.leader);
        assert!(
            self.leader.is_none() || self.has_known_leader,
            "{:?} leads, but no leader was recorded",
            self.leader
        );
        assert!(
            !self.leads() || self.election_at() == Instant::NEVER,
            "the leader has scheduled an election"
        );
        assert!(!self.others.contains_key(&self.me), "seed {} is connected to itself", self.me);
    }
}
