//! This peer's campaigns, and the leaders that the seeds have announced.
//!
//! The peer sends the complete set of its campaigns under a rising sequence number, and repeats it until a seed
//! confirms the commit. A campaign leads once the seeds name its member ID and its number as the leader.
//!
//! Stale leaders do no harm. A campaign that was first stays first until this peer ends it, is removed or has no
//! lease. The seeds do neither of the last two while the lease lasts, and they announce the new
//! leaders before they grant another.
//!
//! A removal, a lapsed lease or a change of cluster *interrupts* all campaigns. One that leads is lost. One that waits
//! starts again at the end of the queue under a new number, so no earlier announcement can make it lead.
//! `lost_work` delays the update that follows a loss.
//!
//! The updates name the campaigns that have failed or were interrupted, so that an election whose last candidate ends
//! this way stays visible. After repeated failures of a leadership, `pauses` delays new campaigns in that election
//! while it has a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::base::limits::CAMPAIGNS_PER_MEMBER_MAX;
use coterie_common::health::warnings::LEADER_FAILING;
use coterie_common::history::Claims;
use coterie_common::state::election::check_name;
use coterie_common::state::program::Participants;
use coterie_common::state::record::Refusals;
use coterie_common::{
    Address, Campaign, CampaignUpdate, EventLine, Instant, Leaders, MemberId, RejectReason, Rejection,
};

use crate::core::context::Context;
use crate::core::effect::{CampaignId, CampaignState, Effect, LossReason, Participation};
use crate::core::failed_numbers::FailedNumbers;
use crate::core::inherited::{Inherited, NOT_RECLAIMED};
use crate::core::lost_work::LostWork;
use crate::core::pauses::{Attempt, Pauses};
use crate::core::resend::Resend;

/// This peer's part in the elections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Elections {
    campaigns: BTreeMap<CampaignId, OwnCampaign>,
    /// The resigned campaigns that the seeds may still hold, each with the first update that omits it.
    resigning: BTreeMap<CampaignId, u64>,
    pub(crate) inherited: Inherited,
    /// The highest number whose participant the seeds have. `None` while the updates name no participants.
    described: Option<u64>,
    /// The sequence number of the first update that may raise it.
    describes_from: u64,
    /// The lost leaderships that the application has not resigned.
    lost: LostWork<CampaignId>,
    failed: FailedNumbers<CAMPAIGNS_PER_MEMBER_MAX>,
    /// Why leaderships have ended, by election, until the seeds have confirmed that.
    claims: Claims,
    /// The elections whose leaderships keep failing on this peer.
    pauses: Pauses<String>,
    /// The sequence number of the current set. A new campaign takes its number from this counter too.
    sequence: u64,
    /// The highest sequence number that needs no more sending.
    confirmed: u64,
    resend: Resend,
    leaders: Arc<Leaders>,
    /// The claim that names the operator, while one keeps this peer from winning elections.
    paused_by: Option<String>,
}

#[derive(Clone, Debug)]
struct OwnCampaign {
    election: String,
    /// The number under which the campaign is in the current set, or `None` until it can be submitted.
    number: Option<u64>,
    /// The fencing token, while the campaign leads.
    token: Option<u64>,
    /// When the campaign began to lead.
    elected_at: Option<Instant>,
    /// The application's statement of why its leadership ends.
    claim: Option<String>,
    program: Option<Participation>,
}

impl Elections {
    pub(crate) fn leaders(&self) -> &Arc<Leaders> {
        &self.leaders
    }

    /// Returns the elections in which this peer campaigns, each with whether it leads.
    pub(crate) fn campaigns(&self) -> BTreeMap<String, bool> {
        let mut elections = BTreeMap::new();
        for campaign in self.campaigns.values() {
            *elections.entry(campaign.election.clone()).or_default() |= campaign.token.is_some();
        }
        elections
    }

