//! Passes the campaigns and resignations of the applications to the peers, and reports the results to the invariants.

use std::time::Duration;

use coterie_peer::core::{CampaignId, CampaignState, Input, LossReason};

use super::Simulation;
use super::phases::RunPhase;
use super::programs::{CLAIM_AGAIN_AFTER, WorkId};
use super::queue::SimEvent;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::plan::injected_bug::InjectedBug;

/// The pause between a loss and the next campaign.
const AFTER_LOSS: Duration = Duration::from_millis(1);

/// The pause between a rejection and the next campaign.
const AFTER_REJECTION: Duration = Duration::from_secs(1);

impl Simulation {
    pub(super) fn add_candidate(&mut self, peer: usize, election: usize) {
        self.applications.add_task(peer, election);
        self.start_campaigns(peer);
    }

    pub(super) fn retry_campaigns(&mut self, peer: usize) {
        self.applications.end_retry(peer);
        self.start_campaigns(peer);
    }

    /// Makes the idle tasks of a peer campaign, if its program runs.
    pub(super) fn start_campaigns(&mut self, index: usize) {
        let host = Host::Peer(index);
        if !self.has_process(host) {
            return;
        }
        let start = self.peers[index].start;
        for (id, election) in self.applications.start_campaigns(index) {
            // A stopping peer can exit in the step of an earlier request, which has ended this one too.
            if !self.has_process(host) {
                break;
            }
            let election = format!("e{election}");
            self.observe(&Observed::Campaigning { peer: host.address(), id, election: &election });
            if let Some(state) = self.tamper_with_new_campaign(index, &election) {
                self.note_campaign(index, id, &state);
            }
            let input = match self.start_program(index, WorkId::Campaign(id), &election) {
                Some(program) => Input::ProgramCampaign(id, election, program),
                None => Input::Campaign(id, election),
            };
            self.step_peer(index, start, input);
        }
    }

    pub(super) fn resign(&mut self, index: usize, election: usize) {
        let Some(id) = self.applications.end_task(index, election) else { return };
        if self.plan.injected_bug != Some(InjectedBug::ResignsBeforeStopping) {
            self.observe(&Observed::Resigning { id });
        }
        self.stop_work(WorkId::Campaign(id), None);
        self.end_program(WorkId::Campaign(id));
        self.step_peer(index, self.peers[index].start, Input::Resign(id));
    }

    /// Lets the application of a running peer ask for a lease.
    pub(super) fn request_lease(&mut self, index: usize) {
        if self.peers[index].core.is_some() {
            self.tally.marks.hit("leases_requested");
            self.step_peer(index, self.peers[index].start, Input::RequestLease);
        }
    }

    /// Handles the new state of a campaign. Its task campaigns again after a loss or a rejection.
    pub(super) fn note_campaign(&mut self, index: usize, id: CampaignId, state: &CampaignState) {
        self.observe(&Observed::CampaignChanged { id, state });
        let work = WorkId::Campaign(id);
        let claims_again = match state {
            CampaignState::Waiting => false,
            CampaignState::Leading { token, .. } => {
                self.clients.record_work(work, &[(0, *token)]);
                false
            }
            CampaignState::Lost(reason) => {
                // The shell lets the core leave only after the programs have stopped.
                if *reason == LossReason::Left {
                    self.stop_work(work, None);
                }
                self.end_program(work);
                false
            }
            CampaignState::Rejected(rejection) => self.reject_program(work, rejection),
        };
        let marks = &mut self.tally.marks;
        let pause = match state {
            CampaignState::Waiting => return,
            CampaignState::Leading { .. } => return marks.hit("campaigns_led"),
            CampaignState::Lost(reason) => {
                marks.hit(&format!("campaigns_lost_{reason}"));
                (!matches!(reason, LossReason::Left | LossReason::Resigned)).then_some(AFTER_LOSS)
            }
            CampaignState::Rejected(_) if claims_again => Some(CLAIM_AGAIN_AFTER),
            // A token may refuse a campaign forever, so the task stops trying when fault injection ends.
            CampaignState::Rejected(_) => matches!(self.phase, RunPhase::Chaos).then_some(AFTER_REJECTION),
        };
        self.applications.end_campaign(id);
        if let Some(pause) = pause.filter(|_| self.applications.begin_retry(index)) {
            self.after(pause, SimEvent::CampaignsDue(index));
        }
    }

    /// Ends the campaigns of a peer whose process has ended.
    pub(super) fn end_campaigns(&mut self, index: usize) {
        let open = self.applications.open_campaigns(index);
        if !open.is_empty() {
            self.mark_if_leader(index, "leaders_killed");
        }
        for id in open {
            self.applications.end_campaign(id);
            self.observe(&Observed::CampaignChanged { id, state: &CampaignState::Lost(LossReason::Left) });
        }
    }

    /// Counts `mark` if the log names a peer as the leader of an election.
    pub(super) fn mark_if_leader(&mut self, index: usize, mark: &str) {
        let mut leaders =
            self.checker.truth().registry().campaigns().values().filter_map(|queue| queue.first());
        if leaders.any(|leader| leader.member.address == self.peers[index].address) {
            self.tally.marks.hit(mark);
        }
    }
}
