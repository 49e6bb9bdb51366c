//! The file in which a peer keeps the operators' edits of its tags.
//!
//! The file has the line `HEADER`, the SHA-256 hash of the rest, and then `Edits` in the binary encoding of the wire.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::TAG_BYTES_MAX;
use coterie_common::net::platform::{Readers, replace_file};
use coterie_common::net::seed_source::read_bounded;
use coterie_common::wire::codec::{digest, from_bytes, to_bytes};
use coterie_common::{Quota, Scope, Tags, tag_bytes};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::tokio_shell::node::{Handle, Saving, TagStore};

const HEADER: &[u8] = b"coterie peer tags 1\n";

/// How long a request waits for the disk.
const SAVE_TIME_MAX: Duration = Duration::from_secs(5);

/// For each edited key, its configured value at the time of the edit, and its new value. `None` is an absent tag.
type Edits = BTreeMap<String, (Option<String>, Option<String>)>;

/// The file, with the tags of this peer's options.
#[derive(Debug)]
pub(in crate::tokio_shell) struct TagFile {
    path: PathBuf,
    configured: Tags,
    /// The thread that writes holds this lock, so that an older state never replaces a newer one.
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    /// The keys whose edits belong into the file.
    keys: BTreeSet<String>,
    written: Edits,
}

impl TagFile {
    /// Reads the file, and applies its edits to the configured `tags`. Warns of each edit that it drops.
    pub(super) fn load(path: PathBuf, tags: &mut Tags, scope: Option<&Scope>) -> Self {
        let written = read(&path)
            .inspect_err(|problem| tracing::warn!("ignoring {}, because {problem}", path.display()))
            .unwrap_or_default();
        let configured = tags.clone();
        let keys = apply(&written, tags, scope);
        TagFile { path, configured, state: Arc::new(Mutex::new(State { keys, written })) }
    }

    /// Removes the dropped edits from the file, and makes `peer` save its further ones.
    pub(in crate::tokio_shell) async fn keep(self, peer: &Handle) {
        let store = Arc::new(Store { file: self, peer: peer.clone() });
        if let Err(problem) = store.save(Vec::new()).await {
            tracing::warn!("{problem}");
        }
        peer.set_tag_store(store).await;
    }
}

#[derive(Debug)]
struct Store {
    file: TagFile,
    peer: Handle,
}

impl Store {
    async fn write(&self, keys: Vec<String>) -> Result<(), String> {
        let mut state = Arc::clone(&self.file.state).lock_owned().await;
        let tags = self.peer.desired_tags().await.ok_or("the peer is stopping")?;
        state.keys.extend(keys);
        let edit =
            |key: &String| (key.clone(), (self.file.configured.get(key).cloned(), tags.get(key).cloned()));
        let edits: Edits = state.keys.iter().map(edit).filter(|(_, (from, to))| from != to).collect();
        state.keys = edits.keys().cloned().collect();
        if edits == state.written {
            return Ok(());
        }
        let path = self.file.path.clone();
        let writing = spawn_blocking(move || {
            let contents = to_bytes(&edits);
            replace_file(&path, &[HEADER, &digest(&contents), &contents].concat(), Readers::Owner)
                .map(|()| state.written = edits)
        });
        writing.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

impl TagStore for Store {
    fn save(&self, keys: Vec<String>) -> Saving<'_> {
        Box::pin(async move {
            let written = timeout(SAVE_TIME_MAX, self.write(keys)).await;
            written
                .unwrap_or_else(|_| Err(format!("the write has not ended within {SAVE_TIME_MAX:?}")))
                .map_err(|cause| format!("cannot write {}: {cause}", self.file.path.display()))
        })
    }
}

fn read(path: &Path) -> Result<Edits, String> {
    let bytes = match read_bounded(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Edits::new()),
        bytes => bytes.map_err(|error| format!("it cannot be read: {error}"))?,
    };
    let rest = bytes.strip_prefix(HEADER).ok_or("it is not a file of tags that this release can read")?;
    let contents = rest.split_first_chunk::<32>().filter(|(hash, contents)| **hash == digest(contents));
    contents.and_then(|(_, contents)| from_bytes(contents).ok()).ok_or_else(|| "it is damaged".to_owned())
}

/// Applies the `edits` that are still wanted and allowed, and returns their keys.
fn apply(edits: &Edits, tags: &mut Tags, scope: Option<&Scope>) -> BTreeSet<String> {
    let mut edited = tags.clone();
    let mut keys = BTreeSet::new();
    for (key, (configured, value)) in edits {
        let tag: Tags = value.iter().map(|value| (key.clone(), value.clone())).collect();
        let refusal = scope.and_then(|scope| scope.check_tags(&scope.with_fixed_tags(&tag)).err());
        if tags.get(key) != configured.as_ref() {
            tracing::warn!(
                "dropping the saved change of the tag {key:?}, because its configured value has changed"
            );
        } else if let Some(refusal) = refusal {
            tracing::warn!("dropping the saved change of the tag {key:?}: {}", refusal.detail);
        } else {
            edited.remove(key);
            edited.extend(tag);
            keys.insert(key.clone());
        }
    }
    let (bytes, limit) = scope.map_or((tag_bytes(&edited), TAG_BYTES_MAX), |scope| {
        (tag_bytes(&scope.with_fixed_tags(&edited)), scope.quotas[Quota::TagBytes].min(TAG_BYTES_MAX))
    });
    if bytes > limit && !keys.is_empty() {
        tracing::warn!(
            "dropping the saved changes of the tags, because the tags would take {bytes} bytes; the limit is {limit} bytes"
        );
        return BTreeSet::new();
    }
    *tags = edited;
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_that_exceed_a_limit_are_dropped() {
        let edits = Edits::from([("a".to_owned(), (None, Some("x".repeat(100))))]);
        for (configured_bytes, is_applied) in [(TAG_BYTES_MAX - 200, true), (TAG_BYTES_MAX - 50, false)] {
            let mut tags = Tags::from([("b".to_owned(), "x".repeat(configured_bytes))]);
            assert_eq!(apply(&edits, &mut tags, None).contains("a"), is_applied);
            assert_eq!(tags.contains_key("a"), is_applied);
        }
    }
}
