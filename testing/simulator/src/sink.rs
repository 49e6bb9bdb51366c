//! Where the lines of a run go.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display, Formatter};

use coterie_common::Instant;

use crate::model::host::Host;

/// Takes the lines that a run tells of itself: nobody's, or somebody's who wants to read them.
#[derive(Default)]
pub struct Sink {
    reader: Option<Reader>,
    /// Whether the reader wants to know of each frame, too.
    films: bool,
    /// How each node was when that was told last.
    told: BTreeMap<Host, String>,
}

type Reader = Box<dyn FnMut(&str)>;

impl Sink {
    /// Nobody reads: no line is even made.
    pub fn nobody() -> Self {
        Sink::default()
    }

    /// Each line is handed to `reader`.
    pub fn to(reader: impl FnMut(&str) + 'static) -> Self {
        Sink { reader: Some(Box::new(reader)), ..Sink::default() }
    }

    /// The same, and a line for each frame that goes from one node to another.
    pub(crate) fn film(reader: impl FnMut(&str) + 'static) -> Self {
        Sink { films: true, ..Sink::to(reader) }
    }

    /// A line, if anybody reads.
    pub fn tell(&mut self, line: impl Display) {
        if let Some(reader) = &mut self.reader {
            reader(&line.to_string());
        }
    }

    /// How a node is now, for who wants to know of each frame. Told where it has changed.
    pub(crate) fn tell_state<State: Display>(
        &mut self,
        now: Instant,
        host: Host,
        state: impl FnOnce() -> State,
    ) {
        if !self.films {
            return;
        }
        let state = state().to_string();
        if self.told.get(&host) != Some(&state) {
            self.tell(format_args!("{:>12.3} ~ {host} {state}", now.as_nanos() as f64 / 1e6));
            self.told.insert(host, state);
        }
    }

    /// A frame sets out.
    pub(crate) fn tell_flight(&mut self, line: impl Display) {
        if self.films {
            self.tell(line);
        }
    }
}

impl Debug for Sink {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.reader.is_some() { "Sink(somebody)" } else { "Sink(nobody)" })
    }
}
