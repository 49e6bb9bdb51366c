//! The command-line options of the Consul-compatible API.

use std::net::SocketAddr;

use clap::Args;
use coterie_common::check_service_name;
use coterie_common::net::Failure;

#[cfg(feature = "consul")]
use super::ConsulSettings;
use crate::listen_address::parse_listen_address;

/// Options for the Consul-compatible API.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ConsulArgs {
    /// Serve Consul's HTTP API for service discovery [default: off]
    ///
    /// A bare port, such as 8500, binds to 127.0.0.1. Port 0 picks a free port, which the LISTENING log event reports.
    /// The port does not need --http, but has its access rules and uses --http-token, --http-read-token, --http-cert and
    /// --http-key. Any other than a loopback address needs --http-cert, or --insecure in a cluster without keys. With a
    /// scheme, as in `http://127.0.0.1:8500`, a loopback address serves plain HTTP despite --http-cert.
    #[arg(long, value_name = "[IP:]PORT", env = "COTERIE_CONSUL", value_parser = parse_listener)]
    #[arg(help_heading = "Consul")]
    consul: Option<Listener>,

    /// Name under which Consul's clients know this cluster
    #[arg(long, value_name = "NAME", env = "COTERIE_CONSUL_DATACENTER", default_value = "dc1")]
    #[arg(value_parser = parse_datacenter, help_heading = "Consul")]
    consul_datacenter: String,
}

/// The value of `--consul`.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Listener {
    at: SocketAddr,
    /// Whether the port ignores `--http-cert`.
    is_plain: bool,
}

fn parse_listener(text: &str) -> Result<Listener, String> {
    let plain = text.strip_prefix("http://").map(|rest| rest.trim_end_matches('/'));
    let at = parse_listen_address(plain.unwrap_or(text))?;
    if plain.is_some() && !at.ip().is_loopback() {
        return Err(
            "http:// needs a loopback address, as in http://127.0.0.1:8500; otherwise omit it".to_owned()
        );
    }
    Ok(Listener { at, is_plain: plain.is_some() })
}

impl ConsulArgs {
    /// Returns whether the port serves plain HTTP even if the node has a certificate.
    pub(crate) fn is_plain(&self) -> bool {
        self.consul.is_some_and(|listener| listener.is_plain)
    }

    /// Returns the name of the datacenter, which is one lower-case DNS label.
    pub(crate) fn datacenter(&self) -> &str {
        &self.consul_datacenter
    }

    /// Returns the address and the settings of the port, if `--consul` is set.
    pub(crate) fn settings(&self) -> Result<Option<(SocketAddr, ConsulSettings)>, Failure> {
        let Some(Listener { at, .. }) = self.consul else { return Ok(None) };
        let settings = ConsulSettings::new(self.datacenter())
            .map_err(|reason| Failure::usage(format!("--consul {at}: {reason}")))?;
        Ok(Some((at, settings)))
    }
}

#[cfg(not(feature = "consul"))]
const NOT_BUILT: &str =
    "this program was built without Consul's API; build coterie-cli with its feature `consul`";

/// Fails, because this build cannot parse Consul's definitions.
#[cfg(not(feature = "consul"))]
pub fn open_services_directory(
    path: &std::path::Path,
    _allows_scripts: bool,
) -> Result<crate::registrations::ServicesDirectory, String> {
    Err(format!("--services-dir {}: {NOT_BUILT}", path.display()))
}

/// Takes the place of the settings in a build without the API. It has no values.
#[cfg(not(feature = "consul"))]
#[derive(Debug)]
pub(crate) enum ConsulSettings {}

#[cfg(not(feature = "consul"))]
impl ConsulSettings {
    fn new(_datacenter: &str) -> Result<Self, String> {
        Err(NOT_BUILT.to_owned())
    }

    pub(crate) fn start(
        self,
        _phase: tokio::sync::watch::Receiver<crate::http::phase::Phase>,
        _counters: std::sync::Arc<super::ConsulCounters>,
    ) -> std::sync::Arc<dyn crate::http::phase::ForeignApi> {
        match self {}
    }
}

/// Parses `--consul-datacenter` into lower case. Consul also allows `_`.
fn parse_datacenter(text: &str) -> Result<String, String> {
    let name = text.to_ascii_lowercase();
    match check_service_name(&name.replace('_', "0")) {
        Ok(()) => Ok(name),
        Err(_) => {
            Err("expected a name such as dc1, of at most 63 letters, digits, `_` and inner `-`".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loopback_address_can_ignore_the_certificate() {
        for (text, is_plain) in
            [("8500", false), ("http://127.0.0.1:8500/", true), ("http://[::1]:8500", true)]
        {
            assert_eq!(parse_listener(text).map(|it| (it.at.port(), it.is_plain)), Ok((8500, is_plain)));
        }
        assert!(parse_listener("http://0.0.0.0:8500").unwrap_err().contains("loopback"));
    }

    #[test]
    fn datacenter_is_one_label_in_lower_case() {
        assert_eq!(parse_datacenter("EU_west-1").as_deref(), Ok("eu_west-1"));
        assert!(parse_datacenter(&"a".repeat(63)).is_ok());
        for bad in ["", "a.b", "-a", "a b", "ü", &"a".repeat(64)] {
            assert!(parse_datacenter(bad).is_err(), "{bad:?}");
        }
    }
}
