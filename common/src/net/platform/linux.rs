//! The Linux calls that `socket2` and `rustix` do not expose.
#![allow(unsafe_code, reason = "these calls are only available through libc")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

use socket2::Socket;

/// `TCP_RTO_MAX_MS` from the kernel's `linux/tcp.h`.
const TCP_RTO_MAX_MS: libc::c_int = 44;

/// Caps the TCP retransmission timeout at one second.
///
/// By default the timeout doubles each time. A connection then stays idle for 6 s after a 6 s outage, and sometimes for
/// 20 s at 20% packet loss. Coterie's connections carry little data, and all of it is time-critical.
pub(super) fn cap_retransmission_timeout(socket: &Socket) {
    // This is the lowest value that the kernel accepts.
    set_millis(socket.as_raw_fd(), TCP_RTO_MAX_MS, Duration::from_secs(1));
}

/// Sets a TCP option that takes milliseconds. The socket keeps its value if the call fails.
pub(super) fn set_millis(socket: RawFd, option: libc::c_int, time: Duration) {
    let millis = libc::c_int::try_from(time.as_millis()).unwrap_or(libc::c_int::MAX);
    set_option(socket, libc::IPPROTO_TCP, option, millis);
}

/// Makes an IPv6 socket prefer a source address that is not temporary.
pub(super) fn prefer_public_source(socket: &Socket) {
    set_option(
        socket.as_raw_fd(),
        libc::IPPROTO_IPV6,
        libc::IPV6_ADDR_PREFERENCES,
        libc::IPV6_PREFER_SRC_PUBLIC,
    );
}

fn set_option(socket: RawFd, level: libc::c_int, option: libc::c_int, value: libc::c_int) {
    let length = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the pointer and length describe `value`, which outlives the call.
    let _ = unsafe { libc::setsockopt(socket, level, option, (&raw const value).cast(), length) };
}

/// Returns a socket's `TCP_USER_TIMEOUT`, or `None` if it has none or the call fails.
pub(super) fn user_timeout(socket: RawFd) -> Option<Duration> {
    let mut millis: libc::c_uint = 0;
    let mut length = size_of_val(&millis) as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes to `millis`, and both outlive the call.
    let _ = unsafe {
        libc::getsockopt(
            socket,
            libc::IPPROTO_TCP,
            libc::TCP_USER_TIMEOUT,
            (&raw mut millis).cast(),
            &raw mut length,
        )
    };
    (millis > 0).then(|| Duration::from_millis(millis.into()))
}

/// Returns the length of a TCP socket's send queue, or 0 if the call fails.
pub(super) fn unacknowledged_bytes(socket: RawFd) -> u64 {
    let mut bytes: libc::c_int = 0;
    // SAFETY: this request only writes one `c_int` to the pointer, and `bytes` outlives the call.
    let _ = unsafe { libc::ioctl(socket, libc::TIOCOUTQ, &raw mut bytes) };
    u64::try_from(bytes).unwrap_or(0)
}

/// Reads a socket option into `value`, which must be a C type that is valid with any bytes.
fn read_option<T>(socket: BorrowedFd<'_>, option: libc::c_int, mut value: T) -> io::Result<T> {
    let mut length = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes to `value`, and both outlive the call.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            option,
            (&raw mut value).cast(),
            &raw mut length,
        )
    };
    if result == 0 { Ok(value) } else { Err(io::Error::last_os_error()) }
}

/// Returns the ID of the process that has connected a Unix socket, or 0 if this PID namespace cannot see it.
///
/// `rustix` reads that ID into a type that cannot be 0.
pub(super) fn peer_pid(socket: BorrowedFd<'_>) -> io::Result<libc::pid_t> {
    read_option(socket, libc::SO_PEERCRED, libc::ucred { pid: 0, uid: 0, gid: 0 }).map(|it| it.pid)
}

/// Returns a pidfd of the process that has connected a Unix socket. It needs Linux 6.5.
pub(super) fn peer_pidfd(socket: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let pidfd: RawFd = read_option(socket, libc::SO_PEERPIDFD, -1)?;
    // SAFETY: the call has succeeded, so the kernel has opened this descriptor for the caller alone.
    Ok(unsafe { OwnedFd::from_raw_fd(pidfd) })
}
