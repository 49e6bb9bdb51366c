//! Runs Debian's ZooKeeper, and workers that divide shards with kazoo's `SetPartitioner`.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use coterie_common::Address;
use coterie_common::net::Failure;
use coterie_common::net::ports::free;

use super::CompareArgs;
use crate::{Results, logs};

/// The server, from the package `zookeeper`. Debian puts no program that starts it on the `PATH`.
const SERVER_JAR: &str = "/usr/share/java/zookeeper.jar";

/// The library through which the server logs to stderr.
const LOGGER_JAR: &str = "/usr/share/java/slf4j-simple.jar";

/// The interpreter for which the package `python3-kazoo` installs.
const PYTHON: &str = "/usr/bin/python3";

/// The `tickTime` of Debian's configuration.
pub(crate) const TICK: Duration = Duration::from_secs(2);

/// The shortest session timeout that a server grants by default.
pub(crate) const SESSION_TIMEOUT: Duration = TICK.saturating_mul(2);

/// Returns the number of rounds to run against kazoo, or `None` to skip it. Prints a line if a program is missing.
pub(crate) fn rounds(args: CompareArgs, results: &Results) -> Option<usize> {
    let rounds = args.rounds_against(results, "java")?;
    let import = Command::new(PYTHON).args(["-c", "import kazoo"]).output();
    if Path::new(SERVER_JAR).is_file() && import.is_ok_and(|output| output.status.success()) {
        return Some(rounds);
    }
    results.print_line("Debian's zookeeper or python3-kazoo is not installed; skipping the comparison");
    None
}

/// Starts a new server in `directory`, and calls `measure` with its address. A single server replicates nothing, which
/// favours ZooKeeper.
pub(crate) fn with_server<T>(
    directory: &Path,
    measure: impl FnOnce(Address) -> Result<T, Failure>,
) -> Result<T, Failure> {
    std::fs::create_dir_all(directory)?;
    // The data of an earlier run holds its sessions and locks.
    let _ = std::fs::remove_dir_all(directory.join("zookeeper.data"));
    let server = free(Ipv4Addr::LOCALHOST.into(), 1)?.remove(0);
    // The admin server would listen on every interface.
    let config = format!(
        "tickTime={}\ndataDir=./zookeeper.data\nclientPortAddress={}\nclientPort={}\nmaxClientCnxns=0\n\
         admin.enableServer=false\n",
        TICK.as_millis(),
        server.ip(),
        server.port()
    );
    std::fs::write(directory.join("zoo.cfg"), config)?;
    let mut command = Command::new("java");
    command
        .args(["-cp", &format!("{SERVER_JAR}:{LOGGER_JAR}")])
        .args(["org.apache.zookeeper.server.ZooKeeperServerMain", "./zoo.cfg"])
        .current_dir(directory);
    let _process = super::start(&mut command, &directory.join("zookeeper.txt"))?;
    logs::poll_until("ZooKeeper to serve", || {
        status(server).filter(|text| text.contains("Mode: standalone"))
    })
    .map_err(Failure::running)?;
    measure(server)
}

/// Returns the command that runs the worker with this `number`.
pub(crate) fn worker(server: Address, number: usize, shards: u32) -> Command {
    let mut command = Command::new(PYTHON);
    command.args(["-c", include_str!("kazoo_worker.py"), &server.to_string()]);
    command.args([number.to_string(), shards.to_string(), SESSION_TIMEOUT.as_secs().to_string()]);
    command
}

/// Returns the server's answer to the command `srvr`.
fn status(server: Address) -> Option<String> {
    let mut stream = TcpStream::connect(server.socket()).ok()?;
    stream.set_read_timeout(Some(TICK)).ok()?;
    stream.write_all(b"srvr").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}
