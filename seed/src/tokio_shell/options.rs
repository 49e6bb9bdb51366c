//! The seed's command line.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser};
use coterie_common::base::address::file_name_part;
use coterie_common::base::limits::FIRST_EPOCH_MAX;
use coterie_common::health::warnings::CPU_THROTTLED;
use coterie_common::identity::seed_list::{SeedEntry, SeedList, canonical};
use coterie_common::net::Failure;
use coterie_common::net::cpu_watch::watch_cpu_quota;
use coterie_common::net::key_file::{SEED_KEY_FILE, key_file_of, own_key};
use coterie_common::net::options::{HostPort, NodeArgs, parse, parse_lease, parse_pause_tolerance};
use coterie_common::net::own_address::{AUTO, Listening, OwnAddress};
use coterie_common::net::platform::trim_heaps_periodically;
use coterie_common::net::process::{self, exit, stop_signal};
use coterie_common::net::resolve::resolve_all;
use coterie_common::net::startup::Startup;
use coterie_common::net::task::until_stopped;
use coterie_common::net::{Authenticator, Identity, check, tcp};
use coterie_common::{Address, Epoch, Role, Version, Wire, majority};
use coterie_integrations::{IntegrationArgs, Integrations, SeedTopics};

use super::api::SeedApi;
use super::config::{ChangesFrom, Options};
use super::node::{clear_copy_mark, open_and_recover, spawn_node};
use crate::raft;

/// The options that `-h` shows. `--help` shows all.
const COMMON_OPTIONS: [&str; 6] = ["config", "data-dir", "key-file", "lease", "http", "http-monitor"];

/// Command-line options for a seed.
#[derive(Args, Clone, Debug)]
#[command(mut_args = |option| coterie_common::net::options::in_short_help(option, &COMMON_OPTIONS))]
pub struct SeedArgs {
    #[command(flatten)]
    node: NodeArgs,

    #[command(flatten)]
    integrations: IntegrationArgs,

