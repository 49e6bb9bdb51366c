//! Turns a DNS request into its response.
//!
//! A query reads the node's current catalog, view or leaders. Each index catches up within the query, so an answer
//! changes as soon as the node's state does.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use coterie_common::{Address, Catalog, KnownLeaders};
use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::{Edns, Header, MessageType, OpCode, Query, ResponseCode};
use hickory_server::proto::rr::rdata::{A, AAAA, CNAME, NS, SOA, SRV};
use hickory_server::proto::rr::{DNSClass, Name, RData, RecordType};
use hickory_server::proto::serialize::binary::BinDecodable;
use hickory_server::server::Request;
use tokio::sync::{mpsc, watch};

use super::addresses::{by_family, ip_label, parse_hex_ipv4_label, parse_ip_label, rotated, rotated_ips};
use super::counters::DnsCounters;
use super::names::{LeaderNames, MemberNames, key};
use super::options::Settings;
use super::preference::Preference;
use super::response::{Response, TTL_SECONDS};
use super::services::{Host, Records, Server, ServiceNames};
use super::truncation::{TruncationWarnings, UDP_BYTES_MAX, client_rotation, refill, udp_bytes_max};
use super::udp::Ends;
use super::zones::{CONSUL_DOMAIN, ServiceName, ServiceZoneName, parse_service_name, without_datacenter};
use crate::KnownMembers;
use crate::node_names::NodeNames;

/// The step of the rotation: 2^32 divided by the golden ratio.
///
/// With a step of one record, a client that always sends two queries would always see the same of two instances first.
const ROTATION_STEP: u32 = 0x9E37_79B9;

/// The refresh, retry and expiry times of the SOA record. Only secondary servers read them, and there are none.
const SOA_SECONDS: i32 = 3_600;

/// The priority of every SRV record.
const SRV_PRIORITY: u16 = 1;

/// Returns the address of the member that answers, or `None` on a seed.
type OwnAddress = Box<dyn Fn() -> Option<Address> + Send + Sync>;

/// How a request arrived, which determines the maximum size of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// 512 bytes, or the client's EDNS size. An unknown client gets at most 4,096 bytes.
    Udp,
    /// 65,535 bytes.
    Tcp,
}

/// Answers the DNS requests for one domain.
#[derive(Debug)]
pub struct Responder {
    domain: Name,
    settings: Settings,
    /// Unset until the node has started.
    sources: OnceLock<Sources>,
    rotation: AtomicU32,
    truncations: TruncationWarnings,
    /// Whether answers omit degraded instances. An edit of `--services-dir` can change it.
    pub(super) only_passing: OnceLock<Arc<AtomicBool>>,
    /// The queue of refused clients for the node's event log.
    pub(super) refused: OnceLock<mpsc::Sender<IpAddr>>,
    pub(super) counters: Arc<DnsCounters>,
}

/// The state of the node, and the indexes over it.
struct Sources {
    catalog: watch::Receiver<Option<Arc<Catalog>>>,
    known: watch::Receiver<KnownMembers>,
    leaders: watch::Receiver<KnownLeaders>,
    member_names: Mutex<MemberNames>,
    leader_names: Mutex<LeaderNames>,
    service_names: Mutex<ServiceNames>,
    node_names: Mutex<NodeNames>,
    own_address: OwnAddress,
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").finish_non_exhaustive()
    }
}

pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Responder {
    /// Creates a responder without a node. The domain must have passed the check of `--dns-domain`.
    pub(super) fn with_settings(settings: Settings) -> Self {
        Responder {
            domain: Name::from_labels(settings.domain.split('.').map(str::as_bytes)).unwrap_or_default(),
            settings,
            sources: OnceLock::new(),
            only_passing: OnceLock::new(),
            refused: OnceLock::new(),
            rotation: AtomicU32::new(0),
            truncations: TruncationWarnings::new(),
            counters: Arc::default(),
        }
    }

    /// Sets the state from which the responder answers. Only the first call has an effect.
    pub(super) fn follow(
        &self,
        catalog: watch::Receiver<Option<Arc<Catalog>>>,
        known: watch::Receiver<KnownMembers>,
        leaders: watch::Receiver<KnownLeaders>,
        own_address: OwnAddress,
    ) {
        self.sources.get_or_init(|| Sources {
            catalog,
            known,
            leaders,
            member_names: Mutex::default(),
            leader_names: Mutex::default(),
            service_names: Mutex::default(),
            node_names: Mutex::default(),
            own_address,
        });
    }

    /// Returns whether `--dns-allow` includes `client`, and reports a client that it excludes.
    pub(super) fn admit(&self, client: SocketAddr) -> bool {
        let (ip, allowed) = (client.ip().to_canonical(), &self.settings.allowed);
        let is_allowed = allowed.is_empty() || allowed.iter().any(|network| network.contains(&ip));
        if let Some(refused) = self.refused.get().filter(|_| !is_allowed) {
            // A flood must not delay the answers. The counter of refusals includes the clients that do not fit.
            let _ = refused.try_send(ip);
        }
        is_allowed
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
        let (client_ip, offered_bytes) = (client.ip().to_canonical(), offered.map_or(0, Edns::max_payload));
        let bytes_max = match transport {
            Transport::Udp => udp_bytes_max(client_ip, offered_bytes, &self.settings.allowed),
            Transport::Tcp => u16::MAX,
        };
        let edns = offered.map(|offered| {
            let mut edns = Edns::new();
            edns.set_max_payload(UDP_BYTES_MAX).set_dnssec_ok(offered.flags().dnssec_ok);
            edns
        });
        let mut buffer = Vec::new();
        let mut response =
            Response::new(&mut buffer, &header.metadata, question, edns, bytes_max, client_ip).ok()?;
        let code = match question {
            _ if !self.admit(client) => ResponseCode::Refused,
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
            if let Some(question) = question.filter(|_| transport == Transport::Udp)
                && let Some(text) = self.truncations.take(&question.name, client_ip, offered_bytes, bytes_max)
            {
                tracing::warn!("{text}");
            }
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
        let code = self.look_up(sources, &question.name, question.query_type, asked, response);
        if code != ResponseCode::ServFail && !response.has_answers() {
            response.add_authority(self.domain.clone(), self.soa(sources));
        }
        code
    }

    /// Adds the records of `name`, which is in the domain.
    fn look_up(
        &self,
        sources: &Sources,
        name: &Name,
        kind: RecordType,
        asked: IpAddr,
        response: &mut Response<'_>,
    ) -> ResponseCode {
        let labels = name.iter().rev().skip(self.domain.iter().count());
        let all_labels: Vec<_> =
            labels.map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
        let is_consul = self.settings.domain == CONSUL_DOMAIN;
        let labels = without_datacenter(&all_labels, is_consul.then_some(&self.settings.datacenter));
        let words: Vec<&str> = labels.iter().map(String::as_str).collect();
        let service_name = parse_service_name(&words, is_consul);
        if let Some(ServiceZoneName::Service(name)) = &service_name {
            return match self.service_records(sources, name) {
                Ok(records) => self.add_service_records(sources, &records, kind, asked, response),
                Err(code) => code,
            };
        }
        let parse_ip =
            |label| parse_ip_label(label).or_else(|| parse_hex_ipv4_label(label).filter(|_| is_consul));
        let exists = match words[..] {
            ["addr", label] => parse_ip(label).is_some_and(|ip| {
                if kind != RecordType::SRV {
                    self.add_records(&[SocketAddr::new(ip, 0)], kind, response);
                }
                true
            }),
            _ if !sources.known.borrow().is_loaded() => return ResponseCode::ServFail,
            [] if !all_labels.is_empty() => true,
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
            ["member" | "leader" | "addr"] => true,
            ["node", ..] if is_consul => {
                let name = words[1..].iter().rev().copied().collect::<Vec<_>>().join(".");
                let mut names = sources.node_names.lock().unwrap_or_else(PoisonError::into_inner);
                names.update(sources.known.borrow().view());
                if let Some(member) = names.find(&name) {
                    if kind != RecordType::SRV {
                        self.add_records(&[member.id.address.socket()], kind, response);
                    }
                    return ResponseCode::NoError;
                }
                // The name `db.eu` makes `eu` exist. The members are indexed under their `name` tags too.
                let mut members = sources.member_names.lock().unwrap_or_else(PoisonError::into_inner);
                name.is_empty() || members.catch_up(&sources.known.borrow()).has_names_below(&labels[1..])
            }
            ["member", ..] => {
                let mut names = sources.member_names.lock().unwrap_or_else(PoisonError::into_inner);
                let found = names.catch_up(&sources.known.borrow()).get(&labels[1..]);
                found.inspect(|addresses| self.add_records(addresses, kind, response)).is_some()
            }
            ["leader", ..] => {
                let KnownLeaders { announced, unknown } = sources.leaders.borrow().clone();
                if sources.known.borrow().is_saved()
                    || unknown.iter().any(|election| key(election) == labels[1..])
                {
                    return ResponseCode::ServFail;
                }
                let mut names = sources.leader_names.lock().unwrap_or_else(PoisonError::into_inner);
                let found = names.catch_up(announced).get(&labels[1..]);
                found.inspect(|addresses| self.add_records(addresses, kind, response)).is_some()
            }
            _ => service_name.is_some(),
        };
        if exists { ResponseCode::NoError } else { ResponseCode::NXDomain }
    }

    /// Returns the records of the available instances that `name` selects, or the code of the error.
    fn service_records(
        &self,
        sources: &Sources,
        name: &ServiceName<'_>,
    ) -> Result<Arc<Records>, ResponseCode> {
        // Cloning the `Arc` releases the channel's lock, for which the node would otherwise wait.
        let catalog = sources.catalog.borrow().clone().ok_or(ResponseCode::ServFail)?;
        let known = sources.known.borrow();
        if name.tag.is_some() && !known.is_loaded() {
            return Err(ResponseCode::ServFail);
        }
        let preferred = self.settings.preference.as_ref().and_then(|Preference { key, value }| {
            let own_value = || known.view().at((sources.own_address)()?)?.tags.get(key);
            Some((key.as_str(), value.as_ref().or_else(own_value)?.as_str()))
        });
        let mut names = sources.service_names.lock().unwrap_or_else(PoisonError::into_inner);
        names.set_only_passing(self.only_passing.get().is_some_and(|it| it.load(Ordering::Relaxed)));
        names.catch_up(catalog, &known, preferred);
        names.get(name, known.view()).ok_or(ResponseCode::NXDomain)
    }

    /// Adds those of `records` that have type `kind`, and returns the response code.
    fn add_service_records(
        &self,
        sources: &Sources,
        records: &Records,
        kind: RecordType,
        asked: IpAddr,
        response: &mut Response<'_>,
    ) -> ResponseCode {
        if kind == RecordType::SRV {
            self.add_srv_records(|rotation| rotated(&records.servers, rotation).cloned(), response);
        } else if !records.addresses.is_empty() {
            self.add_records(&records.addresses, kind, response);
        } else if let Some(alias) = rotated(&records.aliases, self.next_rotation()).next()
            // An instance may name its own service, so the answer follows only one alias.
            && !response.has_alias()
            && response.add_answer(&RData::CNAME(CNAME(alias.clone())))
            && kind != RecordType::CNAME
            && self.domain.zone_of(alias)
            && self.look_up(sources, alias, kind, asked, response) == ResponseCode::ServFail
        {
            return ResponseCode::ServFail;
        }
        ResponseCode::NoError
    }

    fn next_rotation(&self) -> u32 {
        self.rotation.fetch_add(ROTATION_STEP, Ordering::Relaxed)
    }

    /// Adds the records of type `kind` for `sorted`, until the response is full.
    fn add_records(&self, sorted: &[SocketAddr], kind: RecordType, response: &mut Response<'_>) {
        let server =
            |socket: &SocketAddr| Server { host: Host::Ip(socket.ip()), port: socket.port(), weight: 1 };
        let (v4, v6) = by_family(sorted);
        let family = match kind {
            RecordType::SRV => return self.add_srv_records(|it| rotated(sorted, it).map(server), response),
            RecordType::A => v4,
            RecordType::AAAA => v6,
            // RFC 8482 allows one type as the answer to ANY.
            RecordType::ANY if v4.is_empty() => v6,
            RecordType::ANY => v4,
            _ => return,
        };
        let records =
            |rotation| rotated_ips(family, rotation).take(self.settings.addresses_max).map(address_data);
        let (start, rotation) = (response.mark(), self.next_rotation());
        if !records(rotation).all(|record| response.add_answer(&record)) {
            refill(response, start, records(self.stable_rotation(response)), rotation);
        }
    }

    /// Returns the rotation that selects the records for the client of a truncated `response`.
    fn stable_rotation(&self, response: &Response<'_>) -> u32 {
        // The local clients of all peers have the same address.
        let own = || (self.sources.get()?.own_address)().filter(|_| response.client.is_loopback());
        client_rotation(own().map_or(response.client, Address::ip))
    }

    /// Adds an SRV record for each of the sorted `servers` at a rotation, and then the addresses of their targets.
    fn add_srv_records<I: Iterator<Item = Server>>(
        &self,
        servers: impl Fn(u32) -> I,
        response: &mut Response<'_>,
    ) {
        let target_of = |host| match host {
            Host::Name(name) => (name, None),
            Host::Ip(ip) => (self.name_below(&[&ip_label(ip), "addr"]), Some(ip)),
        };
        let record = |weight, port, target| RData::SRV(SRV::new(SRV_PRIORITY, weight, port, target));
        let (start, rotation) = (response.mark(), self.next_rotation());
        let mut targets = Vec::<(Name, IpAddr)>::new();
        for Server { host, port, weight } in servers(rotation) {
            let (target, ip) = target_of(host);
            // The servers of one address are adjacent, unless the rotation has split them.
            if let Some(ip) = ip
                && [targets.first(), targets.last()].iter().flatten().all(|(_, other)| *other != ip)
            {
                targets.push((target.clone(), ip));
            }
            if !response.add_answer(&record(weight, port, target)) {
                let stable = servers(self.stable_rotation(response));
                return refill(
                    response,
                    start,
                    stable.map(|it| record(it.weight, it.port, target_of(it.host).0)),
                    rotation,
                );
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
