//! The entry point through which `testing/fuzz` reaches the supervisor's parsers. It is not a stable API.

use super::launcher::Launcher;
use super::protocol::{Notice, Order};
use super::witness::Testimony;

/// Parses `line` as each message between a wrapper and its supervisor, and sends no signal. Panics if a notice names no
/// single process group.
pub fn supervisor_order(line: &str) {
    let _ = (Testimony::parse(line), Launcher::parse(line), Order::parse(line));
    if let Some(Notice::Started(group)) = Notice::parse(line) {
        assert!(group.as_raw_nonzero().get() > 1, "{line:?} would kill unrelated processes");
    }
}
