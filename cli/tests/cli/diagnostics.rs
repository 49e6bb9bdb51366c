//! A node keeps running when its diagnostics fail, for example because stderr is closed or is a full pipe.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::common::{DEADLINE, command, run, unique_ip, wait_for_success, wait_until};

/// The capacity of a pipe on Linux.
const PIPE_BYTES: usize = 64 << 10;

struct LoneSeed {
    process: Child,
    address: SocketAddr,
    directory: tempfile::TempDir,
}

impl LoneSeed {
    /// Starts a cluster of one seed and waits until it is ready.
    fn start(stderr: Stdio, args: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let address = TcpListener::bind((unique_ip(), 0)).unwrap().local_addr().unwrap();
        std::fs::write(directory.path().join("config.csv"), format!("{},{}\n", address.ip(), address.port()))
            .unwrap();
        let process = command()
            .args(["seed", &address.to_string()])
            .args(args)
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(stderr)
            .spawn()
            .unwrap();
        let seed = LoneSeed { process, address, directory };
        seed.wait_until_ready();
        seed
    }

    fn wait_until_ready(&self) {
        wait_for_success(&["seed", "--check", &self.address.to_string()]);
    }

    /// Sends an HTTP request to the protocol port, so that the seed logs a warning and closes the connection.
    fn provoke_warning(&self) {
        let mut client = TcpStream::connect(self.address).unwrap();
        client.set_read_timeout(Some(DEADLINE)).unwrap();
        client.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
        // Wait for the close, which may be an EOF or a reset.
        let _ = client.read(&mut [0]);
    }

    fn assert_stops_on_sigterm(mut self) {
        let pid = Pid::from_raw(i32::try_from(self.process.id()).unwrap()).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        wait_until("the seed to exit", || self.process.try_wait().unwrap().is_some());
        assert_eq!(self.process.wait().unwrap().code(), Some(0));
    }
}

impl Drop for LoneSeed {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// With stderr closed (`2>&1 | head -1`), a client must not be able to stop the node by provoking a warning.
#[test]
fn node_survives_closed_stderr() {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    let mut seed = LoneSeed::start(writer.into(), &[]);
    seed.provoke_warning();
    seed.wait_until_ready();
    assert_eq!(seed.process.try_wait().unwrap(), None);
    seed.assert_stops_on_sigterm();
}

/// A blocking write to the full pipe would stall the node's only thread, including its SIGTERM handler.
#[test]
fn full_stderr_pipe_does_not_block_node() {
    let (_reader, mut writer) = io::pipe().unwrap();
    writer.write_all(&vec![b'x'; PIPE_BYTES]).unwrap();
    let seed = LoneSeed::start(writer.into(), &[]);
    seed.provoke_warning();
    seed.wait_until_ready();
    seed.assert_stops_on_sigterm();
}

#[test]
fn log_file_none_creates_no_file() {
    let seed = LoneSeed::start(Stdio::null(), &["--log-file", "none"]);
    let files = std::fs::read_dir(seed.directory.path()).unwrap();
    let mut names: Vec<_> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    assert_eq!(names, ["config.csv", "data"]);
    seed.assert_stops_on_sigterm();
}

/// A full disk loses log lines, and `coterie status` must report the loss.
#[test]
fn log_write_failure_appears_in_status() {
    let seed = LoneSeed::start(Stdio::null(), &["--log-file", "/dev/full"]);
    let status = || String::from_utf8(run(&["status", "--seed", &seed.address.to_string()]).stdout).unwrap();
    wait_until("the health warning", || status().contains(": cannot write to /dev/full: "));
    seed.wait_until_ready();
    seed.assert_stops_on_sigterm();
}

#[test]
fn accept_failure_warning_is_raised_and_cleared() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("stderr");
    let mut seed = LoneSeed::start(std::fs::File::create(&path).unwrap().into(), &[]);
    let has_logged = |text: &str| std::fs::read_to_string(&path).unwrap().contains(text);
    let pid = Pid::from_raw(i32::try_from(seed.process.id()).unwrap());
    let few = Rlimit { current: Some(3), ..getrlimit(Resource::Nofile) };
    let original_limit = prlimit(pid, Resource::Nofile, few).unwrap();
    let client = TcpStream::connect(seed.address).unwrap();
    wait_until("the warning", || has_logged("cannot accept connections: Too many open files"));
    prlimit(pid, Resource::Nofile, original_limit).unwrap();
    wait_until("the warning to clear", || has_logged("cannot accept connections: cleared after "));
    drop(client);
    seed.wait_until_ready();
    assert_eq!(seed.process.try_wait().unwrap(), None);
    seed.assert_stops_on_sigterm();
}
