//! The platform functions for Windows. They are tested only under Wine.

use std::fs::File;
use std::io;
use std::os::windows::io::AsHandle;
use std::path::Path;

/// Does nothing, because Windows has no descriptor limit to raise.
pub fn raise_descriptor_limit() {}

/// Creates a file that inherits its directory's permissions. Fails if the file exists.
pub fn private_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).open(path)
}

/// Returns `true`, because access control is left to the directory.
pub fn is_private(_: &Path) -> io::Result<bool> {
    Ok(true)
}

/// Returns `None`, because Windows has no descriptor limit.
pub fn descriptor_limit() -> Option<u64> {
    None
}

/// Does nothing, because Windows has no per-process file size limit.
pub fn survive_file_size_limit() -> io::Result<()> {
    Ok(())
}

/// Waits for Ctrl-C, Ctrl-Break, a closed console or a shutdown, which replace SIGTERM for a graceful stop. Never returns
/// if the handlers cannot be installed.
pub async fn stop_signal(_reopen: fn()) {
    use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};

    let install = || io::Result::Ok((ctrl_c()?, ctrl_break()?, ctrl_close()?, ctrl_shutdown()?));
    match install() {
        Ok((mut interrupt, mut pause, mut close, mut shutdown)) => tokio::select! {
            _ = interrupt.recv() => {}
            _ = pause.recv() => {}
            _ = close.recv() => {}
            _ = shutdown.recv() => {}
        },
        Err(error) => {
            tracing::warn!("cannot install the handlers of console events: {error}");
            std::future::pending::<()>().await;
        }
    }
}

/// Returns an unbuffered duplicate of stdout.
pub fn stdout_without_buffer() -> io::Result<File> {
    Ok(File::from(io::stdout().as_handle().try_clone_to_owned()?))
}

/// Returns an unbuffered duplicate of stderr.
pub fn stderr_without_buffer() -> io::Result<File> {
    Ok(File::from(io::stderr().as_handle().try_clone_to_owned()?))
}

/// Returns whether `error` is caused by this process or host, and so shows nothing about the remote end.
pub fn is_own_shortage(error: &io::Error) -> bool {
    /// The Winsock codes WSAEMFILE, WSAENOBUFS, WSAEADDRINUSE, WSAEADDRNOTAVAIL, WSAENETDOWN, WSAENETUNREACH and
    /// WSAEACCES.
    const OWN: [i32; 7] = [10_024, 10_055, 10_048, 10_049, 10_050, 10_051, 10_013];
    error.raw_os_error().is_some_and(|code| OWN.contains(&code))
}
