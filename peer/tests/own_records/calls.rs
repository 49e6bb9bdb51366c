//! The application's calls, and what makes an outcome a call's own.
//!
//! Calls are numbered from 1. A service or an instance gets the number of its last call as its port, and a candidacy
//! gets a group of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::history::Claims;
use coterie_common::wire::message::OwnRequest;
use coterie_common::{
    Advertisement, Instant, RejectReason, Service, ServiceError, ServiceInstance, find_instance,
};
use coterie_peer::core::{CandidacyEvent, CandidacyId, CandidacyRequest, Input, Peer, ServiceNotes};

use super::Kind;
use super::seeds::{FORBIDDEN, Seeds, TOO_LARGE, identify};

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) at: Instant,
    number: u16,
    kind: Kind,
    item: &'static str,
    is_removal: bool,
    /// The revision of the record, or the ID of the candidacy.
    subject: u64,
}

impl Call {
    fn group(&self) -> String {
        format!("{}-{}", self.item, self.subject)
    }
}

#[derive(Default)]
pub(super) struct Calls {
    count: u16,
    open: Vec<Call>,
    /// The number of the call that has set each present item.
    desired: BTreeMap<(Kind, &'static str), u16>,
    /// The number of the call that has last removed each item.
    removed: BTreeMap<(Kind, &'static str), u16>,
    revisions: BTreeMap<Kind, u64>,
    /// The number of calls that precede the first attempt of each update. The update contains them.
    sent: BTreeMap<(Kind, u64), u16>,
}

impl Calls {
    pub(super) fn oldest(&self) -> Option<&Call> {
        self.open.first()
    }

    fn items(&self, kind: Kind) -> impl Iterator<Item = (&'static str, u16)> {
        self.desired.iter().filter(move |((of, _), _)| *of == kind).map(|((_, item), port)| (*item, *port))
    }

    /// Returns the input of a new call, or `None` if the call would change nothing.
    pub(super) fn start(
        &mut self,
        at: Instant,
        kind: Kind,
        item: &'static str,
        is_removal: bool,
    ) -> Option<Input> {
        let (number, before) = (self.count + 1, self.desired.get(&(kind, item)).copied());
        if is_removal {
            self.desired.remove(&(kind, item))?;
            self.removed.insert((kind, item), number);
        } else if kind == Kind::Candidacies && before.is_some() {
            return None;
        } else {
            self.desired.insert((kind, item), number);
        }
        self.count = number;
        let revision = *self.revisions.entry(kind).and_modify(|it| *it += 1).or_insert(1);
        let subject = if kind == Kind::Candidacies { before.unwrap_or(number).into() } else { revision };
        let call = Call { at, number, kind, item, is_removal, subject };
        self.open.push(call.clone());
        Some(match kind {
            Kind::Services => {
                let services = self
                    .items(kind)
                    .map(|(name, port)| (name.to_owned(), Service { port, is_healthy: true }));
                let advertisement = Advertisement { services: services.collect(), is_draining: false };
                Input::SetServices(advertisement, ServiceNotes::default())
            }
            Kind::Instances => {
                let instances =
                    self.items(kind).map(|(name, port)| Arc::new(ServiceInstance::new(name, port)));
                Input::SetInstances(instances.collect(), Claims::default())
            }
            _ if is_removal => Input::Candidacy(CandidacyId(subject), CandidacyRequest::Withdraw),
            _ => Input::Candidacy(
                CandidacyId(subject),
                CandidacyRequest::Join { program: None, group: call.group(), shards: 1 },
            ),
        })
    }

    pub(super) fn handle_sent(&mut self, request: &OwnRequest) -> Kind {
        let (kind, sequence) = identify(request);
        self.sent.entry((kind, sequence)).or_insert(self.count);
        kind
    }

    /// Returns whether the seeds have rejected an update that contains `call`.
    fn is_rejected(&self, call: &Call, seeds: &Seeds) -> bool {
        seeds.rejected.iter().any(|update| update.0 == call.kind && self.sent[update] >= call.number)
    }

    /// Checks and ends the calls about services and instances that have an outcome.
    pub(super) fn check_outcomes(&mut self, peer: &Peer, seeds: &Seeds) {
        let instances = peer.instance_outcomes();
        let outcome_of = |call: &Call| match call.kind {
            Kind::Services => {
                peer.service_outcomes().of(call.subject, (!call.is_removal).then_some(call.item))
            }
            Kind::Instances => instances.of(call.subject, Some(call.item)),
            Kind::Candidacies | Kind::Tolerance => None,
        };
        let ended: Vec<Call> = self.open.extract_if(.., |call| outcome_of(call).is_some()).collect();
        for call in ended {
            let outcome = outcome_of(&call).unwrap();
            let is_rejected = self.is_rejected(&call, seeds);
            let is_own = match &outcome {
                // The application can read its change, or a later one. Seeds that reject a record do not gain an item.
                Ok(()) => {
                    let is_removed = self.removed.get(&(call.kind, call.item)) >= Some(&call.number);
                    let port = port_in_catalog(peer, &call);
                    port >= Some(call.number) || (is_removed && (port.is_none() || is_rejected))
                }
                Err(ServiceError::NotAllowed(_)) => call.item == FORBIDDEN,
                Err(_) => is_rejected,
            };
            assert!(is_own, "{call:?} has ended with {outcome:?}");
        }
    }

    /// Checks and ends the calls that `event` answers.
    pub(super) fn check_candidacy(&mut self, id: CandidacyId, event: &CandidacyEvent, seeds: &Seeds) {
        let is_answered = |call: &mut Call| {
            call.kind == Kind::Candidacies
                && call.subject == id.0
                && (*event != CandidacyEvent::Joined || !call.is_removal)
        };
        let Some(call) = self.open.extract_if(.., is_answered).last() else { return };
        let is_own = match event {
            CandidacyEvent::Joined => call.item != FORBIDDEN && seeds.joined_groups.contains(&call.group()),
            CandidacyEvent::Withdrawn => {
                seeds.candidacies.1.iter().all(|it| it.group != call.group())
                    || self.is_rejected(&call, seeds)
            }
            CandidacyEvent::Rejected(rejection) => {
                self.desired.remove(&(call.kind, call.item));
                if rejection.reason == RejectReason::NotAllowed {
                    call.item == FORBIDDEN
                } else {
                    self.is_rejected(&call, seeds)
                }
            }
            _ => false,
        };
        assert!(is_own, "{call:?} has ended with {event:?}");
    }

    /// Checks that the seeds have each record that they can accept.
    pub(super) fn check_last_state(&self, seeds: &Seeds) {
        let expected =
            |kind| -> Vec<(&str, u16)> { self.items(kind).filter(|(item, _)| *item != FORBIDDEN).collect() };
        if !self.desired.contains_key(&(Kind::Services, TOO_LARGE)) {
            let services = seeds.catalog.services.iter().flat_map(|it| &it.advertisement.services);
            let services: Vec<_> = services.map(|(name, service)| (name.as_str(), service.port)).collect();
            assert_eq!(services, expected(Kind::Services));
        }
        let instances = seeds.catalog.instances.iter().flat_map(|it| &it.instances);
        assert_eq!(
            instances.map(|it| (it.id.as_str(), it.port)).collect::<Vec<_>>(),
            expected(Kind::Instances)
        );
        let mut groups: Vec<_> = seeds.candidacies.1.iter().map(|it| it.group.clone()).collect();
        groups.sort();
        let desired = expected(Kind::Candidacies).into_iter().map(|(item, id)| format!("{item}-{id}"));
        assert_eq!(groups, desired.collect::<Vec<_>>());
        assert!(seeds.has_tolerance);
    }
}

/// Returns the port that the peer's catalog shows for the item of `call`.
fn port_in_catalog(peer: &Peer, call: &Call) -> Option<u16> {
    let (catalog, me) = (peer.catalog()?, peer.member()?);
    if call.kind == Kind::Services {
        Some(catalog.advertised_by(me)?.services.get(call.item)?.port)
    } else {
        Some(find_instance(catalog.registered_by(me), call.item)?.port)
    }
}
