//! Formats each effect of the seed as one line of a script.

use std::sync::Arc;

use coterie_common::history::HistoryMessage;
use coterie_common::wire::message::{
    Answer, CompactChange, ForwardedRequest, Joiner, Lease, MeshMessage, MonitorMessage, ProbeCapacity,
    Reachability, Registration, Relay, SeedChange, SeedRecord, SessionMessage, SilenceMessage, Subject, Vote,
    VoteReply,
};
use coterie_common::{Address, MemberId, Message, Rejection, ServiceInstance, Version, Wire};
use coterie_seed::core::Entry;
use coterie_seed::core::entry::{Body, DeathRecord, ReachabilityRecord};

use super::words::{
    show_catalog_update, show_change, show_cluster, show_ended, show_leaders, show_own_request, show_report,
    show_roster, show_transfer,
};
use super::{show_ids, tokens};

pub(super) fn show_message(message: &Message) -> String {
    match message {
        Message::Ping { nonce } => format!("ping {nonce}"),
        Message::Pong { nonce, ready, .. } => format!("pong {nonce} ready={ready}"),
        Message::Versions(build) => format!("versions {}", build.versions),
        Message::Session(message) => show_session(message),
        other => panic!("a seed must not send {other:?}"),
    }
}

fn show_session(message: &SessionMessage) -> String {
    match message {
        SessionMessage::Cluster(cluster) => format!("cluster {}", show_cluster(*cluster)),
        SessionMessage::Exit(message) => format!("{message:?}"),
        SessionMessage::TokenRecord(message) => format!("{message:?}"),
        SessionMessage::SilenceMax(limit) => format!("session-timeout {limit:?}"),
        SessionMessage::Leads(is_leader) => format!("is-leader {is_leader}"),
        SessionMessage::PingEvery(time) => format!("ping-every {time:?}"),
        SessionMessage::Lease(lease) => show_lease(lease),
        SessionMessage::Registered(Registration::Admitted { incarnation, roster }) => {
            format!("admitted {incarnation} {}", show_roster(roster))
        }
        SessionMessage::Registered(Registration::Rejected(rejection)) => {
            format!("register-rejected {}", show_rejection(rejection))
        }
        SessionMessage::Transfer(message) => show_transfer(message),
        SessionMessage::List(roster) => format!("list {}", show_roster(roster)),
        SessionMessage::Changes { previous, epoch, changes } => {
            let changes: Vec<String> = changes.iter().map(|c| format!(" {}", show_change(c))).collect();
            format!("changes {previous}..{epoch}{}", changes.concat())
        }
        SessionMessage::CompactChanges { previous, epoch, changes } => {
            let show = |change: &CompactChange| match change {
                CompactChange::Full(change) => format!(" {}", show_change(change)),
                CompactChange::SameTags { epoch, member } => format!(" same-tags={member}@{epoch}"),
            };
            format!("changes {previous}..{epoch}{}", changes.iter().map(show).collect::<String>())
        }
        SessionMessage::Silence(SilenceMessage::Marks(count)) => {
            let own = if count.includes_receiver { " own" } else { "" };
            format!("marks {} epoch={}{own}", count.members, count.epoch)
        }
        SessionMessage::Whole { roster, ended } => {
            let ended: Vec<String> = ended.iter().map(|e| format!(" {}", show_ended(e))).collect();
            format!("full-view {}{}", show_roster(roster), ended.concat())
        }
        SessionMessage::Rejected { dead, rejection } => {
            format!("rejected {dead} {}", show_rejection(rejection))
        }
        SessionMessage::Dial(address) => format!("dial {address}"),
        SessionMessage::Broadcast { content, via } => {
            format!("broadcast via={via} {:?}", String::from_utf8_lossy(content))
        }
        SessionMessage::Relay(Relay::Request { number, content, via }) => {
            format!("relay {number} via={via} {:?}", String::from_utf8_lossy(content))
        }
        SessionMessage::BroadcastResult(result) => format!("broadcast-result {result:?}"),
        SessionMessage::Status(status) => {
            let leader = status.leader.as_deref().unwrap_or("none");
            let term = status.term;
            let applied = status.applied;
            let epoch = status.epoch;
            let as_of = status.stale_for.map_or_default(|age| format!(" as-of={age:?}"));
            let warnings = status
                .warnings
                .iter()
                .map(|(warning, duration)| format!(" warning={warning:?} for {duration:?}"));
            let non_voters = status.seeds.iter().filter(|(_, votes)| !votes);
            let non_voters: String = non_voters.map(|(seed, _)| format!(" non-voter={seed}")).collect();
            format!(
                "status leader={leader} term={term} applied={applied} epoch={epoch} members={} sessions={}{as_of}{non_voters}{}",
                status.members,
                status.sessions,
                warnings.collect::<String>()
            )
        }
        SessionMessage::Seeds { since, seeds, .. } => format!("seeds {} since={since}", seeds.join(",")),
        SessionMessage::Past(past) => {
            let epochs = past.iter().map(|past| {
                let ended =
                    past.ended.iter().map(|(tombstone, tags)| format!(" {}{tags:?}", show_ended(tombstone)));
                format!(" {}{}", past.epoch, ended.collect::<String>())
            });
            format!("history{}", epochs.collect::<String>())
        }
        SessionMessage::Progress(members) => {
            let members =
                members.iter().map(|m| format!(" {}@{} health_score={}", m.address, m.epoch, m.health_score));
            format!("progress{}", members.collect::<String>())
        }
        SessionMessage::ClusterVersion(version) => format!("cluster-version {version}"),
        SessionMessage::Upgraded(Ok(version)) => format!("upgraded {version}"),
        SessionMessage::Upgraded(Err(rejection)) => format!("not-upgraded {}", show_rejection(rejection)),
        SessionMessage::Leaders { leaders, needs_lease } => {
            format!("{}{}", show_leaders(leaders), if *needs_lease { " needs-lease" } else { "" })
        }
        SessionMessage::CampaignsUpdated { sequence, result: Ok(()) } => {
            format!("campaigns-updated {sequence}")
        }
        SessionMessage::CampaignsUpdated { sequence, result: Err(rejection) } => {
            format!("campaigns-rejected {sequence} {}", show_rejection(rejection))
        }
        SessionMessage::Catalog(update) => {
            let reasons = update.members.iter().flat_map(|it| &it.reasons);
            let reasons: String = reasons.map(|(name, reason)| format!(" ({name}: {reason})")).collect();
            format!("{}{reasons}", show_catalog_update(update))
        }
        SessionMessage::Instances(records) => {
            let records = records.iter().map(|it| {
                format!(" & {} sequence={} {}", it.member, it.sequence, show_instances(&it.instances))
            });
            format!("instances{}", records.collect::<String>())
        }
        SessionMessage::InstanceChanges(records) => {
            let records = records.iter().map(|it| {
                let changed = show_instances(&it.changes.changed);
                format!(" & {} sequence={}..{} {changed}", it.member, it.changes.base, it.sequence)
            });
            format!("instance-changes{}", records.collect::<String>())
        }
        SessionMessage::CampaignsRefused { sequence, refused } => {
            format!("campaigns-refused {sequence} {:?}", refused.iter().map(|it| it.0).collect::<Vec<_>>())
        }
        SessionMessage::ServicesRefused { sequence, refused } => {
            format!("services-refused {sequence} {:?}", refused.iter().map(|it| &it.0).collect::<Vec<_>>())
        }
        SessionMessage::History(HistoryMessage::Answer(part)) => {
            let causes = part.events.iter().map(|(moment, event)| {
                let cause = format!("{:?}", event.cause);
                format!(" {}:{}", moment.epoch, cause.split('(').next().unwrap_or_default())
            });
            format!("events{}", causes.collect::<String>())
        }
        SessionMessage::ServicesRejected { sequence, rejection } => {
            format!("services-rejected {sequence} {}", show_rejection(rejection))
        }
        SessionMessage::Revocation(Err(rejection)) => format!("not-revoked {}", show_rejection(rejection)),
        SessionMessage::Scope(_) => "scope".to_owned(),
        SessionMessage::Tokens(part) => {
            let restricted = part.iter().filter(|it| it.restriction.is_some()).map(|_| " restricted");
            let unknown = part.iter().filter(|it| it.signer.is_none()).map(|_| " id-only");
            format!("tokens count={}{}", part.len(), restricted.chain(unknown).collect::<String>())
        }
        SessionMessage::Renewal(message) => tokens::show_message(message),
        SessionMessage::SeedsChanged(Ok(())) => "seeds-changed".to_owned(),
        SessionMessage::SeedsChanged(Err(rejection)) => {
            format!("seeds-not-changed {}", show_rejection(rejection))
        }
        other => panic!("a seed must not send {other:?}"),
    }
}

