//! The phrases that several commands share.

/// The state of a leader or an owner while no quorum is known. Its work may have stopped or may continue, because seeds
/// that are only cut off from each other still renew leases.
pub(crate) const UNCONFIRMED: &str = "unconfirmed without a quorum";

/// The maximum number of unreachable members that a line names.
const NAMED_MEMBERS_MAX: usize = 3;

/// Returns `count` with `noun` in the singular or the plural.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first `max` of `items`, and counts the rest.
pub(crate) fn listed(items: &[impl ToString], max: usize) -> String {
    let named = items.iter().take(max).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(max) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Returns a line about the unreachable `members`, or `None` if there are none.
pub(crate) fn describe_unreachable(members: &[impl ToString]) -> Option<String> {
    let named = listed(members, NAMED_MEMBERS_MAX);
    match members.len() {
        0 => None,
        1 => {
            Some(format!("member {named} is unreachable; its removal waits for its lease or pause tolerance"))
        }
        _ => Some(format!(
            "members {named} are unreachable; their removal waits for their leases or pause tolerances"
        )),
    }
}

/// Returns `word` after a space if `applies` is set, and otherwise an empty string.
pub(crate) fn mark(applies: bool, word: &str) -> String {
    if applies { format!(" {word}") } else { String::new() }
}
