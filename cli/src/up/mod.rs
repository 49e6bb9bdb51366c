//! `coterie up`: runs a demo cluster of real processes on this machine, and lets the user inject failures.
//!
//! The command follows the nodes' event logs to learn their state. It takes commands from the prompt and, through the
//! seeds, from the web page.

mod command;
mod election;
#[doc(hidden)]
pub mod fuzz;
#[cfg(unix)]
mod one_command;
mod options;
mod remote_commands;
mod shard_group;
mod sockets;
mod startup;
mod status;
mod table;
mod timeline;
mod witness;

use std::collections::BTreeSet;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use coterie_common::base::clock::{Clock, wall};
use coterie_common::net::Failure;
use coterie_common::net::ports;
use coterie_common::net::process::{block_on, stop_signal};
use coterie_common::{Instant, Role};
use coterie_supervision::child::exit_with;
use rand::seq::IndexedRandom;

use crate::screen::{Screen, Tone};
use crate::seed_client::print;
use command::Action;
use coterie_local_cluster::{Cluster, Directory, LogEvent};
use election::{Election, LEADER};
pub use options::UpArgs;
use remote_commands::RemoteCommands;
use shard_group::ShardGroup;
use status::StatusBoard;
use table::table;
use timeline::{Detail, Fault, Timeline};

/// The interval between reads of the event logs.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait for a death, in addition to one lease, before printing an incomplete timeline.
const DEATH_TIME_MAX: Duration = Duration::from_secs(15);

/// Runs `coterie up`, and returns its exit code.
pub fn execute(args: UpArgs) -> ExitCode {
    let mut status = 0;
    let result = block_on(async {
        if args.command.is_empty() {
            return run(args).await;
        }
        cfg_select! {
            unix => one_command::run(&args).await.map(|it| status = it),
            _ => Err(Failure::usage("a command needs Unix sockets, which this system lacks")),
        }
    });
    exit_with("coterie", result.map(|()| status))
}

/// Runs a cluster until `--for` expires, the user quits, or a stop signal arrives.
async fn run(args: UpArgs) -> Result<(), Failure> {
    args.check()?;
    let directory = if args.fresh { Directory::open_fresh(args.dir()) } else { Directory::open(args.dir()) }?;
    args.check_against(&directory)?;
    let resumed = !directory.nodes().is_empty();
    // The demo itself needs no socket.
    let socket_problem = sockets::check(&directory).err();
    let mut cluster = Cluster::prepare(directory, args.layout(socket_problem.is_none())?)?;
    // With `--base-port`, a seed's HTTP server could otherwise be given the port of a node that starts later.
    let _reserved: Vec<_> =
        cluster.nodes.iter().filter_map(|node| ports::reserve(node.record.address)).collect();
    let names = cluster.nodes.iter().map(|node| format!("{} {}\n", node.name, node.record.address));
    let remote_commands = RemoteCommands::listen(&cluster.directory.orders_path(), names.collect()).await?;
    cluster.start_all()?;
    let clock = Clock::start();
    let names = cluster.nodes.iter().map(|node| (node.record.address.to_string(), node.name.clone()));
    let election = args.election.clone().map(Election::new);
    // Tab completes `leader` like a node's name.
    let names = names.chain(election.iter().map(|_| (LEADER.to_owned(), LEADER.to_owned())));
    let help = if election.is_some() { command::ELECTION_HELP } else { command::HELP };
    let screen = Screen::open(names.collect(), &command::COMMANDS, help)?;
    let mut up = Up {
        board: StatusBoard::new(&cluster),
        cluster,
        remote_commands,
        clock,
        screen,
        is_formed: false,
        last_progress_line: String::new(),
        disrupted: BTreeSet::new(),
        death: None,
        timelines: Vec::new(),
        killed: false,
        election,
        shard_group: args.shard_group.clone().map(ShardGroup::new),
        args,
        resumed,
        socket_problem,
    };
    up.print_banner()?;
    let result = up.run_loop().await;
    let is_terminal = up.screen.is_terminal();
    up.screen.close();
    up.cluster.stop_all();
    if is_terminal {
        print(&format!("cluster stopped; to resume it, run `coterie up --dir {}`", up.args.dir().display()))?;
    }
    result
}

