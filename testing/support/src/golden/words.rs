//! The script syntax for addresses, members, changes and reasons, shared by the peer and seed scripts.
//!
//! `6002` is 127.0.0.1:6002, and `6002#3` is its incarnation 3. A member's run ID equals its incarnation, unless it has
//! one of these suffixes:
//!
//! - `/9` sets the run ID.
//! - `s` derives the run ID from a secret key that the script knows.
//! - `j` marks a JSON peer, whose run ID is 0.
//!
//! `died=6002#3@7` is a change at epoch 7. `jobs=6002#3.1@8` says that campaign 1 of that member leads the election
//! `jobs` with token 8.
#![allow(missing_docs, reason = "most functions only parse or show the type that they name")]

use std::sync::Arc;
use std::time::Duration;

use coterie_common::wire::message::{
    Cause, CloseReason, ClusterId, DeathReport, Joiner, JurorVote, OwnAction, Roster, TagUpdate,
    TransferMessage,
};
use coterie_common::wire::transfer::Progress;
use coterie_common::{
    Address, Advertisement, Build, Campaign, CampaignUpdate, CatalogUpdate, Certainty, Change, Ended, Ending,
    Epoch, Event, Finding, HostEvidence, Incarnation, Leaders, Member, MemberId, RejectReason, Rejection,
    RunId, SecretKey, Service, ServiceUpdate, Tags, Version, VersionRange, Wire,
};

pub const HOST: &str = "127.0.0.1:";

/// The words of a command. Some have the form `key=value`.
#[derive(Clone, Copy)]
pub struct Words<'a>(pub &'a [&'a str]);

impl<'a> Words<'a> {
    pub fn at(self, index: usize) -> &'a str {
        self.0.get(index).copied().unwrap_or_else(|| panic!("a word is missing after {:?}", self.0.join(" ")))
    }

    pub fn from(self, index: usize) -> Words<'a> {
        Words(self.0.get(index..).unwrap_or_default())
    }

    pub fn text(self) -> String {
        self.0.join(" ")
    }

    pub fn has(self, word: &str) -> bool {
        self.0.contains(&word)
    }

    pub fn key(self, key: &str) -> Option<&'a str> {
        self.0.iter().find_map(|w| w.strip_prefix(key)?.strip_prefix('='))
    }

    pub fn list(self, key: &str) -> Vec<&'a str> {
        list(self.key(key).unwrap_or_default())
    }

    pub fn number(self, key: &str) -> Option<u64> {
        self.key(key).map(number)
    }
}

pub fn list(text: &str) -> Vec<&str> {
    text.split(',').filter(|t| !t.is_empty()).collect()
}

pub fn number(text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is not a number"))
}

pub fn duration(text: &str) -> Duration {
    match text.strip_suffix("ms") {
        Some(ms) => Duration::from_millis(number(ms)),
        None => {
            let seconds: f64 = text
                .strip_suffix('s')
                .and_then(|s| s.parse().ok())
                .unwrap_or_else(|| panic!("{text:?} is not a duration"));
            Duration::from_secs_f64(seconds)
        }
    }
}

pub fn address(text: &str) -> Address {
    let whole = if text.contains(':') { text.to_owned() } else { format!("{HOST}{text}") };
    whole.parse().unwrap_or_else(|_| panic!("{text:?} is not an address"))
}

pub fn id(text: &str) -> MemberId {
    let (at, incarnation) = text.split_once('#').unwrap_or_else(|| panic!("{text:?} is not a member"));
    MemberId { address: address(at), incarnation: Incarnation(number(incarnation)) }
}

/// Returns a member's secret key, which scripts derive from its incarnation.
pub fn key(text: &str) -> SecretKey {
    let incarnation = u8::try_from(id(text).incarnation.0);
    SecretKey::derive([incarnation.unwrap_or_else(|_| panic!("the incarnation of {text:?} exceeds 255")); 16])
}

