//! `coterie up`: runs a demo cluster of real processes on this machine, and lets the user inject failures.
//!
//! The command follows the nodes' event logs to learn their state. It takes commands from the prompt and, through the
//! seeds, from the web page.

mod command;
mod forming;
mod options;
mod orders;
mod status;
mod table;
mod timeline;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use coterie_common::clock::{Clock, wall};
use coterie_common::net::Failure;
use coterie_common::net::process::stop_signal;
use coterie_common::{Instant, Role};
use rand::seq::IndexedRandom;

use crate::ask::print;
use crate::screen::Screen;
use command::Action;
use coterie_local_cluster::{Cluster, Directory, Layout, LogEvent};
pub use options::UpArgs;
use orders::Orders;
use status::Board;
use table::table;
use timeline::{Blow, Timeline};

/// The interval between reads of the event logs.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// How long to wait for a death, in addition to one lease, before printing an incomplete timeline.
const DEATH_TIME_MAX: Duration = Duration::from_secs(15);

/// Runs a cluster until `--for` expires, the user quits, or a stop signal arrives.
pub async fn run(args: UpArgs) -> Result<(), Failure> {
    args.check()?;
    let directory = Directory::take(&args.dir, args.fresh)?;
    args.check_against(&directory)?;
    let resumed = !directory.nodes().is_empty();
    let (seeds, peers) = args.counts();
    let layout = Layout {
        base_port: args.base_port,
        seed_args: args.times.for_seeds(),
        peer_args: args.times.for_peers(),
        closed: args.closed,
        watched: true,
        ..Layout::of_this_program(usize::from(seeds), usize::from(peers))?
    };
    let mut cluster = Cluster::prepare(directory, layout)?;
    let names = cluster.nodes.iter().map(|node| format!("{} {}\n", node.name, node.record.address));
    let orders = Orders::take(&cluster.directory.orders(), names.collect()).await?;
    cluster.start_all()?;
    let clock = Clock::start();
    let names = cluster.nodes.iter().map(|node| (node.record.address.to_string(), node.name.clone()));
    let screen = Screen::open(names.collect(), &command::WORDS, command::HELP)?;
    let mut up = Up {
        board: Board::new(&cluster),
        cluster,
        orders,
        clock,
        screen,
        formed: None,
        said_forming: String::new(),
        away: BTreeSet::new(),
        death: None,
        told: Vec::new(),
        killed: false,
        args,
        resumed,
    };
    up.greet()?;
    let result = up.watch().await;
    let is_watched = up.screen.is_terminal();
    up.screen.close();
    up.cluster.stop_all();
    if is_watched {
        print(&format!("cluster stopped; to resume it, run `coterie up --dir {}`", up.args.dir.display()))?;
    }
    result
}

struct Up {
    args: UpArgs,
    /// Whether the directory already held a cluster.
    resumed: bool,
    cluster: Cluster,
    /// The commands that arrive from the web page.
    orders: Orders,
    board: Board,
    clock: Clock,
    screen: Screen,
    formed: Option<Instant>,
    said_forming: String,
    /// The nodes that were killed, paused or shut down on purpose. Startup does not wait for them.
    away: BTreeSet<usize>,
    death: Option<(Instant, Timeline)>,
    /// The timelines that were printed, oldest first, for the `why` command.
    told: Vec<Timeline>,
    killed: bool,
}

impl Up {
    fn greet(&mut self) -> Result<(), Failure> {
        let seeds = self.cluster.of(Role::Seed).len();
        let peers = self.cluster.of(Role::Peer).len();
        let what = if self.resumed { "resuming" } else { "starting" };
        let path = self.cluster.directory.path().display();
        let line = format!("{what} {seeds} seeds and {peers} peers in {path}");
        self.say(line)
    }

    async fn watch(&mut self) -> Result<(), Failure> {
        let stop = stop_signal();
        tokio::pin!(stop);
        loop {
            let pause = self.clock.timer(self.clock.now() + LOOK_EVERY);
            tokio::select! {
                () = &mut stop => return Ok(()),
                () = tokio::time::sleep_until(pause) => {}
            }
            if !self.look()? {
                return Ok(());
            }
        }
    }

    /// Handles new events and commands, and redraws the screen. Returns `false` when the command should exit.
    fn look(&mut self) -> Result<bool, Failure> {
        for (index, event) in self.cluster.events() {
            self.take(index, &event)?;
        }
        let now = self.clock.now();
        self.look_at_forming(now)?;
        self.look_at_death(now)?;
        if self.args.kill_after.is_some_and(|at| now >= Instant::START + at)
            && self.formed.is_some()
            && !self.killed
        {
            self.kill_somebody(now)?;
        }
        while let Some(order) = self.orders.next() {
            let Some(said) = self.obey(&order.line)? else { return Ok(false) };
            order.answer(said);
        }
        if self.screen.is_terminal() {
            for line in self.screen.lines()? {
                if self.obey(&line)?.is_none() {
                    return Ok(false);
                }
            }
            self.screen.draw(&table(&mut self.cluster, &self.board))?;
        }
        match self.args.limit {
            Some(limit) if now >= Instant::START + limit => self.end_in_time(limit).map(|()| false),
            Some(_) | None => Ok(true),
        }
    }

