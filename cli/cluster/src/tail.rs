//! Follows a growing file, like `tail -f`.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use coterie_common::net::platform::older_log;

use super::event::LogEvent;

/// A reader that returns the lines appended to a file since the last read.
#[derive(Debug)]
pub struct Tail {
    path: PathBuf,
    offset: u64,
    rest: Vec<u8>,
}

impl Tail {
    /// Follows a file from its current end. The file need not exist yet.
    pub fn from_end(path: &Path) -> Self {
        let offset = std::fs::metadata(path).map_or(0, |file| file.len());
        Tail { path: path.to_owned(), offset, rest: Vec::new() }
    }

    /// Follows a file from its start.
    pub fn from_start(path: &Path) -> Self {
        Tail { path: path.to_owned(), offset: 0, rest: Vec::new() }
    }

    /// Reads the new lines and parses them as events.
    pub fn events(&mut self) -> Vec<LogEvent> {
        self.lines().iter().filter_map(|line| LogEvent::parse(line)).collect()
    }

    /// Reads the new complete lines.
    pub fn lines(&mut self) -> Vec<String> {
        // The file may not exist yet.
        let Ok(mut file) = File::open(&self.path) else { return Vec::new() };
        if file.metadata().is_ok_and(|metadata| metadata.len() < self.offset) {
            // The file was truncated. If the node rotated it, the unread lines are in the copy.
            if let Ok(mut older) = File::open(older_log(&self.path)) {
                let _ =
                    older.seek(SeekFrom::Start(self.offset)).and_then(|_| older.read_to_end(&mut self.rest));
            }
            self.offset = 0;
        }
        if file.seek(SeekFrom::Start(self.offset)).is_err() {
            return Vec::new();
        }
        self.offset += file.read_to_end(&mut self.rest).unwrap_or(0) as u64;
        let Some(end) = self.rest.iter().rposition(|byte| *byte == b'\n') else { return Vec::new() };
        let whole: Vec<u8> = self.rest.drain(..=end).collect();
        String::from_utf8_lossy(&whole).lines().map(str::to_owned).collect()
    }
}
