//! Routes for the evidence behind the list of problems: this seed's report, the other seeds' reports, and the members' warnings.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::wire::codec::encoded_size;
use coterie_common::wire::message::{
    LateGrant, MeshMessage, MonitorMessage, Observations, Outages, ProblemList, ProblemMessage, SeedId,
    SeedReport, SessionMessage,
};
use coterie_common::{Epoch, Instant, Member, MemberId, Role, Wire};

use crate::core::effect::SessionId;
use crate::core::monitor::Gap;
use crate::core::monitor::seeds::{Holders, LEASE, NO_LEASE};
use crate::core::{Counter, Seed};

/// The interval between two computations of the list, and what each member or instance adds to it. That is about 200
/// times its cost.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
const REVIEW_INTERVAL_PER_ITEM: Duration = Duration::from_micros(50);

/// The average rate of the reports to one seed, in bytes per second. They share a thin link with the votes.
const REPORT_RATE: usize = 512;

/// The number of members with a late grant in a report.
const LATE_MAX: usize = 64;

/// How long after its end a grant is reported as ended. The removal of a dead member commits within that time.
const ENDED_AFTER: Duration = Duration::from_secs(2);

impl Seed {
    /// Starts the reports and the notes about outages. `downtime` is how long before its start this seed was last ready.
    pub fn start_monitor(&mut self, downtime: Duration) {
        self.monitor.review_at = Some(self.cx.now);
        self.monitor.gaps.downtime = downtime;
    }

    /// Returns the cluster's problems, as far as this seed knows them.
    pub fn problems(&mut self) -> ProblemList {
        let own = self.own_report();
        self.list_problems(&own)
    }

    pub(super) fn handle_problem_message(&mut self, id: SessionId, message: &ProblemMessage) {
        match (message, self.sessions.member_on(id)) {
            (ProblemMessage::Warnings(texts), Some(member)) => {
                self.monitor.members.set(self.cx.now, id, member.address, texts);
            }
            (ProblemMessage::Request, _) => {
                let list = ProblemMessage::List(Box::new(self.problems()));
                self.sessions.send(&mut self.cx, id, SessionMessage::Problems(list));
            }
            (ProblemMessage::Warnings(_) | ProblemMessage::List(_), _) => {
                self.cx.count(Counter::FramesOutOfPlace);
            }
        }
    }

    pub(super) fn handle_monitor_message(&mut self, from: SeedId, message: MonitorMessage) {
        match message {
            MonitorMessage::Report(report) => {
                if report.observations().is_some_and(|it| it.is_steady) {
                    self.monitor.gaps.handle_steady_seed(self.cx.now);
                }
                self.monitor.note_host_warning(from, &report);
                self.monitor.reports.insert(from, *report);
            }
            MonitorMessage::GapRequest(number) => self.answer_gap_request(from, number),
            MonitorMessage::Gap { number, duration, has_restarted, has_stalled } => {
                self.monitor.gaps.handle_answer(from, number, Gap { duration, has_restarted, has_stalled });
                self.poll_survey();
            }
        }
    }

    /// Sends this seed's report if it has changed, and records the start of each new problem.
    pub(super) fn poll_monitor(&mut self) {
        let (Some(review_at), now) = (self.monitor.review_at, self.cx.now) else { return };
        self.poll_seed_outages();
        // A seed that has just connected gets its first report at once.
        if now < review_at && self.monitoring_seeds().iter().all(|it| self.monitor.sent.contains_key(it)) {
            return;
        }
        let items = u32::try_from(self.registry.whole_view_cost()).unwrap_or(u32::MAX);
        self.monitor.review_at = Some(now + REVIEW_INTERVAL + REVIEW_INTERVAL_PER_ITEM * items);
        self.monitor.reports.retain(|seed, _| !self.registry.is_gone(*seed));
        self.monitor.host_warnings.retain(|seed, _| !self.registry.is_gone(*seed));
        let own = self.own_report();
        for seed in self.monitoring_seeds() {
            if self.monitor.sent.get(&seed).is_none_or(|(sent, next_at)| *sent != own && now >= *next_at) {
                let pause = Duration::from_secs((encoded_size(&own) / REPORT_RATE) as u64);
                self.monitor.sent.insert(seed, (own.clone(), now + pause));
                self.cx
                    .send_to_seed(seed, MeshMessage::Monitor(MonitorMessage::Report(Box::new(own.clone()))));
            }
        }
        self.list_problems(&own);
    }

    /// Returns whether no other available seed has reported that it offers no leases.
    pub(super) fn do_other_seeds_grant_leases(&self) -> bool {
        let lease = |seed: &SeedId| self.monitor.reports.get(seed)?.settings.get(LEASE);
        self.monitoring_seeds().iter().all(|seed| lease(seed).is_none_or(|lease| lease != NO_LEASE))
    }

    /// Returns the other seeds that are available.
    pub(super) fn monitoring_seeds(&self) -> Vec<SeedId> {
        let is_monitoring = |seed: &SeedId| {
            *seed != self.id() && self.leadership.is_available(self.cx.now, &self.registry, *seed)
        };
        self.registry.seeds().keys().copied().filter(is_monitoring).collect()
    }

