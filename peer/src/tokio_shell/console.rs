//! The console: lines from stdin, until `exit` or the end of the input.

use std::io::{self, BufRead, BufReader, Read};

use coterie_common::base::limits::CONTENT_BYTES_MAX;
use coterie_common::net::diagnostics;
use coterie_common::net::terminal::ForegroundStdin;
use tokio::sync::mpsc;

/// The maximum number of queued lines. A full queue blocks the reader, which applies backpressure to stdin.
const LINES_MAX: usize = 8;

/// The length at which a line is discarded. The core explains why it cannot broadcast a shorter one.
const LINE_BYTES_MAX: usize = 2 * CONTENT_BYTES_MAX;

/// Reads stdin on its own thread, because reading a terminal blocks. The peer keeps running after the console ends.
pub(super) fn start() -> mpsc::Receiver<String> {
    let (lines, receiver) = mpsc::channel(LINES_MAX);
    // If the thread cannot start, the peer runs without a console.
    let _ = std::thread::Builder::new().name("console".to_owned()).spawn(move || {
        let mut input = BufReader::new(ForegroundStdin);
        while let Some(line) = read_line(&mut input) {
            match line {
                Ok(line) if line.trim() == "exit" => return,
                Ok(line) => {
                    if lines.blocking_send(line).is_err() {
                        return;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    diagnostics::print_line("ignored a line that is not valid UTF-8");
                }
                Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                    diagnostics::print_line(&format!(
                        "ignored a line of more than {CONTENT_BYTES_MAX} bytes"
                    ));
                }
                Err(_) => return,
            }
        }
    });
    receiver
}

/// Reads a line as `BufRead::lines` does, but skips one that is too long and then fails with `FileTooLarge`.
fn read_line(input: &mut impl BufRead) -> Option<io::Result<String>> {
    let mut line = Vec::new();
    match input.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line) {
        Ok(LINE_BYTES_MAX) if !line.ends_with(b"\n") => {
            Some(input.skip_until(b'\n').and(Err(io::ErrorKind::FileTooLarge.into())))
        }
        Ok(_) => line.as_slice().lines().next(),
        Err(error) => Some(Err(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_line_is_skipped() {
        let text = format!("a\r\n{}\n\nc", "b".repeat(LINE_BYTES_MAX + 9));
        let mut input = text.as_bytes();
        let lines: Vec<_> = std::iter::from_fn(|| read_line(&mut input)).map(Result::ok).collect();
        assert_eq!(lines, [Some("a"), None, Some(""), Some("c")].map(|line| line.map(str::to_owned)));
    }
}
