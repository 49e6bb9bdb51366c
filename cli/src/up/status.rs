//! The state of each node, derived from its event log.

use coterie_common::Role;

use coterie_local_cluster::{Cluster, LogEvent, NodeRecord};

/// The lifecycle state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeState {
    Starting,
    Up,
    Paused,
    Killed,
    Exited,
}

impl NodeState {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            NodeState::Starting => "starting",
            NodeState::Up => "up",
            NodeState::Paused => "paused",
            NodeState::Killed => "killed",
            NodeState::Exited => "exited",
        }
    }
}

/// The data in one node's table row.
#[derive(Clone, Debug)]
pub(super) struct Status {
    pub(super) role: Role,
    pub(super) state: NodeState,
    pub(super) epoch: u64,
    pub(super) leader: String,
    pub(super) degree: usize,
    pub(super) messages: usize,
    /// Whether the cluster has removed the node since it last joined.
    pub(super) is_removed: bool,
    /// Whether the seeds have marked the node as unreachable since it last joined.
    is_marked: bool,
    address: String,
}

/// The status of every node, indexed like `Cluster::nodes`.
#[derive(Debug)]
pub(super) struct StatusBoard {
    nodes: Vec<Status>,
}

impl StatusBoard {
    pub(super) fn new(cluster: &Cluster) -> Self {
        let fresh = |record: &NodeRecord| Status {
            role: record.role(),
            state: NodeState::Starting,
            epoch: 0,
            leader: String::new(),
            degree: 0,
            messages: 0,
            is_removed: false,
            is_marked: false,
            address: record.address.to_string(),
        };
        StatusBoard { nodes: cluster.nodes.iter().map(|node| fresh(&node.record)).collect() }
    }

    pub(super) fn handle_event(&mut self, index: usize, event: &LogEvent) {
        if let "DEAD_CONFIRMED" | "LEFT" = event.event.as_str() {
            let gone = [event.get("dead"), event.get("peer")];
            // Skip a node that is up, because it may have rejoined before a slow node logged its removal.
            let gone = self.nodes.iter_mut().find(|node| gone.contains(&node.address.as_str()));
            if let Some(node) = gone.filter(|node| node.state != NodeState::Up) {
                node.is_removed = true;
            }
        }
        if let "MEMBER_UNREACHABLE" | "MEMBER_REACHABLE" = event.event.as_str()
            && let Some(node) = self.nodes.iter_mut().find(|node| node.address == event.get("peer"))
        {
            node.is_marked = event.event == "MEMBER_UNREACHABLE";
        }
        let node = &mut self.nodes[index];
        // Events from before the pause may be read after it. They must not clear the paused state.
        let is_paused = node.state == NodeState::Paused;
        if let Some(epoch) = event.number("epoch") {
            node.epoch = node.epoch.max(epoch);
        }
        match event.event.as_str() {
            "LISTENING" => {
                node.state = NodeState::Starting;
                node.degree = 0;
                node.leader = String::new();
            }
            "LEADER" => {
                node.leader = event.get("leader").to_owned();
                node.state = NodeState::Up;
            }
            "JOINED" => {
                node.state = NodeState::Up;
                node.is_removed = false;
                node.is_marked = false;
            }
            "DECLARED_DEAD" => node.state = NodeState::Starting,
            "LINK_UP" => node.degree += 1,
            "LINK_DOWN" => node.degree = node.degree.saturating_sub(1),
            "GOSSIP" | "GOSSIP_SENT" => node.messages += 1,
            "SHUTTING_DOWN" => node.state = NodeState::Exited,
            _ => {}
        }
        if is_paused {
            node.state = NodeState::Paused;
        }
    }

    pub(super) fn mark_killed(&mut self, index: usize) {
        self.nodes[index].state = NodeState::Killed;
        self.nodes[index].degree = 0;
    }

    pub(super) fn mark_paused(&mut self, index: usize) {
        if matches!(self.nodes[index].state, NodeState::Up | NodeState::Starting) {
            self.nodes[index].state = NodeState::Paused;
        }
    }

    pub(super) fn mark_resumed(&mut self, index: usize) {
        if self.nodes[index].state == NodeState::Paused {
            self.nodes[index].state = NodeState::Up;
        }
    }

    pub(super) fn mark_restarted(&mut self, index: usize) {
        // Reset the message count, because the new process receives recent messages again.
        self.nodes[index].state = NodeState::Starting;
        self.nodes[index].degree = 0;
        self.nodes[index].messages = 0;
    }

    pub(super) fn get(&self, index: usize) -> &Status {
        &self.nodes[index]
    }

    pub(super) fn is_member(&self, index: usize) -> bool {
        self.nodes[index].role == Role::Peer && self.is_up(index)
    }

    /// Returns whether the node is unreachable, and its removal waits for its lease or pause tolerance. A node that is
    /// up does not count, because a slow seed may log the mark late.
    pub(super) fn is_unreachable(&self, index: usize) -> bool {
        self.nodes[index].is_marked && !self.nodes[index].is_removed && !self.is_up(index)
    }

    pub(super) fn is_up(&self, index: usize) -> bool {
        self.nodes[index].state == NodeState::Up
    }

    /// Returns the leader according to the first running seed that knows one.
    pub(super) fn leader(&self) -> Option<String> {
        let up = |node: &&Status| {
            node.role == Role::Seed && node.state == NodeState::Up && !node.leader.is_empty()
        };
        self.nodes.iter().find(up).map(|node| node.leader.clone())
    }
}

/// Whether `coterie up` prints this event.
pub(super) fn is_notable(event: &LogEvent) -> bool {
    matches!(
        event.event.as_str(),
        "LEADER"
            | "JOINED"
            | "SUSPICION"
            | "DEAD_REPORT"
            | "DEAD_CONFIRMED"
            | "DEAD_REJECTED"
            | "MEMBER_UNREACHABLE"
            | "MEMBER_REACHABLE"
            | "SUSPICION_DROPPED"
            | "DECLARED_DEAD"
            | "ACTIVE"
            | "INACTIVE"
            | "LEFT"
            | "SHUTTING_DOWN"
            | "SEED_LOST"
            | "QUORUM_LOST"
            | "QUORUM"
            | "CLUSTER_CHANGED"
            | "LEADERSHIP_ENDED"
    )
}

/// Formats an event without its date and role, for a narrow screen.
pub(super) fn format_short(event: &LogEvent) -> String {
    let time = event.time.get(11..23).unwrap_or_default();
    let body = event.line.splitn(4, ' ').nth(3).unwrap_or_default();
    format!("{time} {} {body}", event.node)
}
