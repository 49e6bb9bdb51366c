//! The measuring part of a member's process. It creates payloads, counts deliveries and reports to the benchmark.
//!
//! Every system uses it. The crate in `testing/bench/gossipsub` includes this file, so it cannot use Coterie's crates.
//!
//! | Line on stdin | Effect |
//! |---|---|
//! | `begin FIRST BYTES STEP` | Starts a phase whose messages are numbered from `FIRST` and have `BYTES` bytes. |
//! | `send NUMBER COUNT` | Sends `COUNT` messages, starting with `NUMBER`. |
//! | `report` | Only requests a report. |
//!
//! The member writes a report to stdout when it is ready, after `begin` and `report`, and after every `STEP` messages.

use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// A handle to the counts of this process.
#[derive(Clone, Default)]
pub(crate) struct Driver(Arc<Mutex<Phase>>);

#[derive(Default)]
struct Phase {
    first: u64,
    bytes: usize,
    step: u64,
    /// Whether the member has sent or delivered each message, from `first` to the highest number so far.
    seen: Vec<bool>,
    distinct: u64,
    duplicates: u64,
    notices: u64,
    /// The time from the creation of the highest message to its delivery.
    latency_ns: u64,
}

impl Driver {
    /// Reports that the member is ready. Returns the numbers of the messages to send, which end with stdin.
    pub(crate) fn start() -> (Self, UnboundedReceiver<u64>) {
        let (driver, (sender, numbers)) = (Driver::default(), unbounded_channel());
        driver.phase().report(true);
        let reader = driver.clone();
        std::thread::spawn(move || {
            std::io::stdin().lines().try_for_each(|line| reader.handle_command(&line.ok()?, &sender))
        });
        (driver, numbers)
    }

    fn phase(&self) -> MutexGuard<'_, Phase> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` if the line is invalid or the member has stopped.
    fn handle_command(&self, line: &str, sender: &UnboundedSender<u64>) -> Option<()> {
        let mut words = line.split(' ');
        let command = words.next()?;
        let values: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        match (command, &values[..]) {
            ("begin", &[first, bytes, step]) => {
                let mut phase = self.phase();
                *phase = Phase { first, bytes: bytes as usize, step, ..Phase::default() };
                phase.report(true);
            }
            ("send", &[first, count]) => (first..first + count).try_for_each(|it| sender.send(it)).ok()?,
            ("report", []) => self.phase().report(true),
            _ => return None,
        }
        Some(())
    }

    /// Returns a payload to send at once. It begins with its number, the sender's process ID and the time.
    pub(crate) fn create_payload(&self, number: u64) -> Vec<u8> {
        let mut phase = self.phase();
        phase.count(number, 0);
        let mut payload = vec![b'x'; phase.bytes];
        for (field, value) in payload.as_chunks_mut().0.iter_mut().zip([number, process_id(), now_ns()]) {
            *field = value.to_be_bytes();
        }
        payload
    }

    /// Counts a payload that the system has delivered. A truncated payload counts as lost.
    pub(crate) fn record_delivery(&self, payload: &[u8]) {
        let Some(header) = payload.as_chunks().0.first_chunk() else { return };
        let [number, origin, created_at] = header.map(u64::from_be_bytes);
        let mut phase = self.phase();
        // Serf also delivers an event to its sender.
        if origin != process_id() && payload.len() == phase.bytes {
            phase.count(number, now_ns().saturating_sub(created_at));
        }
    }

    /// Counts a notice from the system that it may have lost messages.
    pub(crate) fn record_notice(&self) {
        self.phase().notices += 1;
    }
}

impl Phase {
    fn count(&mut self, number: u64, latency_ns: u64) {
        // An earlier phase has already counted such a late message as lost.
        let Some(index) = number.checked_sub(self.first).map(|index| index as usize) else { return };
        if index >= self.seen.len() {
            self.seen.resize(index + 1, false);
            self.latency_ns = latency_ns;
        }
        if std::mem::replace(&mut self.seen[index], true) {
            self.duplicates += 1;
            return;
        }
        self.distinct += 1;
        if self.distinct.is_multiple_of(self.step) {
            self.report(false);
        }
    }

    fn report(&self, is_reply: bool) {
        let Phase { distinct, duplicates, notices, latency_ns, .. } = self;
        let (id, is_reply, reached) = (process_id(), u8::from(is_reply), self.seen.len());
        let line = format!("{id} {is_reply} {reached} {distinct} {duplicates} {notices} {latency_ns}\n");
        // One write is one datagram. If it fails, the benchmark has ended, and so has stdin.
        let _ = std::io::stdout().write_all(line.as_bytes());
    }
}

/// Returns the process ID without a system call per message.
fn process_id() -> u64 {
    static ID: std::sync::LazyLock<u32> = std::sync::LazyLock::new(std::process::id);
    u64::from(*ID)
}

/// Reads a clock that all processes share.
fn now_ns() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn driver() -> Driver {
        Driver(Arc::new(Mutex::new(Phase { first: 10, bytes: 100, step: 1_000, ..Phase::default() })))
    }

    fn from_other_process(number: u64) -> Vec<u8> {
        let mut payload = driver().create_payload(number);
        payload[8..16].fill(0);
        payload
    }

    #[test]
    fn duplicate_does_not_hide_a_gap() {
        let driver = driver();
        for number in [12, 10, 12] {
            driver.record_delivery(&from_other_process(number));
        }
        let phase = driver.phase();
        assert_eq!((phase.seen.len(), phase.distinct, phase.duplicates), (3, 2, 1));
    }

    #[test]
    fn echoed_late_and_truncated_payloads_are_ignored() {
        let driver = driver();
        driver.record_delivery(&driver.create_payload(10));
        driver.record_delivery(&from_other_process(9));
        driver.record_delivery(&from_other_process(11)[..99]);
        let phase = driver.phase();
        assert_eq!((phase.distinct, phase.duplicates), (1, 0));
    }
}
