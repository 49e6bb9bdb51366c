//! Writes warnings and errors to stderr.
//!
//! A separate thread writes them, so a closed or unread stderr cannot stop or block the node. If stderr is full, lines
//! are dropped, and their count is written later. If it is closed, nothing more is written.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};

use super::sink::LineSink;
use crate::Instant;
use crate::log_event::escape_controls_in_lines;

/// The sink for stderr, which is set at process startup.
static STDERR: OnceLock<Arc<LineSink>> = OnceLock::new();

/// Starts the thread that writes to stderr.
#[cfg(feature = "cli")]
pub(super) fn open() -> io::Result<()> {
    let lost_line = |lost| format!("{lost} lines were dropped here\n");
    let sink = LineSink::start(
        "stderr".to_owned(),
        super::platform::stderr_without_buffer()?,
        None,
        super::sink::Problems::Silent,
        lost_line,
    )?;
    let _ = STDERR.set(sink);
    Ok(())
}

/// Queues one event from `tracing`. It stays one line, even if it quotes text from another node.
#[cfg(feature = "cli")]
pub(super) fn write(text: &[u8]) {
    if let Some(sink) = STDERR.get() {
        let text = String::from_utf8_lossy(text);
        let line = crate::log_event::escape_controls(text.trim_end_matches('\n'));
        sink.push(format!("{line}\n").as_bytes());
    }
}

/// Writes a line for the user to stderr, such as a reply to a console command.
pub fn print_line(line: &str) {
    let line = escape_controls_in_lines(line) + "\n";
    match STDERR.get() {
        Some(sink) => sink.push(line.as_bytes()),
        // Ignore errors, because there is nowhere left to report them.
        None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Returns the subject of the health warning for stderr, with a reason if stderr is blocked.
pub(super) fn blockage(now: Instant) -> Option<(String, Option<String>)> {
    STDERR.get().map(|sink| sink.blockage(now))
}

/// Flushes the remaining lines before the process exits, with a short timeout.
#[cfg(feature = "cli")]
pub(super) fn close() {
    if let Some(sink) = STDERR.get() {
        sink.close();
    }
}
