//! Lines to a file, a pipe or a terminal, in order, without ever taking the time of whoever writes them.
//!
//! Each sink has a thread of its own and a bounded buffer. A line is in the buffer when it was written and in the sink
//! some milliseconds later: the lines of a death are written with one call. A sink that takes nothing (a full pipe,
//! a paused terminal, a full disk) loses lines once its buffer is full: they are counted, said, and told later in the
//! sink itself. A closed one takes no more.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::platform::Alarm;
use crate::Instant;

/// What one sink may hold back, in bytes.
const BUFFER_BYTES_MAX: usize = 8 << 20;

/// A buffer that has so much is written without waiting for more.
const WRITE_AT_BYTES: usize = 64 << 10;

/// How long a line waits for others to be written with.
const GATHER: Duration = Duration::from_millis(5);

/// How often it is tried to tell in a sink how many lines it has lost, when nothing else is to be written.
const TELL_LOST_EVERY: Duration = Duration::from_secs(1);

/// A write that takes longer than this hangs.
const HANGS_AFTER: Duration = Duration::from_secs(1);

/// Why a sink takes no more, where no write has failed.
const STANDS_STILL: &str = "the reader or the disk is stalled";

/// How long the last lines may take at the end of the process.
const CLOSE_TIME_MAX: Duration = Duration::from_millis(500);

/// The same for a file. Half of what an engine gives a container to stop: the last line tells that it ended in order.
const CLOSE_FILE_TIME_MAX: Duration = Duration::from_secs(5);

/// How often files were to be opened again.
static REOPENED: AtomicU64 = AtomicU64::new(0);

/// Has every sink that is a file open it again before it writes the next line: somebody has moved it away.
/// Windows has no signal for it.
#[cfg(unix)]
pub(super) fn reopen_files() {
    REOPENED.fetch_add(1, Ordering::Relaxed);
}

/// What a sink writes to.
struct LineFile {
    file: File,
    /// Whether half a line stands at its end: the disk was full, say.
    is_torn: bool,
}

impl LineFile {
    /// Writes these lines. An error comes with the number of lines that were not written as a whole.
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

/// A sink, and the thread that writes to it.
#[derive(Debug)]
pub(super) struct LineSink {
    name: String,
    /// Where it is, if it is to be opened again when it is moved away.
    path: Option<PathBuf>,
    state: Mutex<SinkState>,
    /// Set only while the state is locked, so that no later time takes the place of an earlier one.
    wake: Alarm,
    done: Condvar,
    /// Whether its troubles are said in the diagnostics. Not those of the sink that these go to.
    is_said: bool,
}

#[derive(Debug, Default)]
struct SinkState {
    buffer: Vec<u8>,
    lost: u64,
    /// Why lines are lost; none once some were taken again.
    blocked: Option<String>,
    is_writing: bool,
    /// Since when the write that is under way was seen to be.
    seen: Option<Instant>,
    closed: bool,
    finished: bool,
}

impl SinkState {
    /// How long what is there may wait; none, where nothing is.
    fn due_in(&self) -> Option<Duration> {
        match self.buffer.len() {
            _ if self.closed => Some(Duration::ZERO),
            // That is told when it can be, though nobody has another line to say.
            0 => (self.lost > 0).then_some(TELL_LOST_EVERY),
            WRITE_AT_BYTES.. => Some(Duration::ZERO),
            _ => Some(GATHER),
        }
    }
}

impl LineSink {
    /// A sink of that name, which writes to `file`, at `path` if it is to be opened again when that is moved away;
    /// `lost_line` says there how many lines were lost, and `is_said` whether the diagnostics do.
    pub(super) fn start(
        name: String,
        (file, path): (File, Option<PathBuf>),
        is_said: bool,
        lost_line: impl Fn(u64) -> String + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        let wake = Alarm::new()?;
        let done = Condvar::new();
        let sink =
            Arc::new(LineSink { name, path, state: Mutex::new(SinkState::default()), wake, done, is_said });
        let writer = Arc::clone(&sink);
        std::thread::Builder::new().name("sink".to_owned()).spawn(move || writer.run(file, lost_line))?;
        Ok(sink)
    }

