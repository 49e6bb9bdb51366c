//! The encoding of the JSON protocol's extension, and the test vectors of its page.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::{GROUP_SHARDS_MAX, MEMBERS_MAX, TAG_BYTES_MAX};
use coterie_common::base::log_event::hex;
use coterie_common::state::record::{RecordAnswer, RecordKind, Topic, TopicChanges, TopicUpdate};
use coterie_common::state::shard_group::{CandidateId, Grant, ShardChanges};
use coterie_common::wire::codec::{Decoded, decode, encode, encode_extended, to_bytes};
use coterie_common::wire::frame::Frames;
use coterie_common::wire::message::{
    Cause, CloseReason, ClusterId, ContentDigest, Lease, OwnRequest, Roster, SeedId, SessionMessage,
    TransferMessage,
};
use coterie_common::{
    Address, Advertisement, Build, Campaign, CatalogUpdate, Certainty, Change, Ended, Ending, Epoch, Event,
    Incarnation, Leaders, Member, MemberId, Message, RejectReason, Rejection, RunId, SecretKey, Service,
    ServiceUpdate, Tags, Version, Wire,
};
use serde_json::{Value, json};

const PAGE: &str = include_str!("../../docs/reference/wire-extension.md");

fn id(port: u16, incarnation: u64) -> MemberId {
    MemberId { address: Address::new([10, 0, 0, 1].into(), port), incarnation: Incarnation(incarnation) }
}

fn member(id: MemberId, tags: Tags) -> Arc<Member> {
    Arc::new(Member { id, life: RunId(u64::MAX), wire: Wire::Json, tags, updated: Epoch(id.incarnation.0) })
}

/// Returns the frames that a client receives. The framing rejects one that is too long.
fn frames(message: &Message) -> Vec<Value> {
    let mut frames = Frames::default();
    frames.buffer().extend_from_slice(&encode_extended(message, id(1, 0).address));
    std::iter::from_fn(|| frames.next_frame().unwrap())
        .map(|it| serde_json::from_slice(&it).unwrap())
        .collect()
}

fn request(request: &Value) -> Message {
    let Decoded { wire, message } = decode(request.to_string().as_bytes()).unwrap();
    assert_eq!(wire, Wire::Json, "{request}");
    message.unwrap()
}

#[test]
fn documented_vectors_are_the_requests_of_a_native_member() {
    let key = SecretKey::from_bytes([1; 32]);
    let vectors = PAGE.split("```vectors\n").nth(1).unwrap().split("```").next().unwrap();
    let lines: Vec<&str> = vectors.lines().collect();
    assert_eq!(lines.len(), 18);
    for [bytes, text] in lines.as_chunks().0 {
        let Message::Session(SessionMessage::Own(own)) = request(&serde_json::from_str(text).unwrap()) else {
            panic!("{text} is not a signed request")
        };
        assert_eq!(hex(&to_bytes(&own.action)), *bytes);
        assert!(own.is_signed_by(key.public().run_id(own.member().address)), "{text}");
        assert_eq!(own, OwnRequest::new(&key, own.action.clone()));
    }
}