    /// Returns the elections whose known leader is at `me`, but is no current campaign of the member `own`.
    ///
    /// The result is empty while the seeds serve this member and it lacks no lease, because they correct the leaders
    /// within one commit.
    pub(crate) fn ended_leaderships(
        &self,
        me: Address,
        own: Option<MemberId>,
        is_served: impl FnOnce() -> bool,
    ) -> BTreeSet<String> {
        if self.leaders.elections.is_empty() || is_served() {
            return BTreeSet::new();
        }
        let numbers: BTreeSet<u64> = self.campaigns.values().filter_map(|it| it.number).collect();
        let is_current = |leader: &Campaign| Some(leader.member) == own && numbers.contains(&leader.number);
        let leaders = self.leaders.elections.iter();
        let ended = leaders.filter(|(_, leader)| leader.member.address == me && !is_current(leader));
        ended.map(|(election, _)| election.clone()).collect()
    }

    /// Returns whether there is neither a campaign nor an update to send, which is the case for most peers.
    pub(crate) fn is_idle(&self) -> bool {
        self.campaigns.is_empty() && self.confirmed == self.sequence
    }

    pub(crate) fn has_campaigns(&self) -> bool {
        !self.campaigns.is_empty()
    }

    // ---- the application ----

    /// Starts a campaign of the member `me`, or rejects it if its name is invalid or this peer has too many.
    pub(crate) fn campaign(
        &mut self,
        cx: &mut Context,
        me: Option<MemberId>,
        id: CampaignId,
        election: String,
        program: Option<Participation>,
    ) {
        let mut campaign =
            OwnCampaign { election, number: None, token: None, elected_at: None, claim: None, program };
        let limit = cx.accepted_candidates(CAMPAIGNS_PER_MEMBER_MAX);
        let checked = check_name(&campaign.election)
            .map_err(|error| Rejection::new(RejectReason::BadRequest, error.to_string()));
        let rejection = match checked.and_then(|()| self.reclaim(&mut campaign)) {
            Err(rejection) => rejection,
            Ok(_)
                if campaign.number.is_none()
                    && self.campaigns.len() + self.inherited.iter().len() >= limit =>
            {
                Rejection::new(
                    RejectReason::Limit,
                    format!("this member already has the maximum of {limit} campaigns"),
                )
            }
            Ok(token) => {
                assert!(self.campaigns.insert(id, campaign).is_none(), "the shell reused {id:?}");
                return me
                    .zip(token)
                    .into_iter()
                    .for_each(|(me, token)| self.handle_elected(cx, me, id, token));
            }
        };
        cx.emit(Effect::Campaign(id, CampaignState::Rejected(rejection)));
    }

    /// Gives a new campaign the inherited place of its program, if there is one. Returns the token if the program still leads.
    fn reclaim(&mut self, campaign: &mut OwnCampaign) -> Result<Option<u64>, Rejection> {
        let Some(program) = &mut campaign.program else { return Ok(None) };
        let Some(kept) = self.inherited.take(&campaign.election, 0, program)? else { return Ok(None) };
        let token = std::mem::take(&mut program.running).first().map(|(_, token)| *token);
        if token.is_some() || kept.work.holdings.is_empty() && !self.is_paused() {
            campaign.number = Some(kept.work.number);
            self.lost.record_inherited_renewal(kept.until);
        } else {
            self.change_set();
        }
        Ok(token)
    }

    /// Adopts the campaigns of this peer's predecessor. The programs that have already returned without work get their places.
    pub(crate) fn inherit(&mut self, inherited: Inherited) {
        self.sequence = self.sequence.max(inherited.last_number());
        (self.confirmed, self.inherited) = (self.sequence, inherited);
        let mut campaigns = std::mem::take(&mut self.campaigns);
        campaigns.values_mut().for_each(|campaign| drop(self.reclaim(campaign)));
        self.campaigns = campaigns;
    }

    /// Ends the inherited campaigns that no program has reclaimed in time.
    pub(crate) fn poll_inherited(&mut self, now: Instant) {
        for work in self.inherited.take_expired(now) {
            self.change_set();
            if !work.holdings.is_empty() {
                self.failed.insert(work.number, self.sequence);
                self.claims.set(&work.name, NOT_RECLAIMED);
            }
        }
    }

