//! Generates advertisements and the messages that carry them. Random bytes rarely decode as one of them.

use std::sync::Arc;

use coterie_common::state::record::{Record, RecordAnswer, RecordKind, RecordUpdate};
use coterie_common::wire::message::{CompactChange, SessionMessage};
use coterie_common::{
    Advertisement, Catalog, CatalogUpdate, Certainty, Change, Epoch, Event, InstanceChanges, Member,
    MemberId, MemberInstanceChanges, MemberInstances, RejectReason, Service, ServiceInstance, ServiceUpdate,
    View,
};

use crate::elections;
use crate::stream::Stream;

/// Generates an advertisement, which may have an invalid name or port.
pub(crate) fn advertisement(stream: &mut Stream<'_>) -> Advertisement {
    let service = |stream: &mut Stream<'_>| {
        let service = Service { port: stream.below(16) as u16, is_healthy: stream.below(2) == 0 };
        (elections::name(stream), service)
    };
    let services = (0..stream.below(4)).map(|_| service(stream)).collect();
    Advertisement { services, is_draining: stream.below(4) == 3 }
}

pub(crate) fn update(stream: &mut Stream<'_>, member: MemberId) -> ServiceUpdate {
    ServiceUpdate::new(member, stream.below(8), advertisement(stream))
}

/// Generates instances, which may be invalid, out of order, or have the name of an advertised service as their ID.
pub(crate) fn instances(stream: &mut Stream<'_>) -> Vec<ServiceInstance> {
    let instance = |stream: &mut Stream<'_>| {
        let instance = ServiceInstance::new(elections::name(stream), stream.below(4) as u16)
            .with_id(elections::name(stream))
            .with_health((stream.below(2) == 0).into());
        match stream.below(4) {
            0 => instance.with_address(String::from_utf8_lossy(stream.slice())),
            1 => instance.with_address("192.0.2.1"),
            _ => instance,
        }
    };
    (0..stream.below(4)).map(|_| instance(stream)).collect()
}

pub(crate) fn record(stream: &mut Stream<'_>, member: MemberId) -> RecordUpdate {
    let sequence = stream.below(16);
    let record = if sequence < 8 {
        Record::Instances(instances(stream))
    } else {
        Record::InstanceChanges(instance_changes(stream))
    };
    RecordUpdate { member, sequence: sequence % 8, record }
}

fn instance_changes(stream: &mut Stream<'_>) -> InstanceChanges {
    InstanceChanges {
        base: stream.below(8),
        changed: instances(stream).into_iter().map(Arc::new).collect(),
        removed: (0..stream.below(3)).map(|_| elections::name(stream)).collect(),
    }
}

/// Generates what a seed sends to a peer that has `view`: a rejection, or a catalog and a change of the view. The
/// catalog need not match the change, and it may name `other`, which need not be a member.
pub(crate) fn messages(stream: &mut Stream<'_>, view: &View, other: MemberId) -> Vec<SessionMessage> {
    let Some(member) = view.get(other).or_else(|| view.members().next().map(Arc::as_ref)) else {
        return Vec::new();
    };
    let epoch = Epoch(view.epoch.0.saturating_add(1));
    let event = match stream.below(8) {
        0 => {
            let reasons = [RejectReason::Limit, RejectReason::BadRequest, RejectReason::NoQuorum];
            let rejection = reasons[stream.below(3) as usize].into();
            return vec![SessionMessage::ServicesRejected { sequence: stream.below(8), rejection }];
        }
        1 => Event::Died(member.id, Certainty::Refused),
        _ => Event::Updated(Arc::new(Member { updated: epoch, ..Member::clone(member) })),
    };
    let members = (0..stream.below(3)).map(|_| Arc::new(update(stream, other))).collect();
    let catalog = SessionMessage::Catalog(Arc::new(CatalogUpdate::new(epoch, members)));
    let changes =
        SessionMessage::Changes { previous: view.epoch, epoch, changes: vec![Change { epoch, event }] };
    match stream.below(8) {
        0 => vec![catalog],
        1 => vec![changes],
        7 => {
            let changes = vec![CompactChange::SameTags { epoch, member: other }];
            vec![catalog, SessionMessage::CompactChanges { previous: view.epoch, epoch, changes }]
        }
        6 => {
            let own = MemberInstanceChanges {
                member: other,
                sequence: stream.below(8),
                changes: instance_changes(stream),
            };
            vec![SessionMessage::InstanceChanges([own].into()), catalog, changes]
        }
        2 | 3 => {
            let (sequence, instances) =
                (stream.below(8), instances(stream).into_iter().map(Arc::new).collect());
            let record = Arc::new(MemberInstances { member: other, sequence, instances });
            let result =
                Ok((0..stream.below(3)).map(|position| (position, RejectReason::Limit.into())).collect());
            let answer = RecordAnswer { kind: RecordKind::Instances, sequence, result };
            vec![
                SessionMessage::Instances([record].into()),
                catalog,
                changes,
                SessionMessage::RecordUpdated(answer),
            ]
        }
        _ => vec![catalog, changes],
    }
}

/// Checks that the catalog's index matches its members' endpoints. Returns the members that have an instance.
pub(crate) fn check_catalog(catalog: &Catalog) -> Vec<MemberId> {
    let mut members = Vec::new();
    for name in catalog.endpoint_names() {
        let endpoints = catalog.endpoints(name);
        assert!(catalog.available_endpoints(name).iter().eq(endpoints.iter().filter(|it| it.is_available())));
        for endpoint in endpoints {
            assert!(catalog.endpoints_of(endpoint.member).contains(endpoint));
            members.push(endpoint.member);
        }
    }
    members
}
