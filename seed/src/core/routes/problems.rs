//! Computes the list of problems from the seeds' reports, the registry and the history.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::health::problems::{Workload, kinds};
use coterie_common::state::shard_group::GroupSummary;
use coterie_common::wire::message::{
    Affected, IdleShards, Observations, Outages, Problem, ProblemList, SeedReport, Verdicts,
};
use coterie_common::{Catalog, MemberId};

use crate::core::Seed;
use crate::core::monitor::causes::Evidence;
use crate::core::monitor::rules;
use crate::core::monitor::seeds::{self, Holders, SeedState, Seeds};

/// How long a late report or grant must keep a seed from being stopped before that is a problem. Each start has such a moment.
const INTOLERANT_AFTER: Duration = Duration::from_secs(5);

impl Seed {
    pub(super) fn list_problems(&mut self, own: &SeedReport) -> ProblemList {
        let (status, now, me) = (self.status(), self.cx.system_time(), self.id());
        self.monitor.past.poll(now, &self.registry);
        self.monitor.note_host_warning(me, own);
        let (seeds, groups) = (self.seed_states(own, &status.seed), self.shard_groups());
        let reports: Vec<_> = seeds.reports().collect();
        let mut problems =
            [rules::of_seeds(&seeds.all, self.cx.config.seeds.len()), rules::of_reports(&reports)].concat();
        problems.extend(Problem::of_unready_seed(&status));
        let is_confirmed = status.stale_for.is_none();
        let verdicts = self.verdicts(&seeds, &groups, is_confirmed);
        if self.serves_view() {
            problems.extend(self.problems_of_work(own, &reports, groups.clone(), &verdicts, is_confirmed));
            let mut refused = rules::of_refusals(&reports, &self.registry);
            refused.retain(|new| problems.iter().all(|it| (&it.kind, &it.key) != (&new.kind, &new.key)));
            problems.extend(refused);
            problems.extend(self.problem_of_unready_members(&seeds).filter(|_| is_confirmed));
            problems.extend(
                rules::of_deaths(&self.registry, now).into_iter().chain(rules::of_drains(&self.registry)),
            );
            problems.extend(
                self.monitor.last_outage.as_ref().and_then(|outage| rules::of_past_outage(outage, now)),
            );
            let past = &self.monitor.past;
            problems.extend(
                past.restarts.problems(now).chain(past.backups.problem(now).filter(|_| is_confirmed)),
            );
            problems
                .extend(past.groups.iter().filter_map(|(name, it)| rules::of_releases(name, it.released())));
        } else if is_confirmed {
            let summary = format!("seed {} has no complete view yet", status.seed);
            problems.push(Problem::new(&kinds::SEED_NOT_READY, &status.seed, summary));
        }
        let intolerance = seeds::of_stops(&verdicts.stops).filter(|_| is_confirmed);
        let since = intolerance.as_ref().map(|_| self.monitor.intolerant_since.unwrap_or(self.cx.now));
        let covering = [kinds::NO_FAULT_TOLERANCE.name, kinds::SINGLE_SEED.name];
        let is_covered = problems.iter().any(|it| covering.contains(&it.kind.as_str()));
        let has_lasted = since.is_some_and(|since| self.cx.now.since(since) >= INTOLERANT_AFTER);
        problems.extend(intolerance.filter(|_| has_lasted && !is_covered));
        let mut list = ProblemList::new(Some(status.seed.clone()), problems);
        let evidence =
            Evidence { registry: &self.registry, monitor: &self.monitor, seeds: &seeds, groups: &groups };
        evidence.explain_all(&mut list.problems);
        list.set_verdicts(&verdicts);
        self.monitor.intolerant_since = since;
        self.monitor.add_starts(&mut list, now);
        list
    }