    /// Sets whether the updates name their participants. The first that does names all.
    pub(crate) fn set_describing(&mut self, is_describing: bool) {
        if self.described.is_some() != is_describing {
            self.described = is_describing.then_some(0);
            if is_describing && self.has_submitted() {
                self.change_set();
            }
            self.describes_from = self.sequence;
        }
    }

    /// Returns the participants that the seeds may lack.
    pub(crate) fn participants(&self) -> Participants {
        let new = self.campaigns.values().filter(|it| it.number > self.described);
        let by_number =
            new.filter_map(|it| Some((it.number?, it.program.as_ref().map(|it| it.participant.clone()))));
        Participants { by_number: by_number.collect(), ..Participants::default() }
    }

    /// Makes the next update name all participants again, because the seeds may have ended their campaigns.
    fn describe_again(&mut self) {
        (self.described, self.describes_from) = (self.described.and(Some(0)), self.sequence);
    }

    /// Records why the leadership of `id` is about to end.
    pub(crate) fn explain(&mut self, id: CampaignId, text: String) {
        self.campaigns.entry(id).and_modify(|campaign| campaign.claim = Some(text));
    }

    /// Returns why the leaderships have ended that the next update omits.
    pub(crate) fn claims(&self) -> Claims {
        self.claims.clone()
    }

    /// Ends a campaign at once on this peer. The shell learns when the seeds have ended it too.
    pub(crate) fn resign(&mut self, cx: &mut Context, id: CampaignId) {
        if let Some(campaign) = self.end(cx, id).filter(|campaign| campaign.token.is_some()) {
            self.pauses.restart_count(&campaign.election);
        }
    }

    /// Ends a campaign whose work has failed.
    pub(crate) fn fail(&mut self, cx: &mut Context, id: CampaignId) {
        let ended = self.end(cx, id);
        let Some(OwnCampaign { election, number: Some(number), elected_at, .. }) = ended else { return };
        self.failed.insert(number, self.sequence);
        self.count_failure(cx, &election, elected_at);
        self.pauses.handle_handed_over(&election, cx.now);
    }

    /// Counts the failure of a leader whose campaign must continue until its last renewal has run out.
    pub(crate) fn handle_work_failed(&mut self, cx: &mut Context, id: CampaignId) {
        if let Some(campaign) = self.campaigns.get_mut(&id) {
            let (election, elected_at) = (campaign.election.clone(), campaign.elected_at.take());
            self.count_failure(cx, &election, elected_at);
        }
    }

    fn count_failure(&mut self, cx: &mut Context, election: &str, elected_at: Option<Instant>) {
        let Some(elected_at) = elected_at else { return };
        if let Some(pause) = self.pauses.count_failure(election.to_owned(), Attempt::at(elected_at), cx.now) {
            let line = EventLine::new("LEADER_FAILING").with("election", election);
            cx.log(line.with("pause_ms", pause.as_millis() as u64));
        }
        self.pauses.remove_expired(cx.now);
    }

    fn end(&mut self, cx: &mut Context, id: CampaignId) -> Option<OwnCampaign> {
        self.lost.handle_stopped(&id);
        let campaign = self.campaigns.remove(&id)?;
        log_loss(cx, &campaign, LossReason::Resigned);
        if let Some(claim) = self.paused_by.as_ref().or(campaign.claim.as_ref())
            && campaign.token.is_some()
        {
            self.claims.set(&campaign.election, claim);
        }
        if campaign.number.is_some() {
            self.change_set();
            self.resigning.insert(id, self.sequence);
        } else {
            cx.emit(Effect::Campaign(id, CampaignState::Lost(LossReason::Resigned)));
        }
        Some(campaign)
    }

    /// Withdraws the campaigns that wait, and submits none until [`resume`](Self::resume).
    pub(crate) fn pause(&mut self, claim: String) {
        self.paused_by = Some(claim);
        let waiting = self.campaigns.values_mut().filter(|campaign| campaign.token.is_none());
        if waiting.filter_map(|campaign| campaign.number.take()).count() > 0 {
            self.change_set();
        }
    }

