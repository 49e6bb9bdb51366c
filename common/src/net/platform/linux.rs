//! The Linux socket calls that `socket2` and `rustix` do not expose.
#![allow(unsafe_code, reason = "these calls are only available through libc")]

use std::os::fd::{AsRawFd, RawFd};

use socket2::Socket;

/// `TCP_RTO_MAX_MS` from the kernel's `linux/tcp.h`.
const TCP_RTO_MAX_MS: libc::c_int = 44;

/// Caps the TCP retransmission timeout at one second.
///
/// By default the timeout doubles each time. A connection then stays idle for 6 s after a 6 s outage, and sometimes for
/// 20 s at 20% packet loss. Coterie's connections carry little data, and all of it is time-critical.
pub(super) fn cap_retransmission_timeout(socket: &Socket) {
    // This is the lowest value that the kernel accepts.
    let millis: libc::c_int = 1_000;
    // SAFETY: the borrow keeps the socket open, and the pointer and length describe `millis`, which outlives the call.
    let _ = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            TCP_RTO_MAX_MS,
            (&raw const millis).cast(),
            size_of_val(&millis) as libc::socklen_t,
        )
    };
}

/// Returns the length of a TCP socket's send queue, or 0 if the call fails.
pub(super) fn unacknowledged_bytes(socket: RawFd) -> u64 {
    let mut bytes: libc::c_int = 0;
    // SAFETY: this request only writes one `c_int` to the pointer, and `bytes` outlives the call.
    let _ = unsafe { libc::ioctl(socket, libc::TIOCOUTQ, &raw mut bytes) };
    u64::try_from(bytes).unwrap_or(0)
}
