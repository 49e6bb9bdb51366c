//! A program written against the `coterie` crate of ca2e877, with all features. It uses every public item.
//!
//! This file is frozen. If it stops compiling, the library has broken its users: fix the library.

#![allow(dead_code, reason = "most of this file only has to compile")]
#![allow(deprecated, reason = "a deprecated item still has to work")]

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coterie::evidence::{
    BallotId, Cause, Evidence, Finding, HostEvidence, JurorVote, SeedFinding, Stages, Timestamp,
};
use coterie::testing::TestCluster;
use coterie::{
    Address, Certainty, Changes, Delivery, Epoch, Error, Incarnation, Join, Life, LocalMember, LocalSeed,
    Member, MemberId, Messages, NetworkKind, StartSeed, Tags, View, ViewChange, ViewEvent, Wire,
};
use futures_util::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Compiles only if each type implements all of the traits.
macro_rules! implement {
    ($($type:ty),+ => $($bounds:tt)+) => {
        const _: fn() = || {
            fn check<T: $($bounds)+>() {}
            $(check::<$type>();)+
        };
    };
}

implement!(Join, StartSeed, LocalMember, LocalSeed, ViewChange, Delivery => Clone + Debug + Send + Sync + 'static);
implement!(Changes, Messages, TestCluster => Debug + Send + Sync + Unpin + 'static);
implement!(Changes => Stream<Item = ViewChange>);
implement!(Messages => Stream<Item = Delivery>);
implement!(Join => IntoFuture<Output = Result<LocalMember, Error>, IntoFuture: Send>);
implement!(StartSeed => IntoFuture<Output = Result<LocalSeed, Error>, IntoFuture: Send>);
implement!(Error => std::error::Error + Clone + Eq + Send + Sync + 'static);
implement!(ViewEvent => Clone + Debug + Eq + Send + Sync);
implement!(NetworkKind => Copy + Debug + Default + Eq + Send + Sync);
implement!(Address, Life, Incarnation, Epoch, MemberId, BallotId, Timestamp => Copy + Ord + Hash + Display);
implement!(Wire, Certainty, Finding, HostEvidence, Cause, Stages => Copy + Eq);
implement!(Wire, Certainty, Finding, HostEvidence, Cause => Ord);
implement!(Member, View, SeedFinding, JurorVote => Eq);
implement!(Member, View, ViewChange => Display);
implement!(Incarnation, Epoch, View, Stages, Timestamp => Default);
implement!(Address => From<SocketAddr> + std::str::FromStr<Err: std::error::Error>);
implement!(
    Address, Life, Incarnation, Epoch, MemberId, Member, View, Wire, Certainty, BallotId, Cause, Evidence,
    Finding, HostEvidence, JurorVote, SeedFinding, Stages, Timestamp
    => Clone + Debug + PartialEq + Send + Sync + Serialize + DeserializeOwned
);

fn sendable<F: Future + Send>(future: F) -> F {
    future
}

async fn start_nodes(listen: SocketAddr, time: Duration) -> Result<(), Error> {
    let start: StartSeed = coterie::seed(String::from("10.0.0.1:5011"))
        .seeds(["10.0.0.1:5011"])
        .seed_list("config.csv")
        .data_dir(PathBuf::from("data"))
        .key_file("seed.key")
        .lease(time)
        .network(NetworkKind::Lan)
        .log_file("seed.log");
    let seed: LocalSeed = start.await?;
    let _: Address = seed.address();
    let () = sendable(seed.stop()).await;

    let join: Join = coterie::join("10.0.0.7:6001")
        .seeds(vec![String::from("10.0.0.1:5011")])
        .seed_list(PathBuf::from("config.csv"))
        .tag("role", String::from("cache"))
        .token("token")
        .listen(listen)
        .timeout(time)
        .network(NetworkKind::Wan)
        .patience(time)
        .log_file("peer.log");
    let _: LocalMember = join.await?;

    let _: TestCluster = sendable(TestCluster::start(3_usize)).await?;
    let cluster: TestCluster = sendable(TestCluster::start_with_leases(3_usize, time)).await?;
    let _: Join = cluster.join();
    let _: Vec<LocalSeed> = cluster.seeds;
    Ok(())
}

async fn use_member(member: LocalMember, other: MemberId) -> Result<(), Error> {
    let _: Address = member.address();
    let _: Option<MemberId> = member.id();
    let _: bool = member.is_active();
    let _: Option<(MemberId, Duration)> = member.active_until();
    let _: Arc<View> = member.view();
    let mut changes: Changes = member.changes();
    let _: Option<ViewChange> = sendable(changes.next()).await;
    let mut messages: Messages = member.messages();
    let _: Option<Delivery> = sendable(messages.next()).await;
    let () = sendable(member.broadcast("text")).await?;
    let () = member.broadcast(vec![0_u8]).await?;
    let _: bool = sendable(member.confirm(other)).await?;
    let _: Option<Evidence> = sendable(member.evidence(other)).await?;
    let () = sendable(member.report(other, "it answers no query")).await?;
    let _: Epoch = sendable(member.set_tags([("role", "cache")])).await?;
    let _: Epoch = member.set_tags(Tags::new()).await?;
    let () = sendable(member.on_death(|_: MemberId, _: Option<Evidence>| async {})).await;
    let () = sendable(member.leave()).await;
    Ok(())
}

fn use_view(ip: IpAddr) {
    let address: Address = Address::new(ip, 6001_u16);
    let _: (IpAddr, u16, SocketAddr) = (address.ip(), address.port(), address.socket());
    let _: bool = address.is_reachable_in_principle();
    let _: [Life; 2] = [Life(1_u64), Life::NONE];
    let _: [Incarnation; 2] = [Incarnation(1_u64), Incarnation::NONE];
    let id = MemberId { address, incarnation: Incarnation(1) };
    let tags: Tags = BTreeMap::<String, String>::new();
    let member = Member { id, life: Life(1), wire: Wire::Native, tags, updated: Epoch(1_u64) };
    let _: (u64, u64, u64) = (member.life.0, member.id.incarnation.0, member.updated.0);
    match member.wire {
        Wire::Native | Wire::Json => {}
    }

    let mut view = View::new(Epoch(1), [Arc::new(member)]);
    let _: Epoch = view.epoch;
    let _: [Option<&Member>; 2] = [view.at(address), view.get(id)];
    let _: usize = view.members().len();
    let _: Option<&Arc<Member>> = view.members().next();
    let _: (usize, bool) = (view.len(), view.is_empty());
    let difference = view.difference(&View::default(), &[]);
    let _: Vec<ViewEvent> = view.apply(Epoch(2), difference).into_iter().map(|it| it.event.into()).collect();
    #[allow(clippy::default_trait_access, reason = "the crate does not export the argument's type")]
    let _: String = view.line(Default::default()).body();

    let _ = ViewChange { epoch: Epoch(2), event: ViewEvent::Missed, view: Arc::new(view) };
    let _ = Delivery { origin: id, sequence: 1_u64, content: Bytes::new(), missed: 0_u64 };
}

fn use_network_kind(kind: NetworkKind) {
    let _: (Duration, u32) = (kind.ping_interval(), kind.ping_misses());
    let _ = kind.patience();
    match kind {
        NetworkKind::Default | NetworkKind::Lan | NetworkKind::Wan => {}
    }
}

fn build_events(id: MemberId, member: &Arc<Member>) -> [ViewEvent; 6] {
    [
        ViewEvent::Joined(Arc::clone(member)),
        ViewEvent::Left(id),
        ViewEvent::Died(id, Certainty::Refused),
        ViewEvent::Replaced { old: id, new: Arc::clone(member) },
        ViewEvent::Updated(Arc::clone(member)),
        ViewEvent::Missed,
    ]
}

fn build_errors(id: MemberId) -> [Error; 9] {
    [
        Error::Usage(String::new()),
        Error::System(String::new()),
        Error::NotAdmitted(String::new()),
        Error::TooLong { what: "tags", bytes: 2_usize, most: 1_usize },
        Error::Refused(String::new()),
        Error::Unsure(String::new()),
        Error::Away,
        Error::NotMember(id),
        Error::Ended,
    ]
}

fn build_evidence(id: MemberId) -> Evidence {
    const AT: Timestamp = Timestamp::from_micros(1_u64);
    let _: (Duration, u64, f64) = (AT.since(AT), AT.as_micros(), AT.as_secs_f64());
    let _: Timestamp = AT.after(Duration::ZERO);
    let _: Option<bool> = Finding::Alive.is_dead();
    let _: Certainty = Certainty::of([Finding::Silent]);
    let _: [bool; 2] = [Cause::Asked.is_break(), Cause::Asked.is_silence()];
    Evidence {
        dead: id,
        epoch: Epoch(1),
        cause: Cause::Absent,
        reporter: Some(id.address),
        jurors: vec![JurorVote { juror: id, dead: true, at: AT }],
        ballot: BallotId { term: 1_u64, number: 1_u64 },
        seeds: vec![SeedFinding {
            seed: String::new(),
            finding: Finding::Silent,
            host: HostEvidence::Unknown,
            at: AT,
        }],
        stages: Stages { suspected: Some(AT), reported: Some(AT), opened: AT, carried: AT, proposed: AT },
    }
}

/// Checks the text of every variant, which logs and HTTP responses also use. The `match` has no wildcard arm, because
/// the released enums were exhaustive.
macro_rules! assert_displayed {
    ($($variant:path $(, $payload:expr)? => $text:literal;)+) => {
        for value in [$($variant $(($payload))?),+] {
            let text = match value {
                $($variant { .. } => $text,)+
            };
            assert_eq!(value.to_string(), text);
        }
    };
}

#[test]
fn enums_keep_their_variants_and_their_text() {
    assert_displayed! {
        Certainty::Refused => "refused";
        Certainty::OtherLife => "other_life";
        Certainty::Silent => "silent";
        Certainty::Forgotten => "forgotten";
    }
    assert_displayed! {
        Finding::Alive => "answered";
        Finding::Refused => "refused";
        Finding::OtherLife, Life(1) => "other_life";
        Finding::Silent => "silent";
        Finding::CannotProbe => "cannot_probe";
    }
    assert_displayed! {
        HostEvidence::Answers => "answers";
        HostEvidence::Silent => "silent";
        HostEvidence::Unknown => "unknown";
    }
    assert_displayed! {
        Cause::ConnectionLost => "connection_lost";
        Cause::PingsMissed => "pings_missed";
        Cause::ConnectRefused => "connect_refused";
        Cause::Asked => "asked";
        Cause::Absent => "absent";
        Cause::Deaf => "deaf";
        Cause::Complaint => "complaint";
        Cause::Lapsing => "lapsing";
    }
}

/// Programs can store these types with serde, so the names of fields and variants are released too.
#[test]
fn serialized_values_keep_their_shape() {
    let id = MemberId { address: "10.0.0.7:6001".parse().unwrap(), incarnation: Incarnation(4) };
    let member = Member { id, life: Life(7), wire: Wire::Native, tags: Tags::new(), updated: Epoch(4) };
    let id_json = serde_json::json!({ "address": "10.0.0.7:6001", "incarnation": 4 });
    let member_json =
        serde_json::json!({ "id": id_json, "life": 7, "wire": "Native", "tags": {}, "updated": 4 });
    let view = serde_json::json!({ "epoch": 4, "members": { "10.0.0.7:6001": member_json } });
    assert_eq!(serde_json::to_value(View::new(Epoch(4), [Arc::new(member)])).unwrap(), view);
    let evidence = serde_json::json!({
        "dead": id_json,
        "epoch": 1,
        "cause": "Absent",
        "reporter": "10.0.0.7:6001",
        "jurors": [{ "juror": id_json, "dead": true, "at": 1 }],
        "ballot": { "term": 1, "number": 1 },
        "seeds": [{ "seed": "", "finding": "Silent", "host": "Unknown", "at": 1 }],
        "stages": { "suspected": 1, "reported": 1, "opened": 1, "carried": 1, "proposed": 1 },
    });
    assert_eq!(serde_json::to_value(build_evidence(id)).unwrap(), evidence);
}
