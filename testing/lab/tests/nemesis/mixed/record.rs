//! What a trial has observed, and the checks on it.
//!
//! No check distinguishes cluster IDs, because epochs and tokens must keep rising across recoveries and restores. All
//! times are from the boot-time clock, which the processes share.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use super::cluster::{Kind, kind_of};
use super::faults::{FAULTS, Fault};

/// A member's ID, and the token with which it leads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Leader {
    pub(super) token: u64,
    pub(super) member: String,
}

impl Leader {
    /// Reads the pair of an ID and a token. Null stands for no leader.
    pub(super) fn of(pair: &Value) -> Option<Leader> {
        let pair: Option<(String, u64)> = serde_json::from_value(pair.clone()).unwrap();
        pair.map(|(member, token)| Leader { token, member })
    }
}

/// Evidence that a command ran, or that `is_leader()` was true, at some moment between `before` and `after`.
#[derive(Clone, Debug)]
pub(super) struct Act {
    pub(super) host: usize,
    pub(super) leader: Leader,
    pub(super) before: Duration,
    pub(super) after: Duration,
}

/// A part of the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The members and their tags.
    Members,
    Services,
    /// The leader, which has an epoch of its own.
    Leader,
}

/// What the node on `host` showed under an epoch.
#[derive(Clone, Debug)]
pub(super) struct Shown {
    pub(super) host: usize,
    pub(super) subject: Subject,
    pub(super) epoch: u64,
    pub(super) value: Value,
}

/// The record of one trial.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// The acts of each host are in the order of their times.
    pub(super) acts: Vec<Act>,
    pub(super) shown: Vec<Shown>,
    /// An act of the leader from each time that all nodes agreed on it.
    pub(super) converged: Vec<Act>,
    /// The faults that were injected and undone.
    pub(super) faults: Vec<Fault>,
}

impl Record {
    /// Returns the first and the last act of each leader, sorted by token.
    fn tenures(&self) -> Vec<(&Act, &Act)> {
        let mut tenures = BTreeMap::new();
        for act in &self.acts {
            tenures.entry(&act.leader).or_insert((act, act)).1 = act;
        }
        tenures.into_values().collect()
    }

    fn by_epoch(&self) -> BTreeMap<(Subject, u64), Vec<&Shown>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        self.shown.iter().for_each(|it| groups.entry((it.subject, it.epoch)).or_default().push(it));
        groups
    }

    pub(super) fn summary(&self) -> String {
        let epochs = self.by_epoch().keys().filter(|(subject, _)| *subject == Subject::Members).count();
        format!("{} faults, {} leaders, {epochs} epochs", self.faults.len(), self.tenures().len())
    }

    /// Checks the guarantees that need no lease.
    pub(super) fn check_safety(&self) -> Result<(), String> {
        self.check_agreement()?;
        self.check_tokens()
    }

    /// Checks that all nodes show the same members, tags, services and leader under one epoch.
    fn check_agreement(&self) -> Result<(), String> {
        for group in self.by_epoch().values() {
            if let Some(other) = group.iter().find(|other| other.value != group[0].value) {
                return Err(format!("two states in one epoch: {:?} and {other:?}", group[0]));
            }
        }
        Ok(())
    }

    /// Checks that each token has one holder, and that tokens rise with the epochs and with time.
    fn check_tokens(&self) -> Result<(), String> {
        let groups = self.by_epoch().into_iter().filter(|((subject, _), _)| *subject == Subject::Leader);
        let named: Vec<Leader> = groups.filter_map(|(_, group)| Leader::of(&group[0].value)).collect();
        if let Some(pair) = named.windows(2).find(|pair| pair[1].token < pair[0].token) {
            return Err(format!("a later epoch has a lower token: {pair:?}"));
        }
        let tenures = self.tenures();
        let leaders: BTreeSet<&Leader> =
            named.iter().chain(tenures.iter().map(|(it, _)| &it.leader)).collect();
        if let Some(pair) = Vec::from_iter(leaders).windows(2).find(|pair| pair[0].token == pair[1].token) {
            return Err(format!("two leaders share a token: {pair:?}"));
        }
        // The nodes never agree again on a leader whose successor has acted.
        for agreed in &self.converged {
            let is_higher =
                |first: &Act| first.after < agreed.before && first.leader.token > agreed.leader.token;
            if let Some((earlier, _)) = tenures.iter().find(|(first, _)| is_higher(first)) {
                return Err(format!("the token fell from {earlier:?} to {agreed:?}"));
            }
        }
        Ok(())
    }

    /// Checks the guarantee of leases: once a leader has acted, no leader with a lower token acts.
    pub(super) fn check_exclusion(&self) -> Result<(), String> {
        let tenures = self.tenures();
        for (index, (_, last)) in tenures.iter().enumerate() {
            if let Some((first, _)) = tenures[index + 1..].iter().find(|(first, _)| first.after < last.before)
            {
                return Err(format!("two leaders overlap: {last:?} and {first:?}"));
            }
        }
        Ok(())
    }

    /// Checks that every fault ran, and that the other checks had something to compare.
    pub(super) fn check_coverage(&self) -> Result<(), String> {
        if let Some(fault) = FAULTS.iter().find(|fault| !self.faults.contains(fault)) {
            return Err(format!("the fault {fault:?} never ran"));
        }
        for kind in [Kind::Wrapper, Kind::Python] {
            if !self.acts.iter().any(|act| kind_of(act.host) == kind) {
                return Err(format!("no {kind:?} led"));
            }
        }
        let groups = self.by_epoch();
        // A Python member does not show the epoch of the leaders.
        let with_python = [Subject::Members, Subject::Services].map(|subject| (subject, Kind::Python));
        let with_peer =
            [Subject::Members, Subject::Services, Subject::Leader].map(|subject| (subject, Kind::Peer));
        for (subject, kind) in with_python.into_iter().chain(with_peer) {
            let has = |group: &[&Shown], kind| {
                group.iter().any(|it| it.subject == subject && kind_of(it.host) == kind)
            };
            if !groups.values().any(|group| has(group, Kind::Seed) && has(group, kind)) {
                return Err(format!("no seed and no {kind:?} showed the {subject:?} of the same epoch"));
            }
        }
        Ok(())
    }
}
