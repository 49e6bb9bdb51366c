//! The writes of a trial, the store's decisions on them, and the checks.
//!
//! A *tenure* is the time for which a worker holds one shard. The checks tell tenures apart by when the worker took the
//! shard, and order them by the clock. They therefore do not trust the tokens.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The number of quick releases of a shard after which a member pauses it for a second. Each further pause doubles.
const RELEASES_UNTIL_PAUSE: u32 = 5;

/// An owner's write. Its times are nanoseconds on the boot-time clock, which all processes share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Write {
    /// The worker's name.
    pub(super) worker: String,
    pub(super) shard: u32,
    pub(super) token: u64,
    /// A time before the worker joined the group.
    pub(super) joined_at: u64,
    /// A time just after the worker took the shard.
    pub(super) taken_at: u64,
    /// `is_owner()` was true at some moment between `before` and `after`.
    pub(super) before: u64,
    pub(super) after: u64,
    /// Whether the worker releases the shard on request after this write.
    pub(super) releases: bool,
}

impl Write {
    /// Returns a JSON array of the fields, as `worker.py` does.
    pub(super) fn encode(&self) -> Vec<u8> {
        let Write { worker, shard, token, joined_at, taken_at, before, after, releases } = self;
        serde_json::to_vec(&(worker, shard, token, joined_at, taken_at, before, after, releases)).unwrap()
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let (worker, shard, token, joined_at, taken_at, before, after, releases) =
            serde_json::from_slice(bytes).unwrap();
        Write { worker, shard, token, joined_at, taken_at, before, after, releases }
    }

    fn tenure(&self) -> (u32, &str, u64) {
        (self.shard, &self.worker, self.taken_at)
    }
}

/// The first and the last write of a tenure.
#[derive(Clone, Copy, Debug)]
struct Tenure<'a> {
    first: &'a Write,
    last: &'a Write,
}

/// The record of one trial.
#[derive(Clone, Default)]
pub(super) struct Record {
    /// The writes in the order of their arrival, each with whether the store accepted it.
    writes: Vec<(Write, bool)>,
    /// The last accepted write of each shard.
    fences: BTreeMap<u32, Write>,
}

impl Record {
    /// Accepts a write, unless the store has seen a higher token for its shard.
    pub(super) fn receive(&mut self, write: Write) {
        let is_accepted = self.fences.get(&write.shard).is_none_or(|last| write.token >= last.token);
        if is_accepted {
            self.fences.insert(write.shard, write.clone());
        }
        self.writes.push((write, is_accepted));
    }

    /// Returns whether `worker` made the last accepted write of any shard.
    pub(super) fn is_last_writer(&self, worker: &str) -> bool {
        self.fences.values().any(|write| write.worker == worker)
    }

