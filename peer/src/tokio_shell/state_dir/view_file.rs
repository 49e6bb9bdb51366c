//! The file in which a peer saves its view and catalog for its successor.
//!
//! The file has the line `HEADER`, the SHA-256 hash of the rest, and then `Contents` in the binary encoding of the wire.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::platform::{Readers, replace_file};
use coterie_common::state::service::MemberInstances;
use coterie_common::wire::codec::{digest, from_bytes, from_trusted_bytes, to_bytes};
use coterie_common::wire::message::{ClusterId, ContentDigest, Roster};
use coterie_common::{Backoff, CatalogUpdate, Timestamp};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::core::SavedView;
use crate::tokio_shell::last_data::SaveTimes;
use crate::tokio_shell::node::Handle;

const HEADER: &[u8] = b"coterie peer view 1\n";

/// The first and the longest pause between two saves. The first ones are short, because a new cluster is still growing.
const SAVE_INTERVAL: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));

/// How often a peer records that it reaches a quorum. Its saved view may appear older by that much.
const CONTACT_INTERVAL: Duration = Duration::from_secs(5);

/// The size above which a file cannot be a view. It is several times that of the largest view and catalog.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The [`SaveTimes`], the seeds that the peer knew, the cluster, the view, the advertisements and the instances.
type Contents = ([Timestamp; 2], Vec<String>, ClusterId, Roster, CatalogUpdate, Vec<Arc<MemberInstances>>);

/// The place of the file, and the seeds that this peer was started with.
#[derive(Clone, Debug)]
pub(in crate::tokio_shell) struct ViewFile {
    path: PathBuf,
    seeds: Vec<String>,
    /// When this peer last reached a quorum, or else when it started.
    current_at: Timestamp,
}

impl ViewFile {
    pub(super) fn new(path: PathBuf, seeds: &[SeedEntry]) -> Self {
        ViewFile { path, seeds: seeds.iter().map(ToString::to_string).collect(), current_at: wall() }
    }

