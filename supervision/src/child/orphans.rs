//! Reaps the orphans that a process adopts, without taking the exit statuses of its hooks and health checks.
//!
//! Linux hands an orphan to the main thread, and can restrict a wait to the children of the calling thread. Hooks and
//! checks start their commands from other threads.

use rustix::process::{WaitOptions, getpid};

/// Linux's `__WNOTHREAD`: a wait ignores the children of other threads.
#[cfg(target_os = "linux")]
pub(super) const OWN_THREAD: WaitOptions = WaitOptions::from_bits_retain(0x2000_0000);

/// On other systems a node adopts no orphans, and never waits for an arbitrary child.
#[cfg(not(target_os = "linux"))]
pub(super) const OWN_THREAD: WaitOptions = WaitOptions::empty();

/// Returns whether this process is the first of its PID namespace.
pub fn is_init() -> bool {
    getpid().is_init()
}

/// If this is the first process of a container, reaps its orphans from now on. Call it on a single-threaded runtime in
/// the main thread, which must not wait for children of its own.
pub fn reap_orphans() {
    if cfg!(target_os = "linux") && is_init() {
        tokio::spawn(async {
            let mut changes = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::child()).ok()?;
            loop {
                while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG | OWN_THREAD) {}
                if changes.recv().await.is_none() {
                    return Some(());
                }
            }
        });
    }
}
