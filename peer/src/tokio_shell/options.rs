//! The peer's command line.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser};
use coterie_common::base::clock::Clock;
use coterie_common::base::limits::{CAMPAIGNS_PER_MEMBER_MAX, CANDIDACIES_PER_MEMBER_MAX, TAG_BYTES_MAX};
use coterie_common::health::warnings::{CPU_THROTTLED, PROCESS_UNKILLABLE};
use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::Failure;
use coterie_common::net::cpu_watch::watch_cpu_quota;
use coterie_common::net::options::{
    HostPort, NodeArgs, parse, parse_duration, parse_lease, parse_pause_tolerance,
};
use coterie_common::net::own_address::{AUTO, Listening, OwnAddress, warn_of_loopback};
use coterie_common::net::process::{self, exit, stop_signal};
use coterie_common::net::startup::Startup;
use coterie_common::net::task::until_stopped;
use coterie_common::net::token_file::{join_token_beside, read_token};
use coterie_common::net::{Authenticator, Identity, check, tcp};
use coterie_common::state::election::{InvalidName, check_name};
use coterie_common::{Role, Tags, Wire, tag_bytes};
use coterie_integrations::IntegrationArgs;
use coterie_supervision::child::{exit_with, reap_orphans, run_helper, watch_unkillable};
use tokio::task::JoinHandle;

use super::api::start_with_registrations;
use super::candidate::{ShardGroupArg, keep_campaigning, keep_holding_shards};
use super::node::{Handle, Options, start_since};
use super::programs::Programs;
use super::registrations::{RegistrationArgs, start_registrations};
use super::relocation::follow_address;
use super::services::{ChangeArgs, ServiceArgs};
use super::state_dir::{StateDir, ViewFile};
use super::tags::{TagList, parse_tag, parse_tag_list};
use super::wrapped::{WrapArgs, Wrapper, take_command};
use crate::core::{Config, OverlayKind};
use coterie_common::net::platform::restart_signal;

/// The default of `--messages` for a peer without keys and without a command.
const DEMO_MESSAGES: u64 = 10;

/// The options that `-h` shows. `--help` shows all.
const COMMON_OPTIONS: [&str; 9] =
    ["config", "token-file", "tag", "socket", "state-dir", "dns", "http-monitor", "service", "health-check"];

/// Command-line options of a peer.
#[derive(Args, Clone, Debug)]
#[command(mut_args = |option| coterie_common::net::options::in_short_help(option, &COMMON_OPTIONS))]
pub struct PeerArgs {
    #[command(flatten)]
    node: NodeArgs,

    #[command(flatten)]
    integrations: IntegrationArgs,

    /// Number of demo messages that the peer broadcasts after it joins; 0 disables them [default: 10; in a secure
    /// cluster or with a COMMAND: 0]
    #[arg(long, value_name = "N", env = "COTERIE_MESSAGES")]
    #[arg(help_heading = "Demo")]
    messages: Option<u64>,

    /// Time between demo messages [example: 500ms]
    #[arg(long, value_name = "TIME", default_value = "5s", env = "COTERIE_MESSAGE_INTERVAL", value_parser = parse_duration)]
    #[arg(help_heading = "Demo")]
    message_interval: Duration,

    /// Broadcast each line of stdin in a secure cluster too; a peer without keys always does
    ///
    /// It has no effect with a COMMAND, which gets the peer's stdin.
    #[arg(long, env = "COTERIE_BROADCAST_STDIN", help_heading = "Demo")]
    broadcast_stdin: bool,

    #[command(flatten)]
    member: MemberArgs,

    /// Campaign in this election while the peer runs, and again after each loss; repeatable or comma-separated
    /// [example: scheduler]
    #[arg(long, value_name = "NAME", env = "COTERIE_CAMPAIGN", value_parser = parse_election, value_delimiter = ',')]
    #[arg(help_heading = "Membership")]
    campaign: Vec<String>,

    /// Be a candidate in this shard group, and release each shard as soon as the seeds request it; repeatable or
    /// comma-separated [example: jobs:12]
    ///
    /// The peer does no work on its shards, and does not pass them to a COMMAND.
    #[arg(long, value_name = "NAME:COUNT", env = "COTERIE_SHARD_GROUP", value_delimiter = ',')]
    #[arg(help_heading = "Membership")]
    shard_group: Vec<ShardGroupArg>,

