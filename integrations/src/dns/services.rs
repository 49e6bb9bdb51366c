//! Indexes of the services' instances, from which an answer takes only the records that it returns.
//!
//! The first query after a change of a service builds its index. Changes of other services and members keep it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use coterie_common::{Catalog, Endpoint, Health, MemberId, View, find_instance};
use hickory_server::proto::rr::Name;

use super::names::key;
use super::zones::ServiceName;
use crate::cursor::Cursor;
use crate::known::{KnownMembers, Update};

/// The target of an SRV record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    Ip(IpAddr),
    Name(Name),
}

/// The content of an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Server {
    pub(super) host: Host,
    pub(super) port: u16,
    pub(super) weight: u16,
}

/// The content of the records of one name. Each list is sorted, and has no duplicates.
#[derive(Debug, Default)]
pub(super) struct Records {
    /// The IP addresses, each with port 0.
    pub(super) addresses: Vec<SocketAddr>,
    /// The host names. Empty if there are addresses.
    pub(super) aliases: Vec<Name>,
    /// The instances that have a port.
    pub(super) servers: Vec<Server>,
}

impl Records {
    /// Returns the records of the preferred ones of `available`. A type of record without a preferred one has all.
    fn new(available: &[Endpoint], is_preferred: impl Fn(&Endpoint) -> bool) -> Self {
        let all: Vec<(Server, bool)> = available
            .iter()
            .filter_map(|endpoint| Some((server(endpoint)?, is_preferred(endpoint))))
            .collect();
        let choose = |is_usable: fn(&Server) -> bool| -> Vec<Server> {
            let has_preferred = all.iter().any(|(server, is_preferred)| *is_preferred && is_usable(server));
            let chosen = all
                .iter()
                .filter(|(server, is_preferred)| *is_preferred == has_preferred && is_usable(server));
            chosen.map(|(server, _)| server.clone()).collect()
        };
        let mut records = Records { servers: choose(|server| server.port != 0), ..Records::default() };
        // Two members may advertise the same address. The higher weight wins.
        records
            .servers
            .sort_by(|a, b| (&a.host, a.port, Reverse(a.weight)).cmp(&(&b.host, b.port, Reverse(b.weight))));
        records.servers.dedup_by(|later, first| (&later.host, later.port) == (&first.host, first.port));
        // A name with a CNAME record can have no addresses, so host names count only if no chosen instance has one.
        let mut hosts = choose(|_| true);
        if hosts.iter().any(|server| matches!(server.host, Host::Ip(_))) {
            hosts = choose(|server| matches!(server.host, Host::Ip(IpAddr::V4(_))));
            hosts.extend(choose(|server| matches!(server.host, Host::Ip(IpAddr::V6(_)))));
        }
        for Server { host, .. } in hosts {
            match host {
                Host::Ip(ip) => records.addresses.push(SocketAddr::new(ip, 0)),
                Host::Name(name) => records.aliases.push(name),
            }
        }
        records.addresses.sort_unstable();
        records.addresses.dedup();
        records.aliases.sort();
        records.aliases.dedup();
        records
    }
}

fn server(endpoint: &Endpoint) -> Option<Server> {
    let host = match endpoint.ip() {
        Some(ip) => Host::Ip(ip.to_canonical()),
        None => Host::Name(Name::from_labels(endpoint.host().split_terminator('.').map(str::as_bytes)).ok()?),
    };
    Some(Server { host, port: endpoint.instance.port, weight: endpoint.instance.weight })
}

/// The instances of a service that have one tag.
#[derive(Debug, Default)]
struct Tagged {
    available: Vec<Endpoint>,
    records: Option<Arc<Records>>,
}

/// The parts of one service's index that queries have needed so far.
#[derive(Debug, Default)]
struct ServiceIndex {
    records: Option<Arc<Records>>,
    /// Every tag of an instance, whatever its health, by its [`key`].
    tags: Option<BTreeMap<Vec<String>, Tagged>>,
}

/// The indexes of the services that exist and have been queried.
#[derive(Debug, Default)]
pub(super) struct ServiceNames {
    services: BTreeMap<String, ServiceIndex>,
    /// What follows each dot in the name of a service, once a query has needed that.
    suffixes: Option<BTreeSet<String>>,
    /// The catalog, the view and the preferred member tag that the indexes reflect.
    catalog: Arc<Catalog>,
    cursor: Option<Cursor>,
    preferred: Option<(String, String)>,
    only_passing: bool,
}

impl ServiceNames {
    /// Sets whether the records omit degraded instances.
    pub(super) fn set_only_passing(&mut self, only_passing: bool) {
        if std::mem::replace(&mut self.only_passing, only_passing) != only_passing {
            self.services.clear();
        }
    }