/// The state of a running `coterie up`.
struct Up {
    args: UpArgs,
    /// Whether the directory already held a cluster.
    resumed: bool,
    /// Why the peers have no sockets.
    socket_problem: Option<String>,
    cluster: Cluster,
    /// The commands that arrive from the web page.
    remote_commands: RemoteCommands,
    board: StatusBoard,
    clock: Clock,
    screen: Screen,
    /// Whether a quorum of seeds has had a leader while all expected peers were members.
    is_formed: bool,
    last_progress_line: String,
    /// The nodes that were killed, paused or shut down on purpose. Startup does not wait for them.
    disrupted: BTreeSet<usize>,
    /// The timeline that is being recorded, and the time at which its fault was injected.
    death: Option<(Instant, Timeline)>,
    /// The timelines that were printed, oldest first, for the `why` command.
    timelines: Vec<Timeline>,
    /// Whether `--kill-after` has fired.
    killed: bool,
    /// The election of `--election`.
    election: Option<Election>,
    /// The group of `--shard-group`.
    shard_group: Option<ShardGroup>,
}

impl Up {
    fn print_banner(&mut self) -> Result<(), Failure> {
        let seeds = self.cluster.indexes_of(Role::Seed).len();
        let peers = self.cluster.indexes_of(Role::Peer).len();
        let verb = if self.resumed { "resuming" } else { "starting" };
        let path = self.cluster.directory.path().display();
        let line = format!("{verb} {seeds} seeds and {peers} peers in {path}");
        self.print_line(line)?;
        if self.args.secure && self.cluster.nodes.iter().all(|node| node.record.key.is_none()) {
            self.print_line("warning: this cluster is not secure, because --secure applies only to a new one; add --fresh to replace it".to_owned())?;
        }
        Ok(())
    }

    async fn run_loop(&mut self) -> Result<(), Failure> {
        let mut stop = pin!(stop_signal());
        loop {
            let pause = self.clock.timer(self.clock.now() + POLL_INTERVAL);
            tokio::select! {
                () = &mut stop => return Ok(()),
                () = tokio::time::sleep_until(pause) => {}
            }
            if !self.poll()? {
                return Ok(());
            }
        }
    }

    /// Handles new events and commands, and redraws the screen. Returns `false` when the command should exit.
    fn poll(&mut self) -> Result<bool, Failure> {
        for (index, event) in self.cluster.events() {
            self.handle_event(index, &event)?;
        }
        let now = self.clock.now();
        self.poll_leader_process();
        self.poll_startup(now)?;
        self.poll_shard_group()?;
        self.poll_timeline(now)?;
        if self.args.kill_after.is_some_and(|at| now >= Instant::START + at) && self.is_formed && !self.killed
        {
            self.kill_on_schedule(now)?;
        }
        while let Some(request) = self.remote_commands.next() {
            let Some(result) = self.execute_line(&request.line)? else { return Ok(false) };
            request.answer(result);
        }
        if self.screen.is_terminal() {
            for line in self.screen.poll_lines()? {
                if self.execute_line(&line)?.is_none() {
                    return Ok(false);
                }
            }
            self.screen.draw(&table(
                &mut self.cluster,
                &self.board,
                self.election.as_ref(),
                self.shard_group.as_ref(),
            ))?;
        }
        match self.args.limit {
            Some(limit) if now >= Instant::START + limit => self.handle_time_limit(limit).map(|()| false),
            Some(_) | None => Ok(true),
        }
    }

    /// Handles the expiry of `--for`. Fails if the cluster has not formed or `--kill-after` has not fired.
    fn handle_time_limit(&self, limit: Duration) -> Result<(), Failure> {
        if !self.is_formed {
            Err(Failure::running(format!("the cluster did not form within {limit:?}; increase --for")))
        } else if self.args.kill_after.is_some() && !self.killed {
            Err(Failure::running(format!("no peer was killed within {limit:?}; increase --for")))
        } else {
            Ok(())
        }
    }