    /// Lets the campaigns start again, at the end of their queues.
    pub(crate) fn resume(&mut self) {
        self.paused_by = None;
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused_by.is_some()
    }

    /// Interrupts the campaigns if `id` leads, because the application has found its lease expired.
    pub(crate) fn handle_lease_expired(&mut self, cx: &mut Context, id: CampaignId) {
        if self.campaigns.get(&id).is_some_and(|campaign| campaign.token.is_some()) {
            self.interrupt(cx, LossReason::LeaseLapsed);
        }
    }

    /// Records the end of the lease that the shell publishes, or that there is none.
    ///
    /// The seeds end the campaigns of a member that has no lease, and do not notify it. When a lease begins,
    /// the submitted campaigns are therefore sent again. Those that the seeds still have keep their places.
    pub(crate) fn record_lease_end(&mut self, now: Instant, until: Option<Instant>) {
        if !self.lost.record_lease(now, until) {
            return;
        }
        if until.is_none() {
            self.inherited.forbid_claims();
        } else if self.has_submitted() {
            self.change_set();
            self.describe_again();
        }
    }

    fn has_submitted(&self) -> bool {
        self.campaigns.values().any(|campaign| campaign.number.is_some())
    }

    /// Starts a new sequence number, and makes its update due.
    pub(crate) fn change_set(&mut self) {
        self.sequence += 1;
        self.resend.restart();
    }

    // ---- the seeds ----

    /// Adopts the leaders that a seed announced, unless newer ones are known.
    pub(crate) fn handle_leaders(&mut self, cx: &mut Context, leaders: Arc<Leaders>) {
        if leaders.epoch > self.leaders.epoch {
            self.leaders = Arc::clone(&leaders);
            cx.emit(Effect::Leaders(leaders));
        }
    }

    /// Sends the set again after a history check. A rollback can discard waiting campaigns without changing a leader.
    pub(crate) fn handle_history_read(&mut self) {
        if self.sequence > 0 {
            self.change_set();
            self.describe_again();
        }
    }

    /// Handles a seed's answer to the update with `sequence`.
    pub(crate) fn handle_answer(&mut self, cx: &mut Context, sequence: u64, result: Result<(), Rejection>) {
        match result {
            Ok(()) if sequence <= self.sequence => self.confirm(cx, sequence),
            Err(rejection) if sequence == self.sequence => self.reject_unconfirmed(cx, &rejection),
            Ok(()) | Err(_) => {}
        }
    }

    /// Rejects the campaigns that the token's scope or quota does not allow. One that leads was admitted since.
    pub(crate) fn handle_refused(&mut self, cx: &mut Context, refused: Refusals) {
        for (number, rejection) in refused {
            let mut campaigns = self.campaigns.iter();
            let found = campaigns.find(|(_, it)| it.number == Some(number) && it.token.is_none());
            let Some(id) = found.map(|(id, _)| *id) else { continue };
            self.campaigns.remove(&id);
            cx.emit(Effect::Campaign(id, CampaignState::Rejected(rejection)));
            // A later update that lists the campaign may fit within the quota, so another must replace it.
            self.change_set();
        }
    }

    fn confirm(&mut self, cx: &mut Context, sequence: u64) {
        self.confirmed = self.confirmed.max(sequence);
        self.failed.confirm(sequence);
        if sequence >= self.describes_from {
            self.described = self.described.map(|known| known.max(sequence));
        }
        if sequence == self.sequence {
            self.claims = Claims::default();
        }
        for (id, _) in self.resigning.extract_if(.., |_, omitted_from| *omitted_from <= sequence) {
            cx.emit(Effect::Campaign(id, CampaignState::Lost(LossReason::Resigned)));
        }
    }

    /// Rejects the campaigns that the seeds have not confirmed.
    fn reject_unconfirmed(&mut self, cx: &mut Context, rejection: &Rejection) {
        let confirmed = self.confirmed;
        let is_new = |_: &CampaignId, campaign: &mut OwnCampaign| {
            campaign.token.is_none() && campaign.number.is_some_and(|number| number > confirmed)
        };
        let rejected: Vec<_> = self.campaigns.extract_if(.., is_new).collect();
        for (id, _) in &rejected {
            cx.emit(Effect::Campaign(*id, CampaignState::Rejected(rejection.clone())));
        }
        if !rejected.is_empty() {
            // Another copy of the rejected update may still commit, so a later one must replace it.
            self.change_set();
        }
    }

