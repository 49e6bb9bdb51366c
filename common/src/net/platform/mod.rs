//! What differs from one operating system to another.
//!
//! The programs are tested on Linux, and compile for macOS and Windows. What only some of them have stands in this
//! room, under one name for all; each half says what the others get instead.

mod alarm;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

pub use alarm::{Alarm, TaskAlarm};
#[cfg(unix)]
pub use unix::{
    descriptor_limit, is_own_shortage, is_private, private_file, raise_descriptor_limit,
    stderr_without_buffer, stdout_without_buffer, stop_signal, survive_file_size_limit,
};
#[cfg(windows)]
pub use windows::{
    descriptor_limit, is_own_shortage, is_private, private_file, raise_descriptor_limit,
    stderr_without_buffer, stdout_without_buffer, stop_signal, survive_file_size_limit,
};

use std::time::Duration;

use socket2::SockRef;

/// Has the kernel send no more than so many bytes in one packet, and ask the other end for the same. Before there is a
/// connection. Windows cannot, and other systems than Linux may refuse: there such paths are as bad as for everybody.
pub fn limit_segments(socket: &SockRef<'_>, bytes: u32) {
    #[cfg(unix)]
    {
        // A socket without this option still works, except on a path that loses large packets.
        let _ = socket.set_tcp_mss(bytes);
    }
    #[cfg(not(unix))]
    let _ = (socket, bytes);
}

/// Has the kernel give a connection up on which nothing was acknowledged for so long, and repeat soon what is lost.
/// Only Linux has both; elsewhere the keepalive of an idle connection, and the pings of ours, have to do.
pub fn give_up_unacknowledged(socket: &SockRef<'_>, after: Duration) {
    #[cfg(target_os = "linux")]
    {
        // A socket without these options still works; only such an end is noticed later, and a loss made good later.
        let _ = socket.set_tcp_user_timeout(Some(after));
        // Before Linux 6.15 only while little is under way; since then, whatever is.
        let _ = socket.set_tcp_thin_linear_timeouts(true);
        linux::repeat_every_second(socket);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (socket, after);
}

/// Has this thread, and the processes that it starts, stand behind the others of this host when they want a core too.
/// Only Linux knows priorities of single threads.
pub fn give_way() {
    #[cfg(target_os = "linux")]
    {
        // Nobody is refused a lower one.
        let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), 10);
    }
}
