//! Parses the name of a query for a service. Labels are in lower case and in reverse order, without the domain.

/// The domain under which the server also answers Consul's names.
pub(super) const CONSUL_DOMAIN: &str = "consul";

/// The labels below the domain that have a meaning of their own. A datacenter of such a name cannot hide them.
const ZONES: [&str; 7] = ["service", "available", "member", "leader", "addr", "ns", "node"];

/// A name that selects instances of a service.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServiceName<'a> {
    pub(super) service: &'a str,
    /// The tag that an instance must have. Its dots separate labels.
    pub(super) tag: Option<String>,
    /// Whether the name exists only while it has an available instance.
    pub(super) needs_available: bool,
}

/// The meaning of a name in a zone of services.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ServiceZoneName<'a> {
    Service(ServiceName<'a>),
    /// A name that has no records, and may have names below it.
    Parent,
}

/// Removes the optional label of the datacenter.
pub(super) fn without_datacenter<'a>(labels: &'a [String], datacenter: Option<&str>) -> &'a [String] {
    match labels {
        [first, rest @ ..] if Some(first.as_str()) == datacenter && !ZONES.contains(&first.as_str()) => rest,
        _ => labels,
    }
}

/// Parses `[TAG.]NAME.ZONE` and `_NAME._TAG.ZONE`, where the tag `tcp` selects all instances.
pub(super) fn parse_service_name<'a>(labels: &[&'a str], is_consul: bool) -> Option<ServiceZoneName<'a>> {
    let (needs_available, below) = match labels {
        // Consul's clients expect NXDOMAIN when no instance is available.
        ["service", below @ ..] => (is_consul, below),
        ["available", below @ ..] => (true, below),
        [first, ..] if is_consul && first.starts_with('_') => (true, labels),
        _ => return None,
    };
    let Some((first, rest)) = below.split_first() else { return Some(ServiceZoneName::Parent) };
    let (service, tag) = match (first.strip_prefix('_'), rest) {
        (Some(_), []) => return Some(ServiceZoneName::Parent),
        (Some(tag), [service]) => (service.strip_prefix('_')?, (tag != "tcp").then(|| tag.to_owned())),
        (Some(_), _) => return None,
        (None, []) => (*first, None),
        (None, tag) => (*first, Some(tag.iter().rev().copied().collect::<Vec<_>>().join("."))),
    };
    Some(ServiceZoneName::Service(ServiceName { service, tag, needs_available }))
}
