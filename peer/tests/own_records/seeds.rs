//! A model of the seeds of one member. It orders, refuses and answers updates as the registry does.

use std::collections::BTreeSet;
use std::sync::Arc;

use coterie_common::state::record::{
    Record, RecordAnswer, RecordUpdate, Refusals, TopicChanges, TopicUpdate,
};
use coterie_common::state::shard_group::{Candidacy, ShardChanges};
use coterie_common::wire::message::{
    Lease, OwnAction, OwnRequest, Registration, Roster, SeedId, SessionMessage,
};
use coterie_common::{
    Address, CatalogUpdate, Change, Epoch, Event, Member, MemberInstances, Message, RejectReason, Rejection,
    ServiceInstance, ServiceUpdate, Version,
};
use coterie_test_support::golden::words;

use super::Kind;

/// A name that the member's token does not allow. It sorts between the others, so that its position varies.
pub(super) const FORBIDDEN: &str = "forbidden";

/// A service that exceeds the cluster's limit, so that the seeds reject the whole advertisement.
pub(super) const TOO_LARGE: &str = "large";

/// The member's part of the catalog at one epoch.
#[derive(Clone)]
pub(super) struct Push {
    member: Arc<Member>,
    epoch: Epoch,
    pub(super) services: Option<Arc<ServiceUpdate>>,
    pub(super) instances: Option<Arc<MemberInstances>>,
}

impl Push {
    pub(super) fn changes_since(self, previous: Epoch) -> [SessionMessage; 3] {
        let epoch = self.epoch;
        let event = Event::Updated(Arc::new(Member { updated: epoch, ..Member::clone(&self.member) }));
        [
            SessionMessage::Instances(self.instances.into_iter().collect()),
            SessionMessage::Catalog(Arc::new(CatalogUpdate::new(epoch, self.services.into_iter().collect()))),
            SessionMessage::Changes { previous, epoch, changes: vec![Change { epoch, event }] },
        ]
    }
}

pub(super) struct Seeds {
    is_member: bool,
    pub(super) catalog: Push,
    /// The refusals of the last record of instances.
    refused_instances: Refusals,
    /// The last record of candidacies, with its sequence number.
    pub(super) candidacies: (u64, Vec<Candidacy>),
    pub(super) has_tolerance: bool,
    /// The groups in which the member has ever been a candidate.
    pub(super) joined_groups: BTreeSet<String>,
    /// The updates that were rejected as a whole.
    pub(super) rejected: BTreeSet<(Kind, u64)>,
}

/// Returns the kind and the sequence number of an update.
pub(super) fn identify(request: &OwnRequest) -> (Kind, u64) {
    match &request.action {
        OwnAction::Services(update) => (Kind::Services, update.sequence),
        OwnAction::Record(RecordUpdate { record, sequence, .. }) => match record {
            Record::Instances(_) | Record::InstanceChanges(_) => (Kind::Instances, *sequence),
            Record::ShardGroups(_) | Record::FailingShardGroups(_) => (Kind::Candidacies, *sequence),
            Record::PauseTolerance(_) => (Kind::Tolerance, *sequence),
        },
        other => panic!("{other:?} is not a record"),
    }
}

fn not_allowed() -> Rejection {
    RejectReason::NotAllowed.into()
}

impl Seeds {
    pub(super) fn new() -> Self {
        Seeds {
            is_member: false,
            catalog: Push {
                member: words::member("6001#1"),
                epoch: Epoch(1),
                services: None,
                instances: None,
            },
            refused_instances: Refusals::new(),
            candidacies: (0, Vec::new()),
            has_tolerance: false,
            joined_groups: BTreeSet::new(),
            rejected: BTreeSet::new(),
        }
    }

    pub(super) fn address(&self) -> Address {
        self.catalog.member.id.address
    }

    fn next_epoch(&mut self) -> Epoch {
        self.catalog.epoch.0 += 1;
        self.catalog.epoch
    }

    fn roster(&self) -> Roster {
        Roster { epoch: self.catalog.epoch, members: vec![(Arc::clone(&self.catalog.member), 0)] }
    }

    /// Answers a message that is not an update, from a peer whose view is at `epoch`.
    pub(super) fn answer_at_once(&mut self, message: Message, epoch: Epoch) -> Vec<Message> {
        let answer = match message {
            Message::Versions(_) => return vec![message],
            Message::Ping { nonce } => {
                let address = words::address("5000");
                let granted = self.is_member.then_some(self.catalog.member.id.incarnation);
                let (time, by) = (std::time::Duration::from_secs(60), SeedId(0));
                return vec![
                    Message::Pong { nonce, address, run_id: None, incarnation: None, ready: true },
                    Message::Session(SessionMessage::Lease(Lease {
                        nonce,
                        time,
                        granted,
                        by,
                        voters: vec![[by].into()],
                    })),
                ];
            }
            Message::Session(SessionMessage::Cluster(_)) => {
                let answers = [
                    SessionMessage::Cluster(words::cluster("abab")),
                    SessionMessage::ClusterVersion(Version::LATEST),
                ];
                return answers.map(Message::Session).into();
            }
            Message::Session(SessionMessage::Register(joiner)) => {
                let member = words::member(&format!("6001#{}", self.next_epoch()));
                self.catalog.member = Arc::new(Member { life: joiner.run_id, ..Member::clone(&member) });
                self.is_member = true;
                let (incarnation, roster) = (member.id.incarnation, self.roster().into());
                SessionMessage::Registered(Registration::Admitted { incarnation, roster })
            }
            Message::Session(SessionMessage::Subscribe(topic)) => {
                let changes = TopicChanges::ShardGroup(ShardChanges {
                    shards: 1,
                    owned: Vec::new(),
                    unowned: Vec::new(),
                });
                let update =
                    TopicUpdate { topic, previous: None, epoch: Epoch(0), needs_lease: true, changes };
                SessionMessage::Topic(Arc::new(update))
            }
            Message::Session(SessionMessage::Confirm(member)) => {
                SessionMessage::Confirmed { member, epoch, is_member: true }
            }
            _ => return Vec::new(),
        };
        vec![Message::Session(answer)]
    }