    /// Returns what this seed, whose name is `own_name`, knows about each seed.
    fn seed_states<'a>(&'a self, own: &'a SeedReport, own_name: &'a str) -> Seeds<'a> {
        let (me, others) = (self.id(), self.monitoring_seeds());
        let outside = (!self.registry.seeds().contains_key(&me)).then_some((me, own_name));
        let named =
            self.registry.seeds().iter().map(|(id, record)| (*id, record.address.as_str())).chain(outside);
        let all = named.map(|(id, name)| {
            let is_reporting = others.contains(&id);
            let report =
                if id == me { Some(own) } else { self.monitor.reports.get(&id).filter(|_| is_reporting) };
            SeedState {
                id,
                name,
                is_voter: self.registry.is_voter(id),
                is_available: self.leadership.is_available(self.cx.now, &self.registry, id),
                report,
                observations: report
                    .map_or_else(|| is_reporting.then(Observations::default), SeedReport::observations),
            }
        });
        Seeds { all: all.collect(), voter_sets: self.registry.voter_sets() }
    }

    /// Returns the leaders, and the owners in `groups`.
    pub(super) fn holders(&self, groups: &[GroupSummary]) -> Holders {
        let mut holders = Holders::new();
        for (name, queue) in self.registry.campaigns() {
            if let Some(leader) = queue.first() {
                holders.entry(leader.member).or_default().insert(format!("election {name}"));
            }
        }
        for group in groups {
            for owner in group.candidates.iter().filter(|it| it.owned > 0) {
                holders.entry(owner.id.member).or_default().insert(format!("shards of {}", group.name));
            }
        }
        holders
    }

    fn verdicts(&self, seeds: &Seeds<'_>, groups: &[GroupSummary], is_confirmed: bool) -> Verdicts {
        let (now, past) = (self.cx.system_time(), &self.monitor.past);
        let unreachable: BTreeSet<MemberId> = self.registry.marks().unreachable().collect();
        let works = |member: MemberId| !unreachable.contains(&member) && !seeds.lacks_lease(member);
        let mut holders = self.holders(groups);
        holders.retain(|member, _| !unreachable.contains(member) && seeds.may_have_lease(*member));
        let unconfirmed =
            || (!is_confirmed).then(|| "the answering seed has no quorum or no leader".to_owned());
        let obstacle = |seed: &SeedState<'_>| unconfirmed().or_else(|| seeds.obstacle(seed.id, &holders));
        let idle_shards = groups.iter().filter(|_| is_confirmed).filter_map(|group| {
            let mut idle = IdleShards::default();
            let owners =
                group.candidates.iter().filter(|it| it.owned > 0 && !unreachable.contains(&it.id.member));
            for owner in owners.filter(|it| !works(it.id.member)) {
                idle.without_lease += owner.owned;
                idle.owners.add(owner.id.member.address);
            }
            let failing = past.groups.get(&group.name).into_iter().flat_map(|work| work.failing(now));
            for (shard, _) in failing.filter(|(_, owner)| works(*owner)) {
                idle.failing += 1;
                idle.first_failing.extend((idle.first_failing.len() < Affected::NAMES_MAX).then_some(shard));
            }
            (idle != IdleShards::default()).then(|| (group.name.clone(), idle))
        });
        let failing = past.elections.iter().filter(|(_, work)| work.failing(now).next().is_some());
        Verdicts {
            failing_elections: failing.map(|(name, _)| name.clone()).collect(),
            idle_shards: idle_shards.collect(),
            stops: seeds.all.iter().map(|seed| (seed.name.to_owned(), obstacle(seed))).collect(),
            last_backup: past.backups.last(),
            ..Verdicts::default()
        }
    }

    /// Returns the problem of the members that answer probes, but have no lease or have not completed their join.
    fn problem_of_unready_members(&self, seeds: &Seeds<'_>) -> Option<Problem> {
        let late = seeds.observations().flat_map(|it| it.late.keys()).filter(|it| seeds.lacks_lease(**it));
        let mut all: BTreeSet<MemberId> =
            seeds.observations().flat_map(|it| &it.unstarted).chain(late).copied().collect();
        self.registry.marks().unreachable().for_each(|member| _ = all.remove(&member));
        let mut members = Affected::default();
        all.into_iter()
            .filter(|it| self.registry.member(*it).is_some())
            .for_each(|it| members.add(it.address));
        let phrase = ["is a member, but is not ready", "members are not ready"];
        (members.count > 0).then(|| rules::of_members(&kinds::MEMBER_NOT_READY, "", &members, phrase, ""))
    }

    fn problems_of_work(
        &self,
        own: &SeedReport,
        reports: &[&SeedReport],
        groups: Vec<GroupSummary>,
        verdicts: &Verdicts,
        is_confirmed: bool,
    ) -> Vec<Problem> {
        let outages = |it: &&SeedReport| Outages {
            leaders_without_grant: it.leaders_without_grant.clone(),
            lost_services: it.lost_services.clone(),
        };
        let (outages, leaders): (Vec<_>, _) =
            (reports.iter().map(outages).collect(), self.registry.leaders());
        let counts = self.monitor.losses.counts();
        let work =
            Workload::new(&Catalog::default(), &leaders, groups, &self.failures(), &outages, is_confirmed)
                .with_verdicts(verdicts)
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