    /// Handles the expiry of `--for`. Fails if the cluster has not formed or `--kill-after` has not fired.
    fn end_in_time(&self, limit: Duration) -> Result<(), Failure> {
        match (self.formed, self.args.kill_after, self.killed) {
            (None, ..) => {
                Err(Failure::running(format!("the cluster did not form within {limit:?}; increase --for")))
            }
            (Some(_), Some(_), false) => {
                Err(Failure::running(format!("no peer was killed within {limit:?}; increase --for")))
            }
            (Some(_), ..) => Ok(()),
        }
    }

    fn take(&mut self, index: usize, event: &LogEvent) -> Result<(), Failure> {
        self.board.take(index, event);
        if event.event == "LISTENING" && event.get("http").contains(':') {
            self.cluster.serves(index, event.get("http"))?;
        }
        // On a terminal, show only the first event of each kind about a death. The timeline has the rest.
        let is_told = self.death.as_mut().is_some_and(|(_, timeline)| timeline.take(event));
        if status::is_news(event) && !(is_told && self.screen.is_terminal()) {
            let line = if self.screen.is_terminal() { status::short(event) } else { event.line.clone() };
            self.say(line)?;
        }
        Ok(())
    }

    fn say(&mut self, line: String) -> Result<(), Failure> {
        if self.screen.is_terminal() {
            self.screen.note(line);
            return Ok(());
        }
        match writeln!(io::stdout(), "{line}") {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn kill_somebody(&mut self, now: Instant) -> Result<(), Failure> {
        self.killed = true;
        let alive: Vec<usize> =
            self.cluster.of(Role::Peer).into_iter().filter(|&index| self.board.is_member(index)).collect();
        match alive.choose(&mut rand::rng()).copied() {
            Some(victim) => self.kill(now, victim),
            None => self.say("--kill-after: no peer is a member, so none was killed".to_owned()),
        }
    }

    fn kill(&mut self, now: Instant, victim: usize) -> Result<(), Failure> {
        self.begin_timeline(now, victim, Blow::Kill);
        let node = &mut self.cluster.nodes[victim];
        let Some(process) = &mut node.process else { return Ok(()) };
        process.kill();
        self.away.insert(victim);
        let line = format!("kill -9 {} {} (pid {})", node.record.role, node.record.address, process.id());
        self.board.killed(victim);
        self.say(line)
    }

    /// Starts a timeline if `victim` is a peer. Call this just before injecting `fault`.
    fn begin_timeline(&mut self, now: Instant, victim: usize, blow: Blow) {
        let survivors = (0..self.cluster.nodes.len())
            .filter(|&index| index != victim && self.board.is_up(index))
            .map(|index| self.cluster.nodes[index].record.address.to_string())
            .collect();
        let node = &self.cluster.nodes[victim];
        if let (Role::Peer, Some(process)) = (node.record.role(), &node.process) {
            let who = (node.record.address, process.id());
            let timeline = Timeline::new(blow, wall(), who, survivors, self.board.leader());
            self.death = Some((now, timeline));
        }
    }

    fn look_at_death(&mut self, now: Instant) -> Result<(), Failure> {
        let over = |(since, timeline): &(Instant, Timeline)| {
            timeline.is_complete() || now >= *since + self.args.times.lease() + DEATH_TIME_MAX
        };
        if !self.death.as_ref().is_some_and(over) {
            return Ok(());
        }
        let Some((_, mut timeline)) = self.death.take() else { return Ok(()) };
        let mut lines = timeline.lines(self.screen.is_terminal());
        if self.screen.is_terminal() {
            lines.push("type why for the full timeline".to_owned());
        }
        self.told.retain(|told| told.dead() != timeline.dead());
        self.told.push(timeline);
        lines.into_iter().try_for_each(|line| self.say(line))
    }

    /// Returns the full timeline of the named peer's death, or of the last death.
    fn explain(&mut self, name: Option<&str>) -> Result<String, String> {
        let address = match name.map(|name| self.cluster.find(name).ok_or(name)).transpose() {
            Ok(index) => index.map(|index| self.cluster.nodes[index].record.address.to_string()),
            Err(name) => return Err(format!("unknown node {name:?}; use a name such as s1 or p3")),
        };
        let is_it = |told: &&mut Timeline| address.as_deref().is_none_or(|address| told.dead() == address);
        let told = self.told.iter_mut().rfind(is_it);
        let lines = told.map(|told| told.lines(false).join("\n"));
        lines.ok_or_else(|| "no timeline yet; kill or stop a peer first, or use `coterie explain`".to_owned())
    }

    /// Executes a line from the prompt or the web page, and prints and returns the result. Returns `None` to quit.
    fn obey(&mut self, line: &str) -> Result<Option<Result<String, String>>, Failure> {
        let mut said = Ok(String::new());
        for action in command::parse(line) {
            let Some(outcome) = self.act(action)? else { return Ok(None) };
            let (Ok(text) | Err(text)) = &outcome;
            text.lines().try_for_each(|line| self.say(line.to_owned()))?;
            // If the line names several nodes, return the first error.
            said = said.and(outcome);
        }
        Ok(Some(said))
    }

    /// Executes one action and returns its output or its error. Returns `None` to quit.
    fn act(&mut self, action: Action) -> Result<Option<Result<String, String>>, Failure> {
        let now = self.clock.now();
        let place = |up: &Up, name: &str| {
            up.cluster.find(name).ok_or_else(|| format!("unknown node {name:?}; use a name such as s1 or p3"))
        };
        let running = |up: &mut Up, name: &str| {
            let index = place(up, name)?;
            if up.cluster.is_alive(index) { Ok(index) } else { Err(format!("{name} is not running")) }
        };
        let result: Result<String, String> = match action {
            Action::Quit => return Ok(None),
            Action::Nothing => Ok(String::new()),
            Action::Wrong(problem) => Err(problem),
            Action::Help => Ok(command::LONG_HELP.to_owned()),
            Action::Kill(name) => running(self, &name).and_then(|index| {
                self.kill(now, index).map_err(|failure| format!("cannot write to stdout: {failure}"))?;
                Ok(String::new())
            }),
            Action::Stop(name) => running(self, &name).map(|index| self.pause(now, index)),
            Action::Resume(name) => running(self, &name).map(|index| self.resume(index)),
            Action::Leave(name) => running(self, &name).map(|index| self.leave(index)),
            Action::Restart(name) => place(self, &name).and_then(|index| self.restart(index)),
            Action::Why(name) => self.explain(name.as_deref()),
            Action::Say(text) => self.send(&text),
        };
        Ok(Some(result))
    }

    fn pause(&mut self, now: Instant, index: usize) -> String {
        if self.board.is_member(index) {
            self.begin_timeline(now, index, Blow::Stop);
        }
        if let Some(process) = &mut self.cluster.nodes[index].process {
            process.pause();
        }
        self.away.insert(index);
        self.board.paused(index, true);
        format!("{} paused (SIGSTOP)", self.cluster.nodes[index].name)
    }

    fn resume(&mut self, index: usize) -> String {
        if let Some(process) = &mut self.cluster.nodes[index].process {
            process.resume();
        }
        self.away.remove(&index);
        // If the pause was too short for the death to be confirmed, discard its timeline.
        let address = self.cluster.nodes[index].record.address.to_string();
        self.death.take_if(|(_, timeline)| timeline.dead() == address && !timeline.is_confirmed());
        self.board.paused(index, false);
        format!("{} resumed", self.cluster.nodes[index].name)
    }

    fn leave(&mut self, index: usize) -> String {
        if let Some(process) = &mut self.cluster.nodes[index].process {
            process.terminate();
        }
        self.away.insert(index);
        format!("{} is shutting down gracefully", self.cluster.nodes[index].name)
    }

    fn restart(&mut self, index: usize) -> Result<String, String> {
        if let Some(mut process) = self.cluster.nodes[index].process.take() {
            process.kill();
            process.wait_or_kill(Duration::from_secs(1));
        }
        self.board.restarted(index);
        self.away.remove(&index);
        self.cluster.start(index).map_err(|e| e.to_string())?;
        Ok(format!("{} restarted", self.cluster.nodes[index].name))
    }

    /// Broadcasts `text` from the first running member that accepts it.
    fn send(&mut self, text: &str) -> Result<String, String> {
        // The text goes to the peer's console, which has commands of its own.
        if text.trim() == "exit" || text.starts_with('/') {
            return Err(format!("the peer's console would take {text:?} as a command; use `coterie send`"));
        }
        for index in self.cluster.of(Role::Peer) {
            if !self.board.is_member(index) || !self.cluster.is_alive(index) {
                continue;
            }
            let node = &mut self.cluster.nodes[index];
            if node.process.as_mut().is_some_and(|process| process.say(text).is_ok()) {
                return Ok(format!("{} broadcasts {text:?}", node.name));
            }
        }
        Err("cannot send: no running peer is a member".to_owned())
    }
}