    /// Discards the indexes that the changes since the previous call have made obsolete.
    pub(super) fn catch_up(
        &mut self,
        catalog: Arc<Catalog>,
        known: &KnownMembers,
        preferred: Option<(&str, &str)>,
    ) {
        if self.preferred.as_ref().map(|(key, value)| (key.as_str(), value.as_str())) != preferred {
            self.preferred = preferred.map(|(key, value)| (key.to_owned(), value.to_owned()));
            self.services.clear();
        }
        if !Arc::ptr_eq(&self.catalog, &catalog) {
            self.services.retain(|name, _| catalog.has_same_endpoints(&self.catalog, name));
            (self.catalog, self.suffixes) = (catalog, None);
        }
        // The indexes depend on the members' tags, and on which endpoints are plain services.
        while let Some((cursor, update)) = known.next_update(self.cursor) {
            match update {
                Update::View(..) => self.services.clear(),
                Update::Step(step) => {
                    step.members_with_new_tags_or_ids().for_each(|id| self.discard_services_of(id));
                }
            }
            self.cursor = Some(cursor);
        }
    }

    fn discard_services_of(&mut self, member: MemberId) {
        for endpoint in self.catalog.endpoints_of(member) {
            self.services.remove(&endpoint.instance.service);
        }
    }

    /// Returns the records of `name`, or `None` if it does not exist.
    ///
    /// The name of a service may have dots, so `a.b.c` has three readings. The one with the shortest service wins.
    pub(super) fn get(&mut self, name: &ServiceName<'_>, view: &View) -> Option<Arc<Records>> {
        if let Some(records) = self.get_exactly(name, view) {
            return Some(records);
        }
        let suffixes = self.suffixes.get_or_insert_with(|| {
            let names = self.catalog.endpoint_names();
            names.flat_map(|name| splits(name).map(|(_, suffix)| suffix.to_owned())).collect()
        });
        if !suffixes.contains(name.service) {
            return None;
        }
        let whole = name.tag.iter().map(String::as_str).chain([name.service]).collect::<Vec<_>>().join(".");
        let is_parent = suffixes.contains(&whole);
        let tagged = splits(&whole).map(|(tag, service)| (Some(tag.to_owned()), service));
        let mut readings = tagged.chain([(None, whole.as_str())]);
        // The reading does not depend on health, so that a failure never sends clients to another service.
        let found = readings.find(|(tag, service)| {
            self.get_exactly(&ServiceName { service, tag: tag.clone(), needs_available: false }, view)
                .is_some()
        });
        let found =
            found.and_then(|(tag, service)| self.get_exactly(&ServiceName { service, tag, ..*name }, view));
        found.or_else(|| is_parent.then(Arc::default))
    }

    fn get_exactly(&mut self, name: &ServiceName<'_>, view: &View) -> Option<Arc<Records>> {
        let (services, catalog, preferred) = (&mut self.services, &self.catalog, &self.preferred);
        let is_served = |it: &Endpoint| {
            it.is_available() && (!self.only_passing || it.instance.health == Health::Healthy)
        };
        let available = || catalog.available_endpoints(name.service).iter().filter(|it| is_served(it));
        if catalog.endpoints(name.service).is_empty()
            || (name.needs_available && available().next().is_none())
        {
            return None;
        }
        let is_preferred = |endpoint: &Endpoint| {
            let Some((key, value)) = preferred else { return false };
            view.get(endpoint.member).is_some_and(|member| member.tags.get(key) == Some(value))
        };
        let build = |available: &[Endpoint]| Arc::new(Records::new(available, is_preferred));
        let index = services.entry(name.service.to_owned()).or_default();
        let Some(tag) = &name.tag else {
            return Some(Arc::clone(
                index.records.get_or_insert_with(|| build(&Vec::from_iter(available().cloned()))),
            ));
        };
        let tags = index.tags.get_or_insert_with(|| index_tags(catalog, name.service, view, is_served));
        let wanted = key(tag);
        // The tag `v1.2` makes `2.NAME` exist. NXDOMAIN would tell a resolver that no name below it exists.
        let below = tags.range_mut(wanted.clone()..).take_while(|(key, _)| key.starts_with(&wanted));
        let mut existing = below.filter(|(_, tagged)| !name.needs_available || !tagged.available.is_empty());
        let (key, Tagged { available, records }) = existing.next()?;
        Some(if *key == wanted {
            Arc::clone(records.get_or_insert_with(|| build(available)))
        } else {
            Arc::default()
        })
    }
}

/// Splits `name` at each of its dots, from the last to the first.
fn splits(name: &str) -> impl Iterator<Item = (&str, &str)> {
    name.rmatch_indices('.').map(|(dot, _)| (&name[..dot], &name[dot + 1..]))
}

/// Indexes the instances of `service` by tag. The tags of a plain service are those of its member, as `KEY=VALUE`.
fn index_tags(
    catalog: &Catalog,
    service: &str,
    view: &View,
    is_served: impl Fn(&Endpoint) -> bool,
) -> BTreeMap<Vec<String>, Tagged> {
    let mut index = BTreeMap::<_, Tagged>::new();
    for endpoint in catalog.endpoints(service) {
        let is_plain = find_instance(catalog.registered_by(endpoint.member), &endpoint.instance.id).is_none();
        let member_tags = view.get(endpoint.member).filter(|_| is_plain).into_iter().flat_map(|it| &it.tags);
        let member_tags = member_tags.map(|(name, value)| key(&format!("{name}={value}")));
        for key in endpoint.instance.tags.iter().map(|tag| key(tag)).chain(member_tags) {
            index.entry(key).or_default().available.extend(is_served(endpoint).then(|| endpoint.clone()));
        }
    }
    index
}
