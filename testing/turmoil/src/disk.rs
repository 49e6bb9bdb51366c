//! A simulated disk that loses unsynced data, tears writes, fills up and returns errors.
//!
//! A crash happens between two disk operations, possibly in the middle of a commit.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coterie_seed::raft::store::{BackendError, StorageBackend};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

/// The unit of an atomic write.
const SECTOR: usize = 512;

/// The disk of one host.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    state: Arc<Mutex<DiskState>>,
}

/// One process's handle to the disk's only file.
#[derive(Debug)]
struct File {
    disk: Disk,
    /// The number of the process that opened the file. Operations fail after that process has crashed.
    opening: u64,
}

#[derive(Debug)]
struct DiskState {
    /// The content that reads return.
    content: Vec<u8>,
    /// The content that survives a power loss.
    durable: Vec<u8>,
    /// The changes since the last sync, in order.
    pending: Vec<DiskChange>,
    opening: u64,
    /// The pending crash, and the number of operations until it happens.
    ends: Option<(End, u32)>,
    /// Whether writes fail for lack of space.
    is_full: bool,
    /// Whether syncs fail.
    is_broken: bool,
    /// Whether syncs report success without persisting anything.
    lies: bool,
    rng: ChaCha8Rng,
}

/// What a disk does when a process syncs its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syncs {
    /// The disk persists the data.
    Honest,
    /// The disk reports success without persisting the data. This is an injected bug.
    Lying,
}

/// The way in which a process crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The process is killed. The operating system keeps what it wrote.
    Killed,
    /// The host loses power. Each unsynced sector survives or is lost at random.
    WithoutPower,
}

#[derive(Clone, Debug)]
enum DiskChange {
    Length(usize),
    Write(usize, Vec<u8>),
}

impl DiskChange {
    fn make(&self, content: &mut Vec<u8>) {
        match self {
            DiskChange::Length(length) => content.resize(*length, 0),
            DiskChange::Write(at, data) => {
                content.resize(content.len().max(at + data.len()), 0);
                content[*at..at + data.len()].copy_from_slice(data);
            }
        }
    }
}