pub fn member(text: &str) -> Arc<Member> {
    let (text, tags) = match text.split_once('+') {
        Some((text, tag)) => (text, tag.split_once(':').map(|(k, v)| (k.to_owned(), v.to_owned()))),
        None => (text, None),
    };
    let (text, wire) = match text.strip_suffix('j') {
        Some(text) => (text, Wire::Json),
        None => (text, Wire::Native),
    };
    let (text, named) = match text.split_once('/') {
        Some((text, run_id)) => (text, Some(RunId(number(run_id)))),
        None => match text.strip_suffix('s') {
            Some(text) => (text, Some(key(text).public().run_id(id(text).address))),
            None => (text, None),
        },
    };
    let id = id(text);
    let usual = if wire == Wire::Json { RunId::NONE } else { RunId(id.incarnation.0) };
    let run_id = named.unwrap_or(usual);
    Arc::new(Member { id, life: run_id, wire, tags: Tags::from_iter(tags), updated: Epoch(id.incarnation.0) })
}

pub fn show_member(member: &Member) -> String {
    let run_id = match member.wire {
        Wire::Json => "j".to_owned(),
        Wire::Native if member.life.0 == member.id.incarnation.0 => String::new(),
        Wire::Native => format!("/{}", member.life),
    };
    format!("{}{run_id}", member.id)
}

/// Parses a joiner: `6001 run_id=7 tag=k:v`, or `6001 json`.
pub fn joiner(words: Words<'_>) -> Joiner {
    let wire = if words.has("json") { Wire::Json } else { Wire::Native };
    let tags = words.key("tag").and_then(|t| t.split_once(':')).map(|(k, v)| (k.to_owned(), v.to_owned()));
    let plain = Joiner::new(address(words.at(0)), RunId(words.number("run_id").unwrap_or(0)));
    Joiner { wire, tags: Tags::from_iter(tags), ..plain }
}

pub fn show_wire(wire: Wire) -> &'static str {
    match wire {
        Wire::Native => "native",
        Wire::Json => "json",
    }
}

/// Parses a change: `joined=6004#6`, `replaced=6002#3>6002#8`, `left=6002#3@7` or `died=6002#3@7`.
pub fn change(text: &str) -> Change {
    let (kind, rest) = text.split_once('=').unwrap_or_else(|| panic!("{text:?} is not a change"));
    let ended = |rest: &str| {
        let (member_text, epoch) = rest.split_once('@').unwrap_or_else(|| panic!("{text:?} lacks its epoch"));
        (id(member_text), Epoch(number(epoch)))
    };
    let (epoch, event) = match kind {
        "joined" => (Epoch(member(rest).id.incarnation.0), Event::Joined(member(rest))),
        "replaced" => {
            let (old, new) = rest.split_once('>').unwrap_or_else(|| panic!("{text:?} lacks the new member"));
            (Epoch(member(new).id.incarnation.0), Event::Replaced { old: id(old), new: member(new) })
        }
        "left" => (ended(rest).1, Event::Left(ended(rest).0)),
        "died" => (ended(rest).1, Event::Died(ended(rest).0, Certainty::Silent)),
        "updated" => {
            let (member_text, epoch) =
                rest.split_once('@').unwrap_or_else(|| panic!("{text:?} lacks its epoch"));
            let epoch = Epoch(number(epoch));
            let member = Member::clone(&member(member_text));
            (epoch, Event::Updated(Arc::new(Member { updated: epoch, ..member })))
        }
        other => panic!("{other:?} is not a kind of change"),
    };
    Change { epoch, event }
}

pub fn show_change(change: &Change) -> String {
    match &change.event {
        Event::Joined(member) => format!("joined={}", show_member(member)),
        Event::Replaced { old, new } => format!("replaced={old}>{}", show_member(new)),
        Event::Left(id) => format!("left={id}@{}", change.epoch),
        Event::Died(id, _) => format!("died={id}@{}", change.epoch),
        Event::Updated(member) => format!("updated={}@{}", show_member(member), change.epoch),
    }
}

