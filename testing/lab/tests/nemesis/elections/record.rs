//! What the store and the seeds recorded during a trial, and the checks on it.
//!
//! A *tenure* is the time for which one campaign leads. The checks tell tenures apart by their member and the start of
//! their campaign, and take their order from the seeds' logs and the clock. They therefore do not trust the tokens.

use std::collections::BTreeMap;
use std::time::Duration;

/// A leader's write. Its times are from the boot-time clock, which all processes share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) member: String,
    pub(super) token: u64,
    /// A time before the campaign started.
    pub(super) campaigned_at: Duration,
    /// `is_leader()` was true at some moment between `before` and `after`.
    pub(super) before: Duration,
    pub(super) after: Duration,
    /// Whether the leader resigns after this write.
    pub(super) resigns: bool,
}

impl Write {
    pub(super) fn encode(&self) -> String {
        let Write { member, token, campaigned_at, before, after, resigns } = self;
        serde_json::to_string(&(member, token, campaigned_at, before, after, resigns)).unwrap()
    }

    pub(super) fn decode(text: &str) -> Self {
        let (member, token, campaigned_at, before, after, resigns) = serde_json::from_str(text).unwrap();
        Write { member, token, campaigned_at, before, after, resigns }
    }

    fn is_of_same_tenure(&self, other: &Write) -> bool {
        self.member == other.member && self.campaigned_at == other.campaigned_at
    }
}

/// A write and the store's decision.
#[derive(Clone, Debug)]
pub(super) struct Received {
    pub(super) write: Write,
    pub(super) is_accepted: bool,
}

/// A seed's `ELECTED` event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Elected {
    pub(super) epoch: u64,
    pub(super) token: u64,
    pub(super) member: String,
}

/// The record of one trial.
pub(super) struct Record {
    /// The writes in the order of their arrival.
    pub(super) writes: Vec<Received>,
    /// The events of all seeds. A seed logs none while it catches up, so a leader may be missing.
    pub(super) elected: Vec<Elected>,
}

/// The first and the last write of a tenure.
#[derive(Clone, Copy, Debug)]
struct Tenure<'a> {
    first: &'a Write,
    last: &'a Write,
}

impl Record {
    /// Returns the tenures, sorted by token.
    fn tenures(&self) -> Vec<Tenure<'_>> {
        let mut tenures = BTreeMap::new();
        for Received { write, .. } in &self.writes {
            let key = (&write.member, write.campaigned_at);
            tenures.entry(key).or_insert(Tenure { first: write, last: write }).last = write;
        }
        let mut tenures: Vec<Tenure<'_>> = tenures.into_values().collect();
        tenures.sort_by_key(|tenure| tenure.first.token);
        tenures
    }

    /// Returns each pair of tenures, the one with the lower token first.
    fn pairs(&self) -> Vec<(Tenure<'_>, Tenure<'_>)> {
        let tenures = self.tenures();
        let with_higher = |index: usize| tenures[index + 1..].iter().map(move |higher| (index, *higher));
        (0..tenures.len()).flat_map(with_higher).map(|(index, higher)| (tenures[index], higher)).collect()
    }

    /// Returns the successive accepted writes that belong to different tenures.
    fn handovers(&self) -> Vec<(&Write, &Write)> {
        let accepted = || self.writes.iter().filter(|it| it.is_accepted).map(|it| &it.write);
        accepted().zip(accepted().skip(1)).filter(|(old, new)| !old.is_of_same_tenure(new)).collect()
    }

    /// Counts the handovers to another member that no resignation caused.
    fn takeover_count(&self) -> usize {
        self.handovers().iter().filter(|(old, new)| !old.resigns && old.member != new.member).count()
    }

    pub(super) fn refused_count(&self) -> usize {
        self.writes.iter().filter(|it| !it.is_accepted).count()
    }

    pub(super) fn summary(&self) -> String {
        let (tenures, takeovers) = (self.tenures().len(), self.takeover_count());
        let (writes, refused) = (self.writes.len(), self.refused_count());
        format!("{tenures} tenures, {takeovers} takeovers, {writes} writes, of which {refused} were refused")
    }

    /// Checks the guarantee that needs no lease: one leader per epoch, rising tokens, and no accepted write of an old
    /// leader after one of a new leader.
    pub(super) fn check_fencing(&self) -> Result<(), String> {
        self.check_epochs()?;
        self.check_tokens()?;
        match self.handovers().iter().find(|(old, new)| new.token <= old.token) {
            Some((old, new)) => {
                Err(format!("the store accepted an old leader's write: {new:?} after {old:?}"))
            }
            None => Ok(()),
        }
    }

    /// Checks that the seeds name one leader per epoch, with rising tokens, and that the candidates agree with them.
    fn check_epochs(&self) -> Result<(), String> {
        let mut elected = self.elected.clone();
        elected.sort();
        elected.dedup();
        for (old, new) in elected.iter().zip(elected.iter().skip(1)) {
            if old.epoch == new.epoch {
                return Err(format!("two leaders in one epoch: {old:?} and {new:?}"));
            } else if new.token <= old.token {
                return Err(format!("the token did not rise from {old:?} to {new:?}"));
            }
        }
        let tenures = self.tenures();
        let mut unlogged = 0;
        for Tenure { first, .. } in &tenures {
            match elected.iter().find(|it| it.token == first.token) {
                Some(named) if named.member == first.member => {}
                Some(named) => {
                    return Err(format!("the seeds elected {named:?}, not the writer of {first:?}"));
                }
                None => unlogged += 1,
            }
        }
        if unlogged * 2 > tenures.len() {
            return Err(format!("the seeds logged no election for {unlogged} of {} tenures", tenures.len()));
        }
        Ok(())
    }

    /// Checks that each tenure has its own token, which exceeds the token of every tenure that began before its
    /// campaign started.
    fn check_tokens(&self) -> Result<(), String> {
        for (lower, higher) in self.pairs() {
            if lower.first.token == higher.first.token {
                return Err(format!("two leaders share a token: {lower:?} and {higher:?}"));
            } else if lower.first.campaigned_at > higher.first.after {
                return Err(format!("a later campaign has a lower token: {lower:?} after {higher:?}"));
            }
        }
        Ok(())
    }

    /// Checks the guarantee of leases: once `is_leader()` was true for a leader, it is never true for an earlier one.
    /// It reports only certain overlaps, because a process can pause between `is_leader()` and a reading of the clock.
    pub(super) fn check_exclusion(&self) -> Result<(), String> {
        match self.pairs().iter().find(|(old, new)| old.last.before > new.first.after) {
            Some((old, new)) => Err(format!("two leaders overlap: {old:?} and {new:?}")),
            None => Ok(()),
        }
    }

    /// Checks that a fault deposed a leader, because the other checks prove nothing without that.
    pub(super) fn check_takeover(&self) -> Result<(), String> {
        if self.takeover_count() == 0 { Err("no takeover happened".to_owned()) } else { Ok(()) }
    }
}