    fn own_report(&mut self) -> SeedReport {
        let (now, time) = (self.cx.now, self.cx.system_time());
        self.monitor.losses.count(&self.registry);
        // The numbers of instances in a replayed log are not recent.
        if self.serves_view() && self.is_ready() {
            let others =
                self.monitoring_seeds().into_iter().filter_map(|seed| self.monitor.reports.get(&seed));
            self.monitor.losses.poll(time, others.flat_map(|report| &report.losses));
            self.adopt_lost_services();
        }
        let [member_warnings, former_warnings] = self.monitor.members.poll(
            now,
            |id| self.sessions.contains(id),
            |address| self.registry.at(address).is_some(),
        );
        let Outages { leaders_without_grant, lost_services } = self.outages();
        let config = &self.cx.config;
        let lease = self.registry.offered_lease(config.lease);
        let tolerance = config
            .pause_tolerance
            .map_or_else(|| "default".to_owned(), |time| format!("{}s", time.as_secs_f64()));
        let settings = [
            (LEASE, if lease.is_zero() { NO_LEASE.to_owned() } else { format!("{lease:?}") }),
            ("--pause-tolerance", tolerance),
            ("--failure-timeout", format!("{:?}", config.timeouts().base())),
            ("--admit", if config.keys.requires_tokens { "token" } else { "open" }.to_owned()),
        ];
        let mut report = SeedReport {
            settings: settings.map(|(option, value)| (option.to_owned(), value)).into(),
            warnings: self
                .cx
                .warnings
                .active(now, Role::Seed)
                .chain(self.rejoin_warning())
                .map(|(text, _)| text)
                .collect(),
            member_warnings,
            former_warnings,
            failing_joins: self.monitor.poll_failing_joins(now),
            losses: self.monitor.losses.listed(time),
            leaders_without_grant,
            lost_services,
            ..SeedReport::default()
        };
        report.set_observations(&self.observations());
        report
    }

    /// Records that `member` has opened a session. A native member confirms that session with the digest of its view.
    pub(super) fn note_open(&mut self, member: MemberId, epoch: Epoch) {
        let is_native = self.registry.member(member).is_some_and(|it| it.wire == Wire::Native);
        if is_native {
            self.monitor.stalls.record_request(self.cx.now, member, Some(epoch));
        }
    }

    /// Records that the member on a session has shown its view.
    pub(super) fn note_view(&mut self, id: SessionId) {
        if let Some(member) = self.sessions.member_on(id) {
            self.monitor.stalls.handle_view(member);
        }
    }

    /// Takes over the services that were lost before this process started. It has seen the later losses itself.
    fn adopt_lost_services(&mut self) {
        let started = self.cx.wall_time(Instant::START);
        for report in self.monitor.reports.values().filter(|it| !it.lost_services.is_empty()) {
            let times = report.observations().unwrap_or_default().lost_at;
            for (service, at) in report.lost_services.iter().zip(times).filter(|(_, at)| *at < started) {
                self.lost_services.adopt(service, at);
            }
        }
    }

    fn observations(&mut self) -> Observations {
        let now = self.cx.now;
        let stalls = &self.monitor.stalls;
        let is_late = |member| {
            let is_late = |lease| self.voter.leases.is_late(now, member, lease) || stalls.is_stalled(member);
            self.lease_of(member).is_some_and(is_late)
        };
        let wanting = self.registry.members().map(|it| &**it);
        // Every seed knows the marked members, and a lost zone would fill the report.
        let marked: BTreeSet<MemberId> = self.registry.marks().unreachable().collect();
        let late: Vec<&Member> = wanting.filter(|it| is_late(it.id) && !marked.contains(&it.id)).collect();
        let holders = if late.is_empty() { Holders::new() } else { self.holders(&self.shard_groups()) };
        let (holders, others): (Vec<_>, Vec<_>) =
            late.into_iter().partition(|it| holders.contains_key(&it.id));
        let state = |member: &Member| {
            let lease = self.lease_of(member.id).unwrap_or_default();
            let is_stalled = stalls.is_stalled(member.id);
            let has_ended =
                is_stalled || self.voter.leases.time_without_grant(now, member.id) >= lease + ENDED_AFTER;
            let is_heard = self.sessions.last_frame_at(member.id).is_some_and(|at| now.since(at) < lease / 2);
            (member.id, LateGrant { has_ended, is_heard, is_stalled })
        };
        // A JSON member misses a lease only if it has work.
        let wants_lease = |it: &&Member| it.wire == Wire::Native;
        let others = others.into_iter().filter(wants_lease).map(state).filter(|(_, grant)| grant.has_ended);
        let omits_holders = holders.len() > LATE_MAX;
        let late = holders.into_iter().map(state).chain(others).take(LATE_MAX).collect();
        let seeds = self.registry.seeds().keys().copied();
        Observations {
            reaches: seeds.filter(|seed| self.leadership.is_available(now, &self.registry, *seed)).collect(),
            is_ready: self.passes_health_check(),
            is_steady: self.is_steady(),
            late,
            omits_holders,
            unstarted: self.monitor.stalls.poll(now, |member| self.registry.member(member).is_some()),
            lost_at: self.lost_services.times(),
            ..Observations::default()
        }
    }
}
