//! The state that a cluster of a case has committed, and the messages that describe it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::base::limits::SUCCESSOR_INDEX_GAP;
use coterie_common::wire::message::{ClusterId, Roster, SessionMessage};
use coterie_common::{
    Address, Advertisement, Campaign, CatalogUpdate, Certainty, Change, Ended, Ending, Epoch, Event,
    Incarnation, Leaders, Member, MemberId, RunId, Service, ServiceUpdate, Tags, Wire,
};

use super::group::Group;

pub(super) const ELECTION: &str = "jobs";

/// The port of seed 0.
pub(super) const SEED_PORTS: u16 = 5000;

pub(super) fn address(port: u16) -> Address {
    Address::new([127, 0, 0, 1].into(), port)
}

pub(super) fn numbers(list: &str) -> Vec<u16> {
    list.split(',').map(|number| number.parse().unwrap()).collect()
}

pub(super) fn seed_names(seeds: &[u16]) -> Vec<String> {
    seeds.iter().map(|seed| address(SEED_PORTS + seed).to_string()).collect()
}

/// Returns the one service that members advertise.
pub(super) fn web(port: u16) -> Advertisement {
    let services = [("web".to_owned(), Service { port, is_healthy: true })].into();
    Advertisement { services, is_draining: false }
}

/// Members are keyed by port.
#[derive(Clone, Default)]
pub(super) struct Log {
    /// The first letter of the name of each cluster in this log. The last is the present cluster.
    clusters: Vec<u8>,
    pub(super) has_leases: bool,
    pub(super) seeds: Vec<u16>,
    seeds_since: u64,
    pub(super) epoch: Epoch,
    pub(super) members: BTreeMap<u16, Arc<Member>>,
    /// Each advertisement, and the epoch at which it was committed.
    services: BTreeMap<u16, (Arc<ServiceUpdate>, Epoch)>,
    /// The epoch after which `changes` begin.
    floor: Epoch,
    changes: Vec<Change>,
    pub(super) ended: Vec<Ended>,
    pub(super) ended_runs: BTreeSet<(u16, RunId)>,
    leaders_epoch: u64,
    /// The number of entries that have changed the queue.
    queue_index: u64,
    /// The port, the number and the token of each campaign.
    pub(super) queue: Vec<(u16, u64, u64)>,
    pub(super) group: Group,
    /// The sequence number of each member's last set of campaigns.
    pub(super) sequences: BTreeMap<u16, u64>,
}

impl Log {
    pub(super) fn new(name: &str, seeds: Vec<u16>, has_leases: bool) -> Self {
        Log { clusters: vec![name.as_bytes()[0]], has_leases, seeds, seeds_since: 1, ..Log::default() }
    }

    pub(super) fn successor(&self, name: &str, seeds: Vec<u16>, keeps_members: bool) -> Self {
        let mut log = Log { seeds, queue: Vec::new(), ..self.clone() };
        log.clusters.push(name.as_bytes()[0]);
        log.seeds_since += SUCCESSOR_INDEX_GAP;
        log.queue_index += SUCCESSOR_INDEX_GAP;
        log.leaders_epoch = log.queue_index;
        log.epoch.0 += SUCCESSOR_INDEX_GAP;
        if !keeps_members {
            log.ended.clear();
            self.members.keys().for_each(|port| log.remove(*port, Ending::Left));
        }
        log.compact();
        log
    }

    pub(super) fn cluster(&self) -> ClusterId {
        ClusterId([*self.clusters.last().unwrap(); 16])
    }

    pub(super) fn continues(&self, cluster: ClusterId) -> bool {
        self.clusters.contains(&cluster.0[0])
    }

    pub(super) fn get(&self, id: MemberId) -> Option<&Arc<Member>> {
        self.members.get(&id.address.port()).filter(|member| member.id == id)
    }

    pub(super) fn commit(&mut self, kind: &str, value: &str) {
        let (port, tag) = value.split_once(':').unwrap_or((value, ""));
        let port = numbers(port)[0];
        match kind {
            "seeds" => (self.seeds, self.seeds_since) = (numbers(value), self.seeds_since + 1),
            "join" => self.join(port, RunId(self.epoch.0 + 1)),
            "leave" | "die" => {
                self.epoch.0 += 1;
                self.remove(
                    port,
                    if kind == "die" { Ending::Died(Certainty::Refused) } else { Ending::Left },
                );
            }
            "tag" => self.update(port, [("role".to_owned(), tag.to_owned())].into()),
            "advertise" | "mark" => {
                let member = self.members[&port].id;
                let mut advertisement = web(tag.parse().unwrap_or(80));
                advertisement.services.values_mut().for_each(|service| service.is_healthy = kind != "mark");
                let last = self.services.get(&port).map_or(0, |(last, _)| last.sequence);
                self.set_services(ServiceUpdate::new(member, last + 1, advertisement));
            }
            "campaign" => self.set_campaigns(port, &[1]),
            "grant" => self.group.grant(self.members[&port].id, tag.parse().unwrap()),
            "standby" => self.group.standby = Some(self.members[&port].id),
            "free" => self.group.update(self.members[&port].id, None),
            "lapse" => self.set_campaigns(port, &[]),
            _ => panic!("unknown entry {kind:?}"),
        }
    }