    /// Serve the HTTP API for programs on this Unix socket, and witness the exits of their processes
    ///
    /// The file's permissions decide who may use it: a new socket allows the peer's user and group. It allows reads,
    /// registrations and candidates without a token. It does not allow stopping, draining or tagging the peer.
    #[arg(long, value_name = "PATH", env = "COTERIE_SOCKET", help_heading = "HTTP")]
    socket: Option<PathBuf>,

    /// Directory that keeps this peer's state over a restart, or `none` [default: data/peer_IP_PORT]
    ///
    /// It holds the registrations, a drain, changed tags, the checkpoint of --on-death and the last view. A peer that starts on it
    /// replaces its crashed predecessor without waiting for that peer's lease. Each peer needs its own, on a local file
    /// system.
    #[arg(long, value_name = "DIR", env = "COTERIE_STATE_DIR", help_heading = "Membership")]
    state_dir: Option<PathBuf>,

    #[command(flatten)]
    services: ServiceArgs,

    #[command(flatten)]
    registrations: RegistrationArgs,

    #[command(flatten)]
    changes: ChangeArgs,

    #[command(flatten)]
    wrap: WrapArgs,
}

/// Command-line options of every program that joins as a member.
#[derive(Args, Clone, Debug)]
pub struct MemberArgs {
    /// Strategy for choosing neighbours
    #[arg(long, value_name = "KIND", default_value = "pareto", env = "COTERIE_OVERLAY")]
    #[arg(help_heading = "Gossip")]
    overlay: OverlayKind,

    /// Limit on links to other peers, from 1 to 256; overlay repairs and JSON members can exceed it
    #[arg(long, value_name = "N", default_value_t = 16, env = "COTERIE_MAX_NEIGHBOURS", value_parser = clap::value_parser!(u16).range(1..=256))]
    #[arg(help_heading = "Gossip")]
    max_neighbours: u16,

    /// Metadata that every member sees in the view; repeatable or comma-separated [example: zone=a]
    ///
    /// A value may contain commas, as in `ports=80,443`. A comma before `KEY=` starts another tag; use --literal-tag to
    /// prevent that.
    #[arg(long, value_name = "KEY=VALUE", env = "COTERIE_TAG", value_parser = parse_tag_list)]
    #[arg(help_heading = "Membership")]
    tag: Vec<TagList>,

    /// One tag, whose value is everything after the first `=`; repeatable [example: url=http://h/?a=1,b=2]
    #[arg(long, value_name = "KEY=VALUE", env = "COTERIE_LITERAL_TAG", value_parser = parse_tag)]
    #[arg(help_heading = "Membership")]
    literal_tag: Vec<(String, String)>,

    /// File with the join token for a secure cluster [default: join.token beside the seed list]
    ///
    /// `coterie keygen` writes the first token, and `coterie token` creates others. The peer reads the file every 2 s
    /// and presents a new token to the seeds, so a renewal needs no restart.
    #[arg(long, value_name = "FILE", env = "COTERIE_TOKEN_FILE")]
    #[arg(help_heading = "Security")]
    token_file: Option<PathBuf>,

    /// Exit 1 if the peer has not joined within this time of its start; by default it retries forever [example: 30s]
    #[arg(long, value_name = "TIME", env = "COTERIE_JOIN_TIMEOUT", value_parser = parse_duration)]
    #[arg(help_heading = "Membership")]
    join_timeout: Option<Duration>,

    /// Stay a member through a pause or a network outage of this length, up to 60s; by default the seeds decide, usually for 8s [example: 20s]
    ///
    /// A silent member leaves service discovery at once, and loses its leaderships and shards when its lease ends. A crash is
    /// detected as quickly as without a tolerance.
    #[arg(long, value_name = "TIME", env = "COTERIE_PAUSE_TOLERANCE", value_parser = parse_pause_tolerance)]
    #[arg(help_heading = "Membership")]
    pause_tolerance: Option<Duration>,

    /// Hold a lease of this length from the join on, from 200ms up to the seeds' --lease [example: 1s]
    ///
    /// If this host dies, its leaderships and shards move after this time. They also move if it pauses for almost as long.
    /// By default, the first campaign or candidacy asks for a lease of the seeds' length.
    #[arg(long, value_name = "TIME", env = "COTERIE_LEASE", value_parser = parse_lease)]
    #[arg(help_heading = "Membership")]
    lease: Option<Duration>,
}

