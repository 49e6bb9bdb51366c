//! Routes for the requests that members make about themselves, and for the topics that result from their records.

use coterie_common::base::limits::{
    CAMPAIGNS_PER_MEMBER_MAX, GUARANTEED_CANDIDATES, SUBSCRIPTIONS_MAX, TAG_BYTES_MAX,
};
use coterie_common::state::election::check_name;
use coterie_common::state::record::{Record, RecordAnswer, Topic};
use coterie_common::state::shard_group::GroupSummary;
use coterie_common::wire::message::{
    Answer, CloseReason, ForwardedRequest, OwnAction, OwnRequest, ProgramMessage, SessionMessage,
};
use coterie_common::{Epoch, RejectReason, Rejection, tag_bytes};

use crate::core::effect::SessionId;
use crate::core::forwarding::Caller;
use crate::core::{Counter, Seed};

/// Returns whether a seed of 0.5.0 would not accept `request`.
fn needs_ninth_version(request: &OwnRequest) -> bool {
    let longest_list = match &request.action {
        OwnAction::Campaigns(update) => update.campaigns.len(),
        OwnAction::FailedCampaigns { update, failed } => update.campaigns.len().max(failed.len()),
        OwnAction::Record(update) if let Record::FailingShardGroups(record) = &update.record => {
            record.candidacies.len().max(record.declined.len()).max(record.failed.len())
        }
        OwnAction::Record(update) => update.record.candidacies().len(),
        OwnAction::Leave(_) | OwnAction::Update(_) | OwnAction::Services(_) => 0,
    };
    request.participants.is_some() || longest_list > GUARANTEED_CANDIDATES
}

impl Seed {
    /// Forwards a request that arrives on the member's own session with its signature. The signature is needed because
    /// any client with a copy of the view could open a session in the member's name.
    ///
    /// If the member's join is not applied here yet, it retries.
    pub(super) fn handle_own_request(&mut self, id: SessionId, request: OwnRequest) {
        let is_valid = match &request.action {
            OwnAction::Leave(_) => true,
            OwnAction::Update(update) => tag_bytes(&update.tags) <= TAG_BYTES_MAX,
            OwnAction::Campaigns(update) => update.is_valid(),
            OwnAction::FailedCampaigns { update, failed } => {
                update.is_valid() && failed.len() <= CAMPAIGNS_PER_MEMBER_MAX
            }
            OwnAction::Services(update) => update.check().is_ok(),
            OwnAction::Record(update) => update.record.check().is_ok(),
        };
        let is_valid = is_valid && request.participants.as_ref().is_none_or(|it| it.is_valid());
        let member = request.member();
        // A correct peer checks its request before it sends.
        if !is_valid || !request.claims.is_valid() || self.sessions.member_on(id) != Some(member) {
            return self.cx.count(Counter::FramesOutOfPlace);
        }
        // Another seed may have announced the upgrade. The member repeats its request.
        if needs_ninth_version(&request) && !self.registry.names_holders() {
            return;
        }
        match self.registry.member(member) {
            Some(known) if request.is_signed_by(known.life) => {
                self.forward(ForwardedRequest::Own(request), Caller::Session(id));
            }
            Some(_) => self.cx.count(Counter::RequestsOfOthers),
            None => {}
        }
    }

