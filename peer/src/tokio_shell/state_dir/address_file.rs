//! The file with the IP address that `auto` last stood for. With it, a peer starts although no seed answers.

use std::net::IpAddr;
use std::path::PathBuf;

use coterie_common::net::platform::{Readers, read_text, replace_file};
use tokio::task::spawn_blocking;

/// The place of the file, and the address that it had at the start.
#[derive(Debug)]
pub(in crate::tokio_shell) struct AddressFile {
    path: PathBuf,
    pub(in crate::tokio_shell) former: Option<IpAddr>,
}

impl AddressFile {
    /// Reads the file. Without a usable one, the peer only waits for a seed.
    pub(super) fn load(path: PathBuf) -> Self {
        let former = read_text(&path).ok().and_then(|text| text.trim().parse().ok());
        AddressFile { path, former }
    }

    /// Replaces the address in the background, if it has changed.
    pub(in crate::tokio_shell) fn save(self, address: IpAddr) {
        if self.former != Some(address) {
            spawn_blocking(move || {
                if let Err(error) =
                    replace_file(&self.path, format!("{address}\n").as_bytes(), Readers::Owner)
                {
                    tracing::warn!(
                        "cannot write {}, so the next start may need a seed: {error}",
                        self.path.display()
                    );
                }
            });
        }
    }
}
