//! One event of the history: its fields for programs, and its sentences for people.

use coterie_common::base::log_event::{Value, quoted};
use coterie_common::health::wording::rough_duration;
use coterie_common::history::{
    Actor, ClusterEvent, EventCause, EventKind, HistoryEvent, InstanceChange, InstanceEvent, MemberEvent,
    Moment, SeedOutage, ShardsChange, UpdateKind,
};
use coterie_common::wire::message::Revoked;
use coterie_common::{Certainty, MemberId};
use serde::Serialize;
use utoipa::ToSchema;

use crate::program::ProgramJson;

/// The maximum number of shards that a sentence names.
const NAMED_SHARDS_MAX: usize = 12;

/// A member, which may be gone.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(super) struct HistoryMemberJson {
    /// The member's address, as `IP:PORT`.
    pub(super) address: String,
    /// The member's incarnation.
    pub(super) incarnation: u64,
}

impl From<MemberId> for HistoryMemberJson {
    fn from(member: MemberId) -> Self {
        HistoryMemberJson { address: member.address.to_string(), incarnation: member.incarnation.0 }
    }
}

/// What the seeds know about the cause of an event.
#[derive(Debug, Default, Serialize, ToSchema)]
struct CauseJson {
    /// `operator`, `seeds`, or `own` for the request of the event's member. A change of `member` is `joined`, `left`, `died`,
    /// `replaced`, `revoked`, `unreachable`, `reachable`, `drained`, `undrained` or `without_lease`, and has its own event in the same
    /// epoch. A death that follows the end of a lease has a later epoch. An update from `member` is `updated`,
    /// `started`, `ended`, `failed`, `released` or `declined`. Work whose lease
    /// has ended in an outage of the seeds has `quorum_lost` or `leases_stopped`.
    kind: &'static str,
    /// A sentence for people.
    text: String,
    /// The member whose change or update has caused the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<HistoryMemberJson>,
    /// The path of the evidence, if the event is a death or the result of one.
    #[serde(skip_serializing_if = "Option::is_none")]
    evidence: Option<String>,
    /// The start of the outage, for `quorum_lost` and `leases_stopped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
}

/// The origin of a request, as far as the seeds know it.
#[derive(Debug, Serialize, ToSchema)]
struct ActorJson {
    /// All of it, for people.
    text: String,
    /// The remote address of an operator's connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    /// The public key that the operator has proven.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The seed that has received the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    seed: Option<String>,
    /// The name of the operator's token, or of the join token of the member that has sent the update.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

/// One change, and why it happened. It has only the optional fields that apply to its kind.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct HistoryEventJson {
    /// The epoch of the change.
    epoch: u64,
    /// When the seeds' leader proposed the change, by its clock, in RFC 3339 format.
    at: String,
    /// What has changed, such as `member_died`, `instance_health` or `leader_changed`. Later releases may add kinds.
    kind: String,
    /// A sentence for people. Its wording may change.
    text: String,
    cause: CauseJson,
    /// What a member has stated about the cause. The seeds cannot verify it.
    #[serde(skip_serializing_if = "Option::is_none")]
    claim: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    actor: Option<ActorJson>,
    /// The member that has changed, that has the instance, that now leads, or that owns the shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<HistoryMemberJson>,
    /// The program of that member that now leads, owns the shards or must release them.
    #[serde(skip_serializing_if = "Option::is_none")]
    program: Option<ProgramJson>,
    /// The leader before the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    former: Option<HistoryMemberJson>,
    /// The service of the instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    /// The ID of the instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<String>,
    /// `HOST:PORT` of the instance, or the host if it has no port.
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    /// The health of the instance after the event, or its last health.
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<String>,
    /// Whether the instance or its member is in maintenance mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    draining: Option<bool>,
    /// Why the instance is not healthy, as its member claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The name of the election.
    #[serde(skip_serializing_if = "Option::is_none")]
    election: Option<String>,
    /// The fencing token of the new leader or owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    /// The name of the shard group.
    #[serde(skip_serializing_if = "Option::is_none")]
    shard_group: Option<String>,
    /// The shards, in ascending order.
    #[serde(skip_serializing_if = "Option::is_none")]
    shards: Option<Vec<u32>>,
    /// The address of the seed that has changed, or at which an operator has requested a revocation.
    #[serde(skip_serializing_if = "Option::is_none")]
    seed: Option<String>,
    /// When an outage of the seeds began, in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<String>,
    /// Its length, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    duration_ms: Option<u64>,
    /// The incarnation of the dead member to which the event or its cause refers.
    #[serde(skip)]
    death: Option<u64>,
}

