//! The phrases that the commands, the history and the list of problems share.

use std::time::Duration;

/// The state of a leader or an owner while no quorum is known. Its work may have stopped or may continue, because seeds
/// that are only cut off from each other still renew leases.
pub const UNCONFIRMED: &str = "unconfirmed without a quorum";

/// The maximum number of unreachable members that a line names.
const NAMED_MEMBERS_MAX: usize = 3;

/// Returns `count` with `noun` in the singular or the plural.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first `max` of `items`, and counts the rest.
pub fn listed(items: &[impl ToString], max: usize) -> String {
    listed_of(items, items.len(), max)
}

/// Like [`listed`], for the `first` few of `count` items.
pub fn listed_of(first: &[impl ToString], count: usize, max: usize) -> String {
    let named = first.iter().take(max).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match count.saturating_sub(max.min(first.len())) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Returns a line about the unreachable `members`, or `None` if there are none.
pub fn describe_unreachable(members: &[impl ToString]) -> Option<String> {
    let delay = match members.len() {
        0 => return None,
        1 => "its removal waits for its lease or pause tolerance",
        _ => "their removal waits for their leases or pause tolerances",
    };
    Some(format!("{}; {delay}", name_unreachable(members)))
}

/// States that `members` are unreachable.
pub(super) fn name_unreachable(members: &[impl ToString]) -> String {
    let named = listed(members, NAMED_MEMBERS_MAX);
    if members.len() == 1 {
        format!("member {named} is unreachable")
    } else {
        format!("members {named} are unreachable")
    }
}

/// Returns `word` after a space if `applies` is set, and otherwise an empty string.
pub fn mark(applies: bool, word: &str) -> String {
    if applies { format!(" {word}") } else { String::new() }
}

/// Formats `time` in one unit, such as `17 s` or `3 min`.
pub fn rough_duration(time: Duration) -> String {
    match time.as_millis().saturating_add(500) / 1_000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}
