//! Writes lines in order to a file, a pipe or a terminal without blocking the caller.
//!
//! Each sink has its own thread and a bounded buffer. The thread batches lines for a few milliseconds, so the events of
//! one death take one write. If the destination blocks, as with a full pipe, a paused terminal or a full disk, the
//! buffer fills and lines are dropped. The sink then logs a warning, and later writes the count to the destination. A
//! closed pipe ends the sink.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::Instant;
use crate::health::warnings::{OUTPUT_BLOCKED, Warning};
use crate::net::platform::{Alarm, is_at, open_log, rotate_if_full};

/// The capacity of a sink's buffer, in bytes.
const BUFFER_BYTES_MAX: usize = 8 << 20;

/// The buffer size at which the sink writes without waiting for more lines.
const WRITE_AT_BYTES: usize = 64 << 10;

/// How long a line waits to be batched with others.
const GATHER: Duration = Duration::from_millis(5);

/// The interval at which an idle sink retries writing its count of dropped lines.
const REPORT_LOST_EVERY: Duration = Duration::from_secs(1);

/// The duration after which a write counts as hung.
const HANGS_AFTER: Duration = Duration::from_secs(1);

/// The reason reported for a sink that is blocked without a write error.
const STALLED: &str = "the reader or the disk is stalled";

/// How long `close` waits for the remaining lines to reach a pipe or a terminal.
const CLOSE_TIME_MAX: Duration = Duration::from_millis(500);

/// How long `close` waits for a file, whose last line records a graceful stop. It is half of a container's default stop
/// timeout.
const CLOSE_FILE_TIME_MAX: Duration = Duration::from_secs(5);

/// The destination of a sink.
struct LineFile {
    file: File,
    /// Whether the file ends with a partial line, for example because the disk was full.
    is_torn: bool,
}

impl LineFile {
    /// Writes `lines`. An error includes the number of lines that were not written completely.
    fn write(&mut self, lines: &[u8]) -> Result<(), (u64, io::Error)> {
        let count = |left: &[u8]| left.iter().filter(|byte| **byte == b'\n').count() as u64;
        if self.is_torn {
            self.file.write_all(b"\n").map_err(|error| (count(lines), error))?;
            self.is_torn = false;
        }
        let mut left = lines;
        while !left.is_empty() {
            match self.file.write(left) {
                Ok(written @ 1..) => left = &left[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                failed => {
                    let written = &lines[..lines.len() - left.len()];
                    self.is_torn = written.last().is_some_and(|last| *last != b'\n');
                    return Err((count(left), failed.err().unwrap_or(io::ErrorKind::WriteZero.into())));
                }
            }
        }
        Ok(())
    }
}

/// Whether a sink logs its own problems as diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Problems {
    Logged,
    /// The sink logs nothing, because it is the one that writes the diagnostics.
    #[cfg_attr(not(feature = "cli"), allow(dead_code))]
    Silent,
}

/// A buffer of lines that a dedicated thread writes to one destination.
#[derive(Debug)]
pub(super) struct LineSink {
    name: String,
    /// The path at which the sink opens a new file when its own was moved or deleted, as by logrotate.
    path: Option<PathBuf>,
    /// Whether `path` is a regular file, and not a FIFO or a device.
    is_on_disk: bool,
    state: Mutex<SinkState>,
    /// The writer thread's timer. Set it only while `state` is locked, so that a later time cannot replace an earlier
    /// one.
    wake: Alarm,
    done: Condvar,
    problems: Problems,
}

#[derive(Debug, Default)]
struct SinkState {
    buffer: Vec<u8>,
    lost: u64,
    /// The reason for dropping lines. It is cleared when a write succeeds again.
    blocked: Option<String>,
    is_writing: bool,
    /// When `blockage` first observed the current write.
    seen: Option<Instant>,
    closed: bool,
    finished: bool,
}

