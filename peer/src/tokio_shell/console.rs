//! The console: lines from stdin, until `exit` or the end of the input.

use std::io::{BufRead, BufReader};

use coterie_common::net::diagnostics;
use coterie_common::net::terminal::ForegroundStdin;
use tokio::sync::mpsc;

/// The maximum number of queued lines. A full queue blocks the reader, which applies backpressure to stdin.
const LINES_MAX: usize = 64;

/// Reads stdin on its own thread, because reading a terminal blocks. The peer keeps running after the console ends.
pub(super) fn start() -> mpsc::Receiver<String> {
    let (lines, receiver) = mpsc::channel(LINES_MAX);
    // If the thread cannot start, the peer runs without a console.
    let _ = std::thread::Builder::new().name("console".to_owned()).spawn(move || {
        for line in BufReader::new(ForegroundStdin).lines() {
            match line {
                Ok(line) if line.trim() == "exit" => return,
                Ok(line) => {
                    if lines.blocking_send(line).is_err() {
                        return;
                    }
                }
                Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                    diagnostics::print_line("ignored a line that is not valid UTF-8");
                }
                Err(_) => return,
            }
        }
    });
    receiver
}