/// How long a peer that has stopped waits for the disk to take its view.
const LAST_SAVE_TIME_MAX: Duration = Duration::from_secs(2);

/// Run a peer: a cluster member that gossips with its neighbours and detects their failures
#[derive(Parser, Debug)]
#[command(name = "peer", version)]
struct Command {
    #[command(flatten)]
    args: PeerArgs,
}

/// Runs the `peer` program.
pub fn main() -> ExitCode {
    run_helper().unwrap_or_else(|| match parse::<Command>() {
        Ok(command) => command.args.execute_program(),
        Err(failure) => exit("peer", Err(failure)),
    })
}

impl PeerArgs {
    /// Runs the peer until it is stopped. Fails if the arguments have a command, which needs [`Self::execute_program`].
    pub fn execute(mut self) -> Result<(), Failure> {
        if take_command(&mut self.node.place, std::mem::take(&mut self.wrap.operands))?.is_some() {
            return Err(Failure::usage("this program cannot run a command; use `coterie peer`"));
        }
        process::block_on(async { self.run(None).await.map(drop) })
    }

    /// Runs the peer and its command, if it has one, and returns the process's exit code. The program's `main` function
    /// must begin with [`run_helper`].
    pub fn execute_program(self) -> ExitCode {
        exit_with("peer", self.run_program())
    }

    fn run_program(mut self) -> Result<u8, Failure> {
        let Some(launcher) = take_command(&mut self.node.place, std::mem::take(&mut self.wrap.operands))?
        else {
            return self.execute().map(|()| 0);
        };
        if let Some(result) = Wrapper::run_as_init() {
            return result;
        }
        let mut status = 0;
        process::block_on(async {
            let wrapper = Wrapper::new(launcher, self.wrap.clone())?;
            status = self.run(Some(wrapper)).await?;
            Ok(())
        })?;
        Ok(status)
    }

