//! The event log, which writes events in order to stdout and to files. Each destination has its own sink.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::sink::{LineSink, Problems};
use crate::base::address::file_name_part;
use crate::base::clock::wall;
use crate::health::warnings::Warning;
use crate::net::platform::{is_same_file, open_log, stdout_without_buffer};
use crate::{Address, EventLine, Instant, Role};

/// The default of `--log-file`.
pub(super) const DEFAULT_FILE: &str = "outputfile_{role}_{port}.txt";

/// The format of the event log's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum Format {
    /// One line per event, with `key=value` fields.
    Text,
    /// One JSON object per line.
    Json,
}

impl Format {
    /// Formats `line` with the current time.
    fn render(self, line: &EventLine, role: Role, node: &str) -> String {
        match self {
            Format::Text => line.to_text(wall(), role, node),
            Format::Json => line.to_json(wall(), role, node),
        }
    }
}

/// The events that the event log includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum Events {
    /// Every event.
    All,
    /// Every event except GOSSIP and GOSSIP_SENT.
    Membership,
    /// No events.
    None,
}

impl Events {
    /// Returns the events that a node logs by default. A secure cluster keeps the text of broadcasts out of its logs.
    pub fn by_default(is_secure: bool) -> Self {
        if is_secure { Events::Membership } else { Events::All }
    }
}

/// The configuration of the event log.
#[derive(Clone, Debug)]
pub struct EventLogOptions {
    /// The file name patterns, which may contain `{role}`, `{ip}` and `{port}`. A file whose name starts with
    /// `outputfile_` is rotated at 64 MiB.
    pub files: Vec<String>,
    /// The format of the lines.
    pub format: Format,
    /// The events to write.
    pub events: Events,
    /// Whether to write to stdout too.
    pub stdout: bool,
}

/// The event log of one node.
#[derive(Debug)]
pub struct EventLog {
    role: Role,
    own: String,
    format: Format,
    events: Events,
    sinks: Vec<Arc<LineSink>>,
}

impl EventLog {
    /// Opens the event log of the node at `own`. An error names the file that cannot be opened.
    pub fn open(role: Role, own: Address, options: &EventLogOptions) -> io::Result<Self> {
        let format = options.format;
        let lost_line = move |lines: u64| {
            format.render(&EventLine::new("LOST").with("lines", lines), role, &own.to_string())
        };
        let start = |name, file, path| LineSink::start(name, file, path, Problems::Logged, lost_line);
        let mut sinks = Vec::new();
        if options.events != Events::None {
            if options.stdout {
                sinks.push(start("stdout".to_owned(), stdout_without_buffer()?, None)?);
            }
            for pattern in &options.files {
                let path = file_name(pattern, role, own);
                let named = |e: io::Error| {
                    let advice = "pass --log-file with a path that this user can write, or `--log-file none`";
                    io::Error::new(
                        e.kind(),
                        format!("cannot open log file {}: {e}; {advice}", path.display()),
                    )
                };
                let file = match open_log(&path) {
                    // A read-only or full working directory must not stop a node whose operator has asked for no file.
                    Err(error) if pattern == DEFAULT_FILE && options.stdout => {
                        tracing::warn!("this node logs only to stdout: {}", named(error));
                        continue;
                    }
                    file => file.map_err(named)?,
                };
                // With `--log-file /dev/stdout`, every line would appear twice.
                if options.stdout && is_same_file(&file, &stdout_without_buffer()?) {
                    continue;
                }
                sinks.push(start(path.display().to_string(), file, Some(path))?);
            }
        }
        Ok(EventLog { role, own: own.to_string(), format, events: options.events, sinks })
    }

    /// Writes `line` with the current time.
    pub fn log(&self, line: &EventLine) {
        let is_gossip = matches!(line.event(), "GOSSIP" | "GOSSIP_SENT");
        if self.sinks.is_empty() || (self.events == Events::Membership && is_gossip) {
            return;
        }
        let text = self.format.render(line, self.role, &self.own);
        self.sinks.iter().for_each(|sink| sink.push(text.as_bytes()));
    }

    /// Returns the subject of each sink's health warning, with a reason if the sink is blocked.
    pub(super) fn blockages(&self, now: Instant) -> impl Iterator<Item = (Warning, Option<String>)> + '_ {
        self.sinks.iter().map(move |sink| sink.blockage(now))
    }

    /// Flushes the remaining lines, with a timeout for each sink.
    pub fn close(&self) {
        self.sinks.iter().for_each(|sink| sink.close());
    }
}

impl Drop for EventLog {
    /// Ends the sinks' threads and closes their files without waiting, because the program may outlive its node.
    fn drop(&mut self) {
        self.sinks.iter().for_each(|sink| sink.end());
    }
}

/// The placeholders that a file name pattern may contain.
pub(super) const PLACEHOLDERS: [&str; 3] = ["{role}", "{ip}", "{port}"];

/// Returns the file name that `pattern` gives for a node.
pub fn file_name(pattern: &str, role: Role, own: Address) -> PathBuf {
    let ip = file_name_part(&own.ip().to_string());
    let port = own.port().to_string();
    let named = PLACEHOLDERS.iter().zip([role.lower(), &ip, &port]);
    PathBuf::from(
        named.fold(pattern.to_owned(), |name, (placeholder, value)| name.replace(placeholder, value)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_follow_the_pattern() {
        let name = |pattern: &str, own: &str| {
            file_name(pattern, Role::Seed, own.parse().unwrap()).display().to_string()
        };
        assert_eq!(name("outputfile_{role}_{port}.txt", "127.0.0.1:5011"), "outputfile_seed_5011.txt");
        assert_eq!(name("{role}_{ip}_{port}.log", "[::1]:1"), "seed_--1_1.log");
    }

    #[test]
    fn dropped_log_flushes_and_ends_thread() {
        let file = std::env::temp_dir().join(format!("coterie_journal_{}", std::process::id()));
        let options = EventLogOptions {
            files: vec![file.display().to_string()],
            format: Format::Text,
            events: Events::All,
            stdout: false,
        };
        let event_log = EventLog::open(Role::Peer, "127.0.0.1:1".parse().unwrap(), &options).unwrap();
        let sink = Arc::downgrade(&event_log.sinks[0]);
        event_log.log(&EventLine::new("STOPPED"));
        drop(event_log);
        let has_ended = (0..10_000).any(|_| {
            crate::base::clock::sleep_thread(std::time::Duration::from_millis(1));
            sink.strong_count() == 0
        });
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::remove_file(&file).unwrap();
        assert!(has_ended && text.contains("STOPPED"), "{text:?}");
    }
}
