//! Keeps a forked child away from its parent's members.
//!
//! The child lacks the members' threads. It shares their pollers and sockets with the parent, and its copies of their locks
//! may be held for ever. So it closes the sockets, and neither uses nor drops the rest. The C library runs the handlers
//! here, so they also cover a fork that Python does not know of.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use pyo3::prelude::*;

use crate::errors::ForkedError;

/// The number of forks between the import and this process. Unlike a process ID, it differs from that of every ancestor.
static GENERATION: AtomicU32 = AtomicU32::new(0);

/// The ID of this process, for messages.
static PROCESS_ID: AtomicU32 = AtomicU32::new(0);

/// Whether the interpreter is exiting.
static IS_EXITING: AtomicBool = AtomicBool::new(false);

/// Makes every [`Owned`] value leak from now on. A dropped shard would be released, and its member could then leave.
#[pyfunction]
pub(crate) fn leak_handles() {
    IS_EXITING.store(true, Ordering::Relaxed);
}

/// A value that belongs to the process that created it. A forked child cannot reach it, and leaks it.
pub(crate) struct Owned<T> {
    /// `None` only during the drop.
    value: Option<T>,
    generation: u32,
    process_id: u32,
}

impl<T> Owned<T> {
    pub(crate) fn new(value: T) -> Self {
        let (generation, process_id) =
            (GENERATION.load(Ordering::Relaxed), PROCESS_ID.load(Ordering::Relaxed));
        Owned { value: Some(value), generation, process_id }
    }

    /// Returns the value, or raises `ForkedError` in a forked child.
    pub(crate) fn get(&self) -> PyResult<&T> {
        self.value
            .as_ref()
            .filter(|_| !self.is_inherited())
            .ok_or_else(|| ForkedError::new_err(self.process_id))
    }

    pub(crate) fn is_inherited(&self) -> bool {
        self.generation != GENERATION.load(Ordering::Relaxed)
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if self.is_inherited() || IS_EXITING.load(Ordering::Relaxed) {
            std::mem::forget(self.value.take());
        }
    }
}

/// Prepares this process for forks.
pub(crate) fn install() -> std::io::Result<()> {
    PROCESS_ID.store(std::process::id(), Ordering::Relaxed);
    #[cfg(unix)]
    handlers::register()?;
    Ok(())
}

#[cfg(unix)]
#[expect(
    unsafe_code,
    reason = "the C library has no safe interface for fork handlers and foreign descriptors"
)]
mod handlers {
    use std::cell::Cell;
    use std::io;
    use std::mem::ManuallyDrop;
    use std::os::fd::BorrowedFd;
    use std::sync::atomic::{AtomicBool, Ordering};

    use coterie_common::net::fork::{SharedLocks, is_marked, mark_sockets};

    use super::{GENERATION, PROCESS_ID};
    use crate::log::LockedLog;

    thread_local! {
        /// The locks that this thread holds while it forks. The variable has no destructor, so it is always accessible.
        static HELD: Cell<Option<ManuallyDrop<(SharedLocks, LockedLog)>>> = const { Cell::new(None) };
    }

    pub(super) fn register() -> io::Result<()> {
        // A second set of handlers would wait for the locks of the first.
        static IS_REGISTERED: AtomicBool = AtomicBool::new(false);
        if IS_REGISTERED.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        mark_sockets();
        // SAFETY: The handlers stay valid, because Python never unloads an extension module.
        match unsafe { libc::pthread_atfork(Some(before), Some(in_parent), Some(in_child)) } {
            0 => Ok(()),
            code => Err(io::Error::from_raw_os_error(code)),
        }
    }

    /// No holder of these locks waits for the GIL, which the forking thread may have.
    extern "C" fn before() {
        HELD.set(Some(ManuallyDrop::new((SharedLocks::take(), LockedLog::take()))));
    }

    extern "C" fn in_parent() {
        drop(HELD.take().map(ManuallyDrop::into_inner));
    }

    extern "C" fn in_child() {
        GENERATION.fetch_add(1, Ordering::Relaxed);
        PROCESS_ID.store(std::process::id(), Ordering::Relaxed);
        let Some((shared, log)) = HELD.take().map(ManuallyDrop::into_inner) else { return };
        for descriptor in 0..=shared.highest_descriptor() {
            // SAFETY: The process has one thread, so a descriptor that is open stays open while it is borrowed. The owner
            // of a marked socket is a task of a thread that the child lacks, so nothing uses or closes it again.
            unsafe {
                if libc::fcntl(descriptor, libc::F_GETFD) != -1
                    && is_marked(&(&BorrowedFd::borrow_raw(descriptor)).into())
                {
                    libc::close(descriptor);
                }
            }
        }
        shared.release_in_child();
        log.release_in_child();
    }
}
