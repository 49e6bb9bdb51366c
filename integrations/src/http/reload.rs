//! Values that come from files and follow the changes of those files: the bearer tokens and the TLS certificate.
//!
//! The files are polled and compared by content. That also notices a replaced symbolic link, which is how Kubernetes
//! updates a mounted Secret.

use std::path::{Path, PathBuf};
use std::time::Duration;

use coterie_common::net::platform::read_text;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The interval between reads of the files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A file and the option that names it.
#[derive(Clone, Debug)]
pub(crate) struct OptionFile {
    option: &'static str,
    path: PathBuf,
    pub(crate) content: String,
}

impl OptionFile {
    /// Returns the error message for a fault in this file.
    pub(crate) fn error(&self, reason: impl std::fmt::Display) -> String {
        format!("{} {}: {reason}", self.option, self.path.display())
    }

    /// Reads the file. A pipe or a terminal is read only once, because a second read would be empty or wait forever.
    fn read(&mut self) -> Result<(), String> {
        let is_stream = self.path.metadata().is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir());
        if is_stream && !self.content.is_empty() {
            return Ok(());
        }
        self.content = read_text(&self.path).map_err(|error| self.error(error))?;
        Ok(())
    }
}

/// Converts the content of `N` files to a value.
type Parse<T, const N: usize> = fn(&[OptionFile; N]) -> Result<T, String>;

/// A value that is parsed from `N` files.
#[derive(Debug)]
pub(crate) struct Reloading<T, const N: usize> {
    /// The files, with the content from which the value was parsed.
    files: [OptionFile; N],
    parse: Parse<T, N>,
    value: watch::Sender<T>,
}

impl<T, const N: usize> Reloading<T, N> {
    /// Reads the files, each given with its option, for the first time.
    pub(crate) fn load(files: [(&'static str, &Path); N], parse: Parse<T, N>) -> Result<Self, String> {
        let files =
            files.map(|(option, path)| OptionFile { option, path: path.into(), content: String::new() });
        let files = read_all(files)?;
        Ok(Reloading { value: watch::Sender::new(parse(&files)?), files, parse })
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<T> {
        self.value.subscribe()
    }

    /// Updates the value when the files change. Keeps the value and warns once if they are invalid. Never returns.
    pub(crate) async fn follow(mut self) {
        let mut last_error = None;
        loop {
            sleep(POLL_INTERVAL).await;
            // A slow disk must not delay HTTP requests.
            let files = self.files.clone();
            let Ok(read) = spawn_blocking(|| read_all(files)).await else { continue };
            let error = read.and_then(|files| self.update(files)).err();
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!("{error}; the previous value stays in use");
            }
            last_error = error;
        }
    }

    fn update(&mut self, files: [OptionFile; N]) -> Result<(), String> {
        if files.iter().zip(&self.files).any(|(new, old)| new.content != old.content) {
            self.value.send_replace((self.parse)(&files)?);
            self.files = files;
        }
        Ok(())
    }
}

fn read_all<const N: usize>(mut files: [OptionFile; N]) -> Result<[OptionFile; N], String> {
    files.iter_mut().try_for_each(OptionFile::read)?;
    Ok(files)
}

#[cfg(all(test, unix))]
mod tests {
    use std::io::Write;
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn pipe_keeps_its_content_while_the_other_file_changes() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(b"key").unwrap();
        drop(writer);
        let pipe = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
        let regular = tempfile::NamedTempFile::new().unwrap();
        let join: Parse<String, 2> = |[first, second]| Ok(format!("{} {}", first.content, second.content));
        let mut value =
            Reloading::load([("--http-cert", regular.path()), ("--http-key", &pipe)], join).unwrap();
        std::fs::write(regular.path(), "renewed").unwrap();
        value.update(read_all(value.files.clone()).unwrap()).unwrap();
        assert_eq!(*value.subscribe().borrow(), "renewed key");
    }
}
