//! `coterie up -- COMMAND`: runs one command against a new cluster, and returns the command's status.

use std::fs::File;
use std::io::ErrorKind;

use coterie_common::base::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::{Instant, Role};
use coterie_local_cluster::directory::seed_list_path;
use coterie_local_cluster::process::DIES_WITH;
use coterie_local_cluster::{Cluster, Directory};
use coterie_supervision::child::{Request, Signal, Signals, shell_status, suspend};
use rustix::process::{Pid, kill_process};
use tokio::process::Command;
use tokio::time::sleep;

use super::startup::{STARTUP_TIMEOUT, early_exit_error};
use super::status::StatusBoard;
use super::{POLL_INTERVAL, UpArgs, sockets};

/// The status of a command that a signal has kept from starting.
const INTERRUPTED: u8 = 130;

/// Runs the command of `args`. It prints nothing itself, so the output is the command's alone.
pub(super) async fn run(args: &UpArgs) -> Result<u8, Failure> {
    args.check()?;
    let mut signals = Signals::install()?;
    let temporary = args.dir.is_none().then(tempfile::tempdir).transpose()?;
    let path = temporary.as_ref().map_or(args.dir(), |it| it.path());
    let directory = if args.fresh { Directory::open_fresh(path) } else { Directory::open(path) }?;
    if !directory.nodes().is_empty() {
        let advice = "add --fresh to delete it, or omit --dir";
        return Err(Failure::usage(format!("{} already holds a cluster; {advice}", path.display())));
    }
    sockets::check(&directory).map_err(Failure::running)?;
    let mut cluster = Cluster::prepare(directory, args.layout(true)?)?;
    cluster.start_all()?;
    let status = match signals.unless_stopped(wait_for_peers(&mut cluster)).await {
        Some(Ok(())) => run_command(&cluster, args, &mut signals).await,
        Some(Err(failure)) => Err(failure),
        None => Ok(INTERRUPTED),
    };
    cluster.stop_all();
    status
}

async fn wait_for_peers(cluster: &mut Cluster) -> Result<(), Failure> {
    let (clock, mut board) = (Clock::start(), StatusBoard::new(cluster));
    while !cluster.indexes_of(Role::Peer).into_iter().all(|peer| board.is_member(peer)) {
        if let Some(index) = (0..cluster.nodes.len()).find(|index| !cluster.is_alive(*index)) {
            return Err(early_exit_error(cluster, index));
        }
        if clock.now() >= Instant::START + STARTUP_TIMEOUT {
            let advice = "add --dir to keep its logs";
            return Err(Failure::running(format!(
                "the cluster did not form within {STARTUP_TIMEOUT:?}; {advice}"
            )));
        }
        sleep(POLL_INTERVAL).await;
        cluster.events().iter().for_each(|(index, event)| board.handle_event(*index, event));
    }
    Ok(())
}

async fn run_command(cluster: &Cluster, args: &UpArgs, signals: &mut Signals) -> Result<u8, Failure> {
    let (program, directory) = (&args.command[0], &cluster.directory);
    let mut command = Command::new(program);
    command.args(&args.command[1..]).env_remove(DIES_WITH);
    command.env("COTERIE_SOCKET", directory.socket_path(sockets::FIRST_PEER));
    command.env("COTERIE_CONFIG", seed_list_path(directory.path())).env_remove("COTERIE_SEEDS");
    // A token of the user's own cluster is not valid in this one.
    command.env_remove("COTERIE_TOKEN_FILE");
    if args.secure {
        command.env("COTERIE_TOKEN_FILE", directory.token_path());
    }
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            tracing::error!("cannot run {}: {error}", program.display());
            return Ok(if error.kind() == ErrorKind::NotFound { 127 } else { 126 });
        }
    };
    let has_terminal = File::open("/dev/tty").is_ok();
    loop {
        tokio::select! {
            status = child.wait() => return Ok(shell_status(status?)),
            request = signals.next() => match (request, child.id().and_then(|id| Pid::from_raw(id.cast_signed()))) {
                // The terminal sends these to the command too, and a second one often aborts its clean-up.
                (Request::Stop(Signal::INT | Signal::QUIT), _) if has_terminal => {}
                (Request::Stop(signal) | Request::Forward(signal), Some(id)) => drop(kill_process(id, signal)),
                (Request::Suspend, _) => suspend(),
                (_, None) => {}
            },
        }
    }
}