    // ---- interruptions ----

    /// Ends the campaigns that lead, and withdraws those that wait until they can be submitted again.
    pub(crate) fn interrupt(&mut self, cx: &mut Context, reason: LossReason) {
        self.inherited.forbid_claims();
        if self.has_submitted() {
            self.change_set();
        }
        for number in self.campaigns.values().filter_map(|campaign| campaign.number) {
            self.failed.insert(number, self.sequence);
        }
        for (id, campaign) in self.campaigns.extract_if(.., |_, campaign| campaign.token.is_some()) {
            if let Some(at) = campaign.elected_at {
                self.pauses.handle_uncounted_end(&campaign.election, Attempt::at(at), cx.now);
            }
            log_loss(cx, &campaign, reason);
            if reason == LossReason::LeaseLapsed {
                self.claims.set(&campaign.election, Claims::LEASE_LAPSED);
            }
            cx.emit(Effect::Campaign(id, CampaignState::Lost(reason)));
            self.lost.handle_lost(cx.now, id);
        }
        self.campaigns.values_mut().for_each(|campaign| campaign.number = None);
    }

    /// Interrupts the campaigns after the seeds have ended all of them, so that no update is needed.
    pub(crate) fn handle_all_ended(&mut self, cx: &mut Context, reason: LossReason) {
        self.interrupt(cx, reason);
        self.confirm(cx, self.sequence);
    }

    /// Ends the campaigns and forgets the leaders, because the seeds now have another history.
    pub(crate) fn handle_cluster_changed(&mut self, cx: &mut Context) {
        self.handle_all_ended(cx, LossReason::ClusterChanged);
        if *self.leaders != Leaders::default() {
            self.leaders = Arc::default();
            cx.emit(Effect::Leaders(Arc::default()));
        }
    }

    /// Ends every campaign for good, because this peer leaves. The leave ends them at the seeds.
    pub(crate) fn stop(&mut self, cx: &mut Context) {
        // `Resigned` would claim that the seeds have committed these resignations.
        let resigning = std::mem::take(&mut self.resigning);
        self.handle_all_ended(cx, LossReason::Left);
        for id in resigning.into_keys().chain(std::mem::take(&mut self.campaigns).into_keys()) {
            cx.emit(Effect::Campaign(id, CampaignState::Lost(LossReason::Left)));
        }
    }

    // ---- time ----

    /// Ends the pauses that are over or useless, and warns of the others.
    pub(crate) fn poll_pauses(&mut self, cx: &mut Context) {
        self.pauses.poll(cx.now);
        self.pauses.end_slow_pauses(|election, _| !self.leaders.elections.contains_key(election));
        let reason = self.pauses.paused().next().map(|election| {
            format!(
                "this peer delays new campaigns in {election}; check the errors of the program that leads"
            )
        });
        cx.set_warning(&LEADER_FAILING, reason);
    }

    /// Returns when the next pause ends, or `Instant::NEVER` if there is none.
    pub(crate) fn pause_deadline(&self, now: Instant) -> Instant {
        self.pauses.delay_deadline(now)
    }

    /// Returns whether the seeds have not confirmed the end of a failed campaign.
    pub(crate) fn has_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Returns the numbers of those campaigns.
    pub(crate) fn failed(&self, cx: &Context) -> Vec<u64> {
        self.failed.to_vec(cx.listed_candidates(CAMPAIGNS_PER_MEMBER_MAX))
    }

