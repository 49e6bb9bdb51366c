//! The file in which a peer saves its view and catalog for its successor.
//!
//! The file has the line `HEADER`, the SHA-256 hash of the rest, and then `Contents` in the binary encoding of the wire.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::{Clock, wall};
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::platform::{Readers, replace_file};
use coterie_common::state::service::MemberInstances;
use coterie_common::wire::codec::{digest, from_bytes, from_trusted_bytes, to_bytes};
use coterie_common::wire::message::{ClusterId, ContentDigest, Roster};
use coterie_common::{CatalogUpdate, Epoch, Instant, Timestamp};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval};

use crate::core::SavedView;
use crate::tokio_shell::last_data::SaveTimes;
use crate::tokio_shell::node::Handle;

const HEADER: &[u8] = b"coterie peer view 1\n";

/// The shortest pause between two saves of a changing view, and the pause between two saves of an unchanged one.
const SAVE_INTERVAL: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));

/// The average rate of the writes while the view keeps changing. A larger file is saved less often.
const SAVED_BYTES_PER_SECOND: usize = 100_000;

/// How often a peer looks for a change, and records that it reaches a quorum.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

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
            let (clock, mut pace) = (Clock::start(), SavePace::default());
            let mut checks = interval(CHECK_INTERVAL);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                                    biased;
                                    last = &mut last_view => {
                 self.save(last.ok().flatten()).await;
                 return;
                }
                                    _ = checks.tick() => {}
                                }
                let Some(status) = peer.status().await else { continue };
                if status.reaches_quorum {
                    self.current_at = wall();
                }
                let version = (status.epoch_resets, status.view.epoch);
                if !pace.is_due(clock.now(), version, status.reaches_quorum) {
                    continue;
                }
                let Some(view) = peer.view_to_save().await else { continue };
                // An operator may have put the current seeds into the list by the next start.
                let current = peer.seeds().await.unwrap_or_default();
                self.seeds = listed
                    .iter()
                    .cloned()
                    .chain(current.into_iter().filter(|it| !listed.contains(it)))
                    .collect();
                let bytes = self.save(Some(view)).await;
                pace.record_save(clock.now(), version, bytes);
            }
        })
    }

    /// Replaces the file, and returns its size. Without a complete `view`, the earlier file stays and keeps its age.
    async fn save(&self, view: Option<SavedView>) -> Option<usize> {
        let (view, file) = (view?, self.clone());
        let write = move || {
            let bytes = file.encode(&view);
            replace_file(&file.path, &bytes, Readers::Owner).map(|()| bytes.len())
        };
        let written = spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
        let path = self.path.display();
        let warn = |error: &io::Error| {
            tracing::warn!(
                "cannot write {path}, so a restarted peer will have an older view or none: {error}"
            );
        };
        written.inspect_err(warn).ok()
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

/// The number of a peer's resets of its epochs, and the epoch of its view. Every change of the catalog raises the epoch too.
type ViewVersion = (u64, Epoch);

/// Decides when the view is saved.
#[derive(Debug)]
struct SavePace {
    saved: Option<ViewVersion>,
    saved_at: Instant,
    /// The least time from the last save to the next.
    pause: Duration,
    /// Whether the peer reached a quorum at the last check.
    had_quorum: bool,
}

impl Default for SavePace {
    fn default() -> Self {
        SavePace { saved: None, saved_at: Instant::START, pause: SAVE_INTERVAL.0, had_quorum: false }
    }
}

impl SavePace {
    /// A peer that has just lost the seeds saves at once, because its successor could get no newer view.
    fn is_due(&mut self, now: Instant, version: ViewVersion, reaches_quorum: bool) -> bool {
        let has_lost_quorum = std::mem::replace(&mut self.had_quorum, reaches_quorum) && !reaches_quorum;
        let pause = if self.saved == Some(version) { SAVE_INTERVAL.1 } else { self.pause };
        has_lost_quorum || now >= self.saved_at + pause
    }

    /// Records a save of `bytes`, or a failed one. Failures double the pause, because each logs a warning.
    fn record_save(&mut self, now: Instant, version: ViewVersion, bytes: Option<usize>) {
        let pause =
            bytes.map_or(2 * self.pause, |it| Duration::from_secs((it / SAVED_BYTES_PER_SECOND) as u64));
        self.pause = pause.clamp(SAVE_INTERVAL.0, SAVE_INTERVAL.1);
        (self.saved, self.saved_at) = (bytes.map(|_| version), now);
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
        Address, Catalog, Incarnation, Member, MemberId, RunId, ServiceInstance, Tags, View, Wire,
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
    fn view_is_saved_after_a_change_at_a_pace_that_follows_its_size() {
        let at = |seconds| Instant::START + Duration::from_secs(seconds);
        let first_due = |bytes, epoch, lost_at| {
            let mut pace = SavePace::default();
            pace.record_save(at(0), (0, Epoch(1)), bytes);
            (0..).find(|second| pace.is_due(at(*second), (0, Epoch(epoch)), *second < lost_at))
        };
        assert_eq!(first_due(Some(1_000), 1, u64::MAX), Some(600));
        assert_eq!(first_due(Some(1_000), 2, u64::MAX), Some(5));
        assert_eq!(first_due(Some(10_000_000), 2, u64::MAX), Some(100));
        assert_eq!(first_due(Some(10_000_000), 2, 7), Some(7), "the quorum is lost");
        assert_eq!(first_due(None, 1, u64::MAX), Some(10), "the write has failed");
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