/// Parses tags: `zone:b,rack:7`.
pub fn tags(text: &str) -> Tags {
    let tags = list(text).into_iter().filter_map(|tag| tag.split_once(':'));
    tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Parses a tag update: `6002#3 after=3 zone:b`.
pub fn update(words: Words<'_>) -> TagUpdate {
    let after = Epoch(words.number("after").unwrap_or(0));
    TagUpdate { member: id(words.at(0)), after, tags: tags(words.at(2)) }
}

pub fn show_own_request(request: &OwnAction) -> String {
    match request {
        OwnAction::Record(update) => format!("record {} {:?}", update.sequence, update.record),
        OwnAction::Leave(member) => format!("leave {member}"),
        OwnAction::Update(update) => show_update(update),
        OwnAction::Campaigns(update) => show_campaigns(update),
        OwnAction::FailedCampaigns { update, failed } => {
            format!("{} failed={failed:?}", show_campaigns(update))
        }
        OwnAction::Services(update) => {
            format!("services {} sequence={} {}", update.member, update.sequence, update.advertisement)
        }
    }
}

/// Parses services: `web:80,api:81:unhealthy`, or `none`, and then optionally `draining`.
pub fn advertisement(words: Words<'_>) -> Advertisement {
    let service = |text: &str| {
        let mut parts = text.split(':');
        let name = parts.next()?.to_owned();
        let port = parts.next()?.parse().ok()?;
        Some((name, Service { port, is_healthy: parts.next().is_none() }))
    };
    Advertisement {
        services: words.at(0).split(',').filter_map(service).collect(),
        is_draining: words.has("draining"),
    }
}

/// Parses an update of services: `6002#3 sequence=2 web:80 draining`.
pub fn service_update(words: Words<'_>) -> ServiceUpdate {
    let sequence = words.number("sequence").unwrap_or_else(|| panic!("the update needs sequence=N"));
    ServiceUpdate::new(id(words.at(0)), sequence, advertisement(words.from(2)))
}

/// Parses a catalog's epoch and its updates: `9 & 6002#3 sequence=2 web:80 & 6003#4 sequence=1 none`.
pub fn catalog_update(words: Words<'_>) -> CatalogUpdate {
    let members =
        words.0.split(|word| *word == "&").skip(1).map(|part| Arc::new(service_update(Words(part))));
    CatalogUpdate::new(Epoch(number(words.at(0))), members.collect())
}

pub fn show_catalog_update(update: &CatalogUpdate) -> String {
    let members = update
        .members
        .iter()
        .map(|it| format!(" & {} sequence={} {}", it.member, it.sequence, it.advertisement));
    format!("catalog {}{}", update.epoch, members.collect::<String>())
}

/// Parses a member's campaigns by number: `6002#3 sequence=2 1:jobs 2:backup`. `1..4:jobs` stands for four campaigns.
pub fn campaigns(words: Words<'_>) -> CampaignUpdate {
    let expand = |text: &&str| {
        let (numbers, name) = text.split_once(':').unwrap_or_else(|| panic!("{text:?} is not a campaign"));
        let (first, last) = numbers.split_once("..").unwrap_or((numbers, numbers));
        (number(first)..=number(last)).map(|number| (number, name.to_owned())).collect::<Vec<_>>()
    };
    CampaignUpdate {
        member: id(words.at(0)),
        sequence: words.number("sequence").unwrap_or_else(|| panic!("the update needs sequence=N")),
        campaigns: words.from(1).0.iter().filter(|word| !word.contains('=')).flat_map(expand).collect(),
    }
}

fn show_campaigns(update: &CampaignUpdate) -> String {
    let campaigns = update.campaigns.iter().map(|(number, name)| format!(" {number}:{name}"));
    format!("campaigns {} sequence={}{}", update.member, update.sequence, campaigns.collect::<String>())
}

/// Parses an epoch and its leaders: `9 jobs=6002#3.1@8 backup=6001#5.2@9`.
pub fn leaders(words: Words<'_>) -> Leaders {
    let leader = |text: &&str| {
        let (name, rest) = text.split_once('=')?;
        let parts = rest.split_once('@').and_then(|(rest, token)| Some((rest.rsplit_once('.')?, token)));
        let ((member, campaign), token) = parts.unwrap_or_else(|| panic!("{text:?} is not a leader"));
        Some((
            name.to_owned(),
            Campaign { member: id(member), number: number(campaign), token: number(token) },
        ))
    };
    Leaders::new(Epoch(number(words.at(0))), words.0.iter().filter_map(leader).collect())
}

pub fn show_leaders(leaders: &Leaders) -> String {
    let elections = leaders.elections.iter();
    let elections = elections.map(|(name, it)| format!(" {name}={}.{}@{}", it.member, it.number, it.token));
    format!("leaders {}{}", leaders.epoch, elections.collect::<String>())
}

pub fn show_update(update: &TagUpdate) -> String {
    let tags: Vec<String> = update.tags.iter().map(|(key, value)| format!("{key}:{value}")).collect();
    format!("update {} after={} {}", update.member, update.after, tags.join(","))
}

/// Parses a tombstone. It is written like a change, but a replacement names no successor: `replaced=6002#3@8`.
pub fn ended(text: &str) -> Ended {
    let (kind, rest) = text.split_once('=').unwrap_or_else(|| panic!("{text:?} is not a tombstone"));
    let (member_text, epoch) = rest.split_once('@').unwrap_or_else(|| panic!("{text:?} lacks its epoch"));
    let how = match kind {
        "left" => Ending::Left,
        "died" => Ending::Died(Certainty::Silent),
        "replaced" => Ending::Replaced,
        other => panic!("{other:?} is not a tombstone"),
    };
    Ended { id: id(member_text), epoch: Epoch(number(epoch)), how }
}

pub fn show_ended(ended: &Ended) -> String {
    let how = match ended.how {
        Ending::Left => "left",
        Ending::Died(_) => "died",
        Ending::Replaced => "replaced",
    };
    format!("{how}={}@{}", ended.id, ended.epoch)
}

pub fn show_roster(roster: &Roster) -> String {
    let show = |(member, degree): &(Arc<Member>, u32)| match degree {
        0 => show_member(member),
        degree => format!("{}:{degree}", show_member(member)),
    };
    let members: Vec<String> = roster.members.iter().map(show).collect();
    format!("epoch={} members={}", roster.epoch, members.join(","))
}

pub fn parse_rejection(words: Words<'_>) -> Rejection {
    let all = [
        RejectReason::BadRequest,
        RejectReason::AddressInUse,
        RejectReason::NotAnswering,
        RejectReason::TooOften,
        RejectReason::Limit,
        RejectReason::Ended,
        RejectReason::NoQuorum,
        RejectReason::NotMember,
        RejectReason::NonMember,
        RejectReason::SelfReport,
        RejectReason::BadVotes,
        RejectReason::Alive,
        RejectReason::CannotProbe,
        RejectReason::Superseded,
        RejectReason::NotAllowed,
        RejectReason::LeaseGranted,
    ];
    let reason = all.into_iter().find(|reason| reason.as_str() == words.at(0));
    Rejection::new(
        reason.unwrap_or_else(|| panic!("{:?} is not a reason", words.at(0))),
        words.from(1).text(),
    )
}

pub fn finding(text: &str) -> Finding {
    match text {
        "alive" => Finding::Alive,
        "refused" => Finding::Refused,
        "silent" => Finding::Silent,
        "cannot_probe" => Finding::CannotProbe,
        "other_run_id" => Finding::OtherLife(RunId(99)),
        "no_run_id" => Finding::OtherLife(RunId::NONE),
        other => panic!("{other:?} is not a finding"),
    }
}

pub fn host(words: Words<'_>) -> HostEvidence {
    match words.key("host") {
        None => HostEvidence::Unknown,
        Some("answers") => HostEvidence::Answers,
        Some(_) => HostEvidence::Silent,
    }
}

pub fn cause(text: &str) -> Cause {
    let all = [
        Cause::ConnectionLost,
        Cause::PingsMissed,
        Cause::ConnectRefused,
        Cause::Asked,
        Cause::Absent,
        Cause::Deaf,
        Cause::Complaint,
        Cause::Lapsing,
    ];
    all.into_iter()
        .find(|cause| cause.to_string() == text)
        .unwrap_or_else(|| panic!("{text:?} is not a cause"))
}

/// Parses a cluster ID. Scripts use `abab` for their own cluster, `cdcd` for another, and `none`.
pub fn cluster(text: &str) -> Option<ClusterId> {
    match text {
        "none" => None,
        _ => {
            let byte = u8::from_str_radix(&text[..2], 16).unwrap_or_else(|e| panic!("{text:?}: {e}"));
            Some(ClusterId([byte; 16]))
        }
    }
}

pub fn show_cluster(cluster: Option<ClusterId>) -> String {
    cluster.map_or_else(|| "none".to_owned(), |cluster| cluster.to_string())
}

pub fn close_reason(text: &str) -> CloseReason {
    match text.split_once('=') {
        Some(("ended", epoch)) => CloseReason::Ended(Epoch(number(epoch))),
        Some(_) | None => match text {
            "unknown" => CloseReason::Unknown,
            "full" => CloseReason::Full,
            "duplicate" => CloseReason::Duplicate,
            "shutting_down" => CloseReason::ShuttingDown,
            "rejoining" => CloseReason::Rejoining,
            "silent" => CloseReason::Silent,
            other => panic!("{other:?} is not a close reason"),
        },
    }
}

pub fn version(text: &str) -> Version {
    Version(text.parse().unwrap_or_else(|_| panic!("{text:?} is not a version")))
}

/// Parses a node's statement of its versions: `1-2`, or `1`.
pub fn build(text: &str) -> Build {
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    Build { versions: VersionRange { min: version(min), max: version(max) }, release: "0.0.0".to_owned() }
}

/// Parses a report: `6002#4 connection_lost votes=6001#3:dead,6003#5:alive undecided`.
pub fn report(words: Words<'_>) -> DeathReport {
    let vote = |text: &str| {
        let (juror, vote) = text.split_once(':').unwrap_or_else(|| panic!("{text:?} is not a vote"));
        JurorVote { juror: id(juror), dead: vote == "dead", at: STARTED }
    };
    let votes = words.list("votes").into_iter().map(vote).collect();
    DeathReport {
        dead: id(words.at(0)),
        suspected: None,
        timestamp: STARTED,
        cause: cause(words.at(1)),
        votes,
        undecided: words.has("undecided"),
    }
}

pub fn show_report(report: &DeathReport) -> String {
    let vote = |v: &JurorVote| format!("{}:{}", v.juror, if v.dead { "dead" } else { "alive" });
    let votes: Vec<String> = report.votes.iter().map(vote).collect();
    let undecided = if report.undecided { " undecided" } else { "" };
    format!("report {} {} votes={}{undecided}", report.dead, report.cause, votes.join(","))
}

/// The wall-clock time at which every script starts, in whole seconds.
pub const STARTED: coterie_common::Timestamp = coterie_common::Timestamp::from_micros(1_700_000_000_000_000);

/// Strips the host from addresses, except in the text of a dead report, whose format is a contract.
pub fn strip_host(text: &str) -> String {
    text.replace("Dead Node:127.0.0.1:", "Dead Node:\u{0}:").replace(HOST, "").replace('\u{0}', "127.0.0.1")
}

/// Formats a time as milliseconds since the start of the script.
pub fn show_time(now: coterie_common::Instant) -> String {
    format!("{}ms", now.as_nanos() / 1_000_000)
}

/// Parses the progress of a transfer: `in` or `out`, and optionally `slow`.
pub fn progress(words: Words<'_>) -> Progress {
    Progress { is_inbound: words.has("in"), is_slow: words.has("slow") }
}

/// Formats a transfer message, without the hash of a digest.
pub fn show_transfer(message: &TransferMessage) -> String {
    match message {
        TransferMessage::Hold => "hold".to_owned(),
        TransferMessage::Offer => "offer".to_owned(),
        TransferMessage::Fetch(None) => "fetch".to_owned(),
        TransferMessage::Fetch(Some(epoch)) => format!("fetch epoch={epoch}"),
        TransferMessage::Resumed(incarnation, digest) => {
            format!("resumed {incarnation} epoch={}", digest.epoch)
        }
        TransferMessage::DigestRequest => "digest-request".to_owned(),
        TransferMessage::Digest(digest) => format!("content-digest epoch={}", digest.epoch),
    }
}
