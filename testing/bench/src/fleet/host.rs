//! The hidden `benchmark light-members`: a process that runs light members, and the benchmark's handle to it.
//!
//! The process reads one [`Order`] per line of stdin, and ends when stdin closes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, PipeReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::rc::Rc;

use clap::Args;
use coterie_common::base::clock::Clock;
use coterie_common::net::platform::lower_thread_priority;
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::{Address, Epoch, PublicKey};
use coterie_local_cluster::NodeProcess;
use coterie_local_cluster::process::DIES_WITH;
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{LocalSet, spawn_local};

use super::member::{self, Action, Progress, Shared};
use crate::election::candidate::stdin_lines;
use crate::light_member::{Socket, address_of};

/// The maximum number of one process's concurrent registrations.
const CONCURRENT_JOINS_MAX: usize = 10;

/// Command-line options of the hidden `benchmark light-members`.
#[derive(Args, Clone, Debug)]
pub(crate) struct HostArgs {
    /// Address of a seed; repeatable
    #[arg(long, required = true)]
    pub(super) seed: Vec<Address>,
    /// Key of each seed, in a secure cluster; repeatable
    #[arg(long, value_parser = |text: &str| text.parse::<PublicKey>().map_err(|_| "invalid key"))]
    pub(super) seed_key: Vec<PublicKey>,
    /// File with the join token, in a secure cluster
    #[arg(long)]
    pub(super) token_file: Option<PathBuf>,
    /// Address that each member reports as a neighbour; repeatable
    #[arg(long)]
    pub(super) link: Vec<Address>,
    /// Request urgent pushes of withdrawals
    #[arg(long)]
    pub(super) reads_services: bool,
    /// Ask for a lease
    #[arg(long)]
    pub(super) wants_lease: bool,
    /// Yield the CPU to other processes
    #[arg(long)]
    pub(super) low_priority: bool,
}

/// An order for the process. Members are identified by their number.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Start(u32),
    Act(u32, Action),
    /// Closes the member's listener and its sessions without a message.
    Kill(u32),
    /// Connects from the member's address, and reads what arrives until the connection ends.
    Receive(u32, Address),
    /// Announces that the process will be paused.
    CutOff,
    /// Prints a [`Status`].
    Status,
}

/// The lowest [`Progress`] of the process's members and the number of their lost leases, or the first failure of one.
type Status = Result<(Option<Epoch>, u32), String>;

pub(crate) fn run(args: HostArgs) -> Result<(), Failure> {
    let probes = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let orders = stdin_lines();
    if args.low_priority {
        lower_thread_priority();
    }
    let shared = Shared {
        seeds: args.seed,
        seed_keys: args.seed_key,
        token: args.token_file.as_deref().map(read_token).transpose()?,
        lapses: Cell::new(0),
        was_cut_off: Cell::new(false),
        links: args.link,
        reads_services: args.reads_services,
        wants_lease: args.wants_lease,
        probes: probes.handle().clone(),
        join_permits: Semaphore::new(CONCURRENT_JOINS_MAX),
        clock: Clock::start(),
    };
    LocalSet::new()
        .block_on(&Builder::new_current_thread().enable_all().build()?, serve(Rc::new(shared), orders))
}

async fn serve(shared: Rc<Shared>, mut orders: mpsc::UnboundedReceiver<String>) -> Result<(), Failure> {
    let mut members = BTreeMap::new();
    let failure = Rc::new(RefCell::new(None));
    while let Some(line) = orders.recv().await {
        match serde_json::from_str(&line).map_err(Failure::usage)? {
            Order::Start(number) => {
                let (actions, received) = mpsc::unbounded_channel();
                let progress = Progress::default();
                let (shared, failure, own) = (Rc::clone(&shared), Rc::clone(&failure), Rc::clone(&progress));
                let task = spawn_local(async move {
                    if let Err(problem) = member::run(&shared, number, received, &own).await {
                        failure
                            .borrow_mut()
                            .get_or_insert(format!("the member at {} {problem}", address_of(number)));
                    }
                });
                members.insert(number, (task, actions, progress));
            }
            Order::Act(number, action) => {
                if let Some((_, actions, progress)) = members.get(&number) {
                    progress.set(None);
                    // A member that has failed is reported in the status.
                    let _ = actions.send(action);
                }
            }
            Order::Kill(number) => members.remove(&number).iter().for_each(|(task, ..)| task.abort()),
            Order::Receive(number, from) => {
                let mut socket = Socket::connect(number, from, &Authenticator::default()).await?;
                spawn_local(async move {
                    while let Ok(Some(_)) = std::future::poll_fn(|cx| socket.poll_next(cx)).await {}
                });
            }
            Order::CutOff => shared.was_cut_off.set(true),
            Order::Status => {
                let lowest = members.values().map(|(.., progress)| progress.get()).min();
                let progress = (lowest.unwrap_or(Some(Epoch(u64::MAX))), shared.lapses.get());
                let status: Status = failure.borrow().clone().map_or(Ok(progress), Err);
                println!("{}", serde_json::json!(status));
            }
        }
    }
    Ok(())
}

/// A running process of light members. Dropping it kills the process.
pub(super) struct Host {
    pub(super) process: NodeProcess,
    answers: BufReader<PipeReader>,
}

impl Host {
    pub(super) fn start(args: &HostArgs) -> Result<Self, Failure> {
        let (answers, stdout) = std::io::pipe()?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["light-members"])
            .env_remove(DIES_WITH)
            .args(args.seed.iter().map(|seed| format!("--seed={seed}")))
            .args(args.seed_key.iter().map(|key| format!("--seed-key={key}")))
            .args(args.token_file.iter().flat_map(|file| ["--token-file".as_ref(), file.as_os_str()]))
            .args(args.link.iter().map(|link| format!("--link={link}")))
            .args(args.reads_services.then_some("--reads-services"))
            .args(args.wants_lease.then_some("--wants-lease"))
            .args(args.low_priority.then_some("--low-priority"));
        let process = NodeProcess::spawn(command.stdin(Stdio::piped()).stdout(stdout))?;
        Ok(Host { process, answers: BufReader::new(answers) })
    }

    pub(super) fn process_id(&self) -> u32 {
        self.process.id()
    }

    pub(super) fn send(&mut self, order: &Order) -> Result<(), Failure> {
        self.process.write_line(&serde_json::json!(order).to_string()).map_err(|_| exited())
    }

    /// Returns the epoch that all members have reached, or `None` while one lacks a session, a lease or a commit.
    pub(super) fn progress(&mut self) -> Result<Option<Epoch>, Failure> {
        Ok(self.status()?.0)
    }

    /// Returns the number of times that a member's lease has run out.
    pub(super) fn lapses(&mut self) -> Result<u32, Failure> {
        Ok(self.status()?.1)
    }

    fn status(&mut self) -> Result<(Option<Epoch>, u32), Failure> {
        self.send(&Order::Status)?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        serde_json::from_str::<Status>(&line).map_err(|_| exited())?.map_err(Failure::running)
    }
}

fn exited() -> Failure {
    Failure::running("a process of light members has exited")
}
