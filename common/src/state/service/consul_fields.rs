//! The parts of an instance that Consul's API stores for its clients.

use std::collections::BTreeMap;

use crate::identity::seed_list::split_host_port;
use serde::{Deserialize, Serialize};

/// The fields of a registration that only Consul's API shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConsulFields {
    /// The name of the service as the client wrote it, if that has a capital letter.
    pub spelling: Option<String>,
    /// The value of `EnableTagOverride`. It has no effect, because the catalog accepts no writes.
    pub enable_tag_override: bool,
    /// Further addresses of the instance, by name.
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
}

/// A further address of an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaggedAddress {
    /// Any text. Most clients write a host, and some a URL.
    pub address: String,
    /// The port, or 0.
    pub port: u16,
}

impl ConsulFields {
    /// Describes an invalid field of an instance of `service`.
    pub(super) fn find_problem(&self, service: &str) -> Option<String> {
        if let Some(spelling) = self.spelling.as_ref().filter(|it| !it.eq_ignore_ascii_case(service)) {
            return Some(format!("the spelling {spelling:?}, which differs from the name {service}"));
        }
        let mut texts = self.tagged_addresses.iter().flat_map(|(name, it)| [name, &it.address]);
        let invalid = texts.find(|text| text.contains(char::is_control))?;
        Some(format!("a control character in the tagged address {invalid:?}"))
    }
}

impl TaggedAddress {
    /// Returns the host of a URL or of `HOST:PORT`, and otherwise the whole text.
    pub(crate) fn host(&self) -> &str {
        let is_scheme =
            |text: &str| text.bytes().all(|it| it.is_ascii_alphanumeric() || b"+-.".contains(&it));
        let url = self.address.split_once("://").filter(|(scheme, _)| is_scheme(scheme));
        let authority = url.and_then(|(_, rest)| rest.split(['/', '?', '#']).next());
        let authority = authority.filter(|it| !it.is_empty()).unwrap_or(&self.address);
        let host = match split_host_port(authority) {
            Ok((host, port)) if port.parse::<u16>().is_ok() => host,
            _ => authority.strip_circumfix('[', ']').unwrap_or(authority),
        };
        if host.is_empty() || host.contains(['/', '@']) { &self.address } else { host }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_found_in_every_usual_form() {
        for (address, host) in [
            ("10.0.0.1", "10.0.0.1"),
            ("2001:db8::1", "2001:db8::1"),
            ("db.example:5432", "db.example"),
            ("grpc://10.0.0.1:9000?isSecure=false", "10.0.0.1"),
            ("http://[::1]:80/a", "::1"),
            ("http://[::1]/a", "::1"),
            ("dns:///10.0.0.2:9000", "dns:///10.0.0.2:9000"),
            ("//10.0.0.2:9000", "//10.0.0.2:9000"),
            ("10.0.0.2/a?b=http://10.0.0.1", "10.0.0.2/a?b=http://10.0.0.1"),
            ("http://10.0.0.1:1@10.0.0.2", "http://10.0.0.1:1@10.0.0.2"),
        ] {
            assert_eq!(TaggedAddress { address: address.to_owned(), port: 0 }.host(), host);
        }
    }
}