    fn handle_event(&mut self, index: usize, event: &LogEvent) -> Result<(), Failure> {
        self.board.handle_event(index, event);
        if event.event == "LISTENING" && event.get("http").contains(':') {
            self.cluster.set_http_address(index, event.get("http"))?;
        }
        // On a terminal, show only the first event of each kind about a death. The timeline has the rest.
        let is_repeat = self.death.as_mut().is_some_and(|(_, timeline)| timeline.handle_event(event));
        if status::is_notable(event) && !(is_repeat && self.screen.is_terminal()) {
            let line =
                if self.screen.is_terminal() { status::format_short(event) } else { event.line.clone() };
            self.print_news(Tone::of_event(&event.event), line)?;
        }
        if let Some(group) = &mut self.shard_group {
            group.handle_event(&self.cluster.nodes[index].name, event);
        }
        if let Some(election) = &mut self.election
            && election.handle_event(&self.cluster.nodes[index].name, event)
        {
            let tone = if election.has_taken_over() { Tone::Good } else { Tone::Plain };
            let line = election.summary();
            self.print_news(tone, line)?;
        }
        Ok(())
    }

    /// Forgets the election's leader if its process has ended, because a killed process logs nothing.
    fn poll_leader_process(&mut self) {
        if let Ok(index) = self.find_node(LEADER)
            && !self.cluster.is_alive(index)
            && let Some(election) = &mut self.election
        {
            election.handle_exit(&self.cluster.nodes[index].name);
        }
    }

    /// Forgets the shards of the peers that have exited or were removed, and prints a move that is complete.
    fn poll_shard_group(&mut self) -> Result<(), Failure> {
        let Some(group) = &mut self.shard_group else { return Ok(()) };
        for index in self.cluster.indexes_of(Role::Peer) {
            if !self.cluster.is_alive(index) || self.board.get(index).is_removed {
                group.handle_gone(&self.cluster.nodes[index].name);
            }
        }
        group.poll_move().map_or(Ok(()), |line| self.print_news(Tone::Good, line))
    }

    /// Starts timing a takeover if the node leads the election or holds shards. The caller must then inject `fault`.
    fn begin_takeover(&mut self, index: usize, fault: &str) {
        if let Some(group) = &mut self.shard_group {
            group.handle_fault(wall(), &self.cluster.nodes[index].name, fault);
        }
        if let Some(election) = &mut self.election {
            election.handle_fault(wall(), &self.cluster.nodes[index].name, fault);
        }
    }

    fn print_line(&mut self, line: String) -> Result<(), Failure> {
        self.print_news(Tone::Plain, line)
    }

    fn print_news(&mut self, tone: Tone, line: String) -> Result<(), Failure> {
        if self.screen.is_terminal() {
            self.screen.add_event(tone, line);
            return Ok(());
        }
        print(&line).map(drop)
    }

    /// Carries out `--kill-after`: kills the election's leader once there is one, or else a random peer. It waits
    /// until a shard group is balanced.
    fn kill_on_schedule(&mut self, now: Instant) -> Result<(), Failure> {
        let members: Vec<usize> =
            (0..self.cluster.nodes.len()).filter(|&index| self.board.is_member(index)).collect();
        if self.shard_group.as_ref().is_some_and(|group| !group.is_balanced(members.len())) {
            return Ok(());
        }
        if self.election.is_some() {
            let Ok(leader) = self.find_node(LEADER) else { return Ok(()) };
            self.killed = true;
            return self.kill(now, leader);
        }
        self.killed = true;
        match members.choose(&mut rand::rng()).copied() {
            Some(victim) => self.kill(now, victim),
            None => self.print_line("--kill-after: no peer is a member, so none was killed".to_owned()),
        }
    }

    fn kill(&mut self, now: Instant, victim: usize) -> Result<(), Failure> {
        self.begin_timeline(now, victim, Fault::Kill);
        self.begin_takeover(victim, "kill");
        let node = &mut self.cluster.nodes[victim];
        let Some(process) = &mut node.process else { return Ok(()) };
        process.kill();
        self.disrupted.insert(victim);
        let line = format!("kill -9 {} {} (pid {})", node.record.role, node.record.address, process.id());
        let (role, address) = (node.record.role(), node.record.address);
        if role == Role::Peer {
            witness::report_kill(&self.cluster, address);
        }
        self.board.mark_killed(victim);
        self.print_line(line)
    }

