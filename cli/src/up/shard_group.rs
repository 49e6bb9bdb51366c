//! The group of `coterie up --shard-group`: how many shards each peer holds, and how they move.

use std::collections::BTreeMap;

use coterie_common::Timestamp;
use coterie_common::health::wording::{UNCONFIRMED, counted};
use coterie_local_cluster::LogEvent;
use coterie_peer::tokio_shell::ShardGroupArg;

/// The maximum number of peers that a line names on each side of a move.
const NAMED_MAX: usize = 3;

/// The state of the demo's shard group, derived from the peers' event logs.
#[derive(Debug)]
pub(super) struct ShardGroup {
    group: ShardGroupArg,
    /// The number of shards of each peer that holds any, by name.
    held: BTreeMap<String, u32>,
    /// The value of `held` when every shard last had an owner.
    settled: BTreeMap<String, u32>,
    /// The last command that hit an owner, until its shards have moved.
    fault: Option<Fault>,
}

#[derive(Debug)]
struct Fault {
    at: Timestamp,
    node: String,
    /// A noun such as `kill`.
    kind: String,
    /// The time from the command to the latest grant, in milliseconds.
    took_ms: f64,
}

impl ShardGroup {
    pub(super) fn new(group: ShardGroupArg) -> Self {
        ShardGroup { group, held: BTreeMap::new(), settled: BTreeMap::new(), fault: None }
    }

    /// Returns the number of shards that `node` holds.
    pub(super) fn held_by(&self, node: &str) -> u32 {
        self.held.get(node).copied().unwrap_or(0)
    }

    /// Returns whether every shard has an owner, and the counts of `candidates` peers differ by at most one.
    pub(super) fn is_balanced(&self, candidates: usize) -> bool {
        let (least, most) = self.range();
        self.total() == self.group.shards
            && most - least <= 1
            && self.held.len() >= candidates.min(self.group.shards as usize)
    }

    fn total(&self) -> u32 {
        self.held.values().sum()
    }

    /// Returns the lowest and the highest count of the peers that hold shards.
    fn range(&self) -> (u32, u32) {
        let counts = self.held.values().copied();
        (counts.clone().min().unwrap_or(0), counts.max().unwrap_or(0))
    }

    /// Starts timing a move if `node` holds shards. `kind` is a noun such as `kill`.
    pub(super) fn handle_fault(&mut self, at: Timestamp, node: &str, kind: &str) {
        if self.held_by(node) > 0 {
            self.fault = Some(Fault { at, node: node.to_owned(), kind: kind.to_owned(), took_ms: 0.0 });
        }
    }

    /// Stops timing if `node` was resumed before it lost its shards.
    pub(super) fn handle_resumed(&mut self, node: &str) {
        if self.held_by(node) > 0 {
            self.fault.take_if(|fault| fault.node == node);
        }
    }

    /// Records that `node` has exited or was removed. A killed or paused process logs no loss.
    pub(super) fn handle_gone(&mut self, node: &str) {
        self.held.remove(node);
    }

    /// Applies an event from the log of `node`.
    pub(super) fn handle_event(&mut self, node: &str, event: &LogEvent) {
        let shards = event.get("shards").parse().unwrap_or(0);
        let held = match event.event.as_str() {
            "LISTENING" => 0,
            _ if event.get("group") != self.group.name => return,
            "SHARDS_GRANTED" => {
                if let Some(fault) = &mut self.fault {
                    fault.took_ms = fault.took_ms.max(event.after(fault.at).as_secs_f64() * 1e3);
                }
                self.held_by(node) + shards
            }
            // The `peer` program releases at once.
            "SHARDS_RELEASING" => self.held_by(node).saturating_sub(shards),
            "SHARDS_LOST" => 0,
            _ => return,
        };
        self.held.insert(node.to_owned(), held);
        self.held.retain(|_, held| *held > 0);
    }

    /// Returns a line about the shards that have moved, once every shard has an owner again.
    pub(super) fn poll_move(&mut self) -> Option<String> {
        if self.total() != self.group.shards {
            // If no peer is left to take over, a later grant is no reaction to the command.
            self.fault.take_if(|_| self.held.is_empty());
            return None;
        }
        if self.held == self.settled {
            return None;
        }
        let before = std::mem::replace(&mut self.settled, self.held.clone());
        let ((count, receivers), (_, givers)) = (gains(&before, &self.held), gains(&self.held, &before));
        let shards = counted(count as usize, "shard");
        let name = &self.group.name;
        if before.is_empty() {
            return Some(format!("shard group {name}: {shards} granted to {receivers}"));
        }
        let has_lost = |fault: &mut Fault| self.held.get(&fault.node) < before.get(&fault.node);
        let cause =
            self.fault.take_if(has_lost).map(|it| format!(", {:.3} ms after the {}", it.took_ms, it.kind));
        Some(format!(
            "shard group {name}: {shards} moved from {givers} to {receivers}{}",
            cause.unwrap_or_default()
        ))
    }

