//! The platform functions for Linux and macOS.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

/// Raises the soft descriptor limit to the hard limit.
pub fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // macOS can reject its own hard limit, which is infinite by default. It always accepts `OPEN_MAX`.
    if setrlimit(Resource::Nofile, limit).is_err() && cfg!(target_os = "macos") {
        const OPEN_MAX: u64 = 10_240;
        limit.current = descriptor_limit().map(|current| current.max(OPEN_MAX));
        let _ = setrlimit(Resource::Nofile, limit);
    }
}

/// Creates a file that only its owner may access. Fails if the file exists.
pub fn private_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Returns the process's descriptor limit, if it has one.
pub fn descriptor_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Makes a write beyond the file size limit return an error, instead of killing the process with SIGXFSZ.
pub fn survive_file_size_limit() -> io::Result<()> {
    const SIGXFSZ: i32 = 25;
    // The handler stays installed after the stream is dropped.
    signal(SignalKind::from_raw(SIGXFSZ)).map(drop)
}

/// Waits for SIGTERM, Ctrl-C or the loss of the controlling terminal. Any other SIGHUP calls `reopen`.
///
/// Never returns if the signal handlers cannot be installed.
pub async fn stop_signal(reopen: fn()) {
    match (signal(SignalKind::terminate()), signal(SignalKind::interrupt())) {
        (Ok(mut terminate), Ok(mut interrupt)) => tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            () = hang_up(reopen) => {}
        },
        (Err(error), _) | (_, Err(error)) => {
            tracing::warn!("cannot install signal handlers: {error}");
            std::future::pending::<()>().await;
        }
    }
}

/// Waits for SIGQUIT, which asks a peer to exit for a restart. Never returns if the handler cannot be installed.
pub async fn restart_signal() {
    let Ok(mut quit) = signal(SignalKind::quit()) else { return std::future::pending().await };
    quit.recv().await;
}

/// Waits until the controlling terminal is gone. Never returns if there is none, or under `nohup`.
async fn hang_up(reopen: fn()) {
    // Check first, because installing the handler clears the ignored state.
    let ends_with_terminal = has_terminal() && !is_hang_up_ignored();
    let Ok(mut hang_up) = signal(SignalKind::hangup()) else { return std::future::pending().await };
    while hang_up.recv().await.is_some() {
        if ends_with_terminal && !has_terminal() {
            return;
        }
        reopen();
    }
}

/// Returns whether this process has a controlling terminal.
fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Returns whether this process ignores SIGHUP, as under `nohup`. Call it before a handler is installed.
#[allow(unsafe_code, reason = "sigaction is only available through libc")]
pub fn is_hang_up_ignored() -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes to `current`.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut current);
        current.sa_sigaction == libc::SIG_IGN
    }
}

/// Returns an unbuffered duplicate of stdout.
pub fn stdout_without_buffer() -> io::Result<File> {
    Ok(File::from(io::stdout().as_fd().try_clone_to_owned()?))
}

/// Returns an unbuffered duplicate of stderr.
pub fn stderr_without_buffer() -> io::Result<File> {
    Ok(File::from(io::stderr().as_fd().try_clone_to_owned()?))
}

/// Returns whether `error` is caused by this process or host, and so shows nothing about the remote end.
pub fn is_own_shortage(error: &io::Error) -> bool {
    let own = [
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOBUFS,
        Errno::NOMEM,
        Errno::ADDRNOTAVAIL,
        Errno::ADDRINUSE,
        Errno::NETUNREACH,
        Errno::NETDOWN,
        Errno::PERM,
        Errno::ACCESS,
    ];
    error.raw_os_error().is_some_and(|code| own.iter().any(|errno| errno.raw_os_error() == code))
}
