//! Routes for the list of problems: this seed's report, the other seeds' reports, and the members' warnings.

use std::time::Duration;

use coterie_common::health::problems::{Workload, kinds};
use coterie_common::wire::codec::encoded_size;
use coterie_common::wire::message::{
    MeshMessage, MonitorMessage, Outages, Problem, ProblemList, ProblemMessage, SeedId, SeedReport,
    SessionMessage,
};
use coterie_common::{Catalog, Feature, Role};

use crate::core::effect::SessionId;
use crate::core::monitor::Gap;
use crate::core::monitor::rules::{self, LEASE, NO_LEASE, SeedState};
use crate::core::{Counter, Seed};

/// The interval between two computations of the list, and what each member or instance adds to it. That is about 200
/// times its cost.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
const REVIEW_INTERVAL_PER_ITEM: Duration = Duration::from_micros(50);

/// The average rate of the reports to one seed, in bytes per second. They share a thin link with the votes.
const REPORT_RATE: usize = 512;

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
            MonitorMessage::Report(report) => drop(self.monitor.reports.insert(from, *report)),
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
        if now < review_at {
            return;
        }
        let items = u32::try_from(self.registry.whole_view_cost()).unwrap_or(u32::MAX);
        self.monitor.review_at = Some(now + REVIEW_INTERVAL + REVIEW_INTERVAL_PER_ITEM * items);
        self.monitor.reports.retain(|seed, _| !self.registry.is_gone(*seed));
        let own = self.own_report();
        for seed in self.monitoring_seeds() {
            if self.monitor.sent.get(&seed).is_none_or(|(sent, next_at)| *sent != own && now >= *next_at) {
                let pause = Duration::from_secs((encoded_size(&own) / REPORT_RATE) as u64);
                self.monitor.sent.insert(seed, (own.clone(), now + pause));
                self.cx
                    .send_to_seed(seed, MeshMessage::Monitor(MonitorMessage::Report(Box::new(own.clone()))));
            }
        }
        let list = self.list_problems(&own);
        self.note_leases(&list);
    }

    /// Returns the other seeds that are available and can decode a `MonitorMessage`.
    pub(super) fn monitoring_seeds(&self) -> Vec<SeedId> {
        let is_monitoring = |seed: &SeedId| {
            *seed != self.id()
                && self.leadership.is_available(self.cx.now, &self.registry, *seed)
                && self
                    .leadership
                    .versions_of(&self.cx, *seed)
                    .max
                    .min(self.cx.config.max_version)
                    .supports(Feature::Problems)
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
        }
        let [member_warnings, former_warnings] = self.monitor.members.poll(
            now,
            |id| self.sessions.contains(id),
            |address| self.registry.at(address).is_some(),
        );
        let Outages { leaders_without_grant, lost_services } = self.outages();
        let config = &self.cx.config;
        let settings = [
            (LEASE, if config.lease.is_zero() { NO_LEASE.to_owned() } else { format!("{:?}", config.lease) }),
            ("--failure-timeout", format!("{:?}", config.timeouts().base())),
            ("--admit", if config.keys.requires_tokens { "token" } else { "open" }.to_owned()),
        ];
        SeedReport {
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
            failing_joins: self.monitor.joins.poll(now),
            losses: self.monitor.losses.listed(time),
            leaders_without_grant,
            lost_services,
            ..SeedReport::default()
        }
    }

    fn list_problems(&mut self, own: &SeedReport) -> ProblemList {
        let (status, now, others) = (self.status(), self.cx.system_time(), self.monitoring_seeds());
        let seeds = self.registry.seeds().iter().map(|(&id, record)| SeedState {
            name: &record.address,
            is_voter: self.registry.is_voter(id),
            is_available: self.leadership.is_available(self.cx.now, &self.registry, id),
            report: if id == self.id() {
                Some(own)
            } else {
                self.monitor.reports.get(&id).filter(|_| others.contains(&id))
            },
        });
        let mut seeds: Vec<_> = seeds.collect();
        if !self.registry.seeds().contains_key(&self.id()) {
            seeds.push(SeedState {
                name: &status.seed,
                is_voter: false,
                is_available: true,
                report: Some(own),
            });
        }
        let reports: Vec<_> = seeds.iter().filter_map(|seed| seed.report).collect();
        let mut problems =
            [rules::of_seeds(&seeds, self.cx.config.seeds.len()), rules::of_reports(&reports)].concat();
        problems.extend(Problem::of_unready_seed(&status));
        if self.serves_view() {
            problems.extend(self.problems_of_work(own, &reports, status.stale_for.is_none()));
            problems.extend(
                rules::of_deaths(&self.registry, now).into_iter().chain(rules::of_drains(&self.registry)),
            );
            problems.extend(
                self.monitor.last_outage.as_ref().and_then(|outage| rules::of_past_outage(outage, now)),
            );
        } else if status.stale_for.is_none() {
            let summary = format!("seed {} has no complete view yet", status.seed);
            problems.push(Problem::new(&kinds::SEED_NOT_READY, &status.seed, summary));
        }
        let mut list = ProblemList::new(Some(status.seed), problems);
        self.monitor.add_starts(&mut list, now);
        list
    }

    fn problems_of_work(
        &self,
        own: &SeedReport,
        reports: &[&SeedReport],
        is_confirmed: bool,
    ) -> Vec<Problem> {
        let outages = |it: &&SeedReport| Outages {
            leaders_without_grant: it.leaders_without_grant.clone(),
            lost_services: it.lost_services.clone(),
        };
        let (mut outages, leaders): (Vec<_>, _) =
            (reports.iter().map(outages).collect(), self.registry.leaders());
        // A seed without a lease misses no grant, but it gives none either.
        let grants = |it: &&SeedReport| it.settings.get(LEASE).is_some_and(|lease| lease != NO_LEASE);
        if reports.iter().any(grants) {
            for (_, outages) in reports.iter().zip(&mut outages).filter(|(report, _)| !grants(report)) {
                outages.leaders_without_grant = leaders.elections.keys().cloned().collect();
            }
        }
        let counts = self.monitor.losses.counts();
        let work = Workload::new(
            &Catalog::default(),
            &leaders,
            self.shard_groups(),
            &self.failures(),
            &outages,
            is_confirmed,
        )
        .with_services(counts.iter().map(|(name, it)| (name.clone(), (it.available, it.total))));
        let mut problems: Vec<_> = work.problems().collect();
        for (name, loss) in &own.losses {
            if !problems.iter().any(|it| it.kind == kinds::SERVICE_UNAVAILABLE.name && it.key == *name) {
                problems.push(rules::of_loss(name, *loss, counts.get(name).copied().unwrap_or_default()));
            }
        }
        problems
    }
}
