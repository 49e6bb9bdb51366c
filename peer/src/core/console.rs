//! Lines that a person types: words to be said, or questions that the peer answers by itself.
//!
//! A line is words unless it begins with a slash: who types a message should not have to quote it. Reading decides
//! what a line asks for; the routes do it.

use bytes::Bytes;
use coterie_common::tags_in_words;

use crate::core::Peer;

const HELP: &str =
    "type a line to broadcast it, or use /members, /neighbours, /counters or /help; exit closes the console";

/// What a typed line asks for.
#[derive(Debug)]
pub(crate) enum Typed {
    /// Lines to be printed, which may be none.
    Show(Vec<String>),
    /// Words for everybody.
    Say(Bytes),
}

/// Reads a line; looks at the peer and changes nothing. Only the end of the line is cut off: blanks before and after
/// the words are part of them.
pub(crate) fn read(peer: &Peer, line: &str) -> Typed {
    match line.trim_end_matches(['\r', '\n']) {
        "" => Typed::Show(Vec::new()),
        "/help" => Typed::Show(vec![HELP.to_owned()]),
        "/members" => Typed::Show(members(peer)),
        "/neighbours" => Typed::Show(neighbours(peer)),
        "/counters" => {
            Typed::Show(peer.counters().iter().map(|(name, count)| format!("{name} {count}")).collect())
        }
        // Not said to everybody: a mistyped command is no message.
        unknown if unknown.starts_with('/') => {
            Typed::Show(vec![format!("unknown command {unknown:?}; {HELP}")])
        }
        text => Typed::Say(Bytes::copy_from_slice(text.as_bytes())),
    }
}

/// The view that this peer has, which may be behind the log.
fn members(peer: &Peer) -> Vec<String> {
    let view = peer.view();
    let mut lines = vec![format!("epoch {}, {} members", view.epoch, view.len())];
    for member in view.members() {
        let id = member.id;
        let tags = tags_in_words(&member.tags);
        lines.push(format!("{} incarnation {}{tags}", id.address, id.incarnation));
    }
    lines
}

/// Links that are up, whoever dialled them; more than are wanted is no mistake.
fn neighbours(peer: &Peer) -> Vec<String> {
    let mut lines = vec![format!("{} links, {} wanted", peer.neighbours().len(), peer.links_wanted())];
    lines.extend(peer.neighbours().map(|id| id.address.to_string()));
    lines
}
