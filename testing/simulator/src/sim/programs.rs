//! The programs that outlive their peer, and reclaim their work from its successor.
//!
//! Each campaign and candidacy of a peer with programs has a secret. When the process ends, the work continues until the last
//! renewal ends, and the next campaign or candidacy with that name resumes it.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::state::program::{Participant, SecretHash};
use coterie_common::wire::message::{ExitStatement, InheritedWork, ProgramMessage, SessionMessage};
use coterie_common::{Instant, Message, Program, RejectReason, Rejection};
use coterie_peer::core::{CampaignId, CandidacyId, Input, Participation};

use super::Simulation;
use crate::check::observed::Observed;
use crate::plan::injected_bug::InjectedBug;
use crate::plan::programs::Reaction;

/// The pause before a program repeats a claim that its peer cannot answer yet.
pub(super) const CLAIM_AGAIN_AFTER: Duration = Duration::from_millis(25);

/// A campaign or a candidacy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WorkId {
    Campaign(CampaignId),
    Candidacy(CandidacyId),
}

/// One program in one election or group.
#[derive(Clone, Debug)]
struct Running {
    peer: usize,
    name: String,
    secret: SecretHash,
    /// The shards on which it works, each with its token. A leadership is shard 0.
    work: BTreeMap<u32, u64>,
    /// The end of the last renewal from an earlier process of its peer.
    until: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Programs {
    connected: BTreeMap<WorkId, Running>,
    /// The programs whose peer has ended, or has not answered their claim yet.
    orphans: Vec<Running>,
    /// The latest end of a lease of each peer.
    lease_ends: BTreeMap<usize, Instant>,
    /// The bequest in each peer's state directory.
    bequests: BTreeMap<usize, ExitStatement>,
    /// The campaigns of the last heir with a leadership, for an injected bug.
    last_inherited: Option<(usize, Vec<InheritedWork>)>,
}

impl Programs {
    pub(super) fn record_lease(&mut self, peer: usize, until: Instant) {
        let end = self.lease_ends.entry(peer).or_insert(until);
        *end = until.max(*end);
    }

    /// Records that a candidacy has lost its shards. Its program gets no further renewal for them.
    pub(super) fn record_loss(&mut self, id: WorkId) {
        self.connected.get_mut(&id).into_iter().for_each(|it| it.work.clear());
    }

    pub(super) fn record_work(&mut self, id: WorkId, work: &[(u32, u64)]) {
        self.connected.get_mut(&id).into_iter().for_each(|it| it.work.extend(work.iter().copied()));
    }
}

impl Simulation {
    /// Returns the bequest that a starting peer finds.
    pub(super) fn find_bequest(&mut self, peer: usize) -> Option<ExitStatement> {
        let bequest = self.clients.bequests.get(&peer).cloned()?;
        self.observe(&Observed::ExitProved { member: bequest.member, run_id: bequest.run_id });
        Some(bequest)
    }

    /// Returns the program for which the work `id` starts, if `peer` has programs.
    pub(super) fn start_program(
        &mut self,
        peer: usize,
        id: WorkId,
        name: &str,
    ) -> Option<Box<Participation>> {
        let plan = *self.plan.swarm.programs.get(&peer)?;
        let is_copied = self.plan.injected_bug == Some(InjectedBug::WorkInheritedTwice);
        let (orphans, connected) = (&mut self.clients.orphans, &self.clients.connected);
        let own = orphans
            .iter()
            .position(|it| it.peer == peer && it.name == name)
            .map(|place| orphans.remove(place));
        let copy = connected
            .values()
            .find(|it| is_copied && it.peer != peer && it.name == name && it.until > self.now);
        let mut program = copy.cloned().or(own).unwrap_or_else(|| Running {
            peer,
            name: name.to_owned(),
            secret: SecretHash::of(&format!("{id:?}")),
            work: BTreeMap::new(),
            until: Instant::START,
        });
        program.peer = peer;
        program.work.retain(|_, _| self.now < program.until);
        let running: Vec<(u32, u64)> = program.work.clone().into_iter().collect();
        self.observe(&Observed::Reclaiming { name, work: &running });
        let described = Program::new(format!("program-{peer}"), None).ok()?;
        let participant = Participant { program: described, secret: program.secret, renewal: plan.renewal };
        self.clients.connected.insert(id, program);
        Some(Box::new(Participation { participant, running }))
    }

