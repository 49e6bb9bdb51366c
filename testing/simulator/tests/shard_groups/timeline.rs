//! Runs a plan under all invariants, and records what the applications in shard groups see.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::message::{OwnAction, OwnRequest, SessionMessage};
use coterie_common::{Address, Instant, Message};
use coterie_peer::core::{CandidacyEvent, CandidacyId};
use coterie_simulator::check::checker::Checker;
use coterie_simulator::check::invariant::Invariant;
use coterie_simulator::check::marks::Marks;
use coterie_simulator::check::observed::Observed;
use coterie_simulator::check::truth::Truth;
use coterie_simulator::invariants;
use coterie_simulator::model::host::Host;
use coterie_simulator::plan::Plan;
use coterie_simulator::sim::Simulation;
use coterie_simulator::sink::Sink;

/// A shard that an application got. All times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    pub(super) at: u64,
    pub(super) peer: usize,
    pub(super) shard: u32,
    pub(super) token: u64,
    pub(super) lost_at: Option<u64>,
    pub(super) released_at: Option<u64>,
}

/// The record of a run with one group. Most events are listed with their time in milliseconds and their peer.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) grants: Vec<Grant>,
    /// The peers that the log has made the owner of a shard, whether or not they worked on it.
    pub(super) logged_owners: Vec<usize>,
    pub(super) rejections: Vec<(usize, String)>,
    pub(super) leaves: Vec<(u64, usize)>,
    pub(super) pushes: Vec<(u64, usize)>,
    /// The updates of records, each with its number of releases.
    pub(super) updates: Vec<(u64, usize, usize)>,
    pub(super) warnings: Vec<(u64, usize, String)>,
    pub(super) marks: Marks,
    peers: BTreeMap<CandidacyId, usize>,
}

fn peer_at(address: Address) -> usize {
    let Some(Host::Peer(peer)) = Host::at(address) else { panic!("{address} is not a peer") };
    peer
}

impl Timeline {
    pub(super) fn of(plan: &Plan) -> Timeline {
        let timeline = Rc::new(RefCell::new(Timeline::default()));
        let mut invariants = invariants::all();
        invariants.push(Box::new(Recorder(Rc::clone(&timeline))));
        let result = Simulation::new(plan.clone(), Checker::new(invariants), Sink::discard()).run();
        let marks = result.unwrap_or_else(|violation| panic!("{violation}")).marks;
        Timeline { marks, ..timeline.take() }
    }

    /// Returns the shards that `peer` works on at the time `at`, in ascending order.
    pub(super) fn shards_of(&self, peer: usize, at: u64) -> Vec<u32> {
        let is_held = |it: &&Grant| {
            it.peer == peer
                && it.at <= at
                && [it.lost_at, it.released_at].iter().flatten().all(|end| at < *end)
        };
        let mut shards: Vec<u32> = self.grants.iter().filter(is_held).map(|it| it.shard).collect();
        shards.sort_unstable();
        shards
    }

    /// Returns the numbers of shards that the first `N` peers work on at the time `at`.
    pub(super) fn counts<const N: usize>(&self, at: u64) -> [usize; N] {
        std::array::from_fn(|peer| self.shards_of(peer, at).len())
    }

    pub(super) fn grants_since(&self, at: u64) -> Vec<Grant> {
        self.grants.iter().copied().filter(|grant| grant.at >= at).collect()
    }

    fn note_candidacy(&mut self, at: u64, peer: usize, event: &CandidacyEvent) {
        match event {
            CandidacyEvent::Granted { shards, .. } => {
                let grant =
                    |&(shard, token)| Grant { at, peer, shard, token, lost_at: None, released_at: None };
                self.grants.extend(shards.iter().map(grant));
            }
            CandidacyEvent::Lost(_) => {
                for grant in self.grants.iter_mut().filter(|it| it.peer == peer && it.released_at.is_none()) {
                    grant.lost_at.get_or_insert(at);
                }
            }
            CandidacyEvent::Rejected(rejection) => self.rejections.push((peer, rejection.detail.clone())),
            CandidacyEvent::Joined
            | CandidacyEvent::ReleaseRequested(_)
            | CandidacyEvent::Withdrawn
            | CandidacyEvent::Reclaimed { .. }
            | CandidacyEvent::Stopped => {}
        }
    }

    fn note(&mut self, at: u64, observed: &Observed<'_>, truth: &Truth) {
        match *observed {
            Observed::JoiningGroup { peer, id, .. } => drop(self.peers.insert(id, peer_at(peer))),
            Observed::CandidacyChanged { id, event } => self.note_candidacy(at, self.peers[&id], event),
            Observed::ShardsReleased { shards, .. } => {
                for grant in
                    self.grants.iter_mut().filter(|it| shards.binary_search(&(it.shard, it.token)).is_ok())
                {
                    grant.released_at.get_or_insert(at);
                }
            }
            Observed::Committed { .. } => {
                for candidate in truth.shard_groups().values().flat_map(|group| &group.candidates) {
                    let peer = peer_at(candidate.id.member.address);
                    if candidate.owned > 0 && !self.logged_owners.contains(&peer) {
                        self.logged_owners.push(peer);
                    }
                }
            }
            Observed::Requested { peer, request: SessionMessage::Own(OwnRequest { action, .. }) } => {
                if let OwnAction::Leave(_) = action {
                    self.leaves.push((at, peer_at(peer)));
                } else if let OwnAction::Record(RecordUpdate { record: Record::ShardGroups(all), .. }) =
                    action
                {
                    self.updates.push((at, peer_at(peer), all.iter().map(|it| it.released.len()).sum()));
                }
            }
            Observed::FrameReceived {
                by: Host::Peer(peer),
                message: Message::Session(SessionMessage::Topic(_)),
                ..
            } => {
                self.pushes.push((at, peer));
            }
            Observed::Warned { by: Host::Peer(peer), text } => {
                self.warnings.push((at, peer, text.to_owned()));
            }
            _ => {}
        }
    }
}

struct Recorder(Rc<RefCell<Timeline>>);

impl Invariant for Recorder {
    fn name(&self) -> &'static str {
        "timeline"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.0.borrow_mut().note(now.as_nanos() / 1_000_000, observed, truth);
        Ok(())
    }
}