    /// Starts a timeline if `victim` is a peer. The caller must then inject `fault`.
    fn begin_timeline(&mut self, now: Instant, victim: usize, fault: Fault) {
        let survivors = (0..self.cluster.nodes.len())
            .filter(|&index| index != victim && self.board.is_up(index))
            .map(|index| self.cluster.nodes[index].record.address.to_string())
            .collect();
        let node = &self.cluster.nodes[victim];
        if let (Role::Peer, Some(process)) = (node.record.role(), &node.process) {
            let timeline = Timeline::new(
                fault,
                wall(),
                node.record.address,
                process.id(),
                survivors,
                self.board.leader(),
            );
            self.death = Some((now, timeline));
        }
    }

    fn poll_timeline(&mut self, now: Instant) -> Result<(), Failure> {
        let is_finished = |(since, timeline): &mut (Instant, Timeline)| {
            timeline.is_complete() || now >= *since + self.args.times.lease() + DEATH_TIME_MAX
        };
        let Some((_, mut timeline)) = self.death.take_if(is_finished) else { return Ok(()) };
        let mut lines = timeline.lines(if self.screen.is_terminal() { Detail::Short } else { Detail::Full });
        if self.screen.is_terminal() {
            lines.push("type why for the full timeline".to_owned());
        }
        self.timelines.retain(|entry| entry.dead() != timeline.dead());
        self.timelines.push(timeline);
        lines.into_iter().try_for_each(|line| self.print_line(line))
    }

    /// Returns the full timeline of the named peer's death, or of the last death.
    fn explain(&mut self, name: Option<&str>) -> Result<String, String> {
        let index = name.map(|name| self.find_node(name)).transpose()?;
        let address = index.map(|index| self.cluster.nodes[index].record.address.to_string());
        let is_match =
            |entry: &&mut Timeline| address.as_deref().is_none_or(|address| entry.dead() == address);
        let entry = self.timelines.iter_mut().rfind(is_match);
        let lines = entry.map(|entry| entry.lines(Detail::Full).join("\n"));
        lines.ok_or_else(|| "no timeline yet; kill or stop a peer first, or use `coterie explain`".to_owned())
    }

    fn find_node(&self, name: &str) -> Result<usize, String> {
        let name = match &self.election {
            Some(election) if name == LEADER => election.leader().ok_or("no peer leads the election now")?,
            Some(_) | None => name,
        };
        self.cluster.find(name).ok_or_else(|| format!("unknown node {name:?}; use a name such as s1 or p3"))
    }

    /// Executes a line from the prompt or the web page, and prints and returns the result. Returns `None` to quit.
    fn execute_line(&mut self, line: &str) -> Result<Option<Result<String, String>>, Failure> {
        let mut result = Ok(String::new());
        for action in command::parse(line) {
            let is_pause = matches!(action, Action::Stop(_));
            let Some(outcome) = self.execute_action(action)? else { return Ok(None) };
            let tone = if is_pause && outcome.is_ok() { Tone::Warning } else { Tone::Plain };
            let (Ok(text) | Err(text)) = &outcome;
            text.lines().try_for_each(|line| self.print_news(tone, line.to_owned()))?;
            // If the line names several nodes, return the first error.
            result = result.and(outcome);
        }
        Ok(Some(result))
    }

