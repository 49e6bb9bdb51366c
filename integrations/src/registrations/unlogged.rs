//! The log events of the registrations that wait for the driver.

use coterie_common::EventLine;

/// The maximum number of waiting events: four for each check. One takes about 1 KiB, and 10 KiB with the longest IDs.
const EVENTS_MAX: usize = 2_048;

/// A queue that counts the events beyond its limit.
#[derive(Debug, Default)]
pub(super) struct UnloggedEvents {
    pub(super) lines: Vec<EventLine>,
    pub(super) lost: u64,
}

impl UnloggedEvents {
    pub(super) fn push(&mut self, line: EventLine) {
        if self.lines.len() < EVENTS_MAX {
            self.lines.push(line);
        } else {
            self.lost += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_beyond_the_limit_are_counted() {
        let mut events = UnloggedEvents::default();
        (0..EVENTS_MAX + 3).for_each(|_| events.push(EventLine::new("INSTANCE_CHECK")));
        assert_eq!((events.lines.len(), events.lost), (EVENTS_MAX, 3));
    }
}
