//! The signal by which a member's thread tells a Python thread or an event loop to poll an operation again.

use std::io::{self, Read, Write};
use std::sync::{Arc, Condvar, Mutex};
use std::task::{Wake, Waker};
use std::time::Duration;

use pyo3::prelude::*;

use crate::fork::Owned;
use crate::lock;

/// Collects the keys of the operations that can make progress.
#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Bell(Owned<Arc<State>>);

struct State {
    /// The channel holds one signal exactly while this is not empty, so neither of its ends ever blocks.
    keys: Mutex<Vec<u64>>,
    has_rung: Condvar,
    channel: Option<Channel>,
}

#[pymethods]
impl Bell {
    #[new]
    fn new(has_descriptor: bool) -> PyResult<Self> {
        let channel = has_descriptor.then(Channel::open).transpose()?;
        Ok(Bell(Owned::new(Arc::new(State { keys: Mutex::default(), has_rung: Condvar::new(), channel }))))
    }

    /// Returns the descriptor that is readable while `take` has keys.
    fn fileno(&self) -> PyResult<i64> {
        Ok(self.0.get()?.channel.as_ref().map_or(-1, Channel::descriptor))
    }

    /// Blocks without the GIL until `take` has keys, or for `timeout` seconds. A signal does not end the wait.
    fn wait(&self, py: Python<'_>, timeout: f64) -> PyResult<()> {
        let (state, timeout) = (self.0.get()?, Duration::try_from_secs_f64(timeout).unwrap_or_default());
        py.detach(|| {
            drop(state.has_rung.wait_timeout_while(lock(&state.keys), timeout, |keys| keys.is_empty()))
        });
        Ok(())
    }

    /// Returns the keys since the last call.
    fn take(&self) -> PyResult<Vec<u64>> {
        let state = self.0.get()?;
        let mut keys = lock(&state.keys);
        if let Some(channel) = state.channel.as_ref().filter(|_| !keys.is_empty()) {
            channel.reader().read_exact(&mut [0; 8])?;
        }
        Ok(std::mem::take(&mut keys))
    }

    /// Returns whether the bell belongs to an ancestor of this process.
    fn is_inherited(&self) -> bool {
        self.0.is_inherited()
    }
}

impl Bell {
    /// Returns a waker that rings this bell with `key`.
    pub(crate) fn waker(&self, key: u64) -> PyResult<Waker> {
        Ok(Arc::new(Ringer { bell: Arc::downgrade(self.0.get()?), key }).into())
    }
}

/// A waker can outlive its operation. It must not keep the bell's descriptor open.
struct Ringer {
    bell: std::sync::Weak<State>,
    key: u64,
}

impl Wake for Ringer {
    fn wake(self: Arc<Self>) {
        let Some(bell) = self.bell.upgrade() else { return };
        let mut keys = lock(&bell.keys);
        if keys.is_empty() {
            if let Some(channel) = &bell.channel {
                // This fails only if the program has closed a descriptor that it does not own.
                let _ = channel.writer().write_all(&1_u64.to_ne_bytes());
            }
            bell.has_rung.notify_one();
        }
        if keys.last() != Some(&self.key) {
            keys.push(self.key);
        }
    }
}

#[cfg(unix)]
type End = std::fs::File;

/// On Windows, `select` accepts only sockets.
#[cfg(windows)]
type End = std::net::TcpStream;

/// Something that `select` can wait for.
struct Channel {
    reader: End,
    /// `None` if the reader is also the writer.
    writer: Option<End>,
}

impl Channel {
    #[cfg(target_os = "linux")]
    fn open() -> io::Result<Self> {
        let counter = rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC)?;
        Ok(Channel { reader: counter.into(), writer: None })
    }

    #[cfg(all(unix, not(target_os = "linux")))]
    fn open() -> io::Result<Self> {
        use std::os::fd::OwnedFd;

        let (reader, writer) = io::pipe()?;
        Ok(Channel { reader: OwnedFd::from(reader).into(), writer: Some(OwnedFd::from(writer).into()) })
    }

    #[cfg(windows)]
    fn open() -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0))?;
        let writer = End::connect(listener.local_addr()?)?;
        writer.set_nodelay(true)?;
        loop {
            // Another program may connect first.
            let (reader, remote) = listener.accept()?;
            if remote == writer.local_addr()? {
                return Ok(Channel { reader, writer: Some(writer) });
            }
        }
    }

    #[cfg(unix)]
    fn descriptor(&self) -> i64 {
        std::os::fd::AsRawFd::as_raw_fd(&self.reader).into()
    }

    #[cfg(windows)]
    fn descriptor(&self) -> i64 {
        std::os::windows::io::AsRawSocket::as_raw_socket(&self.reader) as i64
    }

    fn reader(&self) -> &End {
        &self.reader
    }

    fn writer(&self) -> &End {
        self.writer.as_ref().unwrap_or(&self.reader)
    }
}
