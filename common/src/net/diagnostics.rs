//! What is said beside the log: warnings and errors, on stderr.
//!
//! Written by a thread of their own, as the log is: a stderr that is closed, or a pipe that nobody reads, neither ends
//! a node nor stops it. What a full one cannot take is lost, counted, and told when it can be; a closed one is told no
//! more.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};

use super::sink::LineSink;
use crate::Instant;

/// Where they go, once the process is prepared.
static STDERR: OnceLock<Arc<LineSink>> = OnceLock::new();

/// From now on a thread of its own writes them.
#[cfg(feature = "cli")]
pub(super) fn open() -> io::Result<()> {
    let lost_line = |lost| format!("{lost} lines were dropped here\n");
    let sink = LineSink::start(
        "stderr".to_owned(),
        (super::platform::stderr_without_buffer()?, None),
        false,
        lost_line,
    )?;
    let _ = STDERR.set(sink);
    Ok(())
}

/// Writes what was said by way of tracing.
#[cfg(feature = "cli")]
pub(super) fn take(text: &[u8]) {
    if let Some(sink) = STDERR.get() {
        sink.take(text);
    }
}

/// Says a line on stderr, for people: what was typed at a console, say, is answered so.
pub fn say(line: &str) {
    let line = format!("{line}\n");
    match STDERR.get() {
        Some(sink) => sink.take(line.as_bytes()),
        // Nobody may be left to read it; then nothing is to be done about that either.
        None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Whether stderr takes no more lines, and why.
pub(super) fn blockage(now: Instant) -> Option<(String, Option<String>)> {
    STDERR.get().map(|sink| sink.blockage(now))
}

/// The process is about to end: what was said is written, as far as stderr takes it soon.
#[cfg(feature = "cli")]
pub(super) fn close() {
    if let Some(sink) = STDERR.get() {
        sink.close();
    }
}
