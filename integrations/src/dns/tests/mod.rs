//! Tests of the responder, from request bytes to response bytes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use coterie_common::state::election::Campaign;
use coterie_common::{
    Address, Advertisement, Catalog, Change, Epoch, Event, Incarnation, KnownLeaders, Leaders, Member,
    MemberId, RunId, Service, View, Wire,
};
use hickory_server::proto::op::ResponseCode::{self, FormErr, NXDomain, NoError, Refused, ServFail};
use hickory_server::proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_server::proto::rr::RecordType::{self, A, AAAA, AXFR, SOA, SRV, TXT};
use hickory_server::proto::rr::{Name, RData};
use tokio::sync::watch;

use super::addresses::{Endpoint, by_family, rotated_ips};
use super::options::Settings;
use super::udp::Ends;
use super::{Responder, Transport, service_ports, service_query};
use crate::KnownMembers;

mod instances;

fn id(address: &str) -> MemberId {
    let address: SocketAddr = address.parse().unwrap();
    MemberId { address: Address::new(address.ip(), address.port()), incarnation: Incarnation(1) }
}

fn member(address: &str, name: &str) -> Arc<Member> {
    let tags = [("name".to_owned(), name.to_owned())].into();
    Arc::new(Member { id: id(address), life: RunId(1), wire: Wire::Native, tags, updated: Epoch(1) })
}

fn advertisement(service: &str, port: u16, is_healthy: bool) -> Advertisement {
    Advertisement {
        services: [(service.to_owned(), Service { port, is_healthy })].into(),
        is_draining: false,
    }
}

/// Returns a responder for `count` healthy instances of `web`, each on its own host.
fn web_farm(count: usize) -> Responder {
    web_farm_with(count, Settings::for_domain("coterie"))
}

fn web_farm_with(count: usize, settings: Settings) -> Responder {
    let mut catalog = Catalog::default();
    for index in 0..count {
        let member = id(&format!("192.168.{}.{}:6001", 100 + index / 100, 100 + index % 100));
        catalog.set(member, Some(advertisement("web", 80, true)));
    }
    let responder = Responder::with_settings(settings);
    let (known, leaders) = (watch::Sender::default(), watch::Sender::default());
    responder.follow(
        watch::channel(Some(Arc::new(catalog))).1,
        known.subscribe(),
        leaders.subscribe(),
        Box::new(|| None),
    );
    responder
}

struct Node {
    responder: Responder,
    known: watch::Sender<KnownMembers>,
    leaders: watch::Sender<KnownLeaders>,
}

/// Returns a node with a view of `members`. Of its instances, `web` has four available ones and `db` has none.
fn node(members: &[Arc<Member>]) -> Node {
    let mut catalog = Catalog::default();
    for (member, port) in [("10.0.0.1:1", 80), ("10.0.0.1:2", 81), ("10.0.0.1:3", 80), ("10.0.0.2:1", 80)] {
        catalog.set(id(member), Some(advertisement("web", port, true)));
    }
    catalog.set(id("[fd00::7]:1"), Some(advertisement("web", 80, true)));
    catalog.set(id("10.0.0.3:1"), Some(advertisement("web", 80, false)));
    catalog
        .set(id("10.0.0.4:1"), Some(Advertisement { is_draining: true, ..advertisement("web", 80, true) }));
    catalog.set(id("10.0.0.5:1"), Some(advertisement("db", 5_432, false)));
    let (known, leaders) = (watch::Sender::<KnownMembers>::default(), watch::Sender::default());
    known.send_modify(|known| known.reset(View::new(Epoch(1), members.iter().cloned()), Arc::default()));
    let responder = Responder::with_settings(Settings::for_domain("coterie"));
    responder.follow(
        watch::channel(Some(Arc::new(catalog))).1,
        known.subscribe(),
        leaders.subscribe(),
        Box::new(|| None),
    );
    Node { responder, known, leaders }
}

fn query(name: &str, kind: RecordType, edns_size: Option<u16>) -> Message {
    let mut query = Message::new(7, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(format!("{name}.")).unwrap(), kind));
    query.edns = edns_size.map(|size| Edns::new().set_max_payload(size).clone());
    query
}

fn exchange(responder: &Responder, query: &Message, transport: Transport) -> (Message, usize) {
    let bytes = responder.respond(&query.to_vec().unwrap(), transport).unwrap();
    (Message::from_vec(&bytes).unwrap(), bytes.len())
}

