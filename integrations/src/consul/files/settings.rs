//! The settings of Consul's agent, which often share a directory with the services. Only `only_passing` has an effect.
//!
//! Any other key is an error, because a mistyped `service` would otherwise remove an instance.

use super::tree::{Content, Mistake, Node};

/// The first words of the families of settings. They also cover the settings of later releases.
const FAMILIES: &str = "\
    acl advertise auto bootstrap disable enable encrypt gossip license log primary raft reconnect retry segment \
    serf start_join sync_coordinate tls ui verify version";

const OTHERS: &str = "\
    addresses ae_interval alt_domain audit autopilot bind_addr ca_file ca_path cache cert_file \
    check_deregister_interval_min check_output_max_size check_reap_interval check_update_interval client_addr \
    cloud config_entries connect consul data_dir datacenter default_intention_policy default_query_time \
    discard_check_output discovery_max_stale dns_config domain experiments http_config key_file leave_on_terminate \
    limits locality max_query_time node_id node_meta node_name non_voting_server partition peering performance \
    pid_file ports protocol read_replica recursors rejoin_after_leave reporting revision rpc segments server \
    server_name server_rejoin_age_max session_ttl_min skip_leave_on_interrupt snapshot_agent syslog_facility \
    tagged_addresses telemetry translate_wan_addrs unix_sockets use_streaming_backend watches xds";

/// The families and settings on which clients' requests depend, each with the consequence of ignoring it, or the remedy.
const ROUTING: [(&str, &str); 16] = [
    ("acl", "every client can find every service; see --http-token and --dns-allow"),
    ("addresses client_addr ports", "--consul and --dns set where this peer listens"),
    ("advertise_addr bind_addr", "an instance without an address has that of this peer"),
    ("alt_domain domain", "DNS answers only under --dns-domain"),
    ("config_entries connect", "Coterie has no service mesh"),
    ("datacenter", "requests and names must use that of --consul-datacenter"),
    (
        "dns_config.a_record_limit dns_config.udp_answer_limit",
        "--dns-max-answers limits the records of an answer",
    ),
    (
        "discovery_max_stale dns_config.allow_stale dns_config.max_stale",
        "without a quorum, DNS answers from the last catalog",
    ),
    ("dns_config.node_ttl dns_config.service_ttl dns_config.soa", "the TTL of the records is fixed"),
    (
        "enable_agent_tls_for_checks",
        "checks send no client certificate, and trust SSL_CERT_FILE or the system's certificates",
    ),
    (
        "locality partition peering retry_join_wan segment start_join_wan",
        "a cluster has one catalog; see --dns-prefer",
    ),
    ("node_meta", "filters on the node's metadata see only --tag"),
    ("node_name", "the node's name comes from --tag name=NAME"),
    ("recursors", "DNS refuses the names outside its domain; forward only that domain to this peer"),
    ("tagged_addresses translate_wan_addrs", "all clients get the same address"),
    ("watches", "no handler runs; use a hook or `consul watch`"),
];

fn is_in(families: &str, key: &str) -> bool {
    families
        .split(' ')
        .filter_map(|it| key.strip_prefix(it))
        .any(|rest| rest.is_empty() || rest.starts_with('_'))
}

/// The settings of one file.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) only_passing: Option<bool>,
    ignored: Vec<String>,
}

impl Settings {
    pub(super) fn read(&mut self, key: &str, node: &Node) -> Result<(), Mistake> {
        let name = key.to_ascii_lowercase();
        if name == "dns_config" {
            return node.items().iter().try_for_each(|block| self.read_dns(block));
        }
        if !is_in(FAMILIES, &name) && !OTHERS.split(' ').any(|it| it == name) {
            return Err(node.mistake(format!(
                "unknown key {key:?}; a file may have service, services, check and checks"
            )));
        }
        self.ignored.push(name);
        Ok(())
    }

    fn read_dns(&mut self, block: &Node) -> Result<(), Mistake> {
        for (key, node) in block.entries()? {
            match (key.to_ascii_lowercase().as_str(), &node.content) {
                ("only_passing", Content::Scalar(value)) if value.is_boolean() || value.is_null() => {
                    self.only_passing = value.as_bool();
                }
                ("only_passing", _) => {
                    return Err(node.mistake("only_passing must be true or false, without quotes"));
                }
                (name, _) => self.ignored.push(format!("dns_config.{}", name.escape_debug())),
            }
        }
        Ok(())
    }

    /// Returns a sentence that lists the ignored settings, and one for each that can change where requests go.
    pub(super) fn notices(&self) -> impl Iterator<Item = String> {
        let all = (!self.ignored.is_empty())
            .then(|| format!("ignored the settings of Consul's agent: {}", self.ignored.join(", ")));
        all.into_iter().chain(ROUTING.iter().filter_map(|(families, consequence)| {
            let name = self.ignored.iter().find(|name| is_in(families, name))?;
            Some(format!("{name} has no effect: {consequence}"))
        }))
    }
}
