//! The platform functions for Linux and macOS.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

/// Raises the soft descriptor limit to the hard limit.
pub fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Creates a file that only its owner may access. Fails if the file exists.
pub fn private_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Returns whether only the file's owner may access it.
pub fn is_private(path: &Path) -> io::Result<bool> {
    Ok(path.metadata()?.mode() & 0o077 == 0)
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

/// Returns whether this process inherited an ignored SIGHUP.
///
/// Only Linux exposes this. Other systems assume that it did, because outliving a terminal is harmless.
fn is_hang_up_ignored() -> bool {
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else { return true };
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // The mask has one bit per signal, and SIGHUP is the lowest.
    ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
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
