//! The platform functions for Windows. They are tested only under Wine.

use std::fs::File;
use std::io;
use std::os::windows::io::{AsHandle, AsRawSocket};
use std::path::Path;
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::CloseHandle;
use windows_sys::Win32::Networking::WinSock;
use windows_sys::Win32::System::Threading::{
    INFINITE, OpenProcess, PROCESS_SYNCHRONIZE, WaitForSingleObject,
};

/// Does nothing, because Windows has no descriptor limit to raise.
pub fn raise_descriptor_limit() {}

/// Creates a file that inherits its directory's permissions. Fails if the file exists.
pub fn private_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).open(path)
}

/// Returns `None`, because Windows has no descriptor limit.
pub fn descriptor_limit() -> Option<u64> {
    None
}

/// Does nothing, because Windows has no per-process file size limit.
pub fn survive_file_size_limit() -> io::Result<()> {
    Ok(())
}

/// Never returns, because only Linux lets a peer inherit work.
pub async fn restart_signal() {
    std::future::pending().await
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

/// Makes a refused connection fail at once. By default, Windows retries it for 2 s, which outlasts a probe.
///
/// Windows then also repeats no lost SYN, so call this only for a connection within this host.
#[allow(unsafe_code, reason = "socket2 does not expose this option")]
pub fn report_refusal_at_once(socket: &socket2::Socket) {
    let option = WinSock::TCP_INITIAL_RTO_PARAMETERS {
        Rtt: WinSock::TCP_INITIAL_RTO_DEFAULT_RTT as u16,
        MaxSynRetransmissions: WinSock::TCP_INITIAL_RTO_NO_SYN_RETRANSMISSIONS as u8,
    };
    let mut output_bytes = 0;
    // If the system rejects the option, probes still time out.
    // SAFETY: the borrow keeps the socket open. The call is synchronous, so both variables outlive it.
    let _ = unsafe {
        WinSock::WSAIoctl(
            socket.as_raw_socket() as WinSock::SOCKET,
            WinSock::SIO_TCP_INITIAL_RTO,
            (&raw const option).cast(),
            size_of_val(&option) as u32,
            null_mut(),
            0,
            &raw mut output_bytes,
            null_mut(),
            None,
        )
    };
}

/// Blocks until a process of the same user has exited.
#[allow(unsafe_code, reason = "the standard library waits only for child processes")]
pub fn wait_for_exit(process_id: u32) {
    // SAFETY: no call takes a pointer, and the handle is used only while it is open.
    unsafe {
        let process = OpenProcess(PROCESS_SYNCHRONIZE, 0, process_id);
        if !process.is_null() {
            WaitForSingleObject(process, INFINITE);
            CloseHandle(process);
        }
    }
}
