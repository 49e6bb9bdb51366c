//! The benchmark's side of the members' processes. It writes the driver's commands and collects the reports.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_local_cluster::NodeProcess;

/// The time without a report after which missing messages count as lost. Coterie reports a gap after 5 s.
pub(super) const LOSS_TIMEOUT: Duration = Duration::from_secs(6);

/// The time limit for a member's start, and for its reply to a command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// A member's counts in the current phase. A sender counts its own messages as delivered.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Report {
    /// Whether the member has replied to the last command that has a reply.
    has_replied: bool,
    /// The position of the highest delivered message in the phase, starting at 1.
    pub(super) reached: u64,
    /// The latency of that message.
    pub(super) latency: Duration,
    pub(super) distinct: u64,
    duplicates: u64,
    notices: u64,
}

/// The deviations of a phase from one delivery per message and receiver, summed over the members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Anomalies {
    pub(super) lost: u64,
    pub(super) duplicates: u64,
    pub(super) notices: u64,
}

/// The members of one cluster.
pub(super) struct Members {
    processes: Vec<NodeProcess>,
    /// The latest reports by process ID.
    reports: BTreeMap<u64, Report>,
    inbox: UnixDatagram,
    /// The other end of `inbox`, which is every member's stdout.
    outbox: OwnedFd,
    /// The number of the first message of the phase.
    first: u64,
    /// The messages of the phase so far.
    sent: u64,
}

impl Members {
    pub(super) fn new() -> io::Result<Self> {
        let (inbox, outbox) = UnixDatagram::pair()?;
        Ok(Members {
            processes: Vec::new(),
            reports: BTreeMap::new(),
            inbox,
            outbox: outbox.into(),
            first: 0,
            sent: 0,
        })
    }

    /// Starts a member and waits until it is ready.
    pub(super) fn add(&mut self, command: &mut Command) -> io::Result<()> {
        let process = NodeProcess::spawn(command.stdin(Stdio::piped()).stdout(self.outbox.try_clone()?))?;
        self.reports.insert(process.id().into(), Report::default());
        self.processes.push(process);
        self.wait_for_replies()
    }

    pub(super) fn count(&self) -> usize {
        self.processes.len()
    }

    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &Report> {
        self.reports.values()
    }

    /// Starts a phase with payloads of `bytes`, in which each member reports after every `step` messages.
    pub(super) fn begin_phase(&mut self, bytes: u64, step: u64) -> io::Result<()> {
        self.first += std::mem::take(&mut self.sent);
        self.request_all(&format!("begin {} {bytes} {step}", self.first))
    }

    /// Makes the member with the index `sender` broadcast `count` messages.
    pub(super) fn send(&mut self, sender: usize, count: u64) -> io::Result<()> {
        self.processes[sender].write_line(&format!("send {} {count}", self.first + self.sent))?;
        self.sent += count;
        Ok(())
    }

    pub(super) fn end_phase(&mut self) -> io::Result<Anomalies> {
        self.request_all("report")?;
        Ok(Anomalies {
            lost: self.reports().map(|report| self.sent - report.distinct).sum(),
            duplicates: self.reports().map(|report| report.duplicates).sum(),
            notices: self.reports().map(|report| report.notices).sum(),
        })
    }

    fn request_all(&mut self, command: &str) -> io::Result<()> {
        self.reports.values_mut().for_each(|report| report.has_replied = false);
        self.processes.iter_mut().try_for_each(|process| process.write_line(command))?;
        self.wait_for_replies()
    }

    fn wait_for_replies(&mut self) -> io::Result<()> {
        if self.wait_for_all(REPLY_TIMEOUT, |report| report.has_replied)? {
            return Ok(());
        }
        Err(io::Error::other(format!("a member did not reply within {REPLY_TIMEOUT:?}")))
    }

    /// Reads reports until every member's `is_done`. Returns `false` if none arrives for `timeout`.
    pub(super) fn wait_for_all(
        &mut self,
        timeout: Duration,
        is_done: impl Fn(&Report) -> bool,
    ) -> io::Result<bool> {
        self.inbox.set_read_timeout(Some(timeout))?;
        let mut buffer = [0; 256];
        while !self.reports().all(&is_done) {
            match self.inbox.recv(&mut buffer) {
                Ok(length) => self.handle_report(&String::from_utf8_lossy(&buffer[..length]))?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.processes.iter_mut().all(NodeProcess::is_alive) => return Ok(false),
                Err(_) => return Err(io::Error::other("a member has exited")),
            }
        }
        Ok(true)
    }

    fn handle_report(&mut self, line: &str) -> io::Result<()> {
        let invalid = || io::Error::other(format!("invalid report from a member: {line:?}"));
        let values: Vec<u64> = line.split_whitespace().map_while(|word| word.parse().ok()).collect();
        let [id, is_reply, reached, distinct, duplicates, notices, latency_ns] = values[..] else {
            return Err(invalid());
        };
        let report = self.reports.get_mut(&id).ok_or_else(invalid)?;
        let (has_replied, latency) = (report.has_replied || is_reply == 1, Duration::from_nanos(latency_ns));
        *report = Report { has_replied, reached, latency, distinct, duplicates, notices };
        Ok(())
    }
}
