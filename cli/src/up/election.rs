//! The election of `coterie up --election`: who leads, and how long each takeover took.

use coterie_common::Timestamp;
use coterie_common::health::wording::UNCONFIRMED;
use coterie_local_cluster::LogEvent;

/// The word that names the election's leader at the prompt.
pub(super) const LEADER: &str = "leader";

/// The state of the demo's election, derived from the event logs.
#[derive(Debug)]
pub(super) struct Election {
    name: String,
    /// The name of the node that leads.
    leader: Option<String>,
    /// The highest token so far.
    token: u64,
    /// The time and description of the command that hit the leader, until a successor leads.
    fault: Option<(Timestamp, String)>,
    /// How long after such a command the present leader took over.
    takeover: Option<String>,
}

impl Election {
    pub(super) fn new(name: String) -> Self {
        Election { name, leader: None, token: 0, fault: None, takeover: None }
    }

    /// Returns the name of the node that leads. A paused leader counts until it is replaced.
    pub(super) fn leader(&self) -> Option<&str> {
        self.leader.as_deref()
    }

    /// Starts timing a takeover if `node` leads. `fault` is a noun such as `kill`.
    pub(super) fn handle_fault(&mut self, at: Timestamp, node: &str, fault: &str) {
        if self.leader() == Some(node) {
            self.fault = Some((at, format!("the {fault} of {node}")));
        }
    }

    /// Stops timing if `node` was resumed before it was replaced.
    pub(super) fn handle_resumed(&mut self, node: &str) {
        if self.leader() == Some(node) {
            self.fault = None;
        }
    }

    /// Records that the process of `node` has ended.
    pub(super) fn handle_exit(&mut self, node: &str) {
        self.leader.take_if(|leader| leader == node);
    }

    /// Applies an event from the log of `node`. Returns whether that node has become the leader.
    pub(super) fn handle_event(&mut self, node: &str, event: &LogEvent) -> bool {
        if event.get("election") != self.name {
            return false;
        }
        let token = event.number("token").unwrap_or_default();
        match event.event.as_str() {
            "LEADING" if token > self.token => {
                self.leader = Some(node.to_owned());
                self.token = token;
                self.takeover = self.fault.take().map(|(at, fault)| {
                    format!("{:.3} ms after {fault}", event.after(at).as_secs_f64() * 1e3)
                });
                return true;
            }
            "LEADERSHIP_ENDED" if token == self.token => self.leader = None,
            // A paused leader logs nothing, so only the seeds report its end.
            "ELECTED" if token > self.token => self.leader = None,
            "ELECTION_VACANT" if event.number("leaders_epoch") > Some(self.token) => self.leader = None,
            _ => {}
        }
        false
    }

    /// Returns the line that replaces the summary while the seeds have no quorum.
    pub(super) fn summary_without_quorum(&self) -> String {
        match &self.leader {
            Some(leader) => format!("election {}: {leader} is {UNCONFIRMED}", self.name),
            None => self.summary(),
        }
    }

    /// Returns the line that replaces the summary if the leader is one of the `unreachable` peers.
    pub(super) fn summary_with_unreachable(&self, unreachable: &[&str]) -> Option<String> {
        let leader = self.leader().filter(|leader| unreachable.contains(leader))?;
        Some(format!("election {}: {leader} is first, but is unreachable", self.name))
    }

    /// Returns whether the leader has taken over after a fault.
    pub(super) fn has_taken_over(&self) -> bool {
        self.leader.is_some() && self.takeover.is_some()
    }

    /// Returns one line that names the leader and the time of its takeover.
    pub(super) fn summary(&self) -> String {
        let Election { name, token, .. } = self;
        match (&self.leader, &self.takeover) {
            (None, _) => format!("election {name}: no peer leads"),
            (Some(leader), None) => format!("election {name}: {leader} leads (token {token})"),
            (Some(leader), Some(takeover)) => {
                format!("election {name}: {leader} took over {takeover} (token {token})")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(election: &mut Election, node: &str, text: &str) -> String {
        let line = format!("2026-01-01T00:00:00.004500Z peer 127.0.0.1:1 {text}");
        election.handle_event(node, &LogEvent::parse(&line).unwrap());
        election.summary()
    }

    #[test]
    fn election_summary_follows_a_paused_leader() {
        let election = &mut Election::new("jobs".to_owned());
        assert_eq!(log(election, "p1", "LEADING election=other token=3"), "election jobs: no peer leads");
        assert_eq!(log(election, "p1", "LEADING election=jobs token=4"), "election jobs: p1 leads (token 4)");
        assert_eq!(election.summary_without_quorum(), "election jobs: p1 is unconfirmed without a quorum");
        assert_eq!(election.summary_with_unreachable(&["p2"]), None);
        assert_eq!(
            election.summary_with_unreachable(&["p1"]).unwrap(),
            "election jobs: p1 is first, but is unreachable"
        );
        election.handle_fault(Timestamp::from_micros(0), "p1", "pause");
        election.handle_fault(Timestamp::from_micros(1_000), "p3", "kill");
        assert_eq!(log(election, "s1", "ELECTED election=jobs token=5"), "election jobs: no peer leads");
        let takeover = "election jobs: p2 took over 4.500 ms after the pause of p1 (token 5)";
        assert_eq!(log(election, "p2", "LEADING election=jobs token=5"), takeover);
        assert_eq!(log(election, "s2", "ELECTED election=jobs token=5"), takeover);
        assert_eq!(log(election, "p1", "LEADERSHIP_ENDED election=jobs token=4"), takeover);
        assert_eq!(
            log(election, "s1", "ELECTION_VACANT election=jobs leaders_epoch=9"),
            "election jobs: no peer leads"
        );
    }
}