    /// The state. A thread that panicked while holding it left it whole: it only ever appends and takes.
    fn lock(&self) -> MutexGuard<'_, SinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes lines, later.
    pub(super) fn take(&self, text: &[u8]) {
        let mut state = self.lock();
        if state.finished {
            return;
        }
        if state.buffer.len() + text.len() > BUFFER_BYTES_MAX {
            state.lost += 1;
            let is_first = state.blocked.replace(STANDS_STILL.to_owned()).is_none();
            drop(state);
            if is_first && self.is_said {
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

    /// Whether it takes no more lines, and why: some were lost, or one write is under way for too long. How many lines
    /// are lost is told in the sink itself: here it would be news each time.
    pub(super) fn blockage(&self, now: Instant) -> (String, Option<String>) {
        let mut state = self.lock();
        if state.is_writing {
            state.seen.get_or_insert(now);
        }
        let hangs = state.seen.is_some_and(|since| now.since(since) >= HANGS_AFTER);
        let why = state.blocked.clone().or(hangs.then(|| STANDS_STILL.to_owned()));
        (format!("cannot write to {}", self.name), why.filter(|_| !state.finished))
    }

    fn run(&self, file: File, lost_line: impl Fn(u64) -> String) {
        let mut target = LineFile { file, is_torn: false };
        let mut reopened = REOPENED.load(Ordering::Relaxed);
        while let Some((buffer, lost)) = self.next() {
            let wished = REOPENED.load(Ordering::Relaxed);
            if let (Some(path), true) = (&self.path, std::mem::replace(&mut reopened, wished) != wished) {
                match open_append(path) {
                    Ok(anew) => target.file = anew,
                    // The one that was moved away takes the lines as before.
                    Err(error) => tracing::warn!("{}: cannot reopen the log file: {error}", self.name),
                }
            }
            let mut result = target.write(&buffer).map_err(|(more, error)| (lost + more, error));
            if lost > 0 && result.is_ok() {
                result = target.write(lost_line(lost).as_bytes()).map_err(|(_, error)| (lost, error));
            }
            match result {
                Ok(()) => self.took_it(),
                // A closed pipe is silence from here on; any other trouble loses what was to be written.
                Err((_, error)) if error.kind() == io::ErrorKind::BrokenPipe => break,
                Err((lost, error)) => self.lose(lost, &error),
            }
        }
        self.lock().finished = true;
        self.done.notify_all();
    }

    /// What is to be written next, and how many lines were lost before it; `None` at the end.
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
            // Otherwise it rang for what was taken with the last lines.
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

    /// What was to be written is; unless more was lost meanwhile, all is well again.
    fn took_it(&self) {
        let mut state = self.lock();
        if state.lost == 0 {
            state.blocked = None;
        }
    }

    /// The disk is full, say: so many lines are lost, which is still to be told.
    fn lose(&self, lost: u64, error: &io::Error) {
        let mut state = self.lock();
        state.lost += lost;
        let is_first = state.blocked.replace(error.to_string()).is_none();
        drop(state);
        if is_first && self.is_said {
            tracing::warn!("{}: {error}; dropped {lost} log lines", self.name);
        }
    }

    /// Nothing more comes: its thread writes what is left, and ends.
    pub(super) fn end(&self) {
        let mut state = self.lock();
        state.closed = true;
        self.wake.set(Duration::ZERO);
    }

    /// Writes what is left, as far as the sink takes it soon. A file takes it, though a busy disk may need a while;
    /// what nobody reads does not.
    pub(super) fn close(&self) {
        let limit = if self.path.is_some() { CLOSE_FILE_TIME_MAX } else { CLOSE_TIME_MAX };
        self.end();
        let waited = self.done.wait_timeout_while(self.lock(), limit, |state| !state.finished);
        drop(waited);
    }
}

/// A file to which lines are appended; made, where there is none.
pub(super) fn open_append(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    fn start(file: impl Into<OwnedFd>) -> Arc<LineSink> {
        let target = (File::from(file.into()), None);
        LineSink::start("a pipe".to_owned(), target, false, |lost| format!("LOST lines={lost}\n")).unwrap()
    }

    fn pipe() -> (io::PipeReader, Arc<LineSink>) {
        let (reader, writer) = io::pipe().unwrap();
        (reader, start(writer))
    }

    /// A sink that takes nothing must neither stop the node nor lose lines in silence.
    #[test]
    fn a_reader_that_stands_still_loses_lines_which_are_counted_later() {
        let (mut reader, sink) = pipe();
        let line = format!("{}\n", "x".repeat(1023));
        // More than a pipe holds: once a byte has come the thread is stuck, and takes nothing of what follows.
        sink.take(format!("{}\n", "-".repeat(2 << 20)).as_bytes());
        io::Read::read_exact(&mut reader, &mut [0]).unwrap();
        let lines = 2 * BUFFER_BYTES_MAX / line.len();
        (0..lines).for_each(|_| sink.take(line.as_bytes()));
        assert!(sink.lock().lost > 0, "the buffer is full and the pipe too");
        let (what, why) = sink.blockage(Instant::START);
        assert_eq!((what.as_str(), why.is_some()), ("cannot write to a pipe", true), "{why:?}");
        let reading = std::thread::spawn(move || {
            let mut text = String::new();
            io::Read::read_to_string(&mut reader, &mut text).unwrap();
            text
        });
        sink.take(b"the last\n");
        sink.close();
        let text = reading.join().unwrap();
        let kept = text.lines().filter(|line| line.starts_with('x')).count();
        let lost = text.lines().find_map(|line| line.split("LOST lines=").nth(1)).unwrap();
        assert_eq!(sink.blockage(Instant::START).1, None, "it took some since");
        assert!(kept + lost.parse::<usize>().unwrap() >= lines, "{kept} kept, {lost} lost of {lines}");
    }

    /// The next line was appended to the half that was written. Often it was the line that tells of the loss.
    #[test]
    fn a_half_written_line_is_ended_and_counts_as_lost() {
        // Where it is full it takes a part and says so, as a disk does.
        let (mut reader, writer) = UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        let sink = start(writer);
        let line = format!("{}\n", "x".repeat(1_008));
        let lines = 4_000;
        (0..lines).for_each(|_| sink.take(line.as_bytes()));
        let comes_true = |is: fn(&SinkState) -> bool| {
            (0..10_000).any(|_| {
                std::thread::park_timeout(Duration::from_millis(1));
                is(&sink.lock())
            })
        };
        assert!(comes_true(|state| state.lost > 0), "nothing is lost, though nobody reads");
        let reading = std::thread::spawn(move || {
            let mut text = String::new();
            io::Read::read_to_string(&mut reader, &mut text).unwrap();
            text
        });
        assert!(comes_true(|state| state.blocked.is_none()), "there is room again, and the loss is not told");
        sink.close();
        let text = reading.join().unwrap();
        let (whole, others): (Vec<&str>, Vec<&str>) =
            text.lines().partition(|found| *found == line.trim_end());
        let (halves, told): (Vec<&str>, Vec<&str>) =
            others.into_iter().partition(|found| found.trim_start_matches('x').is_empty());
        let lost =
            told.iter().map(|told| told.strip_prefix("LOST lines=").unwrap().parse::<usize>().unwrap());
        assert_eq!(whole.len() + lost.sum::<usize>(), lines);
        assert!(!halves.is_empty(), "no line was half written");
    }

    /// Long before its buffer is full.
    #[test]
    fn a_write_that_hangs_is_told_and_that_it_is_done() {
        let (mut reader, sink) = pipe();
        // Time that passes a thousand times as fast.
        let mut now = Instant::START;
        let mut comes_true = |what: bool| {
            (0..10_000).any(|_| {
                std::thread::park_timeout(Duration::from_millis(1));
                now = now + HANGS_AFTER;
                sink.blockage(now).1.is_some() == what
            })
        };
        sink.take(&vec![b'x'; 256 << 10]);
        assert_eq!(sink.blockage(Instant::START).1, None, "it has only begun");
        assert!(comes_true(true), "a pipe holds less");
        let reading =
            std::thread::spawn(move || io::Read::read_to_end(&mut reader, &mut Vec::new()).unwrap());
        assert!(comes_true(false), "it was read");
        sink.close();
        drop(sink);
        assert_eq!(reading.join().unwrap(), 256 << 10);
    }

    #[test]
    fn a_closed_sink_takes_no_more_and_harms_nobody() {
        let (reader, sink) = pipe();
        drop(reader);
        sink.take(b"into the void\n");
        sink.close();
        let ending =
            sink.done.wait_timeout_while(sink.lock(), Duration::from_secs(30), |state| !state.finished);
        assert!(ending.unwrap().0.finished, "its thread has ended");
        sink.take(b"and again\n");
        sink.close();
    }
}
