//! What is typed after `coterie up`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coterie_common::Role;
use coterie_common::net::Failure;
use coterie_common::net::options::parse_duration;

use crate::cluster::{Directory, TimesArgs};

/// Seeds and peers of a new cluster, where nothing else is wished.
const SEEDS: u16 = 3;
const PEERS: u16 = 6;

/// The options of `coterie up`, as typed.
#[derive(Args, Clone, Debug)]
pub struct UpArgs {
    /// How many seeds [default: 3, or those that are in the directory]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(super) seeds: Option<u16>,
    /// How many peers [default: 6, or those that are in the directory]
    #[arg(long, value_parser = clap::value_parser!(u16).range(0..=200))]
    pub(super) peers: Option<u16>,
    /// Where seed list, logs and data are kept
    #[arg(long, default_value = "coterie-run", value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// The first of the ports; without it, free ones [example: 7000]
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) base_port: Option<u16>,
    /// End after this time [example: 30s]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    pub(super) limit: Option<Duration>,
    /// Kill one peer after this time, and show how it was found out [example: 5s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(super) kill_after: Option<Duration>,
    #[command(flatten)]
    pub(super) times: TimesArgs,
    /// Make keys for the seeds: none of them is believed to have voted that has not signed
    #[arg(long)]
    pub(super) closed: bool,
    /// Forget the cluster that is in the directory
    #[arg(long)]
    pub(super) fresh: bool,
}

impl UpArgs {
    /// Seeds and peers of a new cluster.
    pub(super) fn counts(&self) -> (u16, u16) {
        (self.seeds.unwrap_or(SEEDS), self.peers.unwrap_or(PEERS))
    }

    /// What contradicts itself is refused before anything is made.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let count = self.counts().0 + self.counts().1;
        if let Some(base) = self.base_port.filter(|base| base.checked_add(count - 1).is_none()) {
            return Err(Failure::usage(format!("--base-port {base}: no {count} ports follow it")));
        }
        if self.kill_after.is_some() && self.peers == Some(0) {
            return Err(nobody_to_kill());
        }
        match (self.limit, self.kill_after) {
            (Some(limit), Some(at)) if at >= limit => {
                Err(Failure::usage(format!("--kill-after {at:?} is not before the end, --for {limit:?}")))
            }
            _ => Ok(()),
        }
    }

    /// What was asked for must be what is there: a cluster that is resumed keeps its nodes and its ports.
    pub(super) fn check_against(&self, directory: &Directory) -> Result<(), Failure> {
        let of = |role| directory.nodes().iter().filter(|node| node.role() == role).count();
        let first = directory.nodes().first().map(|node| usize::from(node.address.port()));
        let asked = [
            ("--seeds", self.seeds, of(Role::Seed)),
            ("--peers", self.peers, of(Role::Peer)),
            ("--base-port", self.base_port, first.unwrap_or_default()),
        ];
        for (option, asked, there) in asked.into_iter().filter(|_| first.is_some()) {
            if asked.is_some_and(|asked| usize::from(asked) != there) {
                let (asked, path) = (asked.unwrap_or_default(), directory.path().display());
                return Err(Failure::usage(format!(
                    "{option} {asked}: the cluster in {path} has {there} (--fresh makes a new one)"
                )));
            }
        }
        let has_peers = first.is_none() || of(Role::Peer) > 0;
        if self.kill_after.is_some() && !has_peers { Err(nobody_to_kill()) } else { Ok(()) }
    }
}

fn nobody_to_kill() -> Failure {
    Failure::usage("--kill-after: there is no peer to be killed")
}
