//! Notices that a file which a node holds open is no longer at its path.
//!
//! Writes to a deleted file succeed, so nothing else shows the loss before the next start.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::net::platform::is_at;

/// The time between two checks of a node's files.
pub const STORAGE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Compares an open file with its path.
#[derive(Debug)]
pub struct StorageWatch {
    /// The open file keeps its inode from being reused.
    file: Arc<(File, PathBuf)>,
    problem: Option<String>,
}

impl StorageWatch {
    /// Starts to watch the file that is at `path` now.
    pub fn open(path: &Path) -> io::Result<Self> {
        // An application may change its working directory.
        let path = std::path::absolute(path)?;
        Ok(StorageWatch { file: Arc::new((File::open(&path)?, path)), problem: None })
    }

    /// Waits until the file's state changes. Returns the problem, or `None` if the file is back.
    pub async fn next_change(&mut self) -> Option<String> {
        loop {
            sleep(STORAGE_CHECK_INTERVAL).await;
            let file = Arc::clone(&self.file);
            // The next check waits for this one, so a stalled disk blocks only one thread.
            if let Ok(problem) = spawn_blocking(move || check(&file.0, &file.1)).await
                && problem != self.problem
            {
                self.problem.clone_from(&problem);
                return problem;
            }
        }
    }
}

fn check(file: &File, path: &Path) -> Option<String> {
    let problem = match is_at(file, path) {
        Ok(true) => return None,
        Ok(false) => "was replaced by another file".to_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => "was deleted or moved".to_owned(),
        Err(error) => format!("cannot be found ({error})"),
    };
    Some(format!("{} {problem}", path.display()))
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn move_replacement_and_return_are_reported() {
        let root = tempfile::tempdir().unwrap();
        let (directory, moved) = (root.path().join("data"), root.path().join("moved"));
        let create =
            || fs::create_dir(&directory).and_then(|()| fs::write(directory.join("log"), "")).unwrap();
        create();
        let mut watch = StorageWatch::open(&directory.join("log")).unwrap();
        fs::rename(&directory, &moved).unwrap();
        assert!(watch.next_change().await.unwrap().ends_with("data/log was deleted or moved"));
        create();
        assert!(watch.next_change().await.unwrap().ends_with("was replaced by another file"));
        fs::rename(moved.join("log"), directory.join("log")).unwrap();
        assert_eq!(watch.next_change().await, None);
    }
}
