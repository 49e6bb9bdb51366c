//! Fuzzes the DNS server with packets and names. A response fits its transport, and never gets a response itself.

use std::sync::{Arc, LazyLock};

use coterie_common::{
    Address, Catalog, Epoch, Incarnation, Member, MemberId, RunId, ServiceInstance, View, Wire,
};
use coterie_integrations::dns::{Responder, Transport, service_ports};
use coterie_integrations::fuzz::dns_responder;

/// The number of members. Their SRV records exceed a UDP response without EDNS.
const MEMBERS: u8 = 20;

/// The header of a query with one question.
const HEADER: [u8; 12] = [0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];

/// The maximum size of a response on each transport, in bytes.
const BYTES_MAX: [(Transport, usize); 2] = [(Transport::Udp, 4_096), (Transport::Tcp, 65_535)];

static RESPONDERS: LazyLock<[Responder; 2]> = LazyLock::new(|| ["coterie", "consul"].map(responder));

fn responder(domain: &str) -> Responder {
    let (mut members, mut catalog) = (Vec::new(), Catalog::default());
    for number in 1..=MEMBERS {
        let id = MemberId {
            address: Address::new([127, 0, 0, number].into(), 6_001),
            incarnation: Incarnation(number.into()),
        };
        let tags = [("name".to_owned(), format!("m{number}"))].into();
        members.push(Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags, updated: Epoch(1) }));
        let instances = vec![
            ServiceInstance::new("web", 80).with_tag(format!("v1.{number}")),
            ServiceInstance::new("go.micro.web", 80).with_tag("v1"),
            ServiceInstance::new("six", 0).with_address("::1"),
            ServiceInstance::new("db", 5_432).with_address("db.example"),
            ServiceInstance::new("loop", 1).with_address(format!("loop.service.{domain}")),
        ];
        catalog.set_instances(id, instances);
    }
    dns_responder(domain, View::new(Epoch(MEMBERS.into()), members), Arc::new(catalog))
}

pub(crate) fn target(input: &[u8]) {
    check_packet(input);
    // The input is also a record type and a name with dots, whose labels can change without their lengths.
    let Some((kind, name)) = input.split_first() else { return };
    let mut packet = HEADER.to_vec();
    for label in name.split(|byte| *byte == b'.') {
        packet.push(label.len() as u8);
        packet.extend(label);
    }
    packet.extend([0, 0, *kind, 0, 1]);
    check_packet(&packet);
}

fn check_packet(packet: &[u8]) {
    for responder in &*RESPONDERS {
        for (transport, bytes_max) in BYTES_MAX {
            let Some(response) = responder.respond(packet, transport) else { continue };
            assert!(response.len() <= bytes_max);
            assert_eq!(response[..2], packet[..2], "the response has another ID");
            assert_eq!(responder.respond(&response, transport), None);
            let has_answers = response[6..8] != [0, 0];
            assert!(!has_answers || service_ports(&response).is_some(), "the response is malformed");
        }
    }
}