/// Returns the response code and the sorted answers, and checks what all responses have in common.
fn ask(responder: &Responder, name: &str, kind: RecordType) -> (ResponseCode, String) {
    let (response, _) = exchange(responder, &query(name, kind, None), Transport::Udp);
    let code = response.metadata.response_code;
    assert_eq!(response.queries[0].name.to_ascii(), format!("{name}."));
    assert!(response.all_sections().all(|record| record.ttl == 0) && !response.metadata.recursion_available);
    assert_eq!(response.metadata.authoritative, matches!(code, NoError | NXDomain));
    let has_soa =
        response.authorities.iter().any(|soa| matches!(&soa.data, RData::SOA(soa) if soa.minimum == 0));
    assert_eq!(has_soa, response.metadata.authoritative && response.answers.is_empty(), "{name}");
    let mut answers: Vec<_> = response.answers.iter().map(|record| record.data.to_string()).collect();
    answers.sort();
    (code, answers.join(", "))
}

#[test]
fn service_has_one_record_for_each_available_address() {
    let Node { responder, .. } = node(&[]);
    assert_eq!(ask(&responder, "wEb.SERVICE.Coterie", A), (NoError, "10.0.0.1, 10.0.0.2".into()));
    assert_eq!(ask(&responder, "web.service.coterie", AAAA), (NoError, "fd00::7".into()));
    let expected = "1 1 80 10-0-0-1.addr.coterie., 1 1 80 10-0-0-2.addr.coterie., \
                    1 1 80 fd000000000000000000000000000007.addr.coterie., 1 1 81 10-0-0-1.addr.coterie.";
    for name in ["web.service.coterie", "_web._TCP.service.coterie"] {
        assert_eq!(ask(&responder, name, SRV), (NoError, expected.into()));
    }
    let (response, _) = exchange(&responder, &query("web.service.coterie", SRV, None), Transport::Udp);
    assert_eq!(response.additionals.len(), 3);
    for record in &response.additionals {
        let target = record.name.to_ascii();
        let resolved = ask(&responder, target.trim_end_matches('.'), record.record_type());
        assert_eq!(resolved, (NoError, record.data.to_string()));
    }
}

#[test]
fn available_name_exists_only_with_an_available_instance() {
    let Node { responder, .. } = node(&[]);
    let instances = ask(&responder, "web.service.coterie", SRV);
    for name in ["web.available.coterie", "_web._tcp.available.coterie"] {
        assert_eq!(ask(&responder, name, SRV), instances);
    }
    assert_eq!(ask(&responder, "_db._tcp.available.coterie", SRV).0, NXDomain);
    assert_eq!(ask(&responder, "_tcp.available.coterie", SRV).0, NoError);
}

#[test]
fn missing_name_differs_from_missing_data() {
    let Node { responder, .. } = node(&[member("10.0.0.1:1", "db.eu")]);
    let cases = [
        (NoError, A, "db.service.coterie service.coterie _tcp.service.coterie eu.member.coterie coterie"),
        (NoError, TXT, "web.service.coterie db.eu.member.coterie"),
        (NoError, SRV, "10-0-0-1.addr.coterie"),
        (NXDomain, A, "api.service.coterie a.web.service.coterie web._tcp.service.coterie other.coterie"),
        (NXDomain, A, "db.member.coterie e.member.coterie jobs.leader.coterie 7.addr.coterie"),
        (Refused, A, "example.com notcoterie coterie.example"),
        (Refused, AXFR, "coterie"),
    ];
    for (code, kind, names) in cases {
        for name in names.split(' ') {
            assert_eq!(ask(&responder, name, kind), (code, String::new()), "{name}");
        }
    }
    assert_eq!(ask(&responder, "coterie", SOA).1, "coterie. hostmaster.coterie. 1 3600 3600 3600 0");
}

#[test]
fn unknown_view_is_a_server_failure() {
    let responder = Responder::with_settings(Settings::for_domain("coterie"));
    for _ in ["before the node starts", "before the node has a view"] {
        for name in ["web.service.coterie", "a.member.coterie", "a.leader.coterie", "coterie"] {
            assert_eq!(ask(&responder, name, A).0, ServFail, "{name}");
        }
        let (known, leaders) = (watch::Sender::default(), watch::Sender::default());
        responder.follow(watch::channel(None).1, known.subscribe(), leaders.subscribe(), Box::new(|| None));
    }
}