    pub(super) fn join(&mut self, port: u16, life: RunId) {
        self.epoch.0 += 1;
        let id = MemberId { address: address(port), incarnation: Incarnation(self.epoch.0) };
        let new = Arc::new(Member { id, life, wire: Wire::Native, tags: Tags::new(), updated: self.epoch });
        let event = match self.members.get(&port).map(|old| old.id) {
            Some(old) => {
                self.remove(port, Ending::Replaced);
                Event::Replaced { old, new: Arc::clone(&new) }
            }
            None => Event::Joined(Arc::clone(&new)),
        };
        self.members.insert(port, new);
        self.changes.push(Change { epoch: self.epoch, event });
    }

    fn remove(&mut self, port: u16, how: Ending) {
        self.set_campaigns(port, &[]);
        let member = self.members.remove(&port).unwrap();
        self.group.update(member.id, None);
        self.services.remove(&port);
        self.sequences.remove(&port);
        self.ended.push(Ended { id: member.id, epoch: self.epoch, how });
        self.ended_runs.insert((port, member.life));
        let event = match how {
            Ending::Left => Event::Left(member.id),
            Ending::Died(certainty) => Event::Died(member.id, certainty),
            Ending::Replaced => return,
        };
        self.changes.push(Change { epoch: self.epoch, event });
    }

    fn update(&mut self, port: u16, tags: Tags) {
        self.epoch.0 += 1;
        let member = Arc::new(Member { tags, updated: self.epoch, ..Member::clone(&self.members[&port]) });
        self.members.insert(port, Arc::clone(&member));
        self.changes.push(Change { epoch: self.epoch, event: Event::Updated(member) });
    }

    pub(super) fn set_services(&mut self, update: ServiceUpdate) {
        let port = update.member.address.port();
        if self.services.get(&port).is_none_or(|(last, _)| last.sequence < update.sequence) {
            self.update(port, self.members[&port].tags.clone());
            self.services.insert(port, (Arc::new(update), self.epoch));
        }
    }

    pub(super) fn set_campaigns(&mut self, port: u16, numbers: &[u64]) {
        let before = self.queue.clone();
        self.queue.retain(|(candidate, number, _)| *candidate != port || numbers.contains(number));
        let new = numbers.iter().filter(|number| before.iter().all(|it| (it.0, it.1) != (port, **number)));
        self.queue.extend(new.map(|number| (port, *number, self.queue_index + 1)));
        self.queue_index += u64::from(self.queue != before);
        if self.queue.first() != before.first() {
            self.leaders_epoch = self.queue_index;
            if let Some((next, former)) = self.queue.first_mut().zip(before.first())
                && next.2 <= former.2
            {
                next.2 = self.queue_index;
            }
        }
    }

    pub(super) fn rebuild(&mut self) {
        let rebuilt = self.changes.iter().filter_map(|Change { epoch, event }| {
            let event = match event {
                Event::Joined(new) | Event::Replaced { new, .. } => Event::Joined(self.get(new.id)?.clone()),
                Event::Updated(member) => {
                    self.get(member.id).filter(|it| *it == member).and(Some(event))?.clone()
                }
                Event::Left(_) | Event::Died(..) => event.clone(),
            };
            Some(Change { epoch: *epoch, event })
        });
        self.changes = rebuilt.collect();
    }

    pub(super) fn compact(&mut self) {
        self.floor = self.epoch;
        self.changes.clear();
    }

    // ---- messages ----

    pub(super) fn roster(&self) -> Roster {
        Roster { epoch: self.epoch, members: self.members.values().map(|it| (Arc::clone(it), 0)).collect() }
    }

    pub(super) fn catalog_since(&self, previous: Epoch) -> SessionMessage {
        let updated = self.services.values().filter(|(_, epoch)| *epoch > previous);
        let members = updated.map(|(update, _)| Arc::clone(update)).collect();
        SessionMessage::Catalog(Arc::new(CatalogUpdate::new(self.epoch, members)))
    }

    pub(super) fn view(&self) -> Vec<SessionMessage> {
        let whole = SessionMessage::Whole { roster: self.roster().into(), ended: self.ended.clone() };
        vec![self.catalog_since(Epoch(0)), whole]
    }

    pub(super) fn changes_since(&self, previous: Epoch) -> Vec<SessionMessage> {
        if previous < self.floor {
            return self.view();
        }
        let changes = self.changes.iter().filter(|change| change.epoch > previous).cloned().collect();
        vec![self.catalog_since(previous), SessionMessage::Changes { previous, epoch: self.epoch, changes }]
    }

    pub(super) fn seed_list(&self) -> SessionMessage {
        let seeds = seed_names(&self.seeds);
        SessionMessage::Seeds { since: self.seeds_since, seeds, keys: BTreeMap::new() }
    }

    pub(super) fn leaders(&self) -> Option<SessionMessage> {
        let epoch = self.leaders_epoch;
        let first = self.queue.first().map(|&(port, number, token)| {
            (ELECTION.to_owned(), Campaign { member: self.members[&port].id, number, token })
        });
        let leaders = Arc::new(Leaders::new(Epoch(epoch), first.into_iter().collect()));
        (epoch > 0).then_some(SessionMessage::Leaders { leaders, needs_lease: true })
    }
}
