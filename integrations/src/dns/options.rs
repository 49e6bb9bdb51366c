//! The command-line options of the DNS server, and their validation.

use std::net::{IpAddr, SocketAddr};

use clap::Args;
use coterie_common::net::{Authenticator, Failure};
use ipnet::IpNet;

#[cfg(feature = "dns")]
use super::DnsServer;
use crate::options::parse_listen_address;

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
    /// binds to 127.0.0.1. Port 0 picks a free port, which the LISTENING log event reports. In a secure cluster, any
    /// other than a loopback address needs --dns-allow.
    #[arg(long, value_name = "[IP:]PORT", env = "COTERIE_DNS", value_parser = parse_listen_address)]
    #[arg(help_heading = "DNS")]
    dns: Option<SocketAddr>,

    /// Domain under which --dns serves its names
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
}

impl DnsArgs {
    /// Starts the server if `--dns` is set. It answers SERVFAIL until it follows a node.
    pub(crate) fn start(&self, auth: &Authenticator) -> Result<Option<DnsServer>, Failure> {
        let Some(at) = self.dns else { return Ok(None) };
        if auth.is_secure() && !at.ip().is_loopback() && self.dns_allow.is_empty() {
            return Err(Failure::usage(format!(
                "--dns {at}: DNS is not authenticated, so a secure cluster serves it only on loopback; use \
                 --dns-allow to name the networks that may read the members' addresses"
            )));
        }
        let addresses_max = self.dns_max_answers.map_or(usize::MAX, usize::from);
        DnsServer::start(at, &self.dns_domain, self.dns_allow.clone(), addresses_max).map(Some)
    }
}

/// Takes the place of the server in a build without one. It has no values.
#[cfg(not(feature = "dns"))]
#[derive(Debug)]
pub(crate) enum DnsServer {}

#[cfg(not(feature = "dns"))]
impl DnsServer {
    fn start(
        at: SocketAddr,
        _domain: &str,
        _allowed: Vec<IpNet>,
        _addresses_max: usize,
    ) -> Result<Self, Failure> {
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
        _node: &dyn crate::NodeApi,
        _known: tokio::sync::watch::Receiver<crate::KnownMembers>,
    ) -> tokio::runtime::Handle {
        match *self {}
    }
}

/// Parses `--dns-domain` into lower case, without a final dot.
fn parse_domain(text: &str) -> Result<String, String> {
    let domain = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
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
