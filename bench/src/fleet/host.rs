//! The hidden `coterie bench light-members`: a process that runs light members, and the benchmark's handle to it.
//!
//! The process reads one [`Order`] per line of stdin, and ends when stdin closes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, PipeReader};
use std::process::{Command, Stdio};
use std::rc::Rc;

use clap::Args;
use coterie_common::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::net::platform::lower_thread_priority;
use coterie_common::{Address, Epoch};
use coterie_local_cluster::NodeProcess;
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{LocalSet, spawn_local};

use super::member::{self, Action, Progress, Shared};
use crate::election::candidate::stdin_lines;
use crate::light_member::{Socket, address_of};

/// The maximum number of one process's concurrent registrations.
const CONCURRENT_JOINS_MAX: usize = 10;

/// Command-line options of the hidden `coterie bench light-members`.
#[derive(Args, Clone, Debug)]
pub(crate) struct HostArgs {
    /// Address of a seed; repeatable
    #[arg(long, required = true)]
    pub(super) seed: Vec<Address>,
    /// Address that each member reports as a neighbour; repeatable
    #[arg(long)]
    pub(super) link: Vec<Address>,
    /// Request urgent pushes of withdrawals
    #[arg(long)]
    pub(super) reads_services: bool,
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
    /// Prints a [`Status`].
    Status,
}

/// The lowest [`Progress`] of the process's members, or the first failure of one.
type Status = Result<Option<Epoch>, String>;

pub(crate) fn run(args: HostArgs) -> Result<(), Failure> {
    let probes = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let orders = stdin_lines();
    if args.low_priority {
        lower_thread_priority();
    }
    let shared = Shared {
        seeds: args.seed,
        links: args.link,
        reads_services: args.reads_services,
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
                let mut socket = Socket::connect(number, from).await?;
                spawn_local(async move {
                    while let Ok(Some(_)) = std::future::poll_fn(|cx| socket.poll_next(cx)).await {}
                });
            }
            Order::Status => {
                let lowest = members.values().map(|(.., progress)| progress.get()).min();
                let status: Status =
                    failure.borrow().clone().map_or(Ok(lowest.unwrap_or(Some(Epoch(u64::MAX)))), Err);
                println!("{}", serde_json::json!(status));
            }
        }
    }
    Ok(())
}

/// A running process of light members. Dropping it kills the process.
pub(super) struct Host {
    process: NodeProcess,
    answers: BufReader<PipeReader>,
}

impl Host {
    pub(super) fn start(args: &HostArgs) -> Result<Self, Failure> {
        let (answers, stdout) = std::io::pipe()?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["bench", "light-members"])
            .args(args.seed.iter().map(|seed| format!("--seed={seed}")))
            .args(args.link.iter().map(|link| format!("--link={link}")))
            .args(args.reads_services.then_some("--reads-services"))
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

    /// Returns the epoch that all members have reached, or `None` while one lacks a session or waits for a commit.
    pub(super) fn progress(&mut self) -> Result<Option<Epoch>, Failure> {
        self.send(&Order::Status)?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        serde_json::from_str::<Status>(&line).map_err(|_| exited())?.map_err(Failure::running)
    }
}

fn exited() -> Failure {
    Failure::running("a process of light members has exited")
}