    /// Runs the peer, and returns the exit status.
    async fn run(self, mut wrapper: Option<Wrapper>) -> Result<u8, Failure> {
        if let Some(address) = &self.node.check {
            let auth = self.node.auth()?;
            return check::check(&auth, Role::Peer, address, Identity::Any(Wire::Native)).await.map(|()| 0);
        }
        if wrapper.is_none() {
            reap_orphans();
        }
        let elections = self.elections()?;
        let shard_groups = self.shard_groups()?;
        let plan = self.services.plan()?;
        let plan = if wrapper.is_some() { plan.with_default_tcp_check() } else { plan };
        let (place, list) = self.node.place(Role::Peer)?;
        let auth = Authenticator::for_seeds(&list.seeds)?;
        let services_directory = self.registrations.read_directory()?;
        let state_dir = StateDir::choose(self.state_dir.as_deref(), &place).await?;
        let view_file = state_dir.as_ref().and_then(|it| it.view_file(&list.seeds));
        let registrations_file = self.registrations.open(state_dir.as_ref(), wrapper.is_some())?;
        let has_socket = self.socket.is_some();
        let mut integrations =
            self.integrations.with_socket(self.socket).prepare(&auth, self.node.insecure)?;
        if let Some(file) = state_dir.as_ref().and_then(StateDir::checkpoint_file) {
            integrations.set_default_checkpoint(&file)?;
        }
        let address_file = state_dir.as_ref().filter(|_| place.host == AUTO).and_then(StateDir::address_file);
        let former = address_file.as_ref().and_then(|it| it.former);
        let startup = self.member.begin_startup();
        let preparing = self.member.prepare(&self.node, &place, former, list, auth.clone(), &startup);
        // It returns whether the signal asks for a restart.
        let mut stopped = std::pin::pin!(async {
            tokio::select! {
                () = stop_signal() => false,
                () = restart_signal() => true,
            }
        });
        let stop_requested = async {
            match &mut wrapper {
                Some(wrapper) => wrapper.stop_requested().await,
                None => drop(stopped.as_mut().await),
            }
        };
        let mut prepared = tokio::select! {
            // Polling the signal first installs its handlers before any work is done.
            biased;
            () = stop_requested => return Ok(0),
            prepared = integrations.serve_while_starting(startup.cause(), preparing) => prepared?,
        };
        let options = &mut prepared.options;
        if let Some(file) = address_file.filter(|_| state_dir.as_ref().is_some_and(StateDir::is_writable)) {
            file.save(options.address.ip());
        }
        options.http = integrations.http();
        options.http_monitor = integrations.http_monitor();
        options.dns = integrations.dns();
        options.consul = integrations.consul();
        options.console = wrapper.is_none();
        options.core.serves_programs = has_socket || options.http.is_some();
        options.core.bequest = state_dir.as_ref().and_then(|it| it.bequest(options.address));
        let is_demo = !auth.is_secure() && wrapper.is_none();
        options.core.broadcasts_console = is_demo || self.broadcast_stdin;
        options.core.messages = self.messages.unwrap_or(if is_demo { DEMO_MESSAGES } else { 0 });
        options.core.message_interval = self.message_interval;
        let scope = options.core.token.as_ref().and_then(|token| token.scope()).map(|scope| &**scope);
        let tag_file = state_dir.as_ref().and_then(|it| it.load_tags(&mut options.core.tags, scope));
        let saved = view_file.as_ref().and_then(ViewFile::load);
        let (handle, running) = prepared.start()?;
        if let Some((saved, _)) = &saved {
            handle.resume_from(saved.clone()).await;
        }
        if let Some(state_dir) = &state_dir {
            state_dir.serve(&handle).await;
        }
        let state_dir = state_dir.filter(StateDir::is_writable);
        let saving = match view_file.filter(|_| state_dir.is_some()) {
            Some(view_file) => Some(view_file.keep(handle.clone()).await),
            None => None,
        };
        if let Some(tag_file) = tag_file {
            tag_file.keep(&handle).await;
        }
        handle.set_change_policy(self.changes.policy(auth.is_secure())).await;
        self.wrap.stop_timeout.into_iter().for_each(|timeout| handle.set_stop_timeout(timeout));
        let services = plan.publish(&handle)?;
        let registrations = start_registrations(&handle, services, registrations_file, services_directory)?;
        handle.set_drain_store(std::sync::Arc::new(registrations.clone())).await;
        let programs = Programs::new(handle.clone());
        let hooks = start_with_registrations(
            integrations,
            &handle,
            auth,
            Some(registrations.clone()),
            programs.clone(),
            saved,
        )?;
        let warned = handle.clone();
        tokio::spawn(
            async move { watch_cpu_quota(|detail| warned.set_warning(&CPU_THROTTLED, detail)).await },
        );
        let warned = handle.clone();
        tokio::spawn(async move {
            watch_unkillable(|detail| warned.set_warning(&PROCESS_UNKILLABLE, detail)).await;
        });
        for election in elections {
            tokio::spawn(keep_campaigning(handle.elections().clone(), election));
        }
        for group in shard_groups {
            tokio::spawn(keep_holding_shards(handle.candidacies().clone(), group));
        }
        let finish = async {
            registrations.flush().await;
            hooks.finish().await;
            if let Some(saving) = saving {
                let _ = tokio::time::timeout(LAST_SAVE_TIME_MAX, saving).await;
            }
        };
        if let Some(wrapper) = wrapper {
            return wrapper.run(&handle, running, &registrations, state_dir, finish).await;
        }
        let stop = async |is_restart| {
            let has_proof = state_dir.as_ref().is_some_and(|it| it.has_saved_statement(&handle));
            if !(is_restart && programs.exit_for_restart(has_proof).await) {
                handle.stop().await;
            }
        };
        until_stopped(running, stopped, stop).await?;
        finish.await;
        Ok(0)
    }

    /// Returns the distinct groups of `--shard-group`.
    fn shard_groups(&self) -> Result<BTreeSet<ShardGroupArg>, Failure> {
        let groups: BTreeSet<ShardGroupArg> = self.shard_group.iter().cloned().collect();
        if let Some((one, next)) =
            groups.iter().zip(groups.iter().skip(1)).find(|(one, next)| one.name == next.name)
        {
            return Err(Failure::usage(format!(
                "--shard-group: {one} and {next} differ in their numbers of shards; choose one"
            )));
        }
        match groups.len() {
            0..=CANDIDACIES_PER_MEMBER_MAX => Ok(groups),
            count => Err(Failure::usage(format!(
                "--shard-group: {count} groups are given; the limit is {CANDIDACIES_PER_MEMBER_MAX}"
            ))),
        }
    }

