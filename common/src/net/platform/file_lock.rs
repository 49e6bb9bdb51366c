//! An exclusive lock on a file, which keeps a second process from using the same state.

use std::fs::{File, TryLockError};

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks `file` without waiting.
    pub fn take(file: File) -> Result<Self, TryLockError> {
        file.try_lock().map(|()| FileLock(file))
    }

    /// Returns the locked file.
    pub fn file(&self) -> &File {
        &self.0
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing is not enough on Unix. A child that another thread is starting shares the lock until its `exec`.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_ends_although_a_copy_of_its_descriptor_stays_open() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let take = || FileLock::take(file.reopen().unwrap());
        let lock = take().unwrap();
        let _inherited = lock.file().try_clone().unwrap();
        std::assert_matches!(take(), Err(TryLockError::WouldBlock));
        drop(lock);
        take().unwrap();
    }
}