#[test]
fn member_names_follow_the_view() {
    let Node { responder, known, .. } = node(&[member("10.0.0.2:1", "Cache"), member("10.0.0.3:1", "a b")]);
    let addresses = |name: &str| ask(&responder, &format!("{name}.member.coterie"), A).1;
    let apply = |epoch, event| {
        known.send_modify(|known| {
            known.apply(Epoch(epoch), &[Change { epoch: Epoch(epoch), event }], Arc::default());
        });
    };
    assert_eq!([addresses("cache"), addresses("peer-10-0-0-3")], ["10.0.0.2", "10.0.0.3"]);
    apply(2, Event::Joined(member("10.0.0.1:1", "cache")));
    assert_eq!(addresses("cache"), "10.0.0.1, 10.0.0.2");
    apply(3, Event::Updated(member("10.0.0.2:1", "store")));
    apply(4, Event::Left(id("10.0.0.1:1")));
    apply(5, Event::Left(MemberId { incarnation: Incarnation(9), ..id("10.0.0.2:1") }));
    assert_eq!([addresses("cache"), addresses("store")], ["", "10.0.0.2"]);
    known.send_modify(|known| known.reset(View::default(), Arc::default()));
    assert_eq!(addresses("store"), "");
}

#[test]
fn leader_name_follows_the_election() {
    let Node { responder, leaders, .. } = node(&[]);
    for ip in ["10.0.0.1", "10.0.0.2"] {
        let leader = Campaign { member: id(&format!("{ip}:6001")), number: 1, token: 1 };
        let elections = [("Jobs.EU_1".to_owned(), leader)].into();
        leaders.send_replace(Arc::new(Leaders::new(Epoch(1), elections)).into());
        assert_eq!(ask(&responder, "jobs.eu_1.leader.coterie", A), (NoError, ip.into()));
    }
    assert_eq!(ask(&responder, "jobs.eu_1.leader.coterie", SRV).1, "1 1 6001 10-0-0-2.addr.coterie.");
}

#[test]
fn response_fills_the_offered_size_and_is_marked_as_truncated() {
    let responder = web_farm(1_000);
    for kind in [A, SRV] {
        for (offered, limit) in [(None, 512), (Some(1_232), 1_232), (Some(8_192), 8_192)] {
            let (response, size) =
                exchange(&responder, &query("web.service.coterie", kind, offered), Transport::Udp);
            assert!(
                response.metadata.truncation && (limit - 60..=limit).contains(&size),
                "{offered:?}: {size}"
            );
            assert_eq!(response.edns.is_some(), offered.is_some());
        }
        let (response, _) =
            exchange(&responder, &query("web.service.coterie", kind, Some(512)), Transport::Tcp);
        let distinct: BTreeSet<_> = response.answers.iter().map(|record| record.data.to_string()).collect();
        assert!(!response.metadata.truncation && distinct.len() == 1_000 && response.edns.is_some());
    }
    let (response, _) = exchange(&web_farm(2_000), &query("web.service.coterie", SRV, None), Transport::Tcp);
    assert!(response.metadata.truncation && response.answers.len() > 1_000);
}

#[test]
fn remote_client_gets_a_limited_and_stable_part_of_a_large_service() {
    let nodes = [web_farm(1_000), web_farm(1_000)];
    for kind in [A, SRV] {
        let ask_from = |node: &Responder, host: u8| {
            let ends = Ends { client: ([10, 0, 0, host], 53).into(), asked: [10, 0, 0, 200].into() };
            let request = query("web.service.coterie", kind, Some(60_000)).to_vec().unwrap();
            let bytes = node.respond_to(ends, &request, Transport::Udp).unwrap();
            let response = Message::from_vec(&bytes).unwrap();
            assert!(
                response.metadata.truncation && (4_036..=4_096).contains(&bytes.len()),
                "{}",
                bytes.len()
            );
            response.answers.iter().map(|record| record.data.to_string()).collect::<Vec<_>>()
        };
        let repeated: Vec<_> = (0..8).map(|count| ask_from(&nodes[count % 2], 1)).collect();
        assert_eq!(repeated.iter().map(BTreeSet::from_iter).collect::<BTreeSet<_>>().len(), 1);
        assert!(repeated.iter().any(|answers| answers[0] != repeated[0][0]), "the order still rotates");
        let served: BTreeSet<_> = (1..=100).flat_map(|host| ask_from(&nodes[0], host)).collect();
        assert!(served.len() > 950, "the clients together use {} instances", served.len());
    }
}

