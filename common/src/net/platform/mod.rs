//! Code that differs between operating systems.
//!
//! The programs are tested on Linux, and compile for macOS and Windows. Each function here has the same name on all
//! systems, and its documentation states the fallback where a system lacks the feature.

mod access;
mod alarm;
#[cfg(feature = "cli")]
mod allocator;
mod file_lock;
#[cfg(target_os = "linux")]
mod linux;
mod log_file;
#[cfg(not(target_os = "linux"))]
mod no_pidfd;
#[cfg(target_os = "linux")]
mod pidfd;
mod private;
mod replace;
mod text_file;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

pub use access::Readers;
pub(super) use access::exposed_mode;
pub use alarm::{Alarm, TaskAlarm};
#[cfg(feature = "cli")]
pub(super) use allocator::fix_mmap_threshold;
#[cfg(feature = "cli")]
pub use allocator::trim_heaps_periodically;
pub use file_lock::FileLock;
pub(super) use log_file::{is_same_file, open_log, rotate_if_full};
pub use log_file::{older_log, set_log_mode};
#[cfg(not(target_os = "linux"))]
pub use no_pidfd::Process;
#[cfg(target_os = "linux")]
pub use pidfd::Process;
pub use private::{PRIVATE_MODE, create_private_directory, limit_mode, make_own_files_private, open_private};
pub use replace::{open_replacement, regular_target, remove_temporary_files, replace_file};
pub use text_file::read_text;
#[cfg(unix)]
pub use unix::{
    descriptor_limit, is_hang_up_ignored, is_own_shortage, private_file, raise_descriptor_limit,
    restart_signal, stderr_without_buffer, stdout_without_buffer, stop_signal, survive_file_size_limit,
};
#[cfg(windows)]
pub use windows::{
    descriptor_limit, is_own_shortage, private_file, raise_descriptor_limit, report_refusal_at_once,
    restart_signal, stderr_without_buffer, stdout_without_buffer, stop_signal, survive_file_size_limit,
    wait_for_exit,
};

use std::time::Duration;

use socket2::SockRef;

/// Sets the maximum TCP segment size for both directions. Call this before the connection opens.
///
/// Windows lacks the option, and systems other than Linux may reject it.
pub fn limit_segments(socket: &SockRef<'_>, bytes: u32) {
    #[cfg(unix)]
    {
        // A socket without this option still works, except on a path that loses large packets.
        let _ = socket.set_tcp_mss(bytes);
    }
    #[cfg(not(unix))]
    let _ = (socket, bytes);
}

/// Makes the kernel retransmit quickly, and close a connection whose data stays unacknowledged for `after`.
///
/// Only Linux supports this. Other systems rely on TCP keepalive and Coterie's pings.
pub fn set_ack_timeout(socket: &SockRef<'_>, after: Duration) {
    #[cfg(target_os = "linux")]
    {
        // The socket works without these options. It only detects a dead connection and recovers from loss later.
        let _ = socket.set_tcp_user_timeout(Some(after));
        // The first option helps only with few packets in flight. The second always helps, but needs Linux 6.15.
        let _ = socket.set_tcp_thin_linear_timeouts(true);
        linux::cap_retransmission_timeout(socket);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (socket, after);
}

/// A socket's send queue in the kernel. It is meaningful only while that socket is open.
#[derive(Clone, Copy, Debug, Default)]
pub struct SendQueue {
    #[cfg(target_os = "linux")]
    descriptor: Option<std::os::fd::RawFd>,
}

impl SendQueue {
    /// Returns the queue of `socket`.
    pub fn of(socket: &SockRef<'_>) -> Self {
        #[cfg(not(target_os = "linux"))]
        let _ = socket;
        SendQueue {
            #[cfg(target_os = "linux")]
            descriptor: Some(std::os::fd::AsRawFd::as_raw_fd(&**socket)),
        }
    }

    /// Returns the written bytes that the remote host has not acknowledged. Systems other than Linux report 0.
    pub fn bytes(self) -> u64 {
        #[cfg(target_os = "linux")]
        if let Some(descriptor) = self.descriptor {
            return linux::unacknowledged_bytes(descriptor);
        }
        0
    }

    /// Returns the time that [`set_ack_timeout`] has set, if any.
    pub fn ack_timeout(self) -> Option<Duration> {
        #[cfg(target_os = "linux")]
        if let Some(descriptor) = self.descriptor {
            return linux::user_timeout(descriptor);
        }
        None
    }

    /// Changes that time.
    pub fn set_ack_timeout(self, after: Duration) {
        #[cfg(target_os = "linux")]
        if let Some(descriptor) = self.descriptor {
            linux::set_millis(descriptor, libc::TCP_USER_TIMEOUT, after);
        }
        #[cfg(not(target_os = "linux"))]
        let _ = after;
    }
}

/// Makes an IPv6 socket prefer a stable source address to a temporary one (RFC 5014). Call this before it connects.
///
/// A temporary address expires, which ends its connections. Only Linux has the option.
pub fn prefer_stable_source(socket: &SockRef<'_>) {
    #[cfg(target_os = "linux")]
    linux::prefer_public_source(socket);
    #[cfg(not(target_os = "linux"))]
    let _ = socket;
}

/// Returns whether `path` leads to the open `file`. On Windows, any file at that path counts.
pub(super) fn is_at(file: &std::fs::File, path: &std::path::Path) -> std::io::Result<bool> {
    let (open, named) = (file.metadata()?, path.metadata()?);
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        Ok((open.dev(), open.ino()) == (named.dev(), named.ino()))
    }
    #[cfg(not(unix))]
    Ok(open.is_file() == named.is_file())
}

/// Lowers the CPU priority of this thread and of the processes that it starts. Only Linux has per-thread priorities.
pub fn lower_thread_priority() {
    #[cfg(target_os = "linux")]
    {
        // Lowering the priority needs no privilege.
        let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), 10);
    }
}

/// Returns whether `file` is on one of the common file systems whose locks only this kernel keeps.
#[cfg(target_os = "linux")]
pub fn is_on_local_file_system(file: &std::fs::File) -> bool {
    // The magic numbers of ext2 to ext4, XFS, Btrfs, F2FS, ZFS, bcachefs, tmpfs and overlayfs.
    const LOCAL: [u32; 8] =
        [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010, 0x2fc1_2fc1, 0xca45_1a4e, 0x0102_1994, 0x794c_7630];
    rustix::fs::fstatfs(file).is_ok_and(|it| LOCAL.contains(&(it.f_type as u32)))
}
