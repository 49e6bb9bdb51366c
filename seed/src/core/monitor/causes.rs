//! Gives each symptom in the list a hint at its cause, from the evidence that the seeds have. No hint lists a problem.

use coterie_common::health::problems::{Problem, kinds};
use coterie_common::health::wording::listed;
use coterie_common::history::{EventCause, EventKind, InstanceChange, MemberEvent};
use coterie_common::state::pinned::ClaimKind;
use coterie_common::state::rendezvous::NAME_TAG;
use coterie_common::state::shard_group::GroupSummary;
use coterie_common::{Address, Certainty, Health, MemberId};

use super::Monitor;
use super::attempts::Work;
use super::seeds::{SeedState, Seeds};
use crate::core::registry::Registry;

/// The number of members, and of the warnings of one node, that a hint describes.
const DESCRIBED_MAX: usize = 2;

/// What the seeds know about the nodes.
pub(crate) struct Evidence<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) monitor: &'a Monitor,
    pub(crate) seeds: &'a Seeds<'a>,
    pub(crate) groups: &'a [GroupSummary],
}

/// Joins the first few different hints. Returns `None` if there are none.
fn join(hints: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    let mut all = Vec::new();
    for hint in hints.into_iter().flatten() {
        if !all.contains(&hint) {
            all.push(hint);
        }
        if all.len() == DESCRIBED_MAX {
            break;
        }
    }
    (!all.is_empty()).then(|| all.join(". "))
}