impl Disk {
    /// Creates an empty disk whose RNG is seeded with `number`.
    pub(super) fn new(number: u64, syncs: Syncs) -> Self {
        let state = DiskState {
            content: Vec::new(),
            durable: Vec::new(),
            pending: Vec::new(),
            opening: 0,
            ends: None,
            is_full: false,
            is_broken: false,
            lies: syncs == Syncs::Lying,
            rng: ChaCha8Rng::seed_from_u64(number),
        };
        Disk { state: Arc::new(Mutex::new(state)) }
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the file for a new process.
    pub(super) fn open(&self) -> impl StorageBackend + use<> {
        File { opening: self.lock().opening, disk: self.clone() }
    }

    /// Schedules a crash after `operations` more operations.
    pub(super) fn end_after(&self, operations: u32, end: End) {
        self.lock().ends = Some((end, operations));
    }

    /// Crashes the host now, unless the scheduled crash has already happened. Returns whether it had.
    pub(super) fn end(&self, end: End) -> bool {
        let state = &mut *self.lock();
        let had_ended = state.ends.take().is_some_and(|(_, left)| left == 0);
        if !had_ended {
            state.end(end);
        }
        had_ended
    }

    /// Returns whether the crash that [`Disk::end_after`] scheduled has happened.
    pub(super) fn has_ended(&self) -> bool {
        self.lock().ends.is_some_and(|(_, left)| left == 0)
    }

    /// Replaces the disk with an empty one.
    pub(super) fn replace(&self) {
        let state = &mut *self.lock();
        state.opening += 1;
        state.ends = None;
        state.is_full = false;
        state.is_broken = false;
        state.content = Vec::new();
        state.durable = Vec::new();
        state.pending.clear();
    }

    /// Returns whether the disk is neither full nor broken.
    pub(super) fn is_healthy(&self) -> bool {
        let state = self.lock();
        !state.is_full && !state.is_broken
    }

    /// Sets whether writes fail for lack of space.
    pub(super) fn set_full(&self, is_full: bool) {
        self.lock().is_full = is_full;
    }

    /// Sets whether syncs fail.
    pub(super) fn set_broken(&self, is_broken: bool) {
        self.lock().is_broken = is_broken;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().content.is_empty()
    }
}

impl File {
    /// Counts one operation and locks the disk. Fails if the process has crashed.
    fn state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.disk.lock();
        if let Some((end, left)) = state.ends.filter(|(_, left)| *left > 0) {
            state.ends = Some((end, left - 1));
            if left == 1 {
                state.end(end);
            }
        }
        if state.opening == self.opening {
            Ok(state)
        } else {
            Err(io::Error::other("the process has exited"))
        }
    }
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state()?.content.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let state = self.state()?;
        let from = offset as usize;
        let read =
            state.content.get(from..from + out.len()).ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(read);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.state()?;
        if state.is_full && len as usize > state.content.len() {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        state.change(DiskChange::Length(len as usize));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let state = &mut *self.state()?;
        if state.is_broken {
            // As in PostgreSQL's "fsyncgate" of 2018, a failed sync drops dirty data, and the next sync succeeds.
            let rng = &mut state.rng;
            state.pending.retain(|_| rng.random_ratio(1, 2));
            return Err(io::Error::other("the disk returned an error").into());
        }
        if !state.lies {
            for change in state.pending.drain(..) {
                change.make(&mut state.durable);
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.state()?;
        if state.is_full {
            // On a copy-on-write file system even an overwrite needs free space.
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        state.change(DiskChange::Write(offset as usize, data.to_vec()));
        Ok(())
    }
}

impl DiskState {
    fn change(&mut self, change: DiskChange) {
        change.make(&mut self.content);
        self.pending.push(change);
    }

    fn end(&mut self, end: End) {
        self.opening += 1;
        if end == End::Killed {
            return;
        }
        let rng = &mut self.rng;
        for change in self.pending.drain(..) {
            match change {
                DiskChange::Length(_) => change.make(&mut self.durable),
                DiskChange::Write(at, data) => {
                    let sectors = data.chunks(SECTOR).enumerate().filter(|_| rng.random_ratio(1, 2));
                    for (number, sector) in sectors.collect::<Vec<_>>() {
                        DiskChange::Write(at + number * SECTOR, sector.to_vec()).make(&mut self.durable);
                    }
                }
            }
        }
        self.content.clone_from(&self.durable);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTH: usize = 64 * SECTOR;

    /// Returns the first byte of each sector.
    fn sectors(disk: &Disk) -> Vec<u8> {
        let mut read = vec![0; LENGTH];
        disk.open().read(0, &mut read).unwrap();
        read.chunks(SECTOR).map(|sector| sector[0]).collect()
    }

    /// Returns a disk whose first sector is synced and whose other sectors are written but not synced.
    fn written() -> Disk {
        let disk = Disk::new(1, Syncs::Honest);
        let file = disk.open();
        file.set_len(LENGTH as u64).unwrap();
        file.write(0, &[1; SECTOR]).unwrap();
        file.sync_data().unwrap();
        file.write(SECTOR as u64, &[2; LENGTH - SECTOR]).unwrap();
        disk
    }

    #[test]
    fn power_loss_tears_unsynced_writes() {
        let disk = written();
        let file = disk.open();
        disk.end(End::WithoutPower);
        assert!(file.write(0, &[3]).is_err(), "the process has crashed");
        let sectors = sectors(&disk);
        assert_eq!(sectors[0], 1, "the synced sector survives");
        let survived = sectors.iter().filter(|sector| **sector == 2).count();
        assert!(survived > 10 && survived < 50, "the write must be torn: {survived} of 63 sectors survived");
    }

    #[test]
    fn kill_keeps_unsynced_writes() {
        let disk = written();
        disk.end(End::Killed);
        assert!(sectors(&disk)[1..].iter().all(|sector| *sector == 2));
    }

    #[test]
    fn scheduled_crash_hits_chosen_operation() {
        let disk = written();
        let file = disk.open();
        disk.end_after(3, End::WithoutPower);
        file.write(0, &[4; SECTOR]).unwrap();
        file.sync_data().unwrap();
        assert!(!disk.has_ended());
        assert!(file.write(0, &[5; SECTOR]).is_err());
        assert!(disk.has_ended());
        assert_eq!(sectors(&disk)[0], 4, "the sector was synced before the crash");
        assert!(disk.end(End::WithoutPower), "the scheduled crash had happened");
    }

    #[test]
    fn failed_sync_loses_data_despite_later_sync() {
        let disk = written();
        let file = disk.open();
        disk.set_broken(true);
        (0..20).for_each(|sector| file.write(sector * SECTOR as u64, &[7; SECTOR]).unwrap());
        assert!(file.sync_data().is_err());
        disk.set_broken(false);
        file.sync_data().unwrap();
        disk.end(End::WithoutPower);
        let survived = sectors(&disk)[..20].iter().filter(|sector| **sector == 7).count();
        assert!(survived > 2 && survived < 18, "{survived} of 20");
    }

    #[test]
    fn full_disk_rejects_writes_and_replacement_is_empty() {
        let disk = written();
        disk.set_full(true);
        let full = disk.open().write(0, &[1]).unwrap_err();
        assert_eq!(io::Error::from(full).kind(), io::ErrorKind::StorageFull);
        disk.replace();
        assert!(disk.is_empty());
    }
}
