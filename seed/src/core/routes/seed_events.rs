//! Routes that add the seeds' own observations to the log as notes: their outages, their changes of leader, and the
//! tokens that clients present. Like any request, a note waits 10 s for a leader.

use coterie_common::Instant;
use coterie_common::history::SeedOutage;
use coterie_common::wire::message::{Answer, ForwardedRequest, MeshMessage, MonitorMessage, Note, SeedId};

use crate::core::Seed;
use crate::core::entry::Body;
use crate::core::forwarding::Caller;
use crate::core::monitor::Gap;

impl Seed {
    pub(super) fn submit_note(&mut self, note: Note) {
        self.forward(ForwardedRequest::Note(Box::new(note)), Caller::Seed);
    }

    pub(super) fn handle_note_applied(&mut self, index: u64, body: &Body) {
        if let Body::Note(note) = body
            && let Note::Outage(outage) = &**note
        {
            self.monitor.last_outage = Some(outage.clone());
            self.close_gap(index);
        }
        let requests = self.leader.seed_changes.close(body);
        self.reply_to_all(requests, &Answer::Recorded { index });
    }

    /// Submits the tokens that clients have presented, and that the registry lacks.
    pub(super) fn poll_token_notes(&mut self) {
        for note in self.token_readers.poll_notes(self.cx.now, |id| self.registry.lacks_token_record(id)) {
            self.submit_note(note);
        }
    }

    /// Follows this seed's readiness. A leader that has just become ready asks the other seeds for theirs.
    pub(super) fn poll_seed_outages(&mut self) {
        let (now, me, term) = (self.cx.now, self.id(), self.leadership.term());
        self.monitor.gaps.record_run(now);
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
                let started = self.cx.wall_time(Instant::START);
                if let Some(at) = self.registry.last_event_before(started) {
                    self.monitor.gaps.limit_downtime(started.since(at));
                }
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

    /// Returns whether this seed is ready, and its last gap is over. A seed that fails at its first write is ready for a moment.
    pub fn is_steady(&self) -> bool {
        self.is_ready() && self.monitor.gaps.is_settled(self.cx.now)
    }

    pub(super) fn answer_gap_request(&mut self, leader: SeedId, number: u64) {
        self.monitor.gaps.record_run(self.cx.now);
        let Gap { duration, has_restarted, has_stalled } = self.monitor.gaps.own(self.cx.now);
        let answer = MonitorMessage::Gap { number, duration, has_restarted, has_stalled };
        self.cx.send_to_seed(leader, MeshMessage::Monitor(answer));
    }

    /// Records an outage if a majority has answered, and each of them was not ready.
    pub(super) fn poll_survey(&mut self) {
        let is_available = |seed: &&SeedId| self.leadership.is_available(self.cx.now, &self.registry, **seed);
        let expected = self.registry.seeds().keys().filter(is_available).count();
        let ended = self.monitor.gaps.poll_survey(self.cx.now, expected, |it| self.registry.is_majority(it));
        if let Some((asked_at, answers)) = ended {
            let until = self.cx.wall_time(asked_at);
            let names = |is_included: fn(&Gap) -> bool| {
                let seeds = answers.iter().filter(|(_, gap)| is_included(gap));
                seeds.map(|(seed, _)| self.leadership.name(&self.registry, *seed)).collect()
            };
            self.submit_note(Note::Outage(SeedOutage {
                from: until.before(answers.values().map(|gap| gap.duration).min().unwrap_or_default()),
                until,
                restarted: names(|gap| gap.has_restarted),
                stalled: names(|gap| gap.has_stalled),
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