impl Evidence<'_> {
    /// Adds a hint to each of `problems` whose description does not state the cause.
    pub(crate) fn explain_all(&self, problems: &mut [Problem]) {
        problems.iter_mut().for_each(|problem| self.explain(problem));
    }

    fn explain(&self, problem: &mut Problem) {
        let is = |kinds: &[&kinds::Kind]| kinds.iter().any(|kind| problem.kind == kind.name);
        let (name, past) = (problem.key.as_str(), &self.monitor.past);
        let members = || problem.names.iter().filter_map(|name| name.parse::<Address>().ok());
        let cause = if is(&[&kinds::ELECTION_BLOCKED]) {
            let leader = self.registry.campaigns().get(name).and_then(|queue| queue.first());
            self.of_work(leader.map(|it| it.member).into_iter(), past.elections.get(name))
        } else if is(&[&kinds::SHARDS_BLOCKED, &kinds::CANDIDATE_FAILING]) {
            let candidates = self.groups.iter().filter(|it| it.name == name).flat_map(|it| &it.candidates);
            self.of_work(candidates.filter(|it| it.owned > 0).map(|it| it.id.member), past.groups.get(name))
        } else if is(&[&kinds::SERVICE_UNAVAILABLE, &kinds::INSTANCES_LOST]) {
            self.of_service(name)
        } else if is(&[&kinds::MEMBER_RESTARTING]) {
            past.restarts.get(name).and_then(|it| self.of_end(it.last.0, it.last.1))
        } else if is(&[&kinds::MEMBER_NOT_READY, &kinds::MEMBER_UNREACHABLE, &kinds::MEMBERS_LOST]) {
            join(members().map(|address| self.of_address(address)))
        } else if is(&[&kinds::SEED_UNAVAILABLE]) {
            self.seeds.all.iter().find(|seed| seed.name == name).and_then(|seed| self.of_seed(seed))
        } else if is(&[&kinds::NO_QUORUM, &kinds::NO_FAULT_TOLERANCE]) {
            let late = self.seeds.observations().flat_map(|it| it.late.keys());
            let of_seeds = join(self.seeds.all.iter().map(|seed| self.of_seed(seed)));
            of_seeds.or_else(|| join(late.map(|member| self.of_member(*member))))
        } else if is(&[&kinds::BACKUPS_STOPPED]) {
            None
        } else {
            return;
        };
        problem.explain(cause.as_deref());
    }

    /// Describes the holders that cannot work, or else the last failure.
    fn of_work(&self, holders: impl Iterator<Item = MemberId>, work: Option<&Work>) -> Option<String> {
        let is_idle = |member: &MemberId| self.is_unreachable(*member) || self.seeds.lacks_lease(*member);
        join(holders.filter(is_idle).map(|member| self.of_member(member))).or_else(|| {
            let (member, cause, claim) = work?.last_failure.as_ref()?;
            let name = self.name(*member);
            match (cause, claim.as_deref().and_then(ClaimKind::of)) {
                (EventCause::Member(_, MemberEvent::NoLease), _) | (_, Some(ClaimKind::LeaseLapsed)) => {
                    self.of_member(*member).or_else(|| Some(format!("{name} has lost its lease")))
                }
                (EventCause::Member(_, end), _) => self.of_end(*member, *end),
                (_, kind) => {
                    let claim = claim.as_ref().filter(|_| kind != Some(ClaimKind::WorkFailed));
                    let claim = claim.map_or_default(|it| format!(" ({it})"));
                    Some(format!("the program on {name} was the last to fail{claim}; read its errors"))
                }
            }
        })
    }

    fn of_service(&self, service: &str) -> Option<String> {
        let event = self.registry.last_instance_event(service)?;
        let EventKind::Instance(instance) = event.kind else { return None };
        let name = self.name(instance.member);
        match (event.cause, instance.change) {
            (EventCause::Member(member, MemberEvent::Unreachable), _) => self.of_member(member),
            (EventCause::Member(member, end), InstanceChange::Removed) => self.of_end(member, end),
            (_, InstanceChange::Removed) => Some(format!("{name} has withdrawn its instance")),
            _ if instance.is_draining => Some(format!("the instance on {name} is drained")),
            _ if instance.health == Health::Unhealthy => {
                let reason = instance.reason.map_or_default(|it| format!(" ({it})"));
                Some(format!("the instance on {name} is unhealthy{reason}"))
            }
            _ => None,
        }
    }

    /// Describes the member at `address`, or the last death there.
    fn of_address(&self, address: Address) -> Option<String> {
        if let Some(member) = self.registry.at(address) {
            return self.of_member(member.id);
        }
        let death = &self.registry.deaths().rfind(|it| it.record.dead.address == address)?.record;
        self.of_end(
            death.dead,
            MemberEvent::Died(death.cause, Certainty::of(death.votes.iter().map(|it| it.finding))),
        )
    }

    /// Describes what keeps a member from the seeds.
    fn of_member(&self, member: MemberId) -> Option<String> {
        self.registry.member(member)?;
        let deaf =
            self.seeds.all.iter().filter(|seed| seed.late_grant(member).is_some_and(|it| !it.is_heard));
        let deaf: Vec<_> = deaf.map(|seed| seed.name).collect();
        let state = if self.is_unreachable(member) {
            "does not answer the seeds' probes; its process has ended or is paused, or its host is down or cut off".to_owned()
        } else if self.seeds.observations().any(|it| it.unstarted.contains(&member)) {
            "answers probes, but its download of the member list stalls; check the MTU and the packet loss of its link".to_owned()
        } else if self.seeds.all.iter().any(|seed| seed.late_grant(member).is_some_and(|it| it.is_stalled)) {
            "answers probes, but the seeds' messages to it stall; check the MTU and the packet loss of its link".to_owned()
        } else if !deaf.is_empty() {
            let seeds = listed(&deaf, 3);
            format!(
                "answers probes, but has no working session with {seeds}; check for a firewall or a one-way link"
            )
        } else {
            return Some(format!("{} {}", self.name(member), self.warnings_of(member.address)?));
        };
        Some(self.with_warnings(member, &state))
    }

    /// Describes how a member has ended.
    fn of_end(&self, member: MemberId, end: MemberEvent) -> Option<String> {
        let state = match end {
            MemberEvent::Died(_, Certainty::Refused | Certainty::OtherLife) | MemberEvent::Replaced => {
                "has ended without leaving, as after a crash or a kill"
            }
            MemberEvent::Died(..) => {
                "has stopped answering; its process was paused, or its host was down or cut off"
            }
            MemberEvent::Left => "has left, as after a stop signal",
            MemberEvent::Revoked => "was revoked by an operator",
            _ => return None,
        };
        Some(self.with_warnings(member, state))
    }

    fn with_warnings(&self, member: MemberId, state: &str) -> String {
        let warnings = self.warnings_of(member.address).map_or_default(|it| format!("; it {it}"));
        format!("{} {state}{warnings}", self.name(member))
    }

    fn warnings_of(&self, address: Address) -> Option<String> {
        let all = self.seeds.reports().flat_map(|it| it.member_warnings.iter().chain(&it.former_warnings));
        let own: Vec<_> =
            all.filter(|(_, members)| members.first.contains(&address)).map(|(text, _)| text).collect();
        (!own.is_empty()).then(|| format!("has warned: {}", listed(&own, DESCRIBED_MAX)))
    }

    /// Describes a seed that lacks a link, is not ready, or has a warning about its own host.
    fn of_seed(&self, seed: &SeedState<'_>) -> Option<String> {
        let name = seed.name;
        let observers = || {
            self.seeds
                .all
                .iter()
                .filter(|it| it.id != seed.id && it.report.is_some() && it.observations.is_some())
        };
        let (linked, cut): (Vec<_>, Vec<_>) = observers().partition(|it| it.reaches(seed.id));
        let names = |seeds: &[&SeedState<'_>]| listed(&Vec::from_iter(seeds.iter().map(|it| it.name)), 3);
        if let Some(warning) = self.monitor.host_warnings.get(&seed.id) {
            Some(format!("seed {name} has warned: {warning}"))
        } else if cut.is_empty() {
            let is_unready = seed.report.is_some() && !seed.is_ready();
            is_unready.then(|| {
                format!(
                    "seed {name} is connected but not ready; unless it has just started, check its disk, \
                     and the MTU and the packet loss of its links"
                )
            })
        } else if linked.is_empty() {
            Some(format!(
                "seed {name} has no link to {}; its process or its host is down, paused or cut off",
                names(&cut)
            ))
        } else {
            Some(format!(
                "seed {name} answers {} but not {}; check that link for a firewall",
                names(&linked),
                names(&cut)
            ))
        }
    }

    fn is_unreachable(&self, member: MemberId) -> bool {
        self.registry.marks().unreachable().any(|it| it == member)
    }

    /// Returns the member's address, after its name if it has one.
    fn name(&self, member: MemberId) -> String {
        let former =
            || self.registry.former_tags().filter(|(id, _)| *id == member).last().map(|(_, tags)| tags);
        let tags = self.registry.member(member).map(|it| &it.tags).or_else(former);
        match tags.and_then(|tags| tags.get(NAME_TAG)) {
            Some(name) => format!("{name} at {}", member.address),
            None => member.address.to_string(),
        }
    }
}