    /// Returns the distinct elections of `--campaign`.
    fn elections(&self) -> Result<BTreeSet<String>, Failure> {
        let elections: BTreeSet<String> = self.campaign.iter().cloned().collect();
        match elections.len() {
            0..=CAMPAIGNS_PER_MEMBER_MAX => Ok(elections),
            count => Err(Failure::usage(format!(
                "--campaign: {count} elections are given; the limit is {CAMPAIGNS_PER_MEMBER_MAX}"
            ))),
        }
    }
}

/// A peer that has its address and its listener, and has not started yet.
#[derive(Debug)]
pub struct PreparedPeer {
    /// The options, which the program may still adjust.
    pub options: Options,
    listener: tcp::Bound,
    own: OwnAddress,
    clock: Clock,
}

impl PreparedPeer {
    /// Starts the peer, and the task that follows its host's address.
    pub fn start(self) -> Result<(Handle, JoinHandle<Result<(), Failure>>), Failure> {
        let address = self.options.address;
        tokio::spawn(warn_of_loopback(self.own.host.clone(), address, self.options.seeds.clone()));
        let (handle, running) = start_since(self.clock, self.listener, self.options)?;
        tokio::spawn(follow_address(handle.clone(), self.own, address));
        Ok((handle, running))
    }
}

impl MemberArgs {
    /// Begins the startup that `--join-timeout` limits.
    pub fn begin_startup(&self) -> Startup {
        Startup::begin(self.join_timeout)
    }

    /// Listens for a member at `place`, where port 0 selects a free port. Waits for the address if necessary, unless
    /// `auto` can stand for the `former` one. The result is a peer that has no console and sends no demo messages.
    pub async fn prepare(
        &self,
        node: &NodeArgs,
        place: &HostPort,
        former: Option<IpAddr>,
        list: SeedList,
        auth: Authenticator,
        startup: &Startup,
    ) -> Result<PreparedPeer, Failure> {
        let tags = self.tags()?;
        let token_file = self.token_file(node, &list)?;
        let token = token_file.as_deref().map(read_token).transpose()?;
        let journal = node.event_log(list.is_secure());
        let own = OwnAddress {
            role: Role::Peer,
            host: place.host.clone(),
            port: place.port,
            listen: node.listen,
            listen_option: "--listen",
            loopback_only: None,
            former,
        };
        let listening = tokio::select! {
            biased;
            listening = startup.limited(own.listen(&list.seeds, startup)) => listening,
            never = startup.report_started() => match never {},
        };
        let Listening { address, listener, .. } =
            listening.map_err(|late| Failure::running(format!("failed to join {late}")))??;
        let options = Options {
            address,
            config: node.config_name(),
            http: None,
            http_monitor: None,
            dns: None,
            consul: None,
            auth,
            seeds: list.seeds,
            journal,
            console: false,
            core: Config {
                overlay: self.overlay,
                max_neighbours: usize::from(self.max_neighbours),
                tags,
                ping_interval: node.ping_interval.unwrap_or_else(|| node.network.ping_interval()),
                ping_misses: node.ping_misses.unwrap_or_else(|| node.network.ping_misses()),
                patience: node.timeouts(),
                join_timeout: self.join_timeout,
                pause_tolerance: self.pause_tolerance,
                lease: self.lease,
                token,
                token_file,
                ..Config::default()
            },
        };
        Ok(PreparedPeer { options, listener, own, clock: startup.clock() })
    }

    /// Returns the file of the join token. Rejects the option in an insecure cluster, which would send the token
    /// unencrypted.
    fn token_file(&self, node: &NodeArgs, list: &SeedList) -> Result<Option<PathBuf>, Failure> {
        if list.is_secure() {
            Ok(self.token_file.clone().or_else(|| join_token_beside(&node.config_file()?)))
        } else if self.token_file.is_some() {
            Err(Failure::usage("--token-file requires a secure cluster, but the seed list has no keys"))
        } else {
            Ok(None)
        }
    }

    fn tags(&self) -> Result<Tags, Failure> {
        let tags: Tags = self.tag.iter().flat_map(|list| &list.0).chain(&self.literal_tag).cloned().collect();
        match tag_bytes(&tags) {
            0..=TAG_BYTES_MAX => Ok(tags),
            bytes => Err(Failure::usage(format!(
                "--tag: the tags take {bytes} bytes; the limit is {TAG_BYTES_MAX} bytes"
            ))),
        }
    }
}

/// Parses the name of an election.
pub fn parse_election(text: &str) -> Result<String, InvalidName> {
    check_name(text).map(|()| text.to_owned())
}