    /// Records that the program of `id` has stopped some of its work, or all.
    pub(super) fn stop_work(&mut self, id: WorkId, shards: Option<&[(u32, u64)]>) {
        let Some(program) = self.clients.connected.get_mut(&id) else { return };
        let (name, work) = (
            program.name.clone(),
            shards.map_or_else(|| Vec::from_iter(program.work.clone()), <[_]>::to_vec),
        );
        program.work.retain(|shard, token| !work.contains(&(*shard, *token)));
        self.observe(&Observed::WorkingWithoutPeer { name: &name, work: &work, until: Instant::START });
    }

    /// Forgets the program of work that has ended. It may still act until its renewal ends.
    pub(super) fn end_program(&mut self, id: WorkId) {
        self.clients.connected.remove(&id);
    }

    /// Handles the rejection of the work `id`. Returns whether its program had made a claim, and so tries again soon.
    pub(super) fn reject_program(&mut self, id: WorkId, rejection: &Rejection) -> bool {
        let Some(program) = self.clients.connected.remove(&id).filter(|it| !it.work.is_empty()) else {
            return false;
        };
        if rejection.reason == RejectReason::NoQuorum {
            self.clients.orphans.push(program);
        } else {
            self.tally.marks.hit("claims_refused");
        }
        true
    }

    /// Lets the programs of a peer whose process is ending work on. Call it before its campaigns and candidacies end.
    pub(super) fn orphan_programs(&mut self, peer: usize) {
        let Some(plan) = self.plan.swarm.programs.get(&peer).copied() else { return };
        self.clients
            .bequests
            .extend(self.peers[peer].core.as_ref().and_then(|core| Some((peer, core.exit_statement()?))));
        let lease_end = self.clients.lease_ends.get(&peer).copied().unwrap_or_default();
        // A client counts on 95% of a renewal, and its clock may be 2% slow.
        let until = lease_end.min(self.now + plan.renewal * 97 / 100);
        let ended: Vec<_> = self.clients.connected.extract_if(.., |_, it| it.peer == peer).collect();
        for (_, mut program) in ended {
            program.until = program.until.max(until);
            let is_stopped = |(shard, token): &(u32, u64)| {
                plan.reaction == Reaction::ReclaimsHalf && (u64::from(*shard) + token) % 2 == 0
            };
            let (stopped, running): (Vec<_>, Vec<_>) = program.work.into_iter().partition(is_stopped);
            for (work, until) in [(&stopped, Instant::START), (&running, program.until)] {
                self.observe(&Observed::WorkingWithoutPeer { name: &program.name, work, until });
            }
            program.work = running.into_iter().collect();
            self.clients.orphans.extend((plan.reaction != Reaction::StaysAway).then_some(program));
        }
    }

    /// Ends the programs of a host that has lost power. Its next peer trusts no bequest from before that.
    pub(super) fn power_programs_off(&mut self, peer: usize) {
        self.clients.bequests.remove(&peer);
        self.clients.orphans.retain(|it| it.peer != peer);
    }

    /// Applies the injected bugs that change an inheritance.
    pub(super) fn tamper_with_inheritance(&mut self, peer: usize, input: &mut Input) {
        let Input::Session { message: Message::Session(SessionMessage::Program(message)), .. } = input else {
            return;
        };
        let ProgramMessage::Inheritance(_, Some(inheritance)) = message else { return };
        match (self.plan.injected_bug, &self.clients.last_inherited) {
            (Some(InjectedBug::HeirsIgnoreRenewals), _) => inheritance.lease = Duration::ZERO,
            (Some(InjectedBug::WorkInheritedTwice), Some((other, work))) if *other != peer => {
                inheritance.campaigns.clone_from(work);
            }
            (Some(InjectedBug::WorkInheritedTwice), _) => {
                self.clients.last_inherited = Some((peer, inheritance.campaigns.clone()));
            }
            _ => {}
        }
    }
}
