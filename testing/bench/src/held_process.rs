//! A child process that only holds a connection and some memory until it is killed.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::Args;
use coterie_common::Instant;
use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::net::Failure;
use coterie_local_cluster::process::DIES_WITH;

/// The timeout for the child's answer. It is long, because the child may have gigabytes to fill.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval between checks for the child's connection.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Command-line options of the hidden `benchmark hold`.
#[derive(Args, Clone, Debug)]
pub(super) struct HoldArgs {
    /// Address to connect to
    address: SocketAddr,
    /// Memory to fill, in MiB
    #[arg(long, default_value_t = 0)]
    memory: usize,
}

/// Runs the child: fills the memory, connects, sends one byte, and blocks until it is killed or the connection closes.
pub(super) fn hold(args: &HoldArgs) -> Result<(), Failure> {
    let memory = vec![1_u8; args.memory << 20];
    let mut stream = TcpStream::connect(args.address).map_err(Failure::running)?;
    stream.write_all(&[1]).map_err(Failure::running)?;
    let _ = stream.read(&mut [0]);
    drop(memory);
    Ok(())
}

/// The size of the child's memory pages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pages {
    Default,
    /// 2 MiB.
    Huge,
}

/// The parent's handle to the child. Dropping it kills the child.
#[derive(Debug)]
pub(super) struct HeldProcess {
    child: Child,
    stream: Option<TcpStream>,
}

impl HeldProcess {
    /// Starts a child and waits until it has filled `memory` MiB.
    pub(super) fn start(memory: usize, pages: Pages) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?.to_string();
        let mut command = Command::new(std::env::current_exe()?);
        if pages == Pages::Huge {
            command.env("GLIBC_TUNABLES", "glibc.malloc.hugetlb=1");
        }
        let child = command
            .args(["hold", &address, "--memory", &memory.to_string()])
            .env_remove(DIES_WITH)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let mut held = HeldProcess { child, stream: None };
        let mut stream = held.accept(&listener)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.read_exact(&mut [0])?;
        held.stream = Some(stream);
        Ok(held)
    }

    /// Accepts the child's connection. Fails if the child exits first.
    fn accept(&mut self, listener: &TcpListener) -> io::Result<TcpStream> {
        listener.set_nonblocking(true)?;
        let clock = Clock::start();
        loop {
            match listener.accept() {
                Ok((stream, _)) => {
                    stream.set_nonblocking(false)?;
                    return Ok(stream);
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) => {}
            }
            if let Some(status) = self.child.try_wait()? {
                return Err(io::Error::other(format!(
                    "the child process exited before it connected: {status}"
                )));
            }
            if clock.now().since(Instant::START) > ANSWER_TIMEOUT {
                return Err(io::Error::from(io::ErrorKind::TimedOut));
            }
            sleep_thread(POLL_INTERVAL);
        }
    }

    /// Kills the child and returns the time until its connection closed.
    pub(super) fn kill(self) -> io::Result<Duration> {
        self.kill_after(None)
    }

    /// Like `kill`, but kills `other` first, as when a container with both processes is killed.
    pub(super) fn kill_after(mut self, mut other: Option<HeldProcess>) -> io::Result<Duration> {
        let Some(mut stream) = self.stream.take() else { return Err(io::ErrorKind::NotConnected.into()) };
        let clock = Clock::start();
        other.iter_mut().try_for_each(|other| other.child.kill())?;
        self.child.kill()?;
        let read = stream.read(&mut [0]);
        let took = clock.now().since(Instant::START);
        match read {
            Ok(0) => Ok(took),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(took),
            Ok(_) => Err(io::Error::other("the killed process sent unexpected data")),
            Err(error) => Err(error),
        }
    }
}

impl Drop for HeldProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