    /// Directory for the Raft log and snapshots; created if missing
    ///
    /// {ip} expands to this seed's host as written in the seed list (an IP address or a name), and {port} to its port
    /// [example: /var/lib/coterie]
    #[arg(
        long,
        value_name = "DIR",
        default_value = "data/seed_{ip}_{port}",
        env = "COTERIE_DATA_DIR",
        help_heading = "Storage"
    )]
    data_dir: String,

    /// File with this seed's private key
    ///
    /// Required if the seed list has keys. `coterie keygen` creates the key files and the list.
    #[arg(
        long,
        value_name = "FILE",
        default_value = SEED_KEY_FILE,
        env = "COTERIE_KEY_FILE",
        help_heading = "Security"
    )]
    key_file: String,

    /// Bootstrap a new cluster without this listed seed; requires --directories
    ///
    /// The first bootstrap normally waits for every listed seed. Use this option only for a seed that will never start.
    /// Repeat it or separate addresses with commas, and give the same value to all remaining seeds, which must be a
    /// majority of the list [example: 10.0.0.3:5011]
    #[arg(
        long = "bootstrap-without",
        value_name = "IP:PORT",
        value_delimiter = ',',
        requires = "directories",
        env = "COTERIE_BOOTSTRAP_WITHOUT",
        help_heading = "Recovery"
    )]
    bootstrap_without: Vec<String>,

    /// Data directory IDs of the seeds that bootstrap with --bootstrap-without
    ///
    /// Copy the IDs from the warning that a waiting seed prints. --bootstrap-without applies only to these directories,
    /// so it has no effect after one of them is emptied [example: 8f3a21,91c0d7]
    #[arg(
        long,
        value_name = "IDS",
        value_delimiter = ',',
        requires = "bootstrap_without",
        value_parser = parse_directory_id,
        env = "COTERIE_DIRECTORIES",
        help_heading = "Recovery"
    )]
    directories: Vec<u64>,

    /// Recover the named cluster from this seed alone, after a majority of the seeds is permanently lost
    ///
    /// The cluster keeps its members and gets a new cluster ID. Changes that the other seeds committed without this
    /// seed are lost. The option applies once, and only to the cluster that it names. See docs/operate/recovery.md
    /// [example: 8f3a]
    #[arg(
        long,
        value_name = "CLUSTER",
        env = "COTERIE_FORCE_NEW_CLUSTER",
        conflicts_with = "bootstrap_without",
        help_heading = "Recovery"
    )]
    force_new_cluster: Option<String>,

    /// Start the epochs and incarnations of a new cluster above this number (default: the time in microseconds)
    ///
    /// The default keeps fencing tokens rising after all data directories are lost. Pass a higher number if the clocks
    /// are wrong, or 0 for short numbers in a demo. Give every seed the same value. It has no effect on a data directory
    /// that holds a log. See docs/operate/recovery.md [example: 1798280000000000]
    #[arg(
        long,
        value_name = "EPOCH",
        env = "COTERIE_FIRST_EPOCH",
        value_parser = clap::value_parser!(u64).range(..=FIRST_EPOCH_MAX),
        help_heading = "Recovery"
    )]
    first_epoch: Option<u64>,

    /// Start although another seed has reported this data directory as a copy
    ///
    /// Give the number from the error message. Use this option only if the report is wrong, because a seed on an older
    /// copy can lose committed changes [example: 3]
    #[arg(long, value_name = "NUMBER", env = "COTERIE_CLEAR_COPY_MARK", help_heading = "Recovery")]
    clear_copy_mark: Option<u64>,

    /// Where this seed accepts seed-add, seed-remove, seed-replace, revoke, upgrade and backup from
    ///
    /// In a secure cluster, these commands also need this seed's key file.
    #[arg(
        long,
        value_enum,
        default_value_t = ChangesFrom::Host,
        value_name = "SOURCE",
        env = "COTERIE_CHANGES_FROM",
        help_heading = "Security"
    )]
    changes_from: ChangesFrom,

    /// Which peers may join a secure cluster
    ///
    /// Use the same value on every seed. `coterie token` creates tokens. With `open`, scoped and read-only tokens give no
    /// isolation, because a client can omit its token.
    #[arg(
        long,
        value_enum,
        default_value_t = AdmitPolicy::Token,
        value_name = "POLICY",
        env = "COTERIE_ADMIT",
        help_heading = "Security"
    )]
    admit: AdmitPolicy,

    /// The length of a lease, from 200ms to 60s (default: the cluster's length, which is 10s at first)
    ///
    /// Every leader and shard owner holds a lease. Its work moves when that lease ends, so a longer lease survives longer
    /// pauses but delays a failover. A member can choose a shorter one. Use the same value on every seed [example: 10s]
    #[arg(
        long,
        value_name = "TIME",
        env = "COTERIE_LEASE",
        value_parser = parse_lease,
        help_heading = "Failure detection"
    )]
    lease: Option<Duration>,

    /// Keep a silent member for this long, up to 60s, unless it states its own (default: the pause that the lease covers)
    ///
    /// The member leaves service discovery at once, and a crash is detected as quickly as without it. Use the same value on
    /// every seed [example: 0s]
    #[arg(
        long,
        value_name = "TIME",
        env = "COTERIE_PAUSE_TOLERANCE",
        value_parser = parse_pause_tolerance,
        help_heading = "Failure detection"
    )]
    pause_tolerance: Option<Duration>,

    /// The highest cluster version that this seed accepts (default: the highest that this release supports)
    ///
    /// Set a lower one on every seed of a new cluster to keep the option of running the previous release. That cluster's
    /// epochs start at 0 [example: 8]
    #[arg(
        long,
        value_name = "VERSION",
        env = "COTERIE_MAX_CLUSTER_VERSION",
        value_parser = clap::value_parser!(u8).range(i64::from(Version::OLDEST.0)..=i64::from(Version::LATEST.0)),
        help_heading = "Upgrades"
    )]
    max_cluster_version: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum AdmitPolicy {
    /// Only peers with a valid token
    Token,
    /// Any peer that can reach the seeds
    Open,
}

fn parse_directory_id(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|_| {
        format!("{text:?} is not a data directory ID; use the hexadecimal IDs that a waiting seed prints")
    })
}

/// Run a seed, which keeps the cluster's member list together with the other seeds
#[derive(Parser, Debug)]
#[command(name = "seed", version)]
struct Command {
    #[command(flatten)]
    args: SeedArgs,
}

/// Runs the `seed` binary.
pub fn main() -> ExitCode {
    exit("seed", parse::<Command>().and_then(|command| command.args.execute()))
}

impl SeedArgs {
    /// Runs the seed until it receives a stop signal or request.
    pub fn execute(self) -> Result<(), Failure> {
        trim_heaps_periodically();
        process::block_on(self.run())
    }

