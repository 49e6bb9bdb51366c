//! The node table of `coterie up`.

use coterie_common::health::wording::describe_unreachable;
use coterie_common::{Role, majority};

use super::election::Election;
use super::shard_group::ShardGroup;
use super::status::{NodeState, StatusBoard};
use crate::screen::{Dashboard, Tone};
use coterie_local_cluster::Cluster;

/// Builds the table. With loopback addresses it fits in 80 columns, so a group's shards replace the messages.
pub(super) fn table(
    cluster: &mut Cluster,
    board: &StatusBoard,
    election: Option<&Election>,
    group: Option<&ShardGroup>,
) -> Dashboard {
    let columns = format!(
        "{:<4} {:<4} {:<15} {:>7} {:<17} {:>5} {:<6} {:>6} {:>8}",
        "node",
        "role",
        "address",
        "pid",
        "state",
        "epoch",
        "leader",
        "links",
        if group.is_some() { "shards" } else { "messages" }
    );
    let seeds = cluster.indexes_of(Role::Seed);
    let is_running = |seed: &&usize| cluster.is_alive(**seed) && board.get(**seed).state != NodeState::Paused;
    let up = seeds.iter().filter(is_running).count();
    let has_quorum = up >= majority(seeds.len());
    let alarm = (!has_quorum)
        .then(|| format!("NO QUORUM: {up} of {} seeds are running; membership cannot change", seeds.len()));
    let mut head = vec![summary_line(cluster, board, has_quorum)];
    if has_quorum {
        let marked = (0..cluster.nodes.len()).filter(|index| board.is_unreachable(*index));
        let unreachable: Vec<&str> = marked.map(|index| cluster.nodes[index].name.as_str()).collect();
        head.extend(describe_unreachable(&unreachable));
        head.extend(
            election.map(|it| it.summary_with_unreachable(&unreachable).unwrap_or_else(|| it.summary())),
        );
        head.extend(
            group.map(|it| it.summary_with_unreachable(&unreachable).unwrap_or_else(|| it.summary())),
        );
    } else {
        head.extend(election.map(Election::summary_without_quorum));
        head.extend(group.map(ShardGroup::summary_without_quorum));
    }
    head.push(columns);
    let mut rows = Vec::new();
    for index in 0..cluster.nodes.len() {
        let alive = cluster.is_alive(index);
        let node = &cluster.nodes[index];
        let status = board.get(index);
        let pid = node.record.pid.filter(|_| alive).map_or("-".to_owned(), |pid| pid.to_string());
        let leader = cluster.find(&status.leader).filter(|_| alive && has_quorum);
        let leader = leader.map_or("-", |leader| &cluster.nodes[leader].name);
        let count = group.map_or(status.messages, |group| group.held_by(&node.name) as usize);
        let (leader, degree, count) = match node.record.role.as_str() {
            "seed" => (leader, "-".to_owned(), "-".to_owned()),
            _ => ("-", status.degree.to_string(), count.to_string()),
        };
        let state = if alive || status.state == NodeState::Killed { status.state } else { NodeState::Exited };
        let removed = if status.is_removed && status.state != NodeState::Up { ", removed" } else { "" };
        let is_elected = election.and_then(Election::leader) == Some(&node.name);
        let is_leading = has_quorum && is_elected && !board.is_unreachable(index);
        let leads = if is_leading { ", leads" } else { "" };
        let tone = match state {
            NodeState::Killed | NodeState::Exited => Tone::Bad,
            NodeState::Paused => Tone::Warning,
            _ if is_leading => Tone::Good,
            _ => Tone::Plain,
        };
        let state = format!("{}{}", state.as_str(), if removed.is_empty() { leads } else { removed });
        let row = format!(
            "{:<4} {:<4} {:<15} {pid:>7} {state:<17} {:>5} {leader:<6} {degree:>6} {count:>8}",
            node.name,
            node.record.role,
            node.record.address.to_string(),
            status.epoch
        );
        rows.push((tone, row));
    }
    Dashboard { alarm, head, rows }
}

/// Returns the summary line: how many running nodes have the newest epoch, and the leader if there is a quorum.
fn summary_line(cluster: &mut Cluster, board: &StatusBoard, has_quorum: bool) -> String {
    let running: Vec<usize> = (0..cluster.nodes.len()).filter(|index| cluster.is_alive(*index)).collect();
    let epochs = running.iter().map(|index| board.get(*index).epoch);
    let newest = epochs.clone().max().unwrap_or(0);
    let agreed = epochs.filter(|epoch| *epoch == newest).count();
    let leader = board.leader().filter(|_| has_quorum).and_then(|leader| cluster.find(&leader));
    let leader_text =
        leader.map_or("no leader".to_owned(), |leader| format!("leader {}", cluster.nodes[leader].name));
    format!("{agreed} of {} nodes at epoch {newest}; {leader_text}", running.len())
}