    /// Adds the campaigns that are not submitted to the current set.
    pub(crate) fn submit(&mut self, cx: &Context) {
        let (new, listed): (Vec<_>, Vec<_>) = self.campaigns.iter().partition(|(_, it)| it.number.is_none());
        let limit = if self.is_paused() { 0 } else { cx.listed_candidates(CAMPAIGNS_PER_MEMBER_MAX) };
        let room = limit.saturating_sub(listed.len() + self.inherited.iter().len());
        let is_delayed =
            |name: &String| self.pauses.delays(name, cx.now, || !self.leaders.elections.contains_key(name));
        let due = new.into_iter().filter(|(_, it)| !is_delayed(&it.election)).map(|(id, _)| *id);
        for id in Vec::from_iter(due.take(room)) {
            self.change_set();
            self.campaigns.entry(id).and_modify(|it| it.number = Some(self.sequence));
        }
    }

    /// Starts the leadership of each campaign of `me` that the seeds name as a leader. Ends any that they no longer
    /// name, or that lacks a lease.
    pub(crate) fn poll_leadership(&mut self, cx: &mut Context, me: MemberId, has_lease: bool) {
        let leaders = Arc::clone(&self.leaders);
        let token_of = |campaign: &OwnCampaign| {
            let leader = leaders.elections.get(&campaign.election)?;
            (leader.member == me && Some(leader.number) == campaign.number).then_some(leader.token)
        };
        let mut leading = self.campaigns.values().filter(|campaign| campaign.token.is_some());
        // Earlier leaders name the predecessor of a reclaimed leadership.
        if leaders.epoch.0 >= me.incarnation.0 && leading.any(|campaign| token_of(campaign) != campaign.token)
        {
            // The announcement has overtaken the view change that removes this member.
            return self.interrupt(cx, LossReason::Removed);
        }
        if !has_lease {
            // A campaign that is first and cannot lead would hold up the whole election.
            let mut is_first = false;
            for campaign in self.campaigns.values().filter(|campaign| token_of(campaign).is_some()) {
                // The interruption replaces this claim if the campaign has led.
                self.claims.set(&campaign.election, Claims::NO_LEASE_YET);
                is_first = true;
            }
            if is_first || self.campaigns.values().any(|campaign| campaign.token.is_some()) {
                self.interrupt(cx, LossReason::LeaseLapsed);
            }
            return;
        }
        let waiting = self.campaigns.iter().filter(|(_, campaign)| campaign.token.is_none());
        let elected: Vec<_> = waiting.filter_map(|(id, campaign)| Some((*id, token_of(campaign)?))).collect();
        for (id, token) in elected {
            self.handle_elected(cx, me, id, token);
        }
    }

    /// Starts the leadership of a campaign.
    fn handle_elected(&mut self, cx: &mut Context, me: MemberId, id: CampaignId, token: u64) {
        let Some(campaign) = self.campaigns.get_mut(&id) else { return };
        (campaign.token, campaign.elected_at) = (Some(token), Some(cx.now));
        let election = campaign.election.clone();
        cx.emit(Effect::Campaign(id, CampaignState::Leading { member: me, token }));
        cx.log(EventLine::new("LEADING").with("election", election).with("token", token));
    }

    /// Returns the attempt number and the update of `member`, if one is due.
    #[must_use]
    pub(crate) fn poll_update(&mut self, now: Instant, member: MemberId) -> Option<(usize, CampaignUpdate)> {
        if now < self.deadline() {
            return None;
        }
        let submitted = self.campaigns.values().filter_map(|it| Some((it.number?, it.election.clone())));
        let submitted = submitted.chain(self.inherited.iter().map(|it| (it.number, it.name.clone())));
        Some((
            self.resend.record_attempt(now),
            CampaignUpdate { member, sequence: self.sequence, campaigns: submitted.collect() },
        ))
    }

    /// Returns when the next update is due, or `Instant::NEVER` if the seeds have the current set.
    pub(crate) fn deadline(&self) -> Instant {
        if self.confirmed == self.sequence {
            return Instant::NEVER;
        }
        self.lost.postpone(self.resend.due_at())
    }
}

/// Logs the end of a campaign if it was leading.
fn log_loss(cx: &mut Context, campaign: &OwnCampaign, reason: LossReason) {
    if let Some(token) = campaign.token {
        let line = EventLine::new("LEADERSHIP_ENDED").with("election", campaign.election.as_str());
        cx.log(line.with("token", token).show("reason", reason));
    }
}
