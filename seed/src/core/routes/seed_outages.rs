//! Routes that record the seeds' own outages and their changes of leader in the history.

use coterie_common::history::SeedOutage;
use coterie_common::message::{MeshMessage, MonitorMessage, Note, SeedId};

use crate::core::Seed;

impl Seed {
    /// Follows this seed's readiness. A leader that has just become ready asks the other seeds for theirs.
    pub(super) fn poll_seed_outages(&mut self) {
        let (now, me, term) = (self.cx.now, self.id(), self.leadership.term());
        if !self.leadership.is_ready(now, &self.registry) {
            return;
        }
        let ends_gap = self.monitor.gaps.record_ready(now);
        if self.leadership.leads() {
            let is_new_term = std::mem::replace(&mut self.monitor.gaps.noted_term, term) != term;
            if is_new_term {
                self.submit_note(Note::Leader(me, term));
            }
            if is_new_term || ends_gap {
                self.monitor.gaps.begin_survey(now, me);
            }
            if let Some(number) = self.monitor.gaps.poll_question(now) {
                for seed in self.monitoring_seeds() {
                    self.cx.send_to_seed(seed, MeshMessage::Monitor(MonitorMessage::GapRequest(number)));
                }
            }
        }
        self.poll_survey();
    }

    pub(super) fn answer_gap_request(&mut self, leader: SeedId, number: u64) {
        let gap = self.monitor.gaps.own(self.cx.now);
        let answer = MonitorMessage::Gap { number, duration: gap.duration, has_restarted: gap.has_restarted };
        self.cx.send_to_seed(leader, MeshMessage::Monitor(answer));
    }

    /// Records an outage if a majority has answered, and each of them was not ready.
    pub(super) fn poll_survey(&mut self) {
        let is_available = |seed: &&SeedId| self.leadership.is_available(self.cx.now, &self.registry, **seed);
        let expected = self.registry.seeds().keys().filter(is_available).count();
        let ended = self.monitor.gaps.poll_survey(self.cx.now, expected, |it| self.registry.is_majority(it));
        if let Some((asked_at, answers)) = ended {
            let until = self.cx.wall_time(asked_at);
            let restarted = answers.iter().filter(|(_, gap)| gap.has_restarted);
            self.submit_note(Note::Outage(SeedOutage {
                from: until.before(answers.values().map(|gap| gap.duration).min().unwrap_or_default()),
                until,
                restarted: restarted.map(|(seed, _)| self.leadership.name(&self.registry, *seed)).collect(),
                has_survivor: answers.values().any(|gap| !gap.has_restarted),
                ..SeedOutage::default()
            }));
        }
    }

    /// Ends this seed's gap if the entry at `index` is new. That entry has recorded the outage or has started the cluster.
    pub(super) fn close_gap(&mut self, index: u64) -> bool {
        let is_new = self.leadership.is_new_entry(index);
        if is_new {
            self.monitor.gaps.close(self.cx.now);
        }
        is_new
    }
}