    /// Returns the line that replaces the summary while the seeds have no quorum.
    pub(super) fn summary_without_quorum(&self) -> String {
        if self.held.is_empty() {
            self.summary()
        } else {
            format!("shard group {}: owners are {UNCONFIRMED}", self.group.name)
        }
    }

    /// Returns the line that replaces the summary if one of the `unreachable` peers holds shards.
    pub(super) fn summary_with_unreachable(&self, unreachable: &[&str]) -> Option<String> {
        let held: u32 = unreachable.iter().map(|node| self.held_by(node)).sum();
        let ShardGroupArg { name, shards } = &self.group;
        let all = counted(*shards as usize, "shard");
        (held > 0).then(|| format!("shard group {name}: no reachable owner for {held} of {all}"))
    }

    /// Returns one line with the present distribution.
    pub(super) fn summary(&self) -> String {
        let ShardGroupArg { name, shards } = &self.group;
        let all = counted(*shards as usize, "shard");
        let peers = counted(self.held.len(), "peer");
        match (shards.saturating_sub(self.total()), self.range()) {
            (0, (least, most)) if least == most => {
                format!("shard group {name}: {all} on {peers}, {most} each")
            }
            (0, (least, most)) => format!("shard group {name}: {all} on {peers}, {least} to {most} each"),
            (unowned, _) => format!("shard group {name}: no owner for {unowned} of {all}"),
        }
    }
}

/// Returns how many shards the peers have gained from `before` to `after`, and a list of those peers.
fn gains(before: &BTreeMap<String, u32>, after: &BTreeMap<String, u32>) -> (u32, String) {
    let gains = after
        .iter()
        .map(|(node, held)| (node.as_str(), held.saturating_sub(before.get(node).copied().unwrap_or(0))));
    let (nodes, counts): (Vec<&str>, Vec<u32>) = gains.filter(|(_, gain)| *gain > 0).unzip();
    (
        counts.iter().sum(),
        if nodes.len() > NAMED_MAX { counted(nodes.len(), "peer") } else { nodes.join(", ") },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(group: &mut ShardGroup, node: &str, text: &str) -> String {
        let line = format!("2026-01-01T00:00:00.004500Z peer 127.0.0.1:1 {text}");
        group.handle_event(node, &LogEvent::parse(&line).unwrap());
        group.poll_move().unwrap_or_default()
    }

    #[test]
    fn move_is_reported_when_every_shard_has_an_owner() {
        let group = &mut ShardGroup::new("jobs:5".parse().unwrap());
        assert_eq!(log(group, "p1", "SHARDS_GRANTED group=other shards=5"), "");
        assert_eq!(
            log(group, "p1", "SHARDS_GRANTED group=jobs shards=5"),
            "shard group jobs: 5 shards granted to p1"
        );
        assert!(group.is_balanced(1) && !group.is_balanced(2));
        // The receiver's log may be read first.
        assert_eq!(log(group, "p2", "SHARDS_GRANTED group=jobs shards=2"), "");
        assert_eq!(
            log(group, "p1", "SHARDS_RELEASING group=jobs shards=2"),
            "shard group jobs: 2 shards moved from p1 to p2"
        );
        assert_eq!(group.summary(), "shard group jobs: 5 shards on 2 peers, 2 to 3 each");
        assert_eq!(
            group.summary_without_quorum(),
            "shard group jobs: owners are unconfirmed without a quorum"
        );
        assert_eq!(group.summary_with_unreachable(&["p3"]), None);
        assert_eq!(
            group.summary_with_unreachable(&["p2", "p3"]).unwrap(),
            "shard group jobs: no reachable owner for 2 of 5 shards"
        );
        group.handle_fault(Timestamp::from_micros(0), "p1", "kill");
        group.handle_gone("p1");
        assert_eq!(group.summary(), "shard group jobs: no owner for 3 of 5 shards");
        assert_eq!(
            log(group, "p2", "SHARDS_GRANTED group=jobs shards=3"),
            "shard group jobs: 3 shards moved from p1 to p2, 4.500 ms after the kill"
        );
    }
}
