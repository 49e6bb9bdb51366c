//! The thread that writes to the service manager's socket.

use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use sd_notify::NotifyState;

use super::{MANAGER, Manager, Notification, VARIABLES};
use crate::net::diagnostics::print_line;
use crate::net::lock;

/// The time that a waiting node asks for, in microseconds. It is longer than any pause between two retries.
const START_EXTENSION_MICROS: u32 = 60_000_000;

/// The pause after a failure, before the thread sends again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread, if the environment names a socket.
pub(super) fn start() {
    let [socket, ..] = VARIABLES;
    if std::env::var_os(socket).is_none_or(|path| path.is_empty()) {
        return;
    }
    let manager = Arc::new(Manager { watchdog: sd_notify::watchdog_enabled(), ..Manager::default() });
    let shared = manager.clone();
    match std::thread::Builder::new().name("notify".to_owned()).spawn(move || serve(&shared)) {
        Ok(_) => drop(MANAGER.set(manager)),
        // The program has not set up its diagnostics yet.
        Err(error) => print_line(&format!("cannot start the thread that notifies systemd: {error}")),
    }
}

fn serve(manager: &Manager) {
    let mut has_warned = false;
    loop {
        let waited = manager.changed.wait_while(lock(&manager.state), |state| !state.has_unsent());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let notification = std::mem::take(&mut state.unsent);
        state.is_sending = true;
        drop(state);

        let result = send(&notification);

        let mut state = lock(&manager.state);
        state.is_sending = false;
        if result.is_err() {
            // The node repeats the other parts by itself.
            state.unsent.is_ready |= notification.is_ready;
            state.unsent.status = state.unsent.status.take().or(notification.status);
        }
        drop(state);
        manager.changed.notify_all();
        if let Err(error) = result {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("cannot notify the service manager: {error}; correct or unset NOTIFY_SOCKET");
            }
            crate::base::clock::sleep_thread(RETRY_INTERVAL);
        }
    }
}

/// Sends one datagram. Blocks while the manager's queue is full.
fn send(notification: &Notification) -> io::Result<()> {
    let parts = [
        notification.extends_start.then_some(NotifyState::ExtendTimeoutUsec(START_EXTENSION_MICROS)),
        notification.is_ready.then_some(NotifyState::Ready),
        notification.is_stopping.then_some(NotifyState::Stopping),
        notification.feeds_watchdog.then_some(NotifyState::Watchdog),
        notification.status.as_deref().map(NotifyState::Status),
    ];
    let text: String = parts.into_iter().flatten().map(|part| format!("{part}\n")).collect();
    UnixDatagram::unbound()?.send_to_addr(text.as_bytes(), &manager_address()?).map(drop)
}

/// Returns the address of the manager's socket. `sd_notify::notify` would take an abstract name for a path.
fn manager_address() -> io::Result<SocketAddr> {
    let [socket, ..] = VARIABLES;
    let name = std::env::var_os(socket).unwrap_or_default();
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        return <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}
