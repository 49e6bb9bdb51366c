//! The tasks of the simulated applications. Each task campaigns in one election until it resigns.

use std::collections::{BTreeMap, BTreeSet};

use coterie_peer::core::CampaignId;

/// The tasks and campaigns of all peers.
#[derive(Debug, Default)]
pub(super) struct Applications {
    /// The tasks, oldest first. They outlive the process of their peer.
    tasks: Vec<Task>,
    /// The peer of each campaign that has not reached a final state. That includes the resigned ones.
    open: BTreeMap<CampaignId, usize>,
    last_id: u64,
    /// The peers whose idle tasks are scheduled to campaign again.
    retrying: BTreeSet<usize>,
}

#[derive(Debug)]
struct Task {
    peer: usize,
    election: usize,
    /// The present campaign, or `None` while the task is idle.
    campaign: Option<CampaignId>,
}

impl Applications {
    pub(super) fn add_task(&mut self, peer: usize, election: usize) {
        self.tasks.push(Task { peer, election, campaign: None });
    }

    /// Ends the oldest task of `peer` in `election`, and returns its campaign if it has one.
    pub(super) fn end_task(&mut self, peer: usize, election: usize) -> Option<CampaignId> {
        let oldest = self.tasks.iter().position(|task| (task.peer, task.election) == (peer, election))?;
        self.tasks.remove(oldest).campaign
    }

    /// Gives each idle task of `peer` a new campaign. Returns the campaigns with their elections.
    pub(super) fn start_campaigns(&mut self, peer: usize) -> Vec<(CampaignId, usize)> {
        let mut started = Vec::new();
        for task in self.tasks.iter_mut().filter(|task| task.peer == peer && task.campaign.is_none()) {
            self.last_id += 1;
            let id = CampaignId(self.last_id);
            task.campaign = Some(id);
            self.open.insert(id, peer);
            started.push((id, task.election));
        }
        started
    }

    /// Records that a campaign has reached a final state, which leaves its task idle.
    pub(super) fn end_campaign(&mut self, id: CampaignId) {
        self.open.remove(&id);
        for task in &mut self.tasks {
            task.campaign.take_if(|campaign| *campaign == id);
        }
    }

    pub(super) fn open_campaigns(&self, peer: usize) -> Vec<CampaignId> {
        self.open.iter().filter(|(_, of)| **of == peer).map(|(id, _)| *id).collect()
    }

    /// Returns whether a retry must be scheduled for `peer`. One retry serves all its tasks, so that retries do not
    /// multiply.
    pub(super) fn begin_retry(&mut self, peer: usize) -> bool {
        self.retrying.insert(peer)
    }

    pub(super) fn end_retry(&mut self, peer: usize) {
        self.retrying.remove(&peer);
    }
}
