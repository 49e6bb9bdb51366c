//! Waits for log events of a cluster, whether its nodes run as local processes or on lab hosts.

use std::collections::BTreeSet;

use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::{Address, Instant};
use coterie_local_cluster::LogEvent;

use crate::{DEADLINE, POLL_INTERVAL};

/// A cluster whose logs a test reads. Events accumulate in one list, and a *mark* is a position in that list.
pub trait ClusterLogs {
    /// Returns the events that were logged since the previous call.
    fn read_logs(&mut self) -> Vec<(usize, LogEvent)>;

    /// Returns all events read so far, each with the index of its node.
    fn seen(&self) -> &[(usize, LogEvent)];

    /// Returns the list of seen events for appending.
    fn seen_mut(&mut self) -> &mut Vec<(usize, LogEvent)>;

    /// Returns the stderr output of all nodes.
    fn stderr(&self) -> String;

    /// Appends new log events to the seen events.
    fn poll_logs(&mut self) {
        let events = self.read_logs();
        self.seen_mut().extend(events);
    }

    /// Reads new events and returns a mark that separates them from later ones.
    fn mark(&mut self) -> usize {
        self.poll_logs();
        self.seen().len()
    }

    /// Returns the events of one node since `mark`.
    fn events_of(&self, mark: usize, index: usize) -> Vec<&LogEvent> {
        self.seen()[mark..].iter().filter(|(i, _)| *i == index).map(|(_, event)| event).collect()
    }

    /// Waits until the events seen since `mark` satisfy `done`.
    fn wait(&mut self, description: &str, mark: usize, mut done: impl FnMut(&[(usize, LogEvent)]) -> bool) {
        let clock = Clock::start();
        loop {
            self.poll_logs();
            if done(&self.seen()[mark..]) {
                return;
            }
            assert!(
                clock.now() < Instant::START + DEADLINE,
                "waited {DEADLINE:?} for {description}; events since:\n{}\nstderr:\n{}",
                self.format_events(mark),
                self.stderr()
            );
            sleep_thread(POLL_INTERVAL);
        }
    }

    /// Waits until each of `nodes` has logged an event since `mark` that satisfies `matches`.
    fn wait_for(
        &mut self,
        description: &str,
        mark: usize,
        nodes: &[usize],
        matches: impl Fn(usize, &LogEvent) -> bool,
    ) {
        let nodes: BTreeSet<usize> = nodes.iter().copied().collect();
        self.wait(description, mark, |events| {
            let done: BTreeSet<usize> =
                events.iter().filter(|(i, e)| matches(*i, e)).map(|(i, _)| *i).collect();
            nodes.is_subset(&done)
        });
    }

    /// Waits until each of `nodes` has logged `event` at least once.
    fn wait_for_all(&mut self, event: &str, nodes: &[usize]) {
        self.wait_for(&format!("{event} at {nodes:?}"), 0, nodes, |_, e| e.event == event);
    }

    /// Waits until each of `nodes` has logged `DEAD_CONFIRMED` for `dead` since `mark`.
    fn wait_for_death(&mut self, mark: usize, dead: Address, nodes: &[usize]) {
        let dead = dead.to_string();
        self.wait_for(&format!("the death of {dead}"), mark, nodes, |_, e| {
            e.event == "DEAD_CONFIRMED" && e.get("dead") == dead
        });
    }

    /// Returns the number of members in the latest view that a peer has logged.
    fn members_at(&self, index: usize) -> Option<u64> {
        self.seen()
            .iter()
            .rev()
            .find(|(i, e)| *i == index && e.event == "VIEW")
            .and_then(|(_, e)| e.number("members"))
    }

    /// Returns the last 80 events since `mark`, for the message of a failed test.
    fn format_events(&self, mark: usize) -> String {
        let lines: Vec<&str> = self.seen()[mark..].iter().map(|(_, e)| e.line.as_str()).collect();
        lines[lines.len().saturating_sub(80)..].join("\n")
    }
}