impl HistoryEventJson {
    pub(super) fn new(moment: Moment, event: HistoryEvent) -> Self {
        let HistoryEvent { kind, cause, claim, actor, program } = event;
        let death = match (&kind, cause) {
            (&EventKind::Member(member, MemberEvent::Died(..)), _)
            | (_, EventCause::Member(member, MemberEvent::Died(..))) => Some(member.incarnation.0),
            _ => None,
        };
        let evidence = death.map(|incarnation| format!("/v1/deaths/{incarnation}"));
        let cause = CauseJson { evidence, ..describe_cause(cause, &kind) };
        let subject = match kind {
            EventKind::Cluster(event) => describe_cluster(event),
            EventKind::Member(member, event) => {
                let (kind, text) = describe_member(member, event);
                Self { member: Some(member.into()), ..Self::of(format!("member_{kind}"), text) }
            }
            EventKind::Instance(event) => describe_instance(event),
            EventKind::Leader { election, leader, former } => describe_leader(election, leader, former),
            EventKind::Shards { group, change, shards } => {
                describe_shards(group, change, shards, moment.epoch.0)
            }
        };
        let actor = actor.map(|actor| describe_actor(*actor, cause.kind == "operator"));
        let text = subject.text + &program.as_ref().map_or_default(|it| format!(" (program {it})"));
        let program = program.as_deref().map(ProgramJson::from);
        Self {
            epoch: moment.epoch.0,
            at: moment.at.to_string(),
            text,
            cause,
            claim,
            actor,
            program,
            death,
            ..subject
        }
    }

    fn of(kind: impl Into<String>, text: String) -> Self {
        Self { kind: kind.into(), text, ..Self::default() }
    }

    /// Returns the event as one line.
    pub(super) fn line(&self) -> String {
        let mut parts = vec![self.text.clone(), format!("cause: {}", self.cause.text)];
        parts.extend(self.claim.as_deref().map(|claim| format!("the member claims: {}", quoted(claim))));
        parts.extend(self.actor.as_ref().map(|actor| format!("actor: {}", actor.text)));
        parts.extend(self.death.map(|incarnation| format!("evidence: coterie explain {incarnation}")));
        format!("{} epoch {}: {}", self.at, self.epoch, parts.join("; "))
    }
}

fn describe_actor(Actor { address, key, seed, token }: Actor, is_operator: bool) -> ActorJson {
    let key = key.map(|key| key.to_string());
    let parts = [
        ("address", &address),
        ("key", &key),
        (if is_operator { "token" } else { "join token" }, &token),
        ("at seed", &seed),
    ];
    let parts = parts.iter().filter_map(|(name, it)| Some(format!("{name} {}", Value::from(it.as_deref()?))));
    ActorJson { text: parts.collect::<Vec<_>>().join(", "), address, key, seed, token }
}

fn describe_cause(cause: EventCause, kind: &EventKind) -> CauseJson {
    let (member, (kind, text)) = match cause {
        EventCause::Operator => (None, ("operator", "an operator's request".to_owned())),
        EventCause::Outage(member, from, until) => {
            let length = rough_duration(until.since(from));
            let text = format!(
                "the seeds had no quorum for {length} from {from}, so the lease ended and the work stopped"
            );
            return CauseJson {
                kind: "quorum_lost",
                text,
                member: Some(member.into()),
                from: Some(from.to_string()),
                ..CauseJson::default()
            };
        }
        EventCause::LeasesStopped(member, from) => {
            return CauseJson {
                kind: "leases_stopped",
                text: format!(
                    "too few seeds granted leases from {from}, so the lease ended and the work stopped"
                ),
                member: Some(member.into()),
                from: Some(from.to_string()),
                ..CauseJson::default()
            };
        }
        EventCause::Seeds if matches!(kind, EventKind::Cluster(ClusterEvent::LeasesStopped(_))) => {
            (None, ("seeds", "a seed that grants leases was down, stalled or cut off".to_owned()))
        }
        EventCause::Seeds if matches!(kind, EventKind::Cluster(ClusterEvent::Outage(_))) => {
            (None, ("seeds", "most seeds were down, stalled or cut off from each other".to_owned()))
        }
        EventCause::Seeds if matches!(kind, EventKind::Member(_, MemberEvent::Died(..))) => {
            (None, ("seeds", "the seeds probed it, and voted to remove it".to_owned()))
        }
        EventCause::Seeds if matches!(kind, EventKind::Member(_, MemberEvent::ExitProved(_))) => (
            None,
            (
                "seeds",
                "the seeds verified the member's exit statement, and did not wait for its lease".to_owned(),
            ),
        ),
        EventCause::Seeds => (None, ("seeds", "a decision of the seeds".to_owned())),
        EventCause::Own => (None, ("own", "the member's own request".to_owned())),
        EventCause::Member(member, event) => (Some(member), describe_member(member, event)),
        EventCause::Update(member, update) => {
            let work = if matches!(kind, EventKind::Leader { .. }) { "campaign" } else { "candidacy" };
            let (kind, text) = match update {
                UpdateKind::Services => ("updated", "has sent an update".to_owned()),
                UpdateKind::Started => ("started", format!("has started a {work}")),
                UpdateKind::Ended => ("ended", format!("has ended its {work}")),
                UpdateKind::Failed => ("failed", format!("has ended its {work} after a failure")),
                UpdateKind::ReleasedOnRequest(epoch) => {
                    ("released", format!("has released shards, as the seeds requested in epoch {epoch}"))
                }
                UpdateKind::Released => ("released", "has released shards without a request".to_owned()),
                UpdateKind::Declines => ("declined", "has changed the shards that it declines".to_owned()),
            };
            (Some(member), (kind, format!("member {member} {text}")))
        }
    };
    CauseJson { kind, text, member: member.map(Into::into), ..CauseJson::default() }
}

