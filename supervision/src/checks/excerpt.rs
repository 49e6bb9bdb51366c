//! Shortens a service's output for the reason of a failure.

/// The maximum number of characters of a service's output in the reason for a failure.
pub(super) const EXCERPT_CHARACTERS_MAX: usize = 200;

/// Returns the beginning of `output` as one line.
pub(super) fn excerpt(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let characters = text.trim().chars().take(EXCERPT_CHARACTERS_MAX);
    characters.map(|character| if character.is_control() { ' ' } else { character }).collect()
}
