//! The node table of `coterie up`.

use coterie_common::{Role, majority};

use super::status::{Board, NodeState};
use crate::screen::Picture;
use coterie_local_cluster::Cluster;

/// Builds the table. With loopback addresses it fits in 80 columns.
pub(super) fn table(cluster: &mut Cluster, board: &Board) -> Picture {
    let columns = format!(
        "{:<4} {:<4} {:<15} {:>7} {:<17} {:>5} {:<6} {:>6} {:>8}",
        "node", "role", "address", "pid", "state", "epoch", "leader", "links", "messages"
    );
    let seeds = cluster.of(Role::Seed);
    let runs = |seed: &&usize| cluster.is_alive(**seed) && board.get(**seed).state != NodeState::Paused;
    let up = seeds.iter().filter(runs).count();
    let decides = up >= majority(seeds.len());
    let alarm = (!decides)
        .then(|| format!("NO QUORUM: {up} of {} seeds are running; membership cannot change", seeds.len()));
    let head = vec![agreement(cluster, board, decides), columns];
    let mut rows = Vec::new();
    for index in 0..cluster.nodes.len() {
        let alive = cluster.is_alive(index);
        let node = &cluster.nodes[index];
        let status = board.get(index);
        let pid = node.record.pid.filter(|_| alive).map_or("-".to_owned(), |pid| pid.to_string());
        let leader = cluster.find(&status.leader).filter(|_| alive && decides);
        let leader = leader.map_or("-", |leader| &cluster.nodes[leader].name);
        let (leader, degree, messages) = match node.record.role.as_str() {
            "seed" => (leader, "-".to_owned(), "-".to_owned()),
            _ => ("-", status.degree.to_string(), status.messages.to_string()),
        };
        let state = if alive { status.state.word() } else { ended(status.state) };
        let out = if status.is_out && status.state != NodeState::Up { ", removed" } else { "" };
        let state = format!("{state}{out}");
        rows.push(format!(
            "{:<4} {:<4} {:<15} {pid:>7} {state:<17} {:>5} {leader:<6} {degree:>6} {messages:>8}",
            node.name,
            node.record.role,
            node.record.address.to_string(),
            status.epoch
        ));
    }
    Picture { alarm, head, rows }
}

/// Returns the summary line: how many running nodes have the newest epoch, and the leader if there is a quorum.
fn agreement(cluster: &mut Cluster, board: &Board, decides: bool) -> String {
    let running: Vec<usize> = (0..cluster.nodes.len()).filter(|index| cluster.is_alive(*index)).collect();
    let epochs = running.iter().map(|index| board.get(*index).epoch);
    let newest = epochs.clone().max().unwrap_or(0);
    let agreed = epochs.filter(|epoch| *epoch == newest).count();
    let leader = board.leader().filter(|_| decides).and_then(|leader| cluster.find(&leader));
    let leads =
        leader.map_or("no leader".to_owned(), |leader| format!("leader {}", cluster.nodes[leader].name));
    format!("{agreed} of {} nodes at epoch {newest}; {leads}", running.len())
}

fn ended(state: NodeState) -> &'static str {
    match state {
        NodeState::Killed => "killed",
        _ => "exited",
    }
}