fn show_instances(instances: &[Arc<ServiceInstance>]) -> String {
    let show = |it: &Arc<ServiceInstance>| {
        let health = if it.is_available() { "" } else { ":unhealthy" };
        let reason = it.reason.as_ref().map_or_default(|reason| format!(" ({reason})"));
        format!("{}:{}{health}{reason}", it.id, it.port)
    };
    instances.iter().map(show).collect::<Vec<_>>().join(",")
}

pub(super) fn show_lease(lease: &Lease) -> String {
    let Lease { nonce, time, granted: grantee, by, voters } = lease;
    let grantee = grantee.map_or("none".to_owned(), |incarnation| format!("#{incarnation}"));
    let voters: Vec<String> = voters.iter().map(show_ids).collect();
    format!("lease {time:?} for {nonce} to {grantee} by s{by} of {}", voters.join("|"))
}

pub(super) fn show_rejection(rejection: &Rejection) -> String {
    let retry = if rejection.reason.may_retry() { "" } else { " (permanent)" };
    format!("{rejection}{retry}")
}

fn show_joiner(joiner: &Joiner) -> String {
    let wire = if joiner.wire == Wire::Json { " json" } else { "" };
    format!("{} run_id={}{wire}", joiner.address, joiner.run_id)
}

fn show_forwarded(forwarded: &ForwardedRequest) -> String {
    match forwarded {
        ForwardedRequest::Register(joiner) => format!("register {}", show_joiner(joiner)),
        ForwardedRequest::Note(_) => "note".to_owned(),
        ForwardedRequest::LargeViews => "large-views".to_owned(),
        ForwardedRequest::Upgrade(version) => format!("upgrade {version}"),
        ForwardedRequest::Revoke(revocation) => format!("revoke {:?}", revocation.revoked),
        ForwardedRequest::Own(request) => show_own_request(&request.action),
        ForwardedRequest::Report { report, reporter } => format!("{} by={reporter}", show_report(report)),
        ForwardedRequest::Seeds { change: SeedChange::Add { address, .. }, .. } => {
            format!("seed-add {address}")
        }
        ForwardedRequest::Seeds {
            change: SeedChange::Remove(address) | SeedChange::RemoveKeepingTokens(address),
            ..
        } => {
            format!("seed-remove {address}")
        }
        ForwardedRequest::Seeds { change: SeedChange::Replace { address, .. }, .. } => {
            format!("seed-replace {address}")
        }
    }
}

