//! Measures the *floor*: the time that detecting a death would take on this machine if Coterie's code took none.
//!
//! It is the sum of:
//!
//! - the time from `kill -9` of a process until the other end of its connection reads EOF;
//! - six loopback round trips, for a report, a ballot and a commit, each with its answer;
//! - two syncs of 256 bytes, for the leader's log and a follower's.
//!
//! The floor is measured in the same run as the detection, because a shared machine's speed varies by a factor of three
//! from day to day.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;

use super::held_process::{ANSWER_TIMEOUT, HeldProcess, Pages};

/// The number of round trips in the detection of a death.
const ROUND_TRIPS: usize = 6;

/// The number of sequential disk syncs in the detection of a death.
const SYNCS: usize = 2;

/// A stand-in for a Raft log entry.
const ENTRY: [u8; 256] = [7; 256];

/// The loopback connection and the file with which the floor is measured.
#[derive(Debug)]
pub(super) struct Floor {
    client: TcpStream,
    server: TcpStream,
    log: File,
}

impl Floor {
    /// Opens the connection, and creates the file in `directory`.
    pub(super) fn prepare(directory: &Path) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let client = TcpStream::connect(listener.local_addr()?)?;
        let (server, _) = listener.accept()?;
        for stream in [&client, &server] {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        }
        Ok(Floor { client, server, log: File::create(directory.join("floor"))? })
    }

    /// Measures the floor once.
    pub(super) fn measure(&mut self) -> io::Result<Duration> {
        Ok(HeldProcess::start(0, Pages::Default)?.kill()? + self.round_trips()? + self.syncs()?)
    }

    fn round_trips(&mut self) -> io::Result<Duration> {
        let client = &mut self.client;
        let server = &mut self.server;
        std::thread::scope(|scope| {
            let echo = scope.spawn(|| {
                // One extra, untimed round trip ensures that this thread is running.
                for _ in 0..=ROUND_TRIPS {
                    let mut byte = [0];
                    server.read_exact(&mut byte)?;
                    server.write_all(&byte)?;
                }
                Ok(())
            });
            client.write_all(&[1])?;
            client.read_exact(&mut [0])?;
            let clock = Clock::start();
            for _ in 0..ROUND_TRIPS {
                client.write_all(&[1])?;
                client.read_exact(&mut [0])?;
            }
            let took = elapsed(&clock);
            echo.join().unwrap_or_else(|_| Err(io::Error::other("the echo thread panicked"))).map(|()| took)
        })
    }

    fn syncs(&mut self) -> io::Result<Duration> {
        let clock = Clock::start();
        for _ in 0..SYNCS {
            self.log.write_all(&ENTRY)?;
            self.log.sync_data()?;
        }
        Ok(elapsed(&clock))
    }
}

fn elapsed(clock: &Clock) -> Duration {
    clock.now().since(Instant::START)
}
