//! The command-line options of the DNS server, and their validation.

use std::net::{IpAddr, SocketAddr};

use clap::Args;
use coterie_common::net::Failure;
use ipnet::IpNet;

#[cfg(feature = "dns")]
use super::DnsServer;
use super::preference::Preference;
use crate::listen_address::parse_listen_address;
use crate::security::Security;

/// The default of `--dns-domain`.
pub(super) const DEFAULT_DOMAIN: &str = "coterie";

/// The maximum length of `--dns-domain`. It leaves room for the longest service name within a name's 253 characters.
const DOMAIN_BYTES_MAX: usize = 128;

/// The maximum length of one label of a DNS name.
const LABEL_BYTES_MAX: usize = 63;

/// Options for the DNS server.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct DnsArgs {
    /// Answer DNS queries for services, members and leaders, over UDP and TCP [default: off]
    ///
    /// The names are NAME.service.coterie, NAME.member.coterie and NAME.leader.coterie. A bare port, such as 8600,
    /// binds to 127.0.0.1. Port 0 picks a free port, which the LISTENING log event reports. Any other than a
    /// loopback address needs --dns-allow, or --insecure in a cluster without keys.
    #[arg(long, value_name = "[IP:]PORT", env = "COTERIE_DNS", value_parser = parse_listen_address)]
    #[arg(help_heading = "DNS")]
    dns: Option<SocketAddr>,

    /// Domain under which --dns serves its names
    ///
    /// Under the domain `consul`, the node also answers Consul's names, such as NAME.service.dc1.consul and
    /// NAME.node.consul.
    #[arg(long, value_name = "DOMAIN", env = "COTERIE_DNS_DOMAIN", default_value = DEFAULT_DOMAIN)]
    #[arg(value_parser = parse_domain, help_heading = "DNS")]
    dns_domain: String,

    /// Answer DNS queries only from this network or address; repeatable [default: any]
    ///
    /// Example: 10.0.0.0/24,127.0.0.1. DNS is not authenticated, so these clients can read the addresses of the members.
    #[arg(long, value_name = "NETWORK", env = "COTERIE_DNS_ALLOW", value_delimiter = ',')]
    #[arg(value_parser = parse_network, requires = "dns", help_heading = "DNS")]
    dns_allow: Vec<IpNet>,

    /// Put at most this many A or AAAA records into an answer, in rotation [default: all]
    ///
    /// Use 1 for clients that sort the addresses, as glibc does. SRV answers stay complete.
    #[arg(long, value_name = "N", env = "COTERIE_DNS_MAX_ANSWERS", value_parser = clap::value_parser!(u16).range(1..))]
    #[arg(requires = "dns", help_heading = "DNS")]
    dns_max_answers: Option<u16>,

    /// Answer only with instances whose member has this tag, or with all if none of them is available [example: zone]
    ///
    /// With only a KEY, the value is that of this peer's own tag. A seed has no tags, so it needs KEY=VALUE.
    #[arg(
        long,
        value_name = "KEY[=VALUE]",
        env = "COTERIE_DNS_PREFER",
        requires = "dns",
        help_heading = "DNS"
    )]
    dns_prefer: Option<Preference>,
}

/// The validated options that determine the answers.
#[derive(Debug)]
#[cfg_attr(not(feature = "dns"), expect(dead_code, reason = "only the server reads them"))]
pub(super) struct Settings {
    pub(super) domain: String,
    /// The optional label between Consul's names and the domain.
    pub(super) datacenter: String,
    /// The networks of the clients that get answers. Empty means all.
    pub(super) allowed: Vec<IpNet>,
    /// The maximum number of A or AAAA records in an answer.
    pub(super) addresses_max: usize,
    pub(super) preference: Option<Preference>,
}

#[cfg(feature = "dns")]
impl Settings {
    /// Returns settings without limits, a datacenter or a preference.
    pub(super) fn for_domain(domain: &str) -> Self {
        let (domain, datacenter) = (domain.to_owned(), String::new());
        Settings { domain, datacenter, allowed: Vec::new(), addresses_max: usize::MAX, preference: None }
    }
}

impl DnsArgs {
    /// Fails if an option needs something that only a peer has.
    pub(crate) fn check_for_seed(&self) -> Result<(), Failure> {
        match &self.dns_prefer {
            Some(Preference { key, value: None }) => Err(Failure::usage(format!(
                "--dns-prefer {key:?}: a seed has no tags; write KEY=VALUE, as in zone=a"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// Starts the server if `--dns` is set. It answers SERVFAIL until it follows a node.
    pub(crate) fn start(&self, security: Security, datacenter: &str) -> Result<Option<DnsServer>, Failure> {
        let Some(at) = self.dns else { return Ok(None) };
        if self.dns_allow.is_empty() {
            let remedy = "use --dns-allow to name the networks that may read the members' addresses";
            security.check_unprotected(("--dns", at), "DNS is not authenticated", remedy)?;
        }
        let settings = Settings {
            domain: self.dns_domain.clone(),
            datacenter: datacenter.to_owned(),
            allowed: self.dns_allow.clone(),
            addresses_max: self.dns_max_answers.map_or(usize::MAX, usize::from),
            preference: self.dns_prefer.clone(),
        };
        DnsServer::start(at, settings).map(Some)
    }
}

/// Takes the place of the server in a build without one. It has no values.
#[cfg(not(feature = "dns"))]
#[derive(Debug)]
pub(crate) enum DnsServer {}

#[cfg(not(feature = "dns"))]
impl DnsServer {
    fn start(at: SocketAddr, _settings: Settings) -> Result<Self, Failure> {
        Err(Failure::usage(format!(
            "--dns {at}: this program was built without DNS; build coterie-cli with its feature `dns`"
        )))
    }

    pub(crate) fn address(&self) -> SocketAddr {
        match *self {}
    }

    pub(crate) fn counters(&self) -> std::sync::Arc<super::DnsCounters> {
        match *self {}
    }

    pub(crate) fn serve(
        &self,
        _node: &std::sync::Arc<dyn crate::NodeApi>,
        _known: tokio::sync::watch::Receiver<crate::KnownMembers>,
    ) -> tokio::runtime::Handle {
        match *self {}
    }
}

/// Parses `--dns-domain` into lower case, without a final dot.
fn parse_domain(text: &str) -> Result<String, String> {
    let domain = text.trim_suffix('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if domain.len() <= DOMAIN_BYTES_MAX && domain.split('.').all(is_label) {
        Ok(domain)
    } else {
        Err(format!(
            "expected a domain such as coterie.internal, of at most {DOMAIN_BYTES_MAX} letters, digits, hyphens and dots"
        ))
    }
}

fn parse_network(text: &str) -> Result<IpNet, String> {
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network.map_err(|_| "expected a network such as 10.0.0.0/24, or an IP address".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_is_normalized_and_limited() {
        assert_eq!(parse_domain("Prod.Example.").as_deref(), Ok("prod.example"));
        let longest = format!("{0}.{0}.ab", "a".repeat(62));
        assert_eq!(parse_domain(&longest).map(|domain| domain.len()), Ok(DOMAIN_BYTES_MAX));
        for bad in ["", ".", ".a", "a..b", "-a", "a b", "ü", "*", &"a".repeat(64), &format!("{longest}c")] {
            assert!(parse_domain(bad).is_err(), "{bad:?}");
        }
    }
}
