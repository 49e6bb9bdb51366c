//! Fuzzes the DNS server with packets and names. A response fits its transport, and never gets a response itself.

use std::sync::{Arc, LazyLock};

use coterie_common::{
    Address, Catalog, Epoch, Incarnation, Member, MemberId, RunId, ServiceInstance, View, Wire,
};
use coterie_integrations::dns::{Responder, Transport, service_ports};
use coterie_integrations::fuzz::{dns_responder, dns_response_to_remote};

/// The number of members. Their SRV records exceed a UDP response without EDNS.
const MEMBERS: u8 = 20;

/// The header of a query with one question.
const HEADER: [u8; 12] = [0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];

/// The number of each member's instances of the service `many`. Their SRV records exceed `REMOTE_BYTES_MAX`.
const MANY: u16 = 6;

/// The maximum size of a UDP response without EDNS, to a client on another host, and to a local one.
const PLAIN_BYTES_MAX: u16 = 512;
const REMOTE_BYTES_MAX: u16 = 4_096;
const LOCAL_BYTES_MAX: u16 = 65_507;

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
        let mut instances = vec![
            ServiceInstance::new("web", 80).with_tag(format!("v1.{number}")),
            ServiceInstance::new("go.micro.web", 80).with_tag("v1"),
            ServiceInstance::new("six", 0).with_address("::1"),
            ServiceInstance::new("db", 5_432).with_address("db.example"),
            ServiceInstance::new("loop", 1).with_address(format!("loop.service.{domain}")),
        ];
        instances.extend(
            (1..=MANY).map(|port| ServiceInstance::new("many", port).with_id(format!("many-{port}"))),
        );
        catalog.set_instances(id, instances);
    }
    dns_responder(domain, View::new(Epoch(MEMBERS.into()), members), Arc::new(catalog))
}

pub(crate) fn target(input: &[u8]) {
    check_packet(input, u16::MAX);
    // The input is also a record type and a name with dots, whose labels can change without their lengths.
    let Some((kind, name)) = input.split_first() else { return };
    // A zero byte and two more at the end offer that size with EDNS.
    let (name, size) = match name {
        [name @ .., 0, high, low] => (name, Some([*high, *low])),
        name => (name, None),
    };
    let mut packet = HEADER.to_vec();
    for label in name.split(|byte| *byte == b'.') {
        packet.push(label.len() as u8);
        packet.extend(label);
    }
    packet.extend([0, 0, *kind, 0, 1]);
    let mut offered = 0;
    if let Some(size) = size {
        offered = u16::from_be_bytes(size);
        packet[11] = 1;
        packet.extend([0, 0, 41, size[0], size[1], 0, 0, 0, 0, 0, 0]);
    }
    // A label that is empty or too long moves the fields, so that other bytes may state the size.
    let is_regular = name.split(|byte| *byte == b'.').all(|label| (1..64).contains(&label.len()));
    check_packet(&packet, if is_regular { offered } else { u16::MAX });
}

/// Checks the responses to `packet`, which offers a size of at most `offered` bytes.
fn check_packet(packet: &[u8], offered: u16) {
    let offered = offered.max(PLAIN_BYTES_MAX);
    for responder in &*RESPONDERS {
        for (response, transport, bytes_max) in [
            (dns_response_to_remote(responder, packet), Transport::Udp, offered.min(REMOTE_BYTES_MAX)),
            (responder.respond(packet, Transport::Udp), Transport::Udp, offered.min(LOCAL_BYTES_MAX)),
            (responder.respond(packet, Transport::Tcp), Transport::Tcp, u16::MAX),
        ] {
            let Some(response) = response else { continue };
            assert!(response.len() <= usize::from(bytes_max));
            assert_eq!(response[..2], packet[..2], "the response has another ID");
            assert_eq!(responder.respond(&response, transport), None);
            let has_answers = response[6..8] != [0, 0];
            assert!(!has_answers || service_ports(&response).is_some(), "the response is malformed");
        }
    }
}
