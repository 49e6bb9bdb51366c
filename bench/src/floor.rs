//! What a death costs at least on this machine: what is left if everything of ours took no time.
//!
//! From `kill -9` of one process until another reads the end of a connection with it; six round trips on loopback (a
//! report, a ballot and a commit, each with an answer); and two syncs of 256 bytes (the leader's and a follower's
//! log). Measured in the same minute as what is compared with it: such machines differ by a factor of three from day
//! to day.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::clock::Clock;

use super::held_process::{ANSWERS_WITHIN, HeldProcess};

/// Round trips of a death.
const ROUND_TRIPS: usize = 6;

/// Syncs of a death, one after the other.
const SYNCS: usize = 2;

/// Bytes of an entry of the log.
const ENTRY: [u8; 256] = [7; 256];

/// What the floor is measured with.
#[derive(Debug)]
pub(super) struct Floor {
    here: TcpStream,
    there: TcpStream,
    log: File,
}

impl Floor {
    /// Prepares it; the file that is synced is in that directory.
    pub(super) fn prepare(directory: &Path) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let here = TcpStream::connect(listener.local_addr()?)?;
        let (there, _) = listener.accept()?;
        for stream in [&here, &there] {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(ANSWERS_WITHIN))?;
        }
        let path: PathBuf = directory.join("floor");
        Ok(Floor { here, there, log: File::create(path)? })
    }

    /// One measurement.
    pub(super) fn measure(&mut self) -> io::Result<Duration> {
        Ok(HeldProcess::start(0, false)?.kill()? + self.round_trips()? + self.syncs()?)
    }

    fn round_trips(&mut self) -> io::Result<Duration> {
        let here = &mut self.here;
        let there = &mut self.there;
        std::thread::scope(|scope| {
            let echo = scope.spawn(|| {
                // One before the clock runs: this thread has begun when it is answered.
                for _ in 0..=ROUND_TRIPS {
                    let mut byte = [0];
                    there.read_exact(&mut byte)?;
                    there.write_all(&byte)?;
                }
                Ok(())
            });
            here.write_all(&[1])?;
            here.read_exact(&mut [0])?;
            let clock = Clock::start();
            for _ in 0..ROUND_TRIPS {
                here.write_all(&[1])?;
                here.read_exact(&mut [0])?;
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