#[test]
fn omitted_additional_records_are_no_truncation() {
    let bytes = web_farm(9).respond(&service_query("web"), Transport::Udp).unwrap();
    let response = Message::from_vec(&bytes).unwrap();
    assert!(!response.metadata.truncation && response.additionals.len() < 9);
    assert_eq!(service_ports(&bytes), Some(vec![80; 9]));
}

#[test]
fn every_instance_comes_first_for_a_client_that_alternates_types() {
    let responder = web_farm(4);
    let mut firsts = BTreeSet::new();
    for kind in [A, AAAA, SRV, AAAA].repeat(16) {
        let (response, _) = exchange(&responder, &query("web.service.coterie", kind, None), Transport::Udp);
        firsts.extend(response.answers.first().map(|record| record.data.to_string()));
    }
    assert_eq!(firsts.len(), 8, "{firsts:?}");
}

#[test]
fn selecting_addresses_does_not_scan_the_instances() {
    struct Counted<'a>(SocketAddr, &'a Cell<usize>);
    impl Endpoint for Counted<'_> {
        fn socket(&self) -> SocketAddr {
            self.1.set(self.1.get() + 1);
            self.0
        }
    }
    let reads = Cell::new(0);
    let on_two_hosts = |port| Counted((IpAddr::from([10, 0, 0, u8::from(port >= 500)]), port).into(), &reads);
    let instances: Vec<_> = (0..1_000).map(on_two_hosts).collect();
    let (v4, v6) = by_family(&instances);
    assert_eq!([rotated_ips(v4, u32::MAX).count(), rotated_ips(v6, 0).count()], [2, 0]);
    assert!(reads.get() < 60, "{} reads", reads.get());
}

#[test]
fn bad_packets_get_an_error_or_no_response() {
    let Node { responder, .. } = node(&[member("10.0.0.1:1", "a")]);
    let code = |packet: &[u8]| {
        let response = responder.respond(packet, Transport::Udp)?;
        Some(u16::from(Message::from_vec(&response).unwrap().metadata.response_code))
    };
    let valid = query("web.service.coterie", SRV, Some(1_232));
    let bytes = valid.to_vec().unwrap();
    for length in 0..bytes.len() {
        assert_eq!(code(&bytes[..length]), (length >= 12).then_some(FormErr.into()), "{length} bytes");
    }
    let changed = |change: fn(&mut Message)| {
        let mut message = valid.clone();
        change(&mut message);
        code(&message.to_vec().unwrap())
    };
    assert_eq!(changed(|message| message.metadata.message_type = MessageType::Response), None);
    assert_eq!(changed(|message| message.queries.clear()), Some(FormErr.into()));
    assert_eq!(changed(|message| message.queries.push(message.queries[0].clone())), Some(FormErr.into()));
    assert_eq!(
        changed(|message| message.metadata.op_code = OpCode::Update),
        Some(ResponseCode::NotImp.into())
    );
    let newer_edns = |message: &mut Message| message.edns = Some(Edns::new().set_version(1).clone());
    assert_eq!(changed(newer_edns), Some(ResponseCode::BADVERS.into()));
    // `code` checks that every response can be decoded.
    for index in 0..bytes.len() {
        for byte in 0..=u8::MAX {
            let mut packet = bytes.clone();
            packet[index] = byte;
            assert_eq!(code(&packet).is_none(), index == 2 && byte >= 0x80, "{packet:?}");
        }
    }
}

#[test]
fn domain_names_the_asked_node_as_its_server() {
    let Node { responder, .. } = node(&[]);
    assert_eq!(ask(&responder, "coterie", RecordType::NS), (NoError, "ns.coterie.".into()));
    assert_eq!(ask(&responder, "ns.coterie", A), (NoError, "127.0.0.1".into()));
    assert_eq!(ask(&responder, "ns.coterie", AAAA), (NoError, String::new()));
}

#[test]
fn limit_on_addresses_rotates_without_truncation_and_spares_srv() {
    let responder = web_farm_with(40, Settings { addresses_max: 1, ..Settings::for_domain("coterie") });
    let answer =
        |kind, transport| exchange(&responder, &query("web.service.coterie", kind, None), transport).0;
    let mut seen = BTreeSet::new();
    for response in (0..200).map(|_| answer(A, Transport::Udp)) {
        assert!(response.answers.len() == 1 && !response.metadata.truncation);
        seen.insert(response.answers[0].data.to_string());
    }
    assert_eq!((seen.len(), answer(SRV, Transport::Tcp).answers.len()), (40, 40));
}