    /// Returns the saved view and its times. Warns if the file exists and cannot be used.
    pub(in crate::tokio_shell) fn load(&self) -> Option<(SavedView, SaveTimes)> {
        let loaded = match read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            bytes => {
                bytes.map_err(|error| format!("it cannot be read: {error}")).and_then(|it| self.decode(&it))
            }
        };
        loaded
            .inspect_err(|problem| tracing::warn!("ignoring {}, because {problem}", self.path.display()))
            .ok()
    }

    fn decode(&self, bytes: &[u8]) -> Result<(SavedView, SaveTimes), String> {
        let rest = bytes.strip_prefix(HEADER).ok_or("it is not a view that this release can read")?;
        let contents = rest.split_first_chunk::<32>().filter(|(hash, contents)| **hash == digest(contents));
        let contents = contents.and_then(|(_, contents)| from_trusted_bytes::<Contents>(contents).ok());
        let ([saved_at, current_at], seeds, cluster, roster, services, instances) =
            contents.ok_or("it is damaged")?;
        // Without an answer from a seed, only the addresses can show that the view is another cluster's.
        if !seeds.iter().any(|seed| self.seeds.contains(seed)) {
            return Err(format!("it belongs to a cluster with other seeds: {}", seeds.join(", ")));
        }
        let saved = SavedView::new(cluster, &roster, &CatalogUpdate { instances, ..services });
        Ok((saved, SaveTimes { saved_at, current_at }))
    }

    /// Keeps the view of `peer` in the file. The task ends after the save that follows the peer's stop.
    pub(in crate::tokio_shell) async fn keep(mut self, peer: Handle) -> JoinHandle<()> {
        let mut last_view = peer.view_at_exit().await;
        let listed = self.seeds.clone();
        tokio::spawn(async move {
            let mut pauses = Backoff::new(SAVE_INTERVAL.0, SAVE_INTERVAL.1);
            let mut pause = Box::pin(sleep(pauses.next_delay()));
            let mut contacts = interval(CONTACT_INTERVAL);
            contacts.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    biased;
                    last = &mut last_view => return self.save(last.ok().flatten()).await,
                    _ = contacts.tick() => {
                        if peer.status().await.is_some_and(|status| status.reaches_quorum) {
                            self.current_at = wall();
                        }
                        continue;
                    }
                    () = &mut pause => {}
                }
                let Some(view) = peer.view_to_save().await else {
                    pause.set(sleep(SAVE_INTERVAL.0));
                    continue;
                };
                // An operator may have put the current seeds into the list by the next start.
                let current = peer.seeds().await.unwrap_or_default();
                self.seeds = listed
                    .iter()
                    .cloned()
                    .chain(current.into_iter().filter(|it| !listed.contains(it)))
                    .collect();
                self.save(Some(view)).await;
                pause.set(sleep(pauses.next_delay()));
            }
        })
    }

    /// Replaces the file. Without a complete `view`, the earlier file stays and keeps its age.
    async fn save(&self, view: Option<SavedView>) {
        let (Some(view), file) = (view, self.clone()) else { return };
        let write = move || replace_file(&file.path, &file.encode(&view), Readers::Owner);
        if let Err(error) = spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into())) {
            let path = self.path.display();
            tracing::warn!(
                "cannot write {path}, so a restarted peer will have an older view or none: {error}"
            );
        }
    }

    fn encode(&self, saved: &SavedView) -> Vec<u8> {
        let (roster, mut services) = saved.to_whole();
        let instances = std::mem::take(&mut services.instances);
        let contents: Contents =
            ([wall(), self.current_at], self.seeds.clone(), saved.cluster, roster, services, instances);
        let contents = to_bytes(&contents);
        [HEADER, &digest(&contents), &contents].concat()
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a named pipe would block.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Decodes `input` as a file and as the contents of one, and returns whether those are a view of the seed `a:1`.
///
/// Panics if the view changes when it is saved again.
pub(in crate::tokio_shell) fn check_round_trip(input: &[u8]) -> bool {
    let file =
        ViewFile { path: PathBuf::new(), seeds: vec!["a:1".to_owned()], current_at: Timestamp::default() };
    let _ = file.decode(input);
    // The hash keeps a false length from the decoder, which would reserve that much memory.
    if from_bytes::<Contents>(input).is_err() {
        return false;
    }
    let Ok((saved, _)) = file.decode(&[HEADER, &digest(input), input].concat()) else { return false };
    let summary = |it: SavedView| (it.cluster, ContentDigest::of(&it.view, &it.catalog), it.view);
    let again = file.decode(&file.encode(&saved));
    assert_eq!(again.map(|(it, _)| summary(it)), Ok(summary(saved)));
    true
}

#[cfg(test)]
mod tests {
    use coterie_common::{
        Address, Catalog, Epoch, Incarnation, Member, MemberId, RunId, ServiceInstance, Tags, View, Wire,
    };

    use super::*;

    fn file(seeds: &[&str]) -> ViewFile {
        let seeds = seeds.iter().map(ToString::to_string).collect();
        ViewFile { path: PathBuf::new(), seeds, current_at: Timestamp::from_micros(7) }
    }

    fn saved() -> SavedView {
        let id = MemberId { address: Address::new([10, 0, 0, 7].into(), 6001), incarnation: Incarnation(3) };
        let member = Member { id, life: RunId(9), wire: Wire::Native, tags: Tags::new(), updated: Epoch(4) };
        let mut catalog = Catalog::default();
        catalog.set_instances(id, vec![ServiceInstance::new("web", 80)]);
        catalog.epoch = Epoch(4);
        let view = View::new(Epoch(5), [Arc::new(member)]);
        SavedView {
            cluster: ClusterId([1; 16]),
            view,
            catalog: Arc::new(catalog),
            degrees: [(id.address, 2)].into(),
        }
    }

    #[test]
    fn view_reads_back_if_one_seed_is_shared() {
        let bytes = file(&["a:1", "b:1"]).encode(&saved());
        let (read, times) = file(&["b:1", "c:1"]).decode(&bytes).unwrap();
        assert!(times.current_at == Timestamp::from_micros(7) && times.saved_at > times.current_at);
        let SavedView { cluster, view, catalog, degrees } = saved();
        assert_eq!((read.cluster, read.view, read.catalog, read.degrees), (cluster, view, catalog, degrees));
        assert!(file(&["c:1"]).decode(&bytes).unwrap_err().contains("other seeds: a:1, b:1"));
    }

    #[test]
    fn released_view_reads_back() {
        let (saved, _) = file(&["127.0.77.1:15011"]).decode(include_bytes!("format-1.bin")).unwrap();
        let [member] = &Vec::from_iter(saved.view.members())[..] else { panic!("{saved:?}") };
        let [instance] = saved.catalog.registered_by(member.id) else { panic!("{saved:?}") };
        assert_eq!((member.id.address.port(), instance.id.as_str(), instance.port), (16_002, "w", 80));
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let file = file(&["a:1"]);
        let bytes = file.encode(&saved());
        for position in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[position] ^= 1;
            assert!(
                file.decode(&changed).is_err() && file.decode(&bytes[..position]).is_err(),
                "byte {position}"
            );
        }
    }
}