impl SinkState {
    /// Returns the delay until the next write, or `None` if there is nothing to write.
    fn due_in(&self) -> Option<Duration> {
        match self.buffer.len() {
            _ if self.closed => Some(Duration::ZERO),
            // Retry writing the count of dropped lines, even if no new line arrives.
            0 => (self.lost > 0).then_some(REPORT_LOST_EVERY),
            WRITE_AT_BYTES.. => Some(Duration::ZERO),
            _ => Some(GATHER),
        }
    }
}

impl LineSink {
    /// Starts a sink that writes to `file`, and reopens it at `path` after log rotation.
    ///
    /// `lost_line` formats the count of dropped lines.
    pub(super) fn start(
        name: String,
        file: File,
        path: Option<PathBuf>,
        problems: Problems,
        lost_line: impl Fn(u64) -> String + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        let wake = Alarm::new()?;
        let done = Condvar::new();
        let is_on_disk = path.is_some() && file.metadata().is_ok_and(|metadata| metadata.is_file());
        let sink = Arc::new(LineSink {
            name,
            // An application may change its working directory.
            path: path.map(std::path::absolute).transpose()?,
            is_on_disk,
            state: Mutex::new(SinkState::default()),
            wake,
            done,
            problems,
        });
        let writer = Arc::clone(&sink);
        std::thread::Builder::new().name("sink".to_owned()).spawn(move || writer.run(file, lost_line))?;
        Ok(sink)
    }

    /// Locks the state. Poisoning is ignored, because appending and taking always leave the state consistent.
    fn lock(&self) -> MutexGuard<'_, SinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues `text` for writing, or drops it if the buffer is full.
    pub(super) fn push(&self, text: &[u8]) {
        let mut state = self.lock();
        if state.finished {
            return;
        }
        if state.buffer.len() + text.len() > BUFFER_BYTES_MAX {
            state.lost += 1;
            let is_first = state.blocked.replace(STALLED.to_owned()).is_none();
            drop(state);
            if is_first && self.problems == Problems::Logged {
                tracing::warn!("{}: the write buffer is full; dropping log lines", self.name);
            }
            return;
        }
        let before = state.due_in();
        state.buffer.extend_from_slice(text);
        if let Some(sooner) = state.due_in().filter(|time| Some(*time) != before) {
            self.wake.set(sooner);
        }
    }

    /// Returns the subject of this sink's health warning, with a reason if it drops lines or a write hangs.
    ///
    /// The reason omits the number of dropped lines, because each new number would log the warning again.
    pub(super) fn blockage(&self, now: Instant) -> (Warning, Option<String>) {
        let mut state = self.lock();
        if state.is_writing {
            state.seen.get_or_insert(now);
        }
        let hangs = state.seen.is_some_and(|since| now.since(since) >= HANGS_AFTER);
        let reason = state.blocked.clone().or(hangs.then(|| STALLED.to_owned()));
        (OUTPUT_BLOCKED.about(&self.name), reason.filter(|_| !state.finished))
    }

    fn run(&self, file: File, lost_line: impl Fn(u64) -> String) {
        let mut target = LineFile { file, is_torn: false };
        let mut has_warned = false;
        while let Some((buffer, lost)) = self.next() {
            if let Some(path) = self.path.as_ref().filter(|path| !is_at(&target.file, path).unwrap_or(false))
            {
                match open_log(path) {
                    Ok(new_file) => (target.file, has_warned) = (new_file, false),
                    // Keep writing to the rotated file.
                    Err(_) if std::mem::replace(&mut has_warned, true) => {}
                    Err(error) => tracing::warn!("{}: cannot reopen the log file: {error}", self.name),
                }
            }
            if let Some(Err(error)) = self.path.as_ref().map(|path| rotate_if_full(&target.file, path)) {
                tracing::warn!("{}: cannot keep the older lines of the full log file: {error}", self.name);
            }
            let mut result = target.write(&buffer).map_err(|(more, error)| (lost + more, error));
            if lost > 0 && result.is_ok() {
                result = target.write(lost_line(lost).as_bytes()).map_err(|(_, error)| (lost, error));
            }
            match result {
                Ok(()) => self.record_success(),
                // A closed pipe ends the sink. Any other error drops only this batch.
                Err((_, error)) if error.kind() == io::ErrorKind::BrokenPipe => break,
                Err((lost, error)) => self.record_loss(lost, &error),
            }
        }
        self.lock().finished = true;
        self.done.notify_all();
    }

