//! The signals that the wrapper handles.

use std::fs::File;
use std::io;
use std::task::Poll;

use coterie_common::net::platform::is_hang_up_ignored;
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

const HANDLED: [Signal; 8] = [
    Signal::TERM,
    Signal::INT,
    Signal::QUIT,
    Signal::HUP,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
    Signal::TSTP,
];

/// What a signal asks of the wrapper.
#[derive(Clone, Copy, Debug)]
pub enum Request {
    /// Forward the signal, and exit when the command has.
    Stop(Signal),
    /// Only forward the signal.
    Forward(Signal),
    /// Pause the command and the wrapper, as for Ctrl-Z.
    Suspend,
}

/// The installed signal handlers.
#[derive(Debug)]
pub struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    had_terminal: bool,
}

impl Signals {
    /// Installs the handlers. Under `nohup`, SIGHUP stays ignored, so the command inherits that.
    pub fn install() -> io::Result<Self> {
        let handled = HANDLED.into_iter().filter(|signal| *signal != Signal::HUP || !is_hang_up_ignored());
        let streams =
            handled.map(|signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)));
        Ok(Signals { streams: streams.collect::<io::Result<_>>()?, had_terminal: has_terminal() })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Request {
        let signal = std::future::poll_fn(|cx| {
            let mut streams = self.streams.iter_mut();
            let received =
                streams.find_map(|(signal, stream)| stream.poll_recv(cx).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        match signal {
            Signal::TERM | Signal::INT | Signal::QUIT => Request::Stop(signal),
            Signal::HUP if self.had_terminal && !has_terminal() => Request::Stop(signal),
            Signal::TSTP => Request::Suspend,
            _ => Request::Forward(signal),
        }
    }

    /// Runs `work` while there is no command to signal. Returns `None` if a signal asks the wrapper to stop.
    pub async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                request = self.next() => match request {
                    Request::Stop(_) => return None,
                    Request::Forward(_) => {}
                    Request::Suspend => suspend(),
                },
                result = &mut work => return Some(result),
            }
        }
    }
}

/// Pauses this process until it receives SIGCONT.
pub fn suspend() {
    let _ = rustix::process::kill_process(rustix::process::getpid(), Signal::STOP);
}

fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}
