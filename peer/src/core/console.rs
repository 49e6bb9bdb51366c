//! Interprets console input.
//!
//! A line that starts with a slash is a command. Any other line is a broadcast if the configuration allows that,
//! so messages need no quoting. `routes` performs the resulting action.

use bytes::Bytes;
use coterie_common::format_tags;

use crate::core::Peer;

const HELP: &str =
    "type a line to broadcast it, or use /members, /neighbours, /counters or /help; exit closes the console";

const HELP_WITHOUT_BROADCASTS: &str =
    "use /members, /neighbours, /counters or /help; exit closes the console";

/// The reply omits the line, because stderr is often kept as a log.
const NOT_BROADCAST: &str =
    "ignored a line of stdin; to broadcast in a secure cluster, pass --broadcast-stdin or use `coterie send`";

/// The action that a console line requests.
#[derive(Debug)]
pub(crate) enum ConsoleAction {
    /// Print these lines, which may be none.
    Print(Vec<String>),
    /// Broadcast this content.
    Broadcast(Bytes),
}

/// Returns the action for a console line. Strips only the line ending, so a message keeps its surrounding spaces.
pub(crate) fn interpret(peer: &Peer, line: &str) -> ConsoleAction {
    let may_broadcast = peer.cx.config.broadcasts_console;
    let help = if may_broadcast { HELP } else { HELP_WITHOUT_BROADCASTS };
    match line.trim_end_matches(['\r', '\n']) {
        "" => ConsoleAction::Print(Vec::new()),
        "/help" => ConsoleAction::Print(vec![help.to_owned()]),
        "/members" => ConsoleAction::Print(members(peer)),
        "/neighbours" => ConsoleAction::Print(neighbours(peer)),
        "/counters" => ConsoleAction::Print(
            peer.counters().iter().map(|(name, count)| format!("{name} {count}")).collect(),
        ),
        // A mistyped command must not be broadcast.
        unknown if unknown.starts_with('/') => {
            ConsoleAction::Print(vec![format!("unknown command {unknown:?}; {help}")])
        }
        text if may_broadcast => ConsoleAction::Broadcast(Bytes::copy_from_slice(text.as_bytes())),
        _ => ConsoleAction::Print(vec![NOT_BROADCAST.to_owned()]),
    }
}

/// Formats this peer's view, which may lag behind the Raft log.
fn members(peer: &Peer) -> Vec<String> {
    let view = peer.view();
    let mut lines = vec![format!("epoch {}, {} members", view.epoch, view.len())];
    for member in view.members() {
        let tags = format_tags(&member.tags);
        lines.push(format!("{} incarnation {}{tags}", member.id.address, member.id.incarnation));
    }
    lines
}

/// Formats the open links. Other peers dial too, so there may be more links than this peer wants.
fn neighbours(peer: &Peer) -> Vec<String> {
    let mut lines = vec![format!("{} links, {} wanted", peer.neighbours().len(), peer.links_wanted())];
    lines.extend(peer.neighbours().map(|id| id.address.to_string()));
    lines
}