    /// Waits for the next batch, and returns it with the number of dropped lines. Returns `None` after the last batch.
    fn next(&self) -> Option<(Vec<u8>, u64)> {
        let mut state = self.lock();
        state.is_writing = false;
        state.seen = None;
        loop {
            if let Some(time) = state.due_in() {
                self.wake.set(time);
            }
            drop(state);
            self.wake.wait();
            state = self.lock();
            // If nothing is due, the alarm was for lines that the previous batch included.
            if state.due_in().is_some() {
                break;
            }
        }
        if state.buffer.is_empty() && state.closed {
            return None;
        }
        state.is_writing = true;
        Some((std::mem::take(&mut state.buffer), std::mem::take(&mut state.lost)))
    }

    /// Records a successful write. The sink is no longer blocked, unless it dropped more lines meanwhile.
    fn record_success(&self) {
        let mut state = self.lock();
        if state.lost == 0 {
            state.blocked = None;
        }
    }

    /// Records that a write error, such as a full disk, dropped `lost` lines.
    fn record_loss(&self, lost: u64, error: &io::Error) {
        let mut state = self.lock();
        state.lost += lost;
        let is_first = state.blocked.replace(error.to_string()).is_none();
        drop(state);
        if is_first && self.problems == Problems::Logged {
            tracing::warn!("{}: {error}; dropped {lost} log lines", self.name);
        }
    }

    /// Makes the thread write the remaining lines and exit, without waiting for it.
    pub(super) fn end(&self) {
        let mut state = self.lock();
        state.closed = true;
        self.wake.set(Duration::ZERO);
    }

