//! The peer's command line.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser};
use coterie_common::election::{InvalidName, check_name};
use coterie_common::limits::{CAMPAIGNS_PER_MEMBER_MAX, TAG_BYTES_MAX};
use coterie_common::net::Failure;
use coterie_common::net::options::{HostPort, NodeArgs, parse, parse_duration};
use coterie_common::net::process::{self, exit, stop_signal};
use coterie_common::net::task::until_stopped;
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Authenticator, Identity, check, dial, resolve, tcp};
use coterie_common::seed_list::{SeedEntry, SeedList};
use coterie_common::{Address, Backoff, Role, Tags, Token, Wire, tag_bytes};
use coterie_integrations::IntegrationArgs;

use super::api::PeerApi;
use super::candidate::keep_campaigning;
use super::node::{Options, start};
use crate::core::{Config, OverlayKind};

/// Command-line options of a peer.
#[derive(Args, Clone, Debug)]
pub struct PeerArgs {
    #[command(flatten)]
    node: NodeArgs,

    #[command(flatten)]
    integrations: IntegrationArgs,

    /// Number of demo messages that the peer broadcasts after it joins; 0 disables them
    #[arg(long, value_name = "N", default_value_t = 10, env = "COTERIE_MESSAGES")]
    #[arg(help_heading = "Demo")]
    messages: u64,

    /// Time between demo messages [example: 500ms]
    #[arg(long, value_name = "TIME", default_value = "5s", env = "COTERIE_MESSAGE_INTERVAL", value_parser = parse_duration)]
    #[arg(help_heading = "Demo")]
    message_interval: Duration,

    #[command(flatten)]
    member: MemberArgs,

    /// Campaign in this election while the peer runs, and again after each loss; repeatable or comma-separated
    /// [example: scheduler]
    #[arg(long, value_name = "NAME", env = "COTERIE_CAMPAIGN", value_parser = parse_election, value_delimiter = ',')]
    #[arg(help_heading = "Membership")]
    campaign: Vec<String>,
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
    #[arg(long, value_name = "KEY=VALUE", env = "COTERIE_TAG", value_parser = parse_tag, value_delimiter = ',')]
    #[arg(help_heading = "Membership")]
    tag: Vec<(String, String)>,

    /// File with the join token for a secure cluster; create one with `coterie token`
    #[arg(long, value_name = "FILE", env = "COTERIE_TOKEN_FILE")]
    #[arg(help_heading = "Security")]
    token_file: Option<PathBuf>,

    /// Exit 1 if the peer has not joined within this time; by default it retries forever [example: 30s]
    #[arg(long, value_name = "TIME", env = "COTERIE_JOIN_TIMEOUT", value_parser = parse_duration)]
    #[arg(help_heading = "Membership")]
    join_timeout: Option<Duration>,
}

/// Run a peer: a cluster member that gossips with its neighbours and detects their failures
#[derive(Parser, Debug)]
#[command(name = "peer", version)]
struct Command {
    #[command(flatten)]
    args: PeerArgs,
}

/// Runs the `peer` program.
pub fn main() -> ExitCode {
    exit("peer", parse::<Command>().and_then(|command| command.args.execute()))
}

impl PeerArgs {
    /// Runs the peer until it is stopped.
    pub fn execute(self) -> Result<(), Failure> {
        process::block_on(self.run())
    }