    async fn run(self) -> Result<(), Failure> {
        if let Some(address) = &self.node.check {
            let auth = self.node.auth()?;
            return check::check(&auth, Role::Seed, address, Identity::Any(Wire::Native)).await;
        }
        process::survive_file_size_limit()?;
        coterie_supervision::child::reap_orphans();
        self.integrations.check_for_seed()?;
        let (place, list) = self.node.place(Role::Seed)?;
        let auth = Authenticator::for_seeds(&list.seeds)?;
        let is_confined = !auth.is_secure() && !self.node.insecure;
        let requested = OwnAddress {
            role: Role::Seed,
            host: place.host.clone(),
            port: place.port,
            listen: self.node.listen,
            listen_option: "--listen",
            loopback_only: is_confined.then_some("pass --insecure (COTERIE_INSECURE=true)"),
            former: None,
        };
        let mut stopped = std::pin::pin!(stop_signal());
        tokio::select! {
            // Polling the signal first installs its handlers before any work is done.
            biased;
            () = &mut stopped => return Ok(()),
            checked = requested.check_confinement() => checked?,
        }
        let mut integrations = self.integrations.prepare(&auth, self.node.insecure)?;
        let startup = Startup::begin(None);
        let preparing = async {
            let (listeners, mut options) = self.prepare(&place, &requested, list, &auth, &startup).await?;
            options.http = integrations.http();
            options.http_monitor = integrations.http_monitor();
            options.dns = integrations.dns();
            options.consul = integrations.consul();
            startup.set_cause(match options.force_new_cluster {
                Some(_) => "--force-new-cluster is checking whether the other seeds have a quorum".to_owned(),
                None => "opening the data directory".to_owned(),
            });
            let store = open_and_recover(&mut options).await?;
            Ok::<_, Failure>((store, listeners, options))
        };
        let (store, listeners, options) = tokio::select! {
            biased;
            () = &mut stopped => return Ok(()),
            prepared = integrations.serve_while_starting(startup.cause(), preparing) => prepared?,
        };
        integrations.set_default_checkpoint(&options.data.join(Integrations::CHECKPOINT_FILE))?;
        let local = tcp::local_dial_address(listeners[0].local_addr()?);
        let max_version = options.max_version;
        let (handle, running) = spawn_node(store, listeners, options)?;
        let warned = handle.clone();
        tokio::spawn(
            async move { watch_cpu_quota(|detail| warned.set_warning(&CPU_THROTTLED, detail)).await },
        );
        let leaders = tokio::sync::watch::Sender::default();
        let catalog = tokio::sync::watch::Sender::default();
        let api = SeedApi {
            handle: handle.clone(),
            local,
            auth: auth.clone(),
            max_version,
            leaders,
            catalog,
            topics: SeedTopics::default(),
        };
        let hooks = integrations.start(Role::Seed, local, auth, Arc::new(api))?;
        until_stopped(running, stopped, async |()| handle.stop().await).await?;
        hooks.finish().await;
        Ok(())
    }

    /// Validates the options and listens, waiting for the seed's address if necessary. The first listener is the one
    /// at the advertised address.
    async fn prepare(
        &self,
        place: &HostPort,
        requested: &OwnAddress,
        list: SeedList,
        auth: &Authenticator,
        startup: &Startup,
    ) -> Result<(Vec<tcp::Bound>, Options), Failure> {
        let own = find_own(place, &list, startup).await?;
        let bootstrap_without = find_listed(&self.bootstrap_without, &list)?;
        let all = list.seeds.len();
        let without = bootstrap_without.len();
        if all - without < majority(all) {
            return Err(Failure::usage(format!(
                "--bootstrap-without excludes {without} of {all} seeds, but a quorum needs {}; start more seeds or, if \
                 the cluster is new, shorten the seed list on every host",
                majority(all)
            )));
        }
        let key = own_key(&key_file_of(&self.key_file, &own.host, own.port), &own)?;
        let Listening { address, listener, others } = requested.listen(&list.seeds, startup).await?;
        warn_of_loopback(&own, address, &list);
        // Use the host as the list spells it, so that the directory stays the same when a name resolves to a new
        // address.
        let host = file_name_part(&own.host);
        let data = self.data_dir.replace("{ip}", &host).replace("{port}", &own.port.to_string());
        if let Some(key) = &key {
            auth.set_key(key);
        }
        let timeouts = self.node.timeouts();
        let options = Options {
            config: self.node.config_name(),
            patience: timeouts,
            lease: self.lease.unwrap_or_default(),
            pause_tolerance: self.pause_tolerance,
            raft: raft::Options::from_timeouts(timeouts),
            max_version: self.max_cluster_version.map_or(Version::LATEST, Version),
            first_epoch: self.first_epoch.map(Epoch),
            bootstrap_without,
            directories: self.directories.clone(),
            force_new_cluster: self.force_new_cluster.clone(),
            changes_from: self.changes_from,
            requires_tokens: self.admit == AdmitPolicy::Token,
            auth: auth.clone(),
            key,
            ..Options::new(
                own,
                address,
                list.seeds,
                PathBuf::from(data),
                self.node.event_log(auth.is_secure()),
            )
        };
        if let Some(run) = self.clear_copy_mark {
            clear_copy_mark(&options, run)?;
        }
        Ok((std::iter::once(listener).chain(others).collect(), options))
    }
}