    /// Returns the tenures, sorted by shard and token.
    fn tenures(&self) -> Vec<Tenure<'_>> {
        let mut tenures = BTreeMap::new();
        for (write, _) in &self.writes {
            tenures.entry(write.tenure()).or_insert(Tenure { first: write, last: write }).last = write;
        }
        let mut tenures: Vec<Tenure<'_>> = tenures.into_values().collect();
        tenures.sort_by_key(|tenure| (tenure.first.shard, tenure.first.token));
        tenures
    }

    /// Returns each pair of tenures of one shard, the one with the lower token first.
    fn pairs(&self) -> Vec<(Tenure<'_>, Tenure<'_>)> {
        let mut pairs = Vec::new();
        for tenures in self.tenures().chunk_by(|one, next| one.first.shard == next.first.shard) {
            for (index, lower) in tenures.iter().enumerate() {
                pairs.extend(tenures[index + 1..].iter().map(|higher| (*lower, *higher)));
            }
        }
        pairs
    }

    pub(super) fn refused_count(&self) -> usize {
        self.writes.iter().filter(|(_, is_accepted)| !is_accepted).count()
    }

    /// Returns a copy in which a former owner writes after its successor. It shows that a trial can detect an overlap.
    pub(super) fn with_late_write(&self) -> Self {
        let (old, new) = *self.pairs().first().expect("a shard has moved");
        let at = new.first.after + 1;
        let mut altered = self.clone();
        altered.receive(Write { before: at, after: at, ..old.last.clone() });
        altered
    }

    pub(super) fn summary(&self) -> String {
        let tenures = self.tenures();
        let released = tenures.iter().filter(|tenure| tenure.last.releases).count();
        let (tenures, writes, refused) = (tenures.len(), self.writes.len(), self.refused_count());
        format!("{tenures} tenures, {released} released on request; {writes} writes, {refused} refused")
    }

    /// Checks that each tenure of a shard has its own token, which exceeds that of every tenure that is certainly
    /// earlier. A paused worker may read the clock after its successor has, so the start alone proves nothing.
    pub(super) fn check_tokens(&self) -> Result<(), String> {
        for (Tenure { first: lower, .. }, Tenure { first: higher, .. }) in self.pairs() {
            let was_taken_later = lower.worker == higher.worker && lower.taken_at > higher.taken_at;
            if lower.token == higher.token {
                return Err(format!("two owners share a token: {lower:?} and {higher:?}"));
            } else if was_taken_later || lower.joined_at > higher.taken_at {
                return Err(format!("a later owner has a lower token: {lower:?} after {higher:?}"));
            }
        }
        Ok(())
    }

    /// Checks the guarantee of leases: once `is_owner()` was true for an owner, it is never true for an earlier one.
    /// It reports only certain overlaps, because a process can pause between `is_owner()` and a reading of the clock.
    pub(super) fn check_exclusion(&self) -> Result<(), String> {
        match self.pairs().iter().find(|(old, new)| old.last.before > new.first.after) {
            Some((old, new)) => Err(format!("two owners overlap: {old:?} and {new:?}")),
            None => Ok(()),
        }
    }

    /// Checks that every worker has released a shard on request, so that the other checks cover planned moves.
    pub(super) fn check_releases(&self) -> Result<(), String> {
        let mut has_released = BTreeMap::new();
        for (write, _) in &self.writes {
            *has_released.entry(&write.worker).or_insert(false) |= write.releases;
        }
        match has_released.into_iter().find(|(_, has_released)| !has_released) {
            Some((worker, _)) => Err(format!("{worker} released no shard on request")),
            None => Ok(()),
        }
    }

    /// Checks that `worker`, whose work has failed from the time `since` until the time `until`, took no shard more often
    /// than its pauses allow.
    pub(super) fn check_pauses(&self, worker: &str, since: u64, until: u64) -> Result<(), String> {
        let time = Duration::from_nanos(until - since);
        // The first `n` pauses take at least `2^n - 1` seconds.
        let limit = (RELEASES_UNTIL_PAUSE + (time.as_secs() + 1).ilog2()) as usize;
        let mut tenures = self.tenures();
        tenures.retain(|it| it.first.worker == worker && (since..until).contains(&it.first.taken_at));
        match tenures.chunk_by(|one, next| one.first.shard == next.first.shard).find(|it| it.len() > limit) {
            Some(all) => Err(format!(
                "{worker} took failing shard {} {} times in {time:?}",
                all[0].first.shard,
                all.len()
            )),
            None => Ok(()),
        }
    }

    /// Checks the writes after the time `since`: each of `shards` has one lasting owner that the store accepts, and the
    /// counts of the `workers` differ by at most one.
    pub(super) fn check_balance(&self, since: u64, shards: u32, workers: &[String]) -> Result<(), String> {
        let mut owners = BTreeMap::new();
        for (write, is_accepted) in self.writes.iter().filter(|(write, _)| write.before > since) {
            let first = *owners.entry(write.shard).or_insert(write);
            if !is_accepted {
                return Err(format!("the store refuses {write:?}"));
            } else if write.releases || first.tenure() != write.tenure() {
                return Err(format!("shard {} still moves: {first:?} and {write:?}", write.shard));
            }
        }
        if let Some(shard) = (0..shards).find(|shard| !owners.contains_key(shard)) {
            return Err(format!("shard {shard} has no owner"));
        }
        let count = |worker: &String| owners.values().filter(|write| write.worker == *worker).count();
        let counts: Vec<usize> = workers.iter().map(count).collect();
        let share = shards as usize / workers.len();
        let is_even = counts.iter().all(|count| (share..=share + 1).contains(count));
        if is_even && counts.iter().sum::<usize>() == shards as usize {
            Ok(())
        } else {
            Err(format!("the shards are unbalanced: {workers:?} own {counts:?}"))
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.writes
            .iter()
            .try_for_each(|(write, is_accepted)| writeln!(f, "{write:?} accepted={is_accepted}"))
    }
}
