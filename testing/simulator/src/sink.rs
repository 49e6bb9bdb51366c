//! The destination of a run's trace.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display, Formatter};

use coterie_common::Instant;

use crate::model::host::Host;

/// Passes the lines of a trace to a callback, or discards them.
#[derive(Default)]
pub struct Sink {
    reader: Option<Reader>,
    /// Whether the trace includes frames and node states.
    is_detailed: bool,
    /// The last state that was written for each node.
    last_states: BTreeMap<Host, String>,
}

type Reader = Box<dyn FnMut(&str)>;

impl Sink {
    /// Returns a sink that discards all lines without formatting them.
    pub fn discard() -> Self {
        Sink::default()
    }

    /// Returns a sink that passes each line to `reader`.
    pub fn to(reader: impl FnMut(&str) + 'static) -> Self {
        Sink { reader: Some(Box::new(reader)), ..Sink::default() }
    }

    /// Returns a sink that also passes frames and node states to `reader`.
    pub(crate) fn detailed(reader: impl FnMut(&str) + 'static) -> Self {
        Sink { is_detailed: true, ..Sink::to(reader) }
    }

    /// Writes a line to the trace.
    pub fn write_line(&mut self, line: impl Display) {
        if let Some(reader) = &mut self.reader {
            reader(&line.to_string());
        }
    }

    /// Writes a node's state, if the trace is detailed and the state has changed.
    pub(crate) fn write_state<State: Display>(
        &mut self,
        now: Instant,
        host: Host,
        state: impl FnOnce() -> State,
    ) {
        if !self.is_detailed {
            return;
        }
        let state = state().to_string();
        if self.last_states.get(&host) != Some(&state) {
            self.write_line(format_args!("{:>12.3} ~ {host} {state}", now.as_nanos() as f64 / 1e6));
            self.last_states.insert(host, state);
        }
    }

    /// Writes a node's warning, unless the trace is detailed. The browser page would read it as a log event.
    pub(crate) fn write_warning(&mut self, now: Instant, host: Host, text: &str) {
        if !self.is_detailed {
            self.write_line(format_args!("{:>12.3} {host} warning: {text}", now.as_nanos() as f64 / 1e6));
        }
    }

    /// Writes a line about a sent frame, if the trace is detailed.
    pub(crate) fn write_frame(&mut self, line: impl Display) {
        if self.is_detailed {
            self.write_line(line);
        }
    }
}

impl Debug for Sink {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.reader.is_some() { "Sink(callback)" } else { "Sink(discard)" })
    }
}