    /// Ends the sink and waits for the remaining lines. A file gets more time, because a busy disk eventually finishes
    /// but an unread pipe does not.
    pub(super) fn close(&self) {
        let limit = if self.is_on_disk { CLOSE_FILE_TIME_MAX } else { CLOSE_TIME_MAX };
        self.end();
        let waited = self.done.wait_timeout_while(self.lock(), limit, |state| !state.finished);
        drop(waited);
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    fn start(file: impl Into<OwnedFd>) -> Arc<LineSink> {
        let file = File::from(file.into());
        LineSink::start("a pipe".to_owned(), file, None, Problems::Silent, |lost| {
            format!("LOST lines={lost}\n")
        })
        .unwrap()
    }

    fn pipe() -> (io::PipeReader, Arc<LineSink>) {
        let (reader, writer) = io::pipe().unwrap();
        (reader, start(writer))
    }

    /// A blocked destination must neither block the node nor drop lines silently.
    #[test]
    fn stalled_reader_drops_and_counts_lines() {
        let (mut reader, sink) = pipe();
        let line = format!("{}\n", "x".repeat(1023));
        // This exceeds the pipe's capacity. Once one byte has arrived, the thread is blocked in this write.
        sink.push(format!("{}\n", "-".repeat(2 << 20)).as_bytes());
        io::Read::read_exact(&mut reader, &mut [0]).unwrap();
        let lines = 2 * BUFFER_BYTES_MAX / line.len();
        (0..lines).for_each(|_| sink.push(line.as_bytes()));
        assert!(sink.lock().lost > 0, "a full buffer and pipe must drop lines");
        let (warning, reason) = sink.blockage(Instant::START);
        assert_eq!((warning.key(), reason.is_some()), ("cannot write to a pipe", true), "{reason:?}");
        let reading = std::thread::spawn(move || {
            let mut text = String::new();
            io::Read::read_to_string(&mut reader, &mut text).unwrap();
            text
        });
        sink.push(b"the last\n");
        sink.close();
        let text = reading.join().unwrap();
        let kept = text.lines().filter(|line| line.starts_with('x')).count();
        let lost = text.lines().find_map(|line| line.split("LOST lines=").nth(1)).unwrap();
        assert_eq!(sink.blockage(Instant::START).1, None, "a successful write clears the warning");
        assert!(kept + lost.parse::<usize>().unwrap() >= lines, "{kept} kept, {lost} lost of {lines}");
    }

    /// Without the line feed, the next line, often the count of dropped lines, would be appended to the partial one.
    #[test]
    fn partial_line_is_terminated_and_counted() {
        // A full non-blocking socket accepts a partial write and then fails, like a full disk.
        let (mut reader, writer) = UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        let sink = start(writer);
        let line = format!("{}\n", "x".repeat(1_008));
        let lines = 4_000;
        (0..lines).for_each(|_| sink.push(line.as_bytes()));
        let wait_until = |is: fn(&SinkState) -> bool| {
            (0..10_000).any(|_| {
                crate::base::clock::sleep_thread(Duration::from_millis(1));
                is(&sink.lock())
            })
        };
        assert!(wait_until(|state| state.lost > 0), "an unread socket must drop lines");
        let reading = std::thread::spawn(move || {
            let mut text = String::new();
            io::Read::read_to_string(&mut reader, &mut text).unwrap();
            text
        });
        assert!(wait_until(|state| state.blocked.is_none()), "the sink must recover once it is read");
        sink.close();
        let text = reading.join().unwrap();
        let (whole, others): (Vec<&str>, Vec<&str>) =
            text.lines().partition(|found| *found == line.trim_end());
        let (halves, counts): (Vec<&str>, Vec<&str>) =
            others.into_iter().partition(|found| found.trim_start_matches('x').is_empty());
        let lost =
            counts.iter().map(|counts| counts.strip_prefix("LOST lines=").unwrap().parse::<usize>().unwrap());
        assert_eq!(whole.len() + lost.sum::<usize>(), lines);
        assert!(!halves.is_empty(), "no line was half written");
    }

    /// The warning comes long before the buffer is full.
    #[test]
    fn hung_write_raises_and_clears_warning() {
        let (mut reader, sink) = pipe();
        // The simulated time runs 1,000 times faster than real time.
        let mut now = Instant::START;
        let mut wait_until = |is_expected: fn(&Option<String>) -> bool| {
            (0..10_000).any(|_| {
                crate::base::clock::sleep_thread(Duration::from_millis(1));
                now = now + HANGS_AFTER;
                is_expected(&sink.blockage(now).1)
            })
        };
        sink.push(&vec![b'x'; 256 << 10]);
        assert_eq!(sink.blockage(Instant::START).1, None, "a new write does not count as hung");
        assert!(wait_until(Option::is_some), "the write must hang on a full pipe");
        let reading =
            std::thread::spawn(move || io::Read::read_to_end(&mut reader, &mut Vec::new()).unwrap());
        assert!(wait_until(Option::is_none), "reading must clear the warning");
        sink.close();
        drop(sink);
        assert_eq!(reading.join().unwrap(), 256 << 10);
    }

    #[test]
    fn closed_pipe_ends_sink_quietly() {
        let (reader, sink) = pipe();
        drop(reader);
        sink.push(b"into the void\n");
        sink.close();
        let ending =
            sink.done.wait_timeout_while(sink.lock(), Duration::from_secs(30), |state| !state.finished);
        assert!(ending.unwrap().0.finished, "the sink's thread must end");
        sink.push(b"and again\n");
        sink.close();
    }
}
