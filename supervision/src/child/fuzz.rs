//! The entry point through which `testing/fuzz` reaches the supervisor's parser. It is not a stable API.

use super::supervisor::parse_order;
use super::witness::Testimony;

/// Parses `line` as an order to the supervisor, and sends no signal. Panics if the order names no single process group.
pub fn supervisor_order(line: &str) {
    let _ = Testimony::parse(line);
    if let Some((group, _)) = parse_order(line) {
        assert!(group.as_raw_nonzero().get() > 1, "{line:?} would kill unrelated processes");
    }
}