    async fn run(self) -> Result<(), Failure> {
        if let Some(address) = &self.node.check {
            let auth = self.node.auth()?;
            return check::check(&auth, Role::Peer, address, Identity::Any(Wire::Native)).await;
        }
        let elections = self.elections()?;
        let (place, list) = self.node.place(Role::Peer)?;
        let (listener, mut options) = self.member.prepare(&self.node, &place, list).await?;
        let auth = options.auth.clone();
        let local = tcp::local_dial_address(listener.local_addr()?);
        let integrations = self.integrations.prepare(&auth)?;
        options.http = integrations.http();
        options.console = true;
        options.core.messages = self.messages;
        options.core.message_interval = self.message_interval;
        let (handle, running) = start(listener, options)?;
        integrations.start(Role::Peer, local, auth, Arc::new(PeerApi(handle.clone())))?;
        for election in elections {
            tokio::spawn(keep_campaigning(handle.elections().clone(), election));
        }
        until_stopped(running, stop_signal(), async || handle.stop().await).await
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

impl MemberArgs {
    /// Listens for a member at `place`, where port 0 selects a free port. Returns the listener and the options of a
    /// peer that has no console and sends no demo messages.
    pub async fn prepare(
        &self,
        node: &NodeArgs,
        place: &HostPort,
        list: SeedList,
    ) -> Result<(tcp::Bound, Options), Failure> {
        let tags = self.tags()?;
        let token = self.token(&list)?;
        let time_limit = self.join_timeout.filter(|_| place.host == "auto").unwrap_or(Duration::MAX);
        let mut address = tokio::time::timeout(time_limit, find_address(place, &list.seeds))
            .await
            .map_err(|_| Failure::running(format!("no seed was reachable within {time_limit:?}")))??;
        if list.seeds.iter().any(|seed| seed.to_string() == address.to_string()) {
            return Err(Failure::usage(format!(
                "{address} is in the seed list; give the peer a different address"
            )));
        }
        let bind = node.listen.unwrap_or_else(|| address.socket());
        let listener = tcp::bind_with_retry(bind)
            .await
            .map_err(|e| Failure::running(format!("cannot listen on {bind}: {e}")))?;
        if place.port == 0 {
            address = Address::new(address.ip(), listener.local_addr()?.port());
        }
        let options = Options {
            address,
            config: node.config_name(),
            http: None,
            auth: Authenticator::for_seeds(&list.seeds)?,
            seeds: list.seeds,
            journal: node.event_log(),
            console: false,
            core: Config {
                overlay: self.overlay,
                max_neighbours: usize::from(self.max_neighbours),
                tags,
                ping_interval: node.ping_interval.unwrap_or_else(|| node.network.ping_interval()),
                ping_misses: node.ping_misses.unwrap_or_else(|| node.network.ping_misses()),
                patience: node.timeouts(),
                join_timeout: self.join_timeout,
                token,
                ..Config::default()
            },
        };
        Ok((listener, options))
    }

    /// Reads the join token. Rejects it in an insecure cluster, where it would be sent unencrypted.
    fn token(&self, list: &SeedList) -> Result<Option<Token>, Failure> {
        let Some(file) = self.token_file.as_deref() else { return Ok(None) };
        if list.is_secure() {
            read_token(file).map(Some)
        } else {
            Err(Failure::usage("--token-file requires a secure cluster, but the seed list has no keys"))
        }
    }

    fn tags(&self) -> Result<Tags, Failure> {
        let tags: Tags = self.tag.iter().cloned().collect();
        match tag_bytes(&tags) {
            0..=TAG_BYTES_MAX => Ok(tags),
            bytes => Err(Failure::usage(format!(
                "--tag: the tags take {bytes} bytes; the limit is {TAG_BYTES_MAX} bytes"
            ))),
        }
    }
}

/// Resolves the address that this peer advertises. `auto` uses the local address of the first connection to a seed.
async fn find_address(place: &HostPort, seeds: &[SeedEntry]) -> Result<Address, Failure> {
    if place.host != "auto" {
        return resolve::resolve(&place.host, place.port).await.map_err(Failure::running);
    }
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
    loop {
        for seed in seeds {
            let dialled = dial::dial_host(&seed.host, seed.port, Duration::from_secs(2)).await;
            let Ok(stream) = dialled else { continue };
            return Ok(Address::new(stream.local_addr()?.ip(), place.port));
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Parses a `key=value` tag.
pub fn parse_tag(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        Some(_) | None => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Parses the name of an election.
pub fn parse_election(text: &str) -> Result<String, InvalidName> {
    check_name(text).map(|()| text.to_owned())
}