fn warn_of_loopback(own: &SeedEntry, address: Address, list: &SeedList) {
    let others = list.seeds.iter().filter(|seed| *seed != own).map(|seed| seed.host.as_str());
    if is_unreachable_loopback(&own.host, address.ip(), others) {
        tracing::warn!(
            "{own} resolves to the loopback address {address}, which other hosts cannot reach; put this seed's IP \
             address in the seed list, or fix the name in /etc/hosts"
        );
    }
}

/// Whether this seed's name resolves to a loopback address although other seeds are on other hosts. Debian maps a
/// host's own name to 127.0.1.1. Each seed would then listen there and wait for the others for ever.
fn is_unreachable_loopback<'a>(own: &str, ip: IpAddr, mut others: impl Iterator<Item = &'a str>) -> bool {
    let is_of_this_host = |host: &str| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
    };
    ip.is_loopback() && !is_of_this_host(own) && others.any(|other| !is_of_this_host(other))
}

/// Looks up the `--bootstrap-without` addresses in the seed list.
fn find_listed(names: &[String], list: &SeedList) -> Result<Vec<SeedEntry>, Failure> {
    let line = |name: &String| {
        let requested = canonical(name)
            .map_err(|reason| Failure::usage(format!("--bootstrap-without {name}: {reason}")))?;
        let line = list.seeds.iter().find(|seed| seed.to_string() == requested);
        line.cloned()
            .ok_or_else(|| Failure::usage(format!("--bootstrap-without {name}: not in the seed list")))
    };
    names.iter().map(line).collect()
}

/// Finds this seed's entry in the seed list, by its text or else by its addresses. Waits while a name that could decide
/// this does not resolve.
async fn find_own(place: &HostPort, list: &SeedList, startup: &Startup) -> Result<SeedEntry, Failure> {
    if place.host == AUTO {
        return Err(Failure::usage("`auto` is only for peers; give the seed its host from the seed list"));
    }
    let at_port: Vec<&SeedEntry> = list.seeds.iter().filter(|seed| seed.port == place.port).collect();
    if let Some(own) = at_port.iter().find(|seed| seed.host == place.host) {
        return Ok((*own).clone());
    }
    loop {
        match find_by_address(place, &at_port).await {
            Ok(Some(own)) => return Ok(own),
            Ok(None) => break,
            Err(reason) => {
                let HostPort { host, port } = place;
                startup.pause(format!("cannot find {host}:{port} in the seed list yet: {reason}")).await;
            }
        }
    }
    let names: Vec<String> = list.seeds.iter().map(ToString::to_string).collect();
    Err(Failure::usage(format!(
        "{}:{} is not in the seed list ({}); use one of these addresses, or choose another list with --config",
        place.host,
        place.port,
        names.join(", ")
    )))
}

/// Returns the one of `seeds` that shares an address with `place`. Fails if there is none, but a lookup has failed.
async fn find_by_address(place: &HostPort, seeds: &[&SeedEntry]) -> Result<Option<SeedEntry>, String> {
    if seeds.is_empty() {
        return Ok(None);
    }
    let own = resolve_all(&place.host, place.port).await?;
    let mut outcome = Ok(None);
    for seed in seeds {
        match resolve_all(&seed.host, seed.port).await {
            Ok(listed) if listed.iter().any(|address| own.contains(address)) => {
                return Ok(Some((*seed).clone()));
            }
            Ok(_) => {}
            Err(reason) => outcome = Err(reason),
        }
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_name_warns_if_other_seeds_are_remote() {
        let debian: IpAddr = [127, 0, 1, 1].into();
        let warns = |own, others: &[&str]| is_unreachable_loopback(own, debian, others.iter().copied());
        assert!(warns("seed1", &["seed2", "seed3"]));
        assert!(!warns("seed1", &["127.0.0.1", "localhost", "::1"]), "all seeds are on this host");
        assert!(!warns("seed1", &[]), "the only seed is on this host");
        assert!(!warns("127.0.1.1", &["127.0.0.2"]));
        assert!(!is_unreachable_loopback("seed1", [10, 0, 0, 1].into(), ["seed2"].into_iter()));
    }
}