pub(super) fn show_answer(answer: &Answer) -> String {
    match answer {
        Answer::Admitted { incarnation, index } => format!("admitted {incarnation} at {index}"),
        Answer::Recorded { index } => format!("recorded {index}"),
        Answer::Rejected(rejection) => format!("rejected {}", show_rejection(rejection)),
    }
}

pub(super) fn show_mesh(message: &MeshMessage) -> String {
    match message {
        MeshMessage::Request { number, forwarded } => {
            format!("request {number} {}", show_forwarded(forwarded))
        }
        MeshMessage::Exit(report) => format!("exit {}", report.statement.member),
        MeshMessage::Reply { number, answer } => format!("reply {number} {}", show_answer(answer)),
        MeshMessage::RegisterProposal(p) => {
            let joiner = show_joiner(&p.joiner);
            format!("proposes register {} {joiner} replaces={} commit={}", p.ballot, p.replaces, p.commit)
        }
        MeshMessage::DeathProposal(p) => {
            format!("proposes death {} {} commit={} {}", p.ballot, p.dead, p.commit, p.cause)
        }
        MeshMessage::Vote(VoteReply {
            vote: Vote { ballot, subject: Subject::Reachability(change), finding, .. },
            ..
        }) => {
            format!("votes {ballot} {} {finding}", show_reachability(change))
        }
        MeshMessage::ReachabilityProposal(p) => {
            format!("proposes {} {}", p.ballot, show_reachability(&p.change))
        }
        MeshMessage::Vote(reply)
            if matches!(reply.vote.subject, Subject::Lapse(_)) && reply.rejection.is_none() =>
        {
            format!("votes {} yes", reply.vote.ballot)
        }
        MeshMessage::Vote(reply) => {
            let vote = match &reply.rejection {
                Some(rejection) => format!("no {rejection}"),
                None => format!("yes {}", reply.vote.finding),
            };
            format!("votes {} {vote} age={}", reply.vote.ballot, reply.age_ms)
        }
        MeshMessage::Soft(soft) => {
            let ids = |ids: &[MemberId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            let all = |to: &[Address]| to.iter().map(ToString::to_string).collect::<Vec<_>>().join("+");
            let links: Vec<String> =
                soft.links.iter().map(|(from, to)| format!("{}:[{}]", from.address, all(&to.to))).collect();
            let full = if soft.whole { "full " } else { "" };
            let cut_off = |capacity: ProbeCapacity| if capacity.is_cut_off { " cut-off" } else { "" };
            let capacity =
                soft.capacity.map(|capacity| format!(" probes={}{}", capacity.probes, cut_off(capacity)));
            let held = ids(&soft.held);
            let lost = ids(&soft.lost);
            format!(
                "soft-state {full}held={held} lost={lost} links={}{}",
                links.join(","),
                capacity.unwrap_or_default()
            )
        }
        MeshMessage::Repair { member, target } => format!("repair {member} dial {target}"),
        MeshMessage::VotePending { member, number } => format!("vote-pending {member} {number}"),
        MeshMessage::NoVotePending { member, number, term } => {
            format!("no-vote-pending {member} {number} term={term}")
        }
        MeshMessage::NoVotePendingAfter { member, number, term, index } => {
            format!("no-vote-pending {member} {number} term={term} after={index}")
        }
        MeshMessage::Monitor(MonitorMessage::Report(_)) => "monitor-report".to_owned(),
        MeshMessage::Monitor(message) => format!("{message:?}"),
        MeshMessage::MemberReturned(member) => format!("member_returned {member}"),
        MeshMessage::Actor { number, actor } => format!("actor {number} {actor:?}"),
        MeshMessage::Renewal(message) => tokens::show_ballot_message(message),
        MeshMessage::LapseProposal(p) => {
            format!(
                "proposes lapse {} {} sequence={} commit={}",
                p.ballot, p.lapse.member, p.lapse.sequence, p.commit
            )
        }
        MeshMessage::HolderRequest { member, time } => format!("holder-request {member} {time:?}"),
        MeshMessage::LeaderGone { term, last } => {
            format!("leader of term {term} is gone, log ends with {last}")
        }
        other => panic!("a seed must not send {other:?}"),
    }
}

fn show_reachability(Reachability { member, after, is_reachable }: &Reachability) -> String {
    format!("{} {member} after={after}", if *is_reachable { "reachable" } else { "unreachable" })
}

fn show_votes(votes: &[Vote]) -> String {
    votes.iter().map(|v| format!("s{}:{}", v.seed, v.finding)).collect::<Vec<_>>().join(",")
}

pub(super) fn show_entry(entry: &Entry) -> String {
    match &entry.body {
        Body::Bootstrap { seeds, .. } => {
            let directory_id =
                |r: &SeedRecord| r.directory_id.map_or("unknown".to_owned(), |b| b.to_string());
            let seeds: Vec<String> =
                seeds.iter().map(|(id, record)| format!("s{id}:{}", directory_id(record))).collect();
            let version = (entry.version != Version::LATEST).then(|| format!(" version={}", entry.version));
            format!("bootstrap directories={}{}", seeds.join(","), version.unwrap_or_default())
        }
        Body::SeedDirectory { seed, directory_id } => format!("directory s{seed} {directory_id}"),
        Body::SeedAdd { address, replaces, .. } => {
            format!("seed-add {address}{}", replaces.map_or(String::new(), |old| format!(" for s{old}")))
        }
        Body::SeedRemove(seed) | Body::SeedRemoveKeepingTokens(seed) => format!("seed-remove s{seed}"),
        Body::Join { ballot, joiner, replaces, votes } => {
            format!(
                "join {} replaces={replaces} ballot={ballot} votes={}",
                show_joiner(joiner),
                show_votes(votes)
            )
        }
        Body::Reachability(records) => {
            let show = |it: &ReachabilityRecord| {
                format!(
                    "{} ballot={} votes={}",
                    show_reachability(&it.change),
                    it.ballot,
                    show_votes(&it.votes)
                )
            };
            records.iter().map(show).collect::<Vec<_>>().join("; ")
        }
        Body::Lapse { ballot, lapse, votes } => {
            let voters: Vec<String> = votes.iter().map(|vote| format!("s{}", vote.seed)).collect();
            format!(
                "lapse {} sequence={} ballot={ballot} votes={}",
                lapse.member,
                lapse.sequence,
                voters.join(",")
            )
        }
        Body::Own(request) => show_own_request(&request.action),
        Body::SeedKey { .. }
        | Body::Secure(_)
        | Body::Revoke(_)
        | Body::Lease(_)
        | Body::Holder { .. }
        | Body::Exit(_)
        | Body::Renewal { .. }
        | Body::Actor(_)
        | Body::Note(_)
        | Body::LargeViews
        | Body::Upgrade(_) => entry.to_string(),
        Body::Deaths(verdicts) => {
            let one = |v: &DeathRecord| {
                let jurors =
                    v.jurors.iter().map(|j| format!("{}:{}", j.juror, if j.dead { "dead" } else { "alive" }));
                let reporter = v.reporter.map_or("none".to_owned(), |r| r.to_string());
                let jurors = jurors.collect::<Vec<_>>().join(",");
                format!(
                    " [{} ballot={} votes={} reporter={reporter} jurors={jurors}]",
                    v.dead,
                    v.ballot,
                    show_votes(&v.votes)
                )
            };
            format!("deaths{}", verdicts.iter().map(one).collect::<String>())
        }
    }
}