    /// Executes one action and returns its output or its error. Returns `None` to quit.
    fn execute_action(&mut self, action: Action) -> Result<Option<Result<String, String>>, Failure> {
        let now = self.clock.now();
        let running = |up: &mut Up, name: &str| {
            let index = up.find_node(name)?;
            if up.cluster.is_alive(index) { Ok(index) } else { Err(format!("{name} is not running")) }
        };
        let result: Result<String, String> = match action {
            Action::Quit => return Ok(None),
            Action::Empty => Ok(String::new()),
            Action::Invalid(problem) => Err(problem),
            Action::Help if self.election.is_some() => {
                Ok(format!("{}\n{}", command::LONG_HELP, command::ELECTION_LONG_HELP))
            }
            Action::Help => Ok(command::LONG_HELP.to_owned()),
            Action::Kill(name) => running(self, &name).and_then(|index| {
                self.kill(now, index).map_err(|failure| format!("cannot write to stdout: {failure}"))?;
                Ok(String::new())
            }),
            Action::Stop(_) | Action::Resume(_) | Action::Leave(_) if cfg!(not(unix)) => {
                Err("stop, resume and leave need signals, which this system lacks; use kill or restart"
                    .to_owned())
            }
            Action::Stop(name) => running(self, &name).map(|index| self.pause(now, index)),
            Action::Resume(name) => running(self, &name).map(|index| self.resume(index)),
            Action::Leave(name) => running(self, &name).map(|index| self.leave(index)),
            Action::Restart(name) => self.find_node(&name).and_then(|index| self.restart(index)),
            Action::Why(name) => self.explain(name.as_deref()),
            Action::Send(text) => self.send(&text),
        };
        Ok(Some(result))
    }

    fn pause(&mut self, now: Instant, index: usize) -> String {
        if self.board.is_member(index) {
            self.begin_timeline(now, index, Fault::Stop);
        }
        self.begin_takeover(index, "pause");
        if let Some(process) = &mut self.cluster.nodes[index].process {
            process.pause();
        }
        self.disrupted.insert(index);
        self.board.mark_paused(index);
        format!("{} paused (SIGSTOP)", self.cluster.nodes[index].name)
    }

    fn resume(&mut self, index: usize) -> String {
        if let Some(process) = &mut self.cluster.nodes[index].process {
            process.resume();
        }
        self.disrupted.remove(&index);
        // If the pause was too short for the death to be confirmed, discard its timeline.
        let address = self.cluster.nodes[index].record.address.to_string();
        self.death.take_if(|(_, timeline)| timeline.dead() == address && !timeline.is_confirmed());
        self.board.mark_resumed(index);
        if let Some(group) = &mut self.shard_group {
            group.handle_resumed(&self.cluster.nodes[index].name);
        }
        if let Some(election) = &mut self.election {
            election.handle_resumed(&self.cluster.nodes[index].name);
        }
        format!("{} resumed", self.cluster.nodes[index].name)
    }

    fn leave(&mut self, index: usize) -> String {
        self.begin_takeover(index, "shutdown");
        if let Some(process) = &mut self.cluster.nodes[index].process {
            process.terminate();
        }
        self.disrupted.insert(index);
        format!("{} is shutting down gracefully", self.cluster.nodes[index].name)
    }

    fn restart(&mut self, index: usize) -> Result<String, String> {
        self.begin_takeover(index, "restart");
        if let Some(mut process) = self.cluster.nodes[index].process.take() {
            process.kill();
            process.wait_or_kill(Duration::from_secs(1));
        }
        self.poll_leader_process();
        self.board.mark_restarted(index);
        self.disrupted.remove(&index);
        self.cluster.start(index).map_err(|e| e.to_string())?;
        Ok(format!("{} restarted", self.cluster.nodes[index].name))
    }

    /// Broadcasts `text` from the first running member that accepts it.
    fn send(&mut self, text: &str) -> Result<String, String> {
        // The text goes to the peer's console, which has commands of its own.
        if text.trim() == "exit" || text.starts_with('/') {
            return Err(format!("the peer's console would take {text:?} as a command; use `coterie send`"));
        }
        for index in self.cluster.indexes_of(Role::Peer) {
            if !self.board.is_member(index) || !self.cluster.is_alive(index) {
                continue;
            }
            let node = &mut self.cluster.nodes[index];
            if node.process.as_mut().is_some_and(|process| process.write_line(text).is_ok()) {
                return Ok(format!("{} broadcasts {text:?}", node.name));
            }
        }
        Err("cannot send: no running peer is a member".to_owned())
    }
}
