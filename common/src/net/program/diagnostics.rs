//! Writes warnings and errors to stderr.
//!
//! A separate thread writes them, so a closed or unread stderr cannot stop or block the node. If stderr is full, lines
//! are dropped, and their count is written later. If it is closed, nothing more is written.
//!
//! With `--log-format json`, every line is a JSON object with the keys `time`, `level` and `message`.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tracing::Level;

use super::sink::LineSink;
use crate::Instant;
use crate::base::clock::wall;
use crate::base::log_event::escape_controls_in_lines;
use crate::health::warnings::Warning;

/// The sink for stderr, which is set at process startup.
static STDERR: OnceLock<Arc<LineSink>> = OnceLock::new();

/// Whether lines are written as JSON.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Returns whether this process writes JSON to stderr.
pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Writes all later lines as JSON, including the message of a panic.
#[cfg(feature = "cli")]
pub(super) fn use_json() {
    use std::backtrace::{Backtrace, BacktraceStatus};

    IS_JSON.store(true, Ordering::Relaxed);
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        let message = match backtrace.status() {
            BacktraceStatus::Captured => format!("{panic}\n{backtrace}"),
            _ => panic.to_string(),
        };
        // Bypass the sink, because the process may end before its thread writes.
        let _ = io::stderr().write_all(format_line(Level::ERROR, None, &message).as_bytes());
    }));
}

/// Formats one line in the process's format. As text, the line is only the message.
pub(super) fn format_line(level: Level, target: Option<&str>, message: &str) -> String {
    if !is_json() {
        return escape_controls_in_lines(message) + "\n";
    }
    let mut line =
        serde_json::json!({ "time": wall().to_string(), "level": level.as_str(), "message": message });
    if let Some(target) = target {
        line["target"] = target.into();
    }
    escape_controls_in_lines(&line.to_string()) + "\n"
}

/// Starts the thread that writes to stderr.
#[cfg(feature = "cli")]
pub(super) fn open() -> io::Result<()> {
    let lost_line = |lost| format_line(Level::WARN, None, &format!("{lost} lines were dropped here"));
    let sink = LineSink::start(
        "stderr".to_owned(),
        crate::net::platform::stderr_without_buffer()?,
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
        let line = crate::base::log_event::escape_controls(text.trim_end_matches('\n'));
        sink.push(format!("{line}\n").as_bytes());
    }
}

/// Writes a line for the user to stderr, such as a reply to a console command.
pub fn print_line(line: &str) {
    print(&format_line(Level::INFO, None, line));
}

/// Writes the error that ends the program.
#[cfg(feature = "cli")]
pub(super) fn print_error(line: &str) {
    print(&format_line(Level::ERROR, None, line));
}

/// Writes a line of a hook's output. In JSON its `target` is `hook`.
pub fn print_hook_line(line: &str) {
    print(&format_line(Level::INFO, Some("hook"), line));
}

fn print(line: &str) {
    match STDERR.get() {
        Some(sink) => sink.push(line.as_bytes()),
        // Ignore errors, because there is nowhere left to report them.
        None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Returns the subject of the health warning for stderr, with a reason if stderr is blocked.
pub(super) fn blockage(now: Instant) -> Option<(Warning, Option<String>)> {
    STDERR.get().map(|sink| sink.blockage(now))
}

/// Flushes the remaining lines before the process exits, with a short timeout.
#[cfg(feature = "cli")]
pub(super) fn close() {
    if let Some(sink) = STDERR.get() {
        sink.close();
    }
}