    pub(super) fn remove_member(&mut self, previous: Epoch) -> SessionMessage {
        (self.catalog.services, self.catalog.instances) = (None, None);
        (self.is_member, self.has_tolerance, self.candidacies) = (false, false, (0, Vec::new()));
        let epoch = self.next_epoch();
        let died = words::change(&format!("died=6001#{}@{epoch}", self.catalog.member.id.incarnation));
        SessionMessage::Changes { previous, epoch, changes: vec![died] }
    }

    pub(super) fn recover(&mut self) -> SessionMessage {
        (self.catalog.services, self.catalog.instances) = (None, None);
        self.next_epoch();
        SessionMessage::Whole { roster: self.roster().into(), ended: Vec::new() }
    }

    /// Applies an update. Returns the answer, and the push if the catalog has changed.
    pub(super) fn handle_request(&mut self, request: &OwnRequest) -> (Option<SessionMessage>, Option<Push>) {
        if !self.is_member || request.member() != self.catalog.member.id {
            return (None, None);
        }
        let before = self.catalog.epoch;
        let (kind, sequence) = identify(request);
        let mut rejection = None;
        let answer = match &request.action {
            OwnAction::Services(update) => match self.update_services(update) {
                Ok(refused) => {
                    refused.map(|it| SessionMessage::ServicesRefused { sequence, refused: vec![it] })
                }
                Err(reason) => Some(SessionMessage::ServicesRejected {
                    sequence,
                    rejection: rejection.insert(Rejection::from(reason)).clone(),
                }),
            },
            OwnAction::Record(update) => {
                let result = self.update_record(update).map_err(Rejection::from);
                rejection = result.clone().err();
                let kind = update.record.kind();
                result
                    .transpose()
                    .map(|result| SessionMessage::RecordUpdated(RecordAnswer { kind, sequence, result }))
            }
            other => panic!("{other:?} is not a record"),
        };
        self.rejected
            .extend(rejection.filter(|it| it.reason != RejectReason::Superseded).map(|_| (kind, sequence)));
        (answer, (self.catalog.epoch > before).then(|| self.catalog.clone()))
    }

    /// Returns the refused service, if `update` is the last applied one.
    fn update_services(
        &mut self,
        update: &ServiceUpdate,
    ) -> Result<Option<(String, Rejection)>, RejectReason> {
        let applied = self.catalog.services.as_ref().map_or(0, |it| it.sequence);
        if update.sequence > applied {
            if update.advertisement.services.contains_key(TOO_LARGE) {
                return Err(RejectReason::Limit);
            }
            let mut allowed = update.clone();
            allowed.advertisement.services.remove(FORBIDDEN);
            self.catalog.services = Some(Arc::new(allowed));
            self.next_epoch();
        }
        let is_refused = update.sequence >= applied && update.advertisement.services.contains_key(FORBIDDEN);
        Ok(is_refused.then(|| (FORBIDDEN.to_owned(), not_allowed())))
    }

    /// Returns the refusals, or `None` if only the answer to a later update can name them.
    fn update_record(&mut self, update: &RecordUpdate) -> Result<Option<Refusals>, RejectReason> {
        match &update.record {
            Record::PauseTolerance(_) => {
                self.has_tolerance = true;
                Ok(Some(Refusals::new()))
            }
            Record::Instances(_) | Record::InstanceChanges(_) => self.update_instances(update),
            Record::ShardGroups(_) | Record::FailingShardGroups(_) => {
                let listed = update.record.candidacies();
                if update.sequence > self.candidacies.0 {
                    self.candidacies = (update.sequence, listed.to_vec());
                    self.joined_groups.extend(listed.iter().map(|it| it.group.clone()));
                }
                let refused = listed
                    .iter()
                    .filter(|it| it.group.starts_with(FORBIDDEN) && self.candidacies.1.contains(it));
                Ok(Some(refused.map(|it| (it.number, not_allowed())).collect()))
            }
        }
    }

    fn update_instances(&mut self, update: &RecordUpdate) -> Result<Option<Refusals>, RejectReason> {
        let (applied, before) =
            self.catalog.instances.as_ref().map_or((0, &[][..]), |it| (it.sequence, &it.instances));
        if update.sequence > applied {
            let (items, mut instances): (Vec<Arc<ServiceInstance>>, _) = match &update.record {
                Record::InstanceChanges(changes) if changes.base == applied => {
                    (changes.changed.clone(), changes.apply(before))
                }
                Record::Instances(all) => {
                    let all: Vec<_> = all.iter().cloned().map(Arc::new).collect();
                    (all.clone(), all)
                }
                _ => return Err(RejectReason::Superseded),
            };
            instances.retain(|it| it.id != FORBIDDEN);
            let refused = (0..).zip(&items).filter(|(_, it)| it.id == FORBIDDEN);
            self.refused_instances = refused.map(|(position, _)| (position, not_allowed())).collect();
            let record = MemberInstances { member: update.member, sequence: update.sequence, instances };
            self.catalog.instances = Some(Arc::new(record));
            self.next_epoch();
        }
        Ok((update.sequence >= applied || self.refused_instances.is_empty())
            .then(|| self.refused_instances.clone()))
    }
}