    /// Answers a member's request. The entry that the answer refers to is already applied and pushed.
    pub(super) fn answer_own_request(&mut self, id: SessionId, action: OwnAction, answer: Answer) {
        let result = if let Answer::Rejected(rejection) = answer { Err(rejection) } else { Ok(()) };
        let message = match (action, result) {
            // The member learns these outcomes from its view.
            (OwnAction::Leave(_), _) | (OwnAction::Update(_), Ok(())) => {
                return self.sessions.push_now(&mut self.cx, &self.registry, &self.presence, id);
            }
            (OwnAction::Services(update), Ok(())) => {
                self.report_refused_services(id, &update);
                return self.sessions.push_now(&mut self.cx, &self.registry, &self.presence, id);
            }
            (OwnAction::Update(update), Err(rejection)) => {
                SessionMessage::TagsRejected { tags: update.tags, rejection }
            }
            (OwnAction::Services(update), Err(rejection)) => {
                SessionMessage::ServicesRejected { sequence: update.sequence, rejection }
            }
            (OwnAction::Campaigns(update) | OwnAction::FailedCampaigns { update, .. }, result) => {
                if result.is_ok() {
                    self.report_refused_campaigns(id, &update);
                }
                SessionMessage::CampaignsUpdated { sequence: update.sequence, result }
            }
            (OwnAction::Record(update), Ok(())) if !self.registry.records().has_applied(&update) => {
                // A whole record fails only if the member was removed first.
                let Record::InstanceChanges(_) = update.record else { return };
                let result = Err(Rejection::new(
                    RejectReason::Superseded,
                    "the changes do not apply; send the whole record",
                ));
                SessionMessage::RecordUpdated(RecordAnswer {
                    kind: update.record.kind(),
                    sequence: update.sequence,
                    result,
                })
            }
            // The member waits for the answer to the later update.
            (OwnAction::Record(update), Ok(())) if self.registry.records().has_later_refusals(&update) => {
                return;
            }
            (OwnAction::Record(update), result) => {
                let kind = update.record.kind();
                if kind.has_topics() {
                    self.push_topics();
                } else {
                    self.sessions.push_now(&mut self.cx, &self.registry, &self.presence, id);
                }
                let result = result.map(|()| self.registry.refusals(&update));
                SessionMessage::RecordUpdated(RecordAnswer { kind, sequence: update.sequence, result })
            }
        };
        self.sessions.send(&mut self.cx, id, message);
    }

    pub(super) fn handle_subscribe(&mut self, id: SessionId, topic: Topic) {
        if !topic.kind.has_topics() || check_name(&topic.name).is_err() || !self.sessions.subscribe(id, topic)
        {
            let reason =
                format!("a session may subscribe to at most {SUBSCRIPTIONS_MAX} topics with valid names");
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason));
        }
        self.push_topics();
    }

    /// Pushes the topics that have changed. New subscriptions wait while this seed's registry may be far behind.
    pub(super) fn push_topics(&mut self) {
        self.sessions.push_topics(&mut self.cx, &self.registry);
        if self.unavailable_reason().is_none() && self.has_caught_up() {
            self.sessions.start_subscriptions(&mut self.cx, &self.registry);
        }
    }

    /// Logs the topics that have changed after `since`. A seed that is catching up logs none.
    pub(super) fn log_topics(&mut self, since: Epoch) {
        for (epoch, line) in self.registry.records().events(since) {
            if self.leadership.is_new_entry(epoch.0) {
                self.cx.log(line);
            }
        }
    }

    /// Returns the summary of each shard group, ordered by name.
    pub fn shard_groups(&self) -> Vec<GroupSummary> {
        self.registry.records().shard_groups().summaries(self.cx.wall_time(self.cx.now))
    }

    pub(super) fn handle_shard_groups_request(&mut self, id: SessionId) {
        if let Some(reason) = self.unavailable_reason() {
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason.to_owned()));
        }
        let groups = self.shard_groups();
        self.sessions.send_cluster_version(&mut self.cx, &self.registry, id);
        self.send_failures(id);
        let programs = self.registry.programs_of(groups.iter().flat_map(|it| &it.candidates).map(|it| it.id));
        if !programs.is_empty() && self.sessions.has_ninth_version(&self.cx, id) {
            self.sessions.send(
                &mut self.cx,
                id,
                SessionMessage::Program(ProgramMessage::OfCandidacies(programs)),
            );
        }
        self.sessions.send(&mut self.cx, id, SessionMessage::ShardGroups(groups));
    }
}
