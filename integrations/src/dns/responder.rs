//! Turns a DNS request into its response.
//!
//! A query reads the node's current catalog, view or leaders. No cache or timer lies in between, so an answer changes
//! as soon as the node's state does.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use coterie_common::{Catalog, KnownLeaders};
use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::{Edns, Header, MessageType, OpCode, Query, ResponseCode};
use hickory_server::proto::rr::rdata::{A, AAAA, NS, SOA, SRV};
use hickory_server::proto::rr::{DNSClass, Name, RData, RecordType};
use hickory_server::proto::serialize::binary::BinDecodable;
use hickory_server::server::Request;
use ipnet::IpNet;
use tokio::sync::watch;

use super::addresses::{Endpoint, by_family, ip_label, parse_ip_label, rotated, rotated_ips};
use super::counters::DnsCounters;
use super::names::{LeaderNames, MemberNames, key};
use super::options::DEFAULT_DOMAIN;
use super::response::{Response, TTL_SECONDS};
use super::udp::Ends;
use crate::KnownMembers;

/// The maximum size of a UDP response to a client without EDNS.
const PLAIN_UDP_BYTES_MAX: u16 = 512;

/// The maximum size of a UDP response, whatever the client offers. It limits the amplification of a forged query.
const UDP_BYTES_MAX: u16 = 4_096;

/// The step of the rotation: 2^32 divided by the golden ratio.
///
/// With a step of one record, a client that always sends two queries would always see the same of two instances first.
const ROTATION_STEP: u32 = 0x9E37_79B9;

/// The refresh, retry and expiry times of the SOA record. Only secondary servers read them, and there are none.
const SOA_SECONDS: i32 = 3_600;

/// How a request arrived, which determines the maximum size of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// 512 bytes, or the client's EDNS size up to 4,096 bytes.
    Udp,
    /// 65,535 bytes.
    Tcp,
}

/// Answers the DNS requests for one domain.
#[derive(Debug)]
pub struct Responder {
    domain: Name,
    /// The networks of the clients that get answers. Empty means all.
    allowed: Vec<IpNet>,
    /// The maximum number of A or AAAA records in an answer.
    addresses_max: usize,
    /// Unset until the node has started.
    sources: OnceLock<Sources>,
    rotation: AtomicU32,
    pub(super) counters: Arc<DnsCounters>,
}

/// The state of the node, and the indexes over it.
#[derive(Debug)]
struct Sources {
    catalog: watch::Receiver<Option<Arc<Catalog>>>,
    known: watch::Receiver<KnownMembers>,
    leaders: watch::Receiver<KnownLeaders>,
    member_names: Mutex<MemberNames>,
    leader_names: Mutex<LeaderNames>,
}

pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Responder {
    /// Creates a responder without a node. `domain` must have passed the check of `--dns-domain`.
    pub(super) fn new(domain: &str, allowed: Vec<IpNet>) -> Self {
        Responder {
            domain: Name::from_labels(domain.split('.').map(str::as_bytes)).unwrap_or_default(),
            allowed,
            addresses_max: usize::MAX,
            sources: OnceLock::new(),
            rotation: AtomicU32::new(0),
            counters: Arc::default(),
        }
    }

    pub(super) fn with_addresses_max(self, addresses_max: usize) -> Self {
        Responder { addresses_max, ..self }
    }

    /// Creates a responder for the services of a fixed catalog, under the default domain. Benchmarks use it.
    pub fn for_catalog(catalog: Arc<Catalog>) -> Self {
        let responder = Responder::new(DEFAULT_DOMAIN, Vec::new());
        let (known, leaders) = (watch::Sender::default(), watch::Sender::default());
        responder.follow(watch::channel(Some(catalog)).1, known.subscribe(), leaders.subscribe());
        responder
    }

    /// Sets the state from which the responder answers. Only the first call has an effect.
    pub(super) fn follow(
        &self,
        catalog: watch::Receiver<Option<Arc<Catalog>>>,
        known: watch::Receiver<KnownMembers>,
        leaders: watch::Receiver<KnownLeaders>,
    ) {
        let (member_names, leader_names) = (Mutex::default(), Mutex::default());
        self.sources.get_or_init(|| Sources { catalog, known, leaders, member_names, leader_names });
    }

    pub(super) fn allows(&self, client: SocketAddr) -> bool {
        let ip = client.ip().to_canonical();
        self.allowed.is_empty() || self.allowed.iter().any(|network| network.contains(&ip))
    }

    /// Returns the response to a local client's `packet`, or `None` if the packet gets none.
    pub fn respond(&self, packet: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let asked = Ipv4Addr::LOCALHOST.into();
        self.respond_to(Ends { client: SocketAddr::new(asked, 0), asked }, packet, transport)
    }

    pub(super) fn respond_to(
        &self,
        Ends { client, asked }: Ends,
        packet: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        count(&self.counters.queries);
        // Two servers that answered each other's responses would never stop.
        let header = Header::from_bytes(packet).ok();
        let Some(header) = header.filter(|header| header.metadata.message_type == MessageType::Query) else {
            count(&self.counters.bad_packets);
            return None;
        };
        let protocol = match transport {
            Transport::Udp => Protocol::Udp,
            Transport::Tcp => Protocol::Tcp,
        };
        let request = Request::from_bytes(packet.to_vec(), client, protocol).ok();
        let question = match request.as_ref().map(|request| request.queries.queries()) {
            Some([question]) => Some(question.original()),
            _ => None,
        };
        let offered = request.as_ref().and_then(|request| request.edns.as_ref());
        let bytes_max = match transport {
            Transport::Udp => offered.map_or(0, Edns::max_payload).clamp(PLAIN_UDP_BYTES_MAX, UDP_BYTES_MAX),
            Transport::Tcp => u16::MAX,
        };
        let edns = offered.map(|offered| {
            let mut edns = Edns::new();
            edns.set_max_payload(UDP_BYTES_MAX).set_dnssec_ok(offered.flags().dnssec_ok);
            edns
        });
        let mut buffer = Vec::new();
        let mut response = Response::new(&mut buffer, &header.metadata, question, edns, bytes_max).ok()?;
        let code = match question {
            _ if !self.allows(client) => ResponseCode::Refused,
            _ if header.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
            _ if offered.is_some_and(|edns| edns.version() > 0) => ResponseCode::BADVERS,
            Some(question) => self.answer(question, asked.to_canonical(), &mut response),
            None => ResponseCode::FormErr,
        };
        match code {
            ResponseCode::NoError => {}
            ResponseCode::NXDomain => count(&self.counters.name_errors),
            ResponseCode::ServFail => count(&self.counters.server_failures),
            ResponseCode::Refused => count(&self.counters.refusals),
            _ => count(&self.counters.bad_packets),
        }
        if response.is_truncated() {
            count(&self.counters.truncations);
        }
        response.finish(code).ok()?;
        Some(buffer)
    }

    /// Adds the records for `question` to `response`, and returns the response code.
    fn answer(&self, question: &Query, asked: IpAddr, response: &mut Response<'_>) -> ResponseCode {
        let is_transfer = matches!(question.query_type, RecordType::AXFR | RecordType::IXFR);
        let is_internet = matches!(question.query_class, DNSClass::IN | DNSClass::ANY);
        if is_transfer || !is_internet || !self.domain.zone_of(&question.name) {
            return ResponseCode::Refused;
        }
        let Some(sources) = self.sources.get() else { return ResponseCode::ServFail };
        let labels = question.name.iter().rev().skip(self.domain.iter().count());
        let labels: Vec<_> =
            labels.map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
        let code = self.look_up(sources, &labels, question.query_type, asked, response);
        if code != ResponseCode::ServFail && !response.has_answers() {
            response.add_authority(self.domain.clone(), self.soa(sources));
        }
        code
    }

    /// Adds the records of the name that has `labels` below the domain. The labels are in reverse order.
    fn look_up(
        &self,
        sources: &Sources,
        labels: &[String],
        kind: RecordType,
        asked: IpAddr,
        response: &mut Response<'_>,
    ) -> ResponseCode {
        let words: Vec<&str> = labels.iter().map(String::as_str).collect();
        let exists = match words[..] {
            [zone @ ("service" | "available"), "_tcp", name] => {
                let name = name.strip_prefix('_').unwrap_or("");
                return self.look_up_service(sources, zone, name, kind, response);
            }
            [zone @ ("service" | "available"), name] if name != "_tcp" => {
                return self.look_up_service(sources, zone, name, kind, response);
            }
            ["addr", label] => parse_ip_label(label).is_some_and(|ip| {
                if kind != RecordType::SRV {
                    self.add_records(&[SocketAddr::new(ip, 0)], kind, response);
                }
                true
            }),
            _ if !sources.known.borrow().is_loaded() => return ResponseCode::ServFail,
            [] => {
                if matches!(kind, RecordType::SOA | RecordType::ANY) {
                    response.add_answer(&self.soa(sources));
                } else if kind == RecordType::NS {
                    let server = self.name_below(&["ns"]);
                    response.add_answer(&RData::NS(NS(server.clone())));
                    if !asked.is_unspecified() {
                        response.add_additional(server, address_data(asked));
                    }
                }
                true
            }
            // Every node is a name server of the domain, and names itself by the address at which the client reached it.
            ["ns"] => {
                if kind != RecordType::SRV && !asked.is_unspecified() {
                    self.add_records(&[SocketAddr::new(asked, 0)], kind, response);
                }
                true
            }
            ["service" | "available" | "member" | "leader" | "addr"] | ["service" | "available", "_tcp"] => {
                true
            }
            ["member", ..] => {
                let mut names = sources.member_names.lock().unwrap_or_else(PoisonError::into_inner);
                let found = names.catch_up(&sources.known.borrow()).get(&labels[1..]);
                found.inspect(|addresses| self.add_records(addresses, kind, response)).is_some()
            }
            ["leader", ..] => {
                let KnownLeaders { announced, unknown } = sources.leaders.borrow().clone();
                if unknown.iter().any(|election| key(election) == labels[1..]) {
                    return ResponseCode::ServFail;
                }
                let mut names = sources.leader_names.lock().unwrap_or_else(PoisonError::into_inner);
                let found = names.catch_up(announced).get(&labels[1..]);
                found.inspect(|addresses| self.add_records(addresses, kind, response)).is_some()
            }
            _ => false,
        };
        if exists { ResponseCode::NoError } else { ResponseCode::NXDomain }
    }

    /// Adds the available instances of the service `name`. In the zone `available`, a name exists only with such an
    /// instance. HAProxy needs that, because it treats an empty answer like SERVFAIL.
    fn look_up_service(
        &self,
        sources: &Sources,
        zone: &str,
        name: &str,
        kind: RecordType,
        response: &mut Response<'_>,
    ) -> ResponseCode {
        // Cloning the `Arc` releases the channel's lock, for which the node would otherwise wait.
        let Some(catalog) = sources.catalog.borrow().clone() else { return ResponseCode::ServFail };
        let exists = match zone {
            "available" => !catalog.available(name).is_empty(),
            _ => catalog.instances(name).next().is_some(),
        };
        if !exists {
            return ResponseCode::NXDomain;
        }
        self.add_records(catalog.available(name), kind, response);
        ResponseCode::NoError
    }

    /// Adds the records of type `kind` for `sorted`, until the response is full.
    fn add_records(&self, sorted: &[impl Endpoint], kind: RecordType, response: &mut Response<'_>) {
        let rotation = self.rotation.fetch_add(ROTATION_STEP, Ordering::Relaxed);
        let (v4, v6) = by_family(sorted);
        let family = match kind {
            RecordType::SRV => return self.add_srv_records(rotated(sorted, rotation), response),
            RecordType::A => v4,
            RecordType::AAAA => v6,
            // RFC 8482 allows one type as the answer to ANY.
            RecordType::ANY if v4.is_empty() => v6,
            RecordType::ANY => v4,
            _ => return,
        };
        for ip in rotated_ips(family, rotation).take(self.addresses_max) {
            if !response.add_answer(&address_data(ip)) {
                break;
            }
        }
    }

    /// Adds an SRV record for each endpoint, and then the addresses of their targets.
    fn add_srv_records(&self, endpoints: impl Iterator<Item = SocketAddr>, response: &mut Response<'_>) {
        let mut added = BTreeSet::new();
        let mut targets = Vec::new();
        for endpoint in endpoints {
            let ip = endpoint.ip();
            let is_new_target = added.range((ip, 0)..=(ip, u16::MAX)).next().is_none();
            // Two members on one host may advertise the same port.
            if !added.insert((ip, endpoint.port())) {
                continue;
            }
            let target = self.name_below(&[&ip_label(ip), "addr"]);
            if is_new_target {
                targets.push((target.clone(), ip));
            }
            if !response.add_answer(&RData::SRV(SRV::new(1, 1, endpoint.port(), target))) {
                return;
            }
        }
        for (target, ip) in targets {
            if !response.add_additional(target, address_data(ip)) {
                break;
            }
        }
    }

    /// Returns the domain's SOA record. Its serial number is the lower half of the view's epoch.
    fn soa(&self, sources: &Sources) -> RData {
        let serial = sources.known.borrow().view().epoch.0 as u32;
        let (server, mailbox) = (self.domain.clone(), self.name_below(&["hostmaster"]));
        RData::SOA(SOA::new(server, mailbox, serial, SOA_SECONDS, SOA_SECONDS, SOA_SECONDS, TTL_SECONDS))
    }

    fn name_below(&self, labels: &[&str]) -> Name {
        // The limit on the domain's length leaves room for the labels, so this cannot fail.
        Name::from_labels(labels.iter().map(|label| label.as_bytes()).chain(self.domain.iter()))
            .unwrap_or_default()
    }
}

fn address_data(ip: IpAddr) -> RData {
    match ip {
        IpAddr::V4(ip) => RData::A(A(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA(ip)),
    }
}