#[test]
fn requests_decode_to_session_messages() {
    let with_id = |kind: &str, extra: Value| {
        let mut message = json!({"type": kind, "ip": "10.0.0.1", "port": 2, "incarnation": 3, "later": [1]});
        message.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        message
    };
    let member = id(2, 3);
    let cases = [
        (json!({"type": "COTERIE_CLUSTER", "cluster": null}), SessionMessage::Cluster(None)),
        (
            json!({"type": "COTERIE_CLUSTER", "cluster": "ab".repeat(16)}),
            SessionMessage::Cluster(Some(ClusterId([0xab; 16]))),
        ),
        (
            with_id("COTERIE_OPEN", json!({"life": u64::MAX, "epoch": 9})),
            SessionMessage::Open { member, run_id: RunId(u64::MAX), epoch: Epoch(9) },
        ),
        (json!({"type": "COTERIE_CHANGES_SINCE", "epoch": 9}), SessionMessage::ChangesSince(Epoch(9))),
        (json!({"type": "COTERIE_VIEW_REQUEST"}), SessionMessage::Observe { linearizable: false }),
        (
            json!({"type": "COTERIE_VIEW_REQUEST", "linearizable": true}),
            SessionMessage::Observe { linearizable: true },
        ),
        (with_id("COTERIE_CONFIRM", json!({})), SessionMessage::Confirm(member)),
        (
            with_id("COTERIE_HINT", json!({"cause": "pings_missed"})),
            SessionMessage::Hint { suspect: member, cause: Cause::PingsMissed },
        ),
        (
            with_id("COTERIE_HINT", json!({"cause": "lapsing"})),
            SessionMessage::Hint { suspect: member, cause: Cause::Asked },
        ),
        (
            json!({"type": "COTERIE_SUBSCRIBE", "kind": "shard_groups", "name": "jobs", "later": 1}),
            SessionMessage::Subscribe(Topic::shard_group("jobs")),
        ),
        (json!({"type": "COTERIE_READS_SERVICES", "reads": false}), SessionMessage::ReadsServices(false)),
        (
            json!({"type": "COTERIE_UNSUBSCRIBE", "kind": "shard_groups", "name": "jobs"}),
            SessionMessage::Unsubscribe(Topic::shard_group("jobs")),
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(request(&text), Message::Session(expected));
    }
    let announcement = request(&json!({"type": "COTERIE_EXTEND", "version": 4, "release": "1"}));
    std::assert_matches!(announcement, Message::Versions(build) if build.versions.max == Version::FOURTH);
    assert_eq!(
        request(&json!({"type": "COTERIE_CLOSE", "later": 1})),
        Message::Close(CloseReason::ShuttingDown)
    );
}

#[test]
fn invalid_requests_name_the_field() {
    let cases = [
        (json!({"type": "COTERIE_EXTEND", "version": 4, "release": "<b>"}), "announcement"),
        (json!({"type": "COTERIE_EXTEND", "version": 0, "release": "1"}), "announcement"),
        (json!({"type": "COTERIE_CLUSTER", "cluster": "abab"}), "32 hexadecimal digits"),
        (json!({"type": "COTERIE_REGISTER", "ip": "::1", "port": 1}), "`life`"),
        (json!({"type": "COTERIE_CONFIRM", "ip": "host", "port": 1, "incarnation": 1}), "an IP address"),
        (json!({"type": "COTERIE_LEAVE", "ip": "::1", "port": 1, "incarnation": 1, "proof": "00"}), "proof"),
        (json!({"type": "COTERIE_SUBSCRIBE", "kind": "locks", "name": "jobs"}), "`locks`"),
        (
            json!({"type": "COTERIE_SET_RECORD", "ip": "::1", "port": 1, "incarnation": 1, "proof": "00",
                "sequence": 1, "record": {"shard_groups": [{"number": 1, "group": "jobs", "shards": 4}]}}),
            "`withdrawing`",
        ),
    ];
    for (text, expected) in cases {
        let error = decode(text.to_string().as_bytes()).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
    for unknown in ["COTERIE_LATER", "LEAVE"] {
        assert_eq!(decode(json!({"type": unknown}).to_string().as_bytes()).unwrap().message, None);
    }
}

fn topic(previous: Option<Epoch>, changes: ShardChanges) -> SessionMessage {
    let (topic, changes) = (Topic::shard_group("jobs"), TopicChanges::ShardGroup(changes));
    SessionMessage::Topic(Arc::new(TopicUpdate {
        topic,
        previous,
        epoch: Epoch(9),
        needs_lease: true,
        changes,
    }))
}

/// Returns the messages about records and topics, each with its frame.
fn record_pushes() -> [(SessionMessage, Value); 4] {
    let answer = |result| {
        SessionMessage::RecordUpdated(RecordAnswer { kind: RecordKind::ShardGroups, sequence: 2, result })
    };
    let grants = vec![Grant { shard: 1, token: 7, is_release_requested: true }];
    let owned = vec![(CandidateId { member: id(2, 3), number: 4 }, grants)];
    [
        (
            answer(Ok(vec![(4, Rejection::new(RejectReason::Ended, "no lease"))])),
            json!({"type": "COTERIE_RECORD_UPDATED", "kind": "shard_groups", "sequence": 2,
                "refused": [{"number": 4, "reason": "ended", "detail": "no lease"}]}),
        ),
        (
            answer(Err(Rejection::new(RejectReason::BadRequest, "too old"))),
            json!({"type": "COTERIE_RECORD_UPDATED", "kind": "shard_groups", "sequence": 2, "refused": [],
                "reason": "bad_request", "detail": "too old"}),
        ),
        (
            topic(Some(Epoch(7)), ShardChanges { shards: 4, owned, unowned: vec![2] }),
            json!({"type": "COTERIE_TOPIC", "kind": "shard_groups", "name": "jobs", "previous": 7, "epoch": 9,
                "needs_lease": true, "shards": 4, "unowned": [2], "more": false,
                "owned": [{"ip": "10.0.0.1", "port": 2, "incarnation": 3, "number": 4, "grants": [[1, 7, true]]}]}),
        ),
        (
            topic(None, ShardChanges::default()),
            json!({"type": "COTERIE_TOPIC", "kind": "shard_groups", "name": "jobs", "previous": null, "epoch": 9,
                "needs_lease": true, "shards": 0, "owned": [], "unowned": [], "more": false}),
        ),
    ]
}

/// Returns a message of each kind that only the extension has, with its frame.
fn pushes() -> Vec<(Message, Value)> {
    let rejection = Rejection::new(RejectReason::Limit, "too many");
    let leader = Campaign { member: id(2, 3), number: 4, token: 5 };
    let leaders = Arc::new(Leaders { epoch: Epoch(5), elections: [("jobs".to_owned(), leader)].into() });
    let services = [("web".to_owned(), Service { port: 80, is_healthy: true })].into();
    let advertisement = Advertisement { services, is_draining: false };
    let members = vec![Arc::new(ServiceUpdate::new(id(2, 3), 1, advertisement))];
    let voters = vec![[SeedId(0), SeedId(1)].into()];
    let time = Duration::from_micros(500_999);
    let lease = Lease { nonce: u64::MAX, time, granted: Some(Incarnation(3)), by: SeedId(1), voters };
    let key = SecretKey::from_bytes([1; 32]).public();
    let seeds = vec!["a:1".to_owned()];
    let sessions = [
        (
            SessionMessage::Lease(lease),
            json!({"type": "COTERIE_LEASE", "nonce": u64::MAX, "ms": 500, "granted": 3, "seed": 1, "voters": [[0, 1]]}),
        ),
        (
            SessionMessage::Leaders { leaders, needs_lease: true },
            json!({"type": "COTERIE_LEADERS", "epoch": 5, "needs_lease": true, "elections":
                {"jobs": {"ip": "10.0.0.1", "port": 2, "incarnation": 3, "number": 4, "token": 5}}}),
        ),
        (
            SessionMessage::Catalog(Arc::new(CatalogUpdate::new(Epoch(6), members))),
            json!({"type": "COTERIE_CATALOG", "epoch": 6, "more": false, "members": [{"ip": "10.0.0.1", "port": 2,
                "incarnation": 3, "sequence": 1, "services": {"web": {"port": 80, "healthy": true}}, "draining": false}]}),
        ),
        (
            SessionMessage::Seeds { since: 7, seeds, keys: [("a:1".to_owned(), key)].into() },
            json!({"type": "COTERIE_SEEDS", "since": 7, "seeds": ["a:1"], "keys": {"a:1": key.to_string()}}),
        ),
        (
            SessionMessage::CampaignsUpdated { sequence: 2, result: Ok(()) },
            json!({"type": "COTERIE_CAMPAIGNS_UPDATED", "sequence": 2}),
        ),
        (
            SessionMessage::ServicesRejected { sequence: 2, rejection: rejection.clone() },
            json!({"type": "COTERIE_SERVICES_REJECTED", "sequence": 2, "reason": "limit", "detail": "too many"}),
        ),
        (
            SessionMessage::TagsRejected { tags: Tags::new(), rejection },
            json!({"type": "COTERIE_TAGS_REJECTED", "tags": {}, "reason": "limit", "detail": "too many"}),
        ),
        (
            SessionMessage::Rejected { dead: id(2, 3), rejection: RejectReason::Alive.into() },
            json!({"type": "COTERIE_REPORT_REJECTED", "ip": "10.0.0.1", "port": 2, "incarnation": 3,
                "reason": "alive", "detail": ""}),
        ),
        (
            SessionMessage::PingEvery(Duration::from_secs(2)),
            json!({"type": "COTERIE_PING_EVERY", "ms": 2_000}),
        ),
        (SessionMessage::Leads(true), json!({"type": "COTERIE_LEADS", "leads": true})),
    ];
    let build = Build { release: "1".to_owned(), ..Build::own(Version::FOURTH) };
    let others = [
        (Message::Versions(build), json!({"type": "COTERIE_EXTENDED", "version": 4, "release": "1"})),
        (
            Message::Close(CloseReason::Ended(Epoch(8))),
            json!({"type": "COTERIE_CLOSE", "reason": "ended", "epoch": 8, "detail": "membership ended at epoch 8"}),
        ),
    ];
    let sessions = sessions.into_iter().chain(record_pushes());
    sessions.map(|(message, frame)| (Message::Session(message), frame)).chain(others).collect()
}

#[test]
fn only_an_extended_session_gets_the_new_frames() {
    for (message, expected) in pushes() {
        let name = expected["type"].as_str().unwrap().trim_start_matches("COTERIE_");
        assert!(PAGE.contains(&format!("| `{name}` |")), "{name} is not documented");
        assert_eq!(frames(&message), [expected]);
        assert!(encode(&message, Wire::Json, id(1, 0).address).is_empty(), "{message:?}");
    }
}

#[test]
fn transfer_messages_have_their_documented_forms() {
    let message = |it| Message::Session(SessionMessage::Transfer(it));
    for (frame, expected) in [
        (json!({"type": "COTERIE_HOLD_VIEW"}), TransferMessage::Hold),
        (json!({"type": "COTERIE_FETCH"}), TransferMessage::Fetch(None)),
        (json!({"type": "COTERIE_FETCH", "epoch": 4}), TransferMessage::Fetch(Some(Epoch(4)))),
        (json!({"type": "COTERIE_DIGEST_REQUEST"}), TransferMessage::DigestRequest),
    ] {
        assert_eq!(request(&frame), message(expected));
    }
    let digest = || ContentDigest { epoch: Epoch(9), hash: 255, extensions: Default::default() };
    for (sent, expected) in [
        (TransferMessage::Offer, json!({"type": "COTERIE_OFFER"})),
        (
            TransferMessage::Resumed(Incarnation(8), digest()),
            json!({"type": "COTERIE_RESUMED", "incarnation": 8, "epoch": 9, "digest": "00000000000000ff"}),
        ),
        (
            TransferMessage::Digest(digest()),
            json!({"type": "COTERIE_DIGEST", "epoch": 9, "digest": "00000000000000ff"}),
        ),
    ] {
        assert_eq!(frames(&message(sent)), [expected]);
    }
}

#[test]
fn changes_name_each_kind_of_event() {
    let new = member(id(2, 5), [("role".to_owned(), "db".to_owned())].into());
    let events = [
        Event::Replaced { old: id(2, 3), new },
        Event::Left(id(2, 5)),
        Event::Died(id(3, 4), Certainty::OtherLife),
    ];
    let changes = (5..).zip(events).map(|(epoch, event)| Change { epoch: Epoch(epoch), event }).collect();
    let message = SessionMessage::Changes { previous: Epoch(4), epoch: Epoch(7), changes };
    let expected = json!({"type": "COTERIE_CHANGES", "previous": 4, "epoch": 7, "more": false, "changes": [
        {"epoch": 5, "what": "replaced", "ip": "10.0.0.1", "port": 2, "incarnation": 5, "life": u64::MAX,
            "wire": "json", "tags": {"role": "db"}, "updated": 5, "replaces": 3},
        {"epoch": 6, "what": "left", "ip": "10.0.0.1", "port": 2, "incarnation": 5},
        {"epoch": 7, "what": "died", "ip": "10.0.0.1", "port": 3, "incarnation": 4, "certainty": "other_life"},
    ]});
    assert_eq!(frames(&Message::Session(message)), [expected]);
}

#[test]
fn largest_view_arrives_whole_in_parts() {
    // JSON writes a control character as six bytes.
    let longest: Tags = [("k".to_owned(), "\u{1}".repeat(TAG_BYTES_MAX - 3))].into();
    let ports = 1..=MEMBERS_MAX as u16;
    let tags = |port| if port <= 32 { longest.clone() } else { Tags::new() };
    let members = ports.clone().map(|port| (member(id(port, 1), tags(port)), 0)).collect();
    let ended = vec![Ended { id: id(0, 1), epoch: Epoch(2), how: Ending::Replaced }; 10_000];
    let roster = Roster { epoch: Epoch(3), members }.into();
    let parts = frames(&Message::Session(SessionMessage::Whole { roster, ended }));
    let (last, earlier) = parts.split_last().unwrap();
    assert!(earlier.len() > 2 && earlier.iter().all(|part| part["more"] == true) && last["more"] == false);
    let entries = |list: &'static str| parts.iter().flat_map(move |part| part[list].as_array().unwrap());
    assert!(entries("members").map(|member| member["port"].as_u64().unwrap()).eq(ports.map(u64::from)));
    assert_eq!(entries("ended").count(), 10_000);
}

#[test]
fn largest_shard_group_arrives_whole() {
    // One owner makes the longest entry, and one owner per shard makes the longest list.
    for per_owner in [GROUP_SHARDS_MAX as usize, 1] {
        let grant = |shard| Grant { shard, token: u64::MAX, is_release_requested: false };
        let grants: Vec<Grant> = (0..GROUP_SHARDS_MAX).map(grant).collect();
        let owner = |port| CandidateId { member: id(port, u64::MAX), number: u64::MAX };
        let owned = (1..).map(owner).zip(grants.chunks(per_owner).map(<[Grant]>::to_vec)).collect();
        let changes = ShardChanges { shards: GROUP_SHARDS_MAX, owned, unowned: Vec::new() };
        let parts = frames(&Message::Session(topic(None, changes)));
        assert_eq!(parts.iter().position(|part| part["more"] == false), Some(parts.len() - 1));
        let owners = parts.iter().flat_map(|part| part["owned"].as_array().unwrap());
        let shards = owners.flat_map(|owner| owner["grants"].as_array().unwrap());
        assert!(shards.map(|grant| grant[0].as_u64().unwrap()).eq(0..u64::from(GROUP_SHARDS_MAX)));
    }
}