fn describe_member(member: MemberId, event: MemberEvent) -> (&'static str, String) {
    let (kind, text) = match event {
        MemberEvent::Died(_, Certainty::Silent) => ("died", "stopped answering"),
        MemberEvent::Died(_, Certainty::Refused) => ("died", "died: its port refuses connections"),
        MemberEvent::Died(_, Certainty::OtherLife) => {
            ("died", "died: another process answers at its address")
        }
        MemberEvent::Died(_, Certainty::Forgotten) => ("died", "died"),
        MemberEvent::ExitProved(witness) => {
            return ("exit_proved", format!("the exit of member {member} was proved by {witness}"));
        }
        MemberEvent::Joined => ("joined", "joined"),
        MemberEvent::Left => ("left", "left"),
        MemberEvent::Replaced => ("replaced", "was replaced by a new process at its address"),
        MemberEvent::Revoked => ("revoked", "was revoked"),
        MemberEvent::Unreachable => ("unreachable", "became unreachable"),
        MemberEvent::Reachable => ("reachable", "became reachable again"),
        MemberEvent::Drained => ("drained", "started its drain"),
        MemberEvent::Undrained => ("undrained", "ended its drain"),
        MemberEvent::Retagged => ("retagged", "changed its tags"),
        MemberEvent::NoLease => {
            ("without_lease", "lost its campaigns and candidacies, because it had no lease")
        }
    };
    (kind, format!("member {member} {text}"))
}

fn describe_cluster(event: ClusterEvent) -> HistoryEventJson {
    let of_cluster = |kind: &str, text: &str| HistoryEventJson::of(kind, text.to_owned());
    let of_seed = |kind: &str, seed: String, text: &str| HistoryEventJson {
        text: format!("seed {seed} {text}"),
        seed: Some(seed),
        ..of_cluster(kind, "")
    };
    match event {
        ClusterEvent::Started => of_cluster("cluster_started", "the cluster started"),
        ClusterEvent::Upgraded(version) => {
            of_cluster("cluster_upgraded", &format!("the cluster version rose to {version}"))
        }
        ClusterEvent::LargeViewsEnabled => of_cluster("large_views_enabled", "large views were enabled"),
        ClusterEvent::BackedUp => of_cluster("backup_saved", "a seed sent a backup"),
        ClusterEvent::UpgradeRequested(version) => {
            of_cluster("upgrade_requested", &format!("an operator requested cluster version {version}"))
        }
        ClusterEvent::SeedLeader(seed, term) => {
            of_seed("seed_leader_changed", seed, &format!("became the seeds' leader in term {term}"))
        }
        ClusterEvent::Outage(outage) => describe_outage(&outage),
        ClusterEvent::LeasesStopped(seeds) => of_cluster(
            "leases_stopped",
            &format!("too few seeds grant leases, because --lease is missing on {}", seeds.join(", ")),
        ),
        ClusterEvent::LeasesResumed => of_cluster("leases_resumed", "enough seeds grant leases again"),
        ClusterEvent::Secured => of_cluster("cluster_secured", "the cluster became secure"),
        ClusterEvent::Recovered => of_cluster(
            "cluster_recovered",
            "the cluster was recovered from one seed; later changes of the old cluster are lost",
        ),
        ClusterEvent::Restored => of_cluster(
            "cluster_restored",
            "the cluster was restored from a backup; the events since that backup are lost",
        ),
        ClusterEvent::SeedAdded(seed) => of_seed("seed_added", seed, "was added"),
        ClusterEvent::SeedReplaced(seed) => of_seed("seed_replaced", seed, "was replaced"),
        ClusterEvent::SeedRemoved(seed) => of_seed("seed_removed", seed, "was removed"),
        ClusterEvent::SeedKeyChanged(seed) => of_seed("seed_key_changed", seed, "changed its key"),
        ClusterEvent::Revocation { seed, revoked, is_in_effect } => {
            let subject = match revoked {
                Revoked::Member(member) => format!("member {member} and its token"),
                Revoked::MemberOnly(member) => format!("member {member}"),
                Revoked::Token(token) => format!("token {token}"),
            };
            let state = if is_in_effect { "is now in effect" } else { "needs more seeds" };
            let text = format!("signed the revocation of {subject}, which {state}");
            HistoryEventJson {
                member: revoked.member().map(Into::into),
                ..of_seed("revocation", seed, &text)
            }
        }
    }
}

