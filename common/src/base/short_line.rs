//! Short texts that a member sends for people to read.

/// Returns the beginning of `text` within `bytes_max`, with spaces in place of control characters.
pub fn short_line(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].replace(char::is_control, " ")
}

pub(crate) fn is_short_line(text: &str, bytes_max: usize) -> bool {
    text.len() <= bytes_max && !text.contains(char::is_control)
}
