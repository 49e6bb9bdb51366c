//! The script commands and the output for the advertisement, the instances and the pause tolerance.
//!
//! ```text
//! set-services web:80:unhealthy reason=web:timeout cause=deploy      the notes of an advertisement
//! service-call 1                     shows the result of the first `set-services`, or of a call that repeats it
//! set-instances web:80,x_y:81 cause=deploy | set-instances none      the application's instances
//! s0 instances 6001#5 2 web:80       a member's instances with their sequence number, for the next catalog
//! instances                          shows the errors of this peer's instances, if the seeds have decided
//! s0 instances-updated 2 | s0 instances-updated 2 refused 0 limit ... | s0 instances-updated 2 rejected limit ...
//! s0 tolerance-updated 5             the same answers for the tolerance; the peer needs tolerance=3s
//! ```

use coterie_common::history::Claims;
use coterie_common::state::record::{Record, RecordAnswer, RecordKind};
use coterie_common::wire::message::{OwnAction, OwnRequest};
use coterie_common::{MemberInstances, ServiceInstance};
use coterie_peer::core::ServiceNotes;

use super::*;

fn claims(words: Words<'_>, subject: &str) -> Claims {
    words.key("cause").map_or_default(|cause| Claims::single(subject, cause))
}

fn instances(words: Words<'_>) -> Vec<Arc<ServiceInstance>> {
    let services = advertisement(words).services.into_iter();
    services.map(|(name, service)| Arc::new(ServiceInstance::new(name, service.port))).collect()
}

pub(super) fn parse_set_services(words: Words<'_>) -> Input {
    let reasons = words.key("reason").map_or_default(tags).into_iter().collect();
    Input::SetServices(advertisement(words), ServiceNotes { reasons, claims: claims(words, Claims::MEMBER) })
}

/// Parses `set-instances`. The cause is that of the first instance.
pub(super) fn parse_set_instances(words: Words<'_>) -> Input {
    Input::SetInstances(instances(words), claims(words, words.at(0).split(':').next().unwrap()))
}

pub(super) fn parse_instances(words: Words<'_>) -> SessionMessage {
    let (member, sequence) = (id(words.at(0)), number(words.at(1)));
    SessionMessage::Instances(
        [Arc::new(MemberInstances { member, sequence, instances: instances(words.from(2)) })].into(),
    )
}

pub(super) fn parse_answer(kind: RecordKind, words: Words<'_>) -> SessionMessage {
    let refused = words.has("refused").then(|| (number(words.at(2)), parse_rejection(words.from(3))));
    let result = if words.has("rejected") {
        Err(parse_rejection(words.from(2)))
    } else {
        Ok(refused.into_iter().collect())
    };
    SessionMessage::RecordUpdated(RecordAnswer { kind, sequence: number(words.at(0)), result })
}

/// Formats a request of the peer about itself.
pub(super) fn show_request(request: &OwnRequest, with_claims: bool) -> String {
    let show = |it: &ServiceInstance| format!(" {}:{}", it.id, it.port);
    let mut text = match &request.action {
        OwnAction::Record(update) => match &update.record {
            Record::ShardGroups(_) | Record::FailingShardGroups(_) => shards::show_record(update),
            Record::Instances(all) => {
                format!("instances sequence={}{}", update.sequence, all.iter().map(show).collect::<String>())
            }
            Record::InstanceChanges(changes) => {
                let changed: String = changes.changed.iter().map(|it| show(it)).collect();
                format!("instances sequence={} base={}{changed}", update.sequence, changes.base)
            }
            Record::PauseTolerance(millis) => format!("tolerance sequence={} {millis}ms", update.sequence),
        },
        OwnAction::Services(update) if !update.reasons.is_empty() => {
            format!("{} reasons={:?}", show_own_request(&request.action), update.reasons)
        }
        action => show_own_request(action),
    };
    if with_claims && !request.claims.is_empty() {
        text += &format!(" {:?}", request.claims);
    }
    text
}