fn describe_outage(outage: &SeedOutage) -> HistoryEventJson {
    let SeedOutage { from, until, restarted, stalled, has_survivor, .. } = outage;
    let (kind, mut restarts) = match restarted.join(", ") {
        _ if !has_survivor => ("seeds_restarted", "all seeds that answer have restarted".to_owned()),
        names if names.is_empty() => ("quorum_lost", "no seed that answers has restarted".to_owned()),
        names => ("quorum_lost", format!("it returned with the start of {names}")),
    };
    if !stalled.is_empty() {
        restarts += &format!("; {} had stalled", stalled.join(", "));
    }
    let length = until.since(*from);
    HistoryEventJson {
        from: Some(from.to_string()),
        until: Some(until.to_string()),
        duration_ms: u64::try_from(length.as_millis()).ok(),
        ..HistoryEventJson::of(
            kind,
            format!("the seeds had no quorum for {} ({restarts})", rough_duration(length)),
        )
    }
}

fn describe_instance(event: InstanceEvent) -> HistoryEventJson {
    let InstanceEvent { change, service, member, id, host, port, health, reason, is_draining } = event;
    let host = host.unwrap_or_else(|| member.address.ip().to_string());
    let address = match port {
        0 => host,
        _ if host.contains(':') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    };
    let state = format!("{health}{}", reason.as_deref().map_or_default(|it| format!(" ({})", quoted(it))));
    let (kind, text) = match change {
        InstanceChange::Added => ("instance_added", format!("was added and is {state}")),
        InstanceChange::Definition => ("instance_changed", "got a new definition".to_owned()),
        InstanceChange::Health => ("instance_health", format!("is {state}")),
        InstanceChange::Drain if is_draining => ("instance_drain", "is draining".to_owned()),
        InstanceChange::Drain => ("instance_drain", "is no longer draining".to_owned()),
        InstanceChange::Removed => ("instance_removed", "was removed".to_owned()),
    };
    let name = if id == service { String::new() } else { format!(" {}", Value::from(id.as_str())) };
    let text = format!("{service} instance{name} at {address} {text}");
    HistoryEventJson {
        member: Some(member.into()),
        service: Some(service),
        instance: Some(id),
        address: Some(address),
        health: Some(health.to_string()),
        draining: Some(is_draining),
        reason,
        ..HistoryEventJson::of(kind, text)
    }
}

fn describe_leader(
    election: String,
    leader: Option<(MemberId, u64)>,
    former: Option<MemberId>,
) -> HistoryEventJson {
    let name = Value::from(election.as_str());
    let text = match leader {
        Some((member, token)) => {
            format!("election {name} has the leader {member} with fencing token {token}")
        }
        None => format!("election {name} has no leader"),
    };
    HistoryEventJson {
        member: leader.map(|(member, _)| member.into()),
        token: leader.map(|(_, token)| token),
        former: former.map(Into::into),
        election: Some(election),
        ..HistoryEventJson::of("leader_changed", text)
    }
}

fn describe_shards(group: String, change: ShardsChange, shards: Vec<u32>, epoch: u64) -> HistoryEventJson {
    let name = Value::from(group.as_str());
    let subject = format!("{} of {name}", name_shards(&shards));
    let (kind, member, text) = match change {
        ShardsChange::Granted(member) => (
            "shards_granted",
            Some(member),
            format!("{subject} went to member {member} with fencing token {epoch}"),
        ),
        ShardsChange::Requested(member) => {
            ("shards_requested", Some(member), format!("member {member} must release {subject}"))
        }
        ShardsChange::Unowned => ("shards_unowned", None, format!("no member owns {subject}")),
        ShardsChange::GroupEnded => ("shard_group_ended", None, format!("shard group {name} ended")),
    };
    HistoryEventJson {
        member: member.map(Into::into),
        token: matches!(change, ShardsChange::Granted(_)).then_some(epoch),
        shard_group: Some(group),
        shards: Some(shards),
        ..HistoryEventJson::of(kind, text)
    }
}

fn name_shards(shards: &[u32]) -> String {
    let named: Vec<String> = shards.iter().take(NAMED_SHARDS_MAX).map(u32::to_string).collect();
    let noun = if shards.len() == 1 { "shard" } else { "shards" };
    match shards.len() - named.len() {
        0 => format!("{noun} {}", named.join(", ")),
        more => format!("{noun} {} and {more} more", named.join(", ")),
    }
}
