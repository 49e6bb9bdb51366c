//! The hidden `benchmark candidate`: an application that campaigns in Coterie or in etcd.
//!
//! It reads the wall clock as its first action as the leader, and prints `Report`s. A line on stdin makes it resign,
//! and the next line makes it campaign again.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coterie_common::Address;
use coterie_common::base::clock::wall;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::ports::free;
use coterie_common::net::{Authenticator, EventLogOptions, Failure, tcp};
use coterie_peer::core::{CampaignState, Config, LossReason};
use coterie_peer::tokio_shell::{self as peer, CampaignHandle, Handle};
use serde_json::Value;
use tokio::sync::mpsc;

use super::terms::{Report, Term};
use crate::nodes::seed_entry;
use crate::others::etcd;

/// The interval between checks of whether the peer has joined.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Command-line options of the hidden `benchmark candidate`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CandidateArgs {
    /// Number of this candidate in its reports
    number: usize,
    /// Address of a seed; repeatable
    #[arg(long, required_unless_present = "etcd")]
    seed: Vec<Address>,
    /// Socket of the peer that proves this process's exit
    #[arg(long)]
    witness: Option<PathBuf>,
    /// Client address of an etcd server, to use instead of Coterie
    #[arg(long, conflicts_with = "seed")]
    etcd: Option<Address>,
}

/// A system that elects leaders.
trait System {
    /// The handle of one leadership.
    type Leadership;

    /// Waits until this candidate leads, and returns its token too.
    async fn campaign(&mut self) -> Result<(u64, Self::Leadership), Failure>;

    /// Waits until the leadership is lost.
    async fn lost(leadership: &Self::Leadership);

    async fn resign(&mut self, leadership: Self::Leadership) -> Result<(), Failure>;
}

/// Runs the candidate until its stdin closes or it is killed.
pub(crate) fn run(args: &CandidateArgs) -> Result<(), Failure> {
    // The peer runs on the worker thread and the application on this one, as with the library.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(async {
        match args.etcd {
            Some(server) => lead_repeatedly(args.number, EtcdCandidate::start(server)?).await,
            None => {
                let peer =
                    join(&args.seed, args.witness.clone(), format!("candidate_{}.log", args.number)).await?;
                lead_repeatedly(args.number, peer).await
            }
        }
    })
}

/// The application, which is the same for both systems.
async fn lead_repeatedly<S: System>(candidate: usize, mut system: S) -> Result<(), Failure> {
    let mut commands = stdin_lines();
    loop {
        print(Report::Ready { candidate });
        let (token, leadership) = system.campaign().await?;
        print(Report::Started(Term { candidate, token, start: wall() }));
        let is_lost = tokio::select! {
            () = S::lost(&leadership) => true,
            _ = commands.recv() => false,
        };
        print(Report::Stopped { candidate, is_lost });
        system.resign(leadership).await?;
        if !is_lost && commands.recv().await.is_none() {
            return Ok(());
        }
    }
}

/// Returns the lines of stdin, which a thread reads.
pub(crate) fn stdin_lines() -> mpsc::UnboundedReceiver<String> {
    let (sender, lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    lines
}

/// Prints a report with a single write, so that the lines of different candidates do not mix.
fn print(report: Report) {
    let line = format!("{}\n", serde_json::json!(report));
    print!("{line}");
}

/// Starts a peer on a free port, and waits until it is a member with a neighbour.
pub(crate) async fn join(
    seeds: &[Address],
    witness: Option<PathBuf>,
    log_file: String,
) -> Result<Handle, Failure> {
    let address = free(Ipv4Addr::LOCALHOST.into(), 1)?.remove(0);
    let options = peer::Options {
        address,
        seeds: seeds.iter().copied().map(seed_entry).collect(),
        config: "bench".to_owned(),
        http: None,
        http_monitor: None,
        dns: None,
        consul: None,
        journal: EventLogOptions {
            files: vec![log_file],
            format: Format::Text,
            events: Events::All,
            stdout: false,
        },
        console: false,
        core: Config { messages: 0, ..Config::default() },
        auth: Authenticator::default(),
    };
    let (handle, _running) = peer::start(tcp::bind(address.socket())?, options)?;
    if let Some(socket) = witness {
        tokio::spawn(peer::keep_witness(handle.clone(), socket));
    }
    while handle.status().await.ok_or_else(|| Failure::running("the peer has stopped"))?.neighbours.is_empty()
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(handle)
}

impl System for Handle {
    type Leadership = CampaignHandle;

    async fn campaign(&mut self) -> Result<(u64, CampaignHandle), Failure> {
        loop {
            let campaign = self.elections().campaign("bench".to_owned());
            match campaign.wait_for(|state| *state != CampaignState::Waiting).await {
                CampaignState::Leading { token, .. } => return Ok((token, campaign)),
                CampaignState::Rejected(rejection) => return Err(Failure::running(rejection)),
                CampaignState::Lost(LossReason::Left) => {
                    return Err(Failure::running("the peer has stopped"));
                }
                CampaignState::Lost(_) | CampaignState::Waiting => {}
            }
        }
    }

    async fn lost(leadership: &CampaignHandle) {
        leadership.wait_for(|_| false).await;
    }

    async fn resign(&mut self, leadership: CampaignHandle) -> Result<(), Failure> {
        leadership.resign();
        leadership.finished().await;
        Ok(())
    }
}

/// A candidate in etcd, with a lease that a thread renews. Its calls block the application's thread.
struct EtcdCandidate {
    client: etcd::Client,
    lease: etcd::Lease,
}

impl EtcdCandidate {
    fn start(server: Address) -> Result<Self, Failure> {
        let mut client = etcd::Client::connect(server)?;
        let lease = client.grant_shortest_lease()?;
        std::thread::spawn(move || lease.keep_alive(server));
        Ok(EtcdCandidate { client, lease })
    }
}

impl System for EtcdCandidate {
    type Leadership = Value;

    async fn campaign(&mut self) -> Result<(u64, Value), Failure> {
        self.client.campaign(self.lease)
    }

    /// Never completes. If the lease expires although it is renewed, the benchmark fails with two leaders.
    async fn lost(_: &Value) {
        std::future::pending::<()>().await;
    }

    async fn resign(&mut self, leadership: Value) -> Result<(), Failure> {
        self.client.resign(&leadership)
    }
}
