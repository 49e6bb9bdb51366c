//! The seeds of an archive are killed at each point of the raise, and must then start with the recorded state.
//!
//! The raise is two entries: the version, and then large views. `together` kills the seeds after both.
//!
//! A kill at a log line comes a few milliseconds late, and the raise may be complete by then. No signal can hit the
//! moment between two entries either. Further tests therefore cut the killed seeds' logs back to exactly that moment.

use std::collections::BTreeMap;

use coterie_common::Version;
use coterie_common::wire::codec::to_bytes;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use super::archive::{Seed, Stored, get};
use super::together::{FIRST_RELEASE, archives, check_each, first_event};
use crate::common::{became_true, wait_until};

const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");

/// The format of a store that has an entry of version 8.
const RAISED_FORMAT: u32 = 12;

/// Returns the archives below version 8.
fn old_archives() -> impl Iterator<Item = (&'static str, &'static str)> {
    archives().filter(|(release, _)| *release != "64252871")
}

/// Returns the index of the last entry that `seed` has applied.
fn last_applied(seed: &Seed) -> u64 {
    let metrics = get(seed.http, "/metrics").2;
    let value = metrics.lines().find_map(|line| line.strip_prefix("coterie_applied "));
    value.unwrap_or_else(|| panic!("no applied index in {metrics}")).parse().unwrap()
}

/// The rows of a store.
struct Rows {
    log: BTreeMap<u64, Vec<u8>>,
    meta: BTreeMap<String, Vec<u8>>,
}

impl Stored {
    fn database(&self, position: usize) -> Database {
        let file = format!("data/seed_{}/log.redb", self.seeds()[position].replace(':', "_"));
        Database::open(self.directory.path().join(file)).unwrap()
    }

    fn rows(&self, position: usize) -> Rows {
        let database = self.database(position);
        let read = database.begin_read().unwrap();
        let (log, meta) = (read.open_table(LOG).unwrap(), read.open_table(META).unwrap());
        let (log, meta) = (log.iter().unwrap().map(Result::unwrap), meta.iter().unwrap().map(Result::unwrap));
        Rows {
            log: log.map(|(index, row)| (index.value(), row.value().to_vec())).collect(),
            meta: meta.map(|(key, row)| (key.value().to_owned(), row.value().to_vec())).collect(),
        }
    }

    /// Kills all seeds as soon as one logs `event`. Fails after a whole deadline in which they apply no entry, because the
    /// replay of the stored entries can take longer than one deadline on a busy machine.
    fn kill_at(&self, event: &str) {
        let mut seeds = self.start_all();
        let has_logged = |seed: &mut Seed| seed.log.events().iter().any(|it| it.event == event);
        let mut applied = [0; 3];
        // A faulty seed could commit new entries for ever.
        for _ in 0..10 {
            if became_true(|| seeds.iter_mut().any(has_logged)) {
                return;
            }
            let before = std::mem::replace(&mut applied, seeds.each_ref().map(last_applied));
            assert_ne!(applied, before, "waited for {event}, and the seeds stay at these entries");
        }
        panic!("waited ten deadlines for {event}, and the seeds have reached the entries {applied:?}");
    }

    /// Runs the raise, and then leaves its first entry as the last one in the logs of this number of `holders`. The other
    /// logs end just before it. No seed knows that it is committed.
    fn cut_raise_after_first_entry(&self, holders: usize) {
        // Opening a store of the first release translates it.
        self.seeds().into_iter().for_each(|name| drop(self.store_of(name)));
        let before = [0, 1, 2].map(|position| self.rows(position));
        let seeds = self.start_and_check(Version::OLDEST);
        let upgrade = first_event(&seeds[0], "cluster_upgraded")["epoch"].as_u64().unwrap();
        drop(seeds);
        for (position, before) in before.iter().enumerate() {
            let snapshot = self.store_of(self.seeds()[position]).snapshot().unwrap();
            assert!(snapshot.is_none_or(|it| it.applied() < upgrade), "a snapshot includes the entry");
            let is_holder = position < holders;
            let database = self.database(position);
            let write = database.begin_write().unwrap();
            let (mut log, mut meta) = (write.open_table(LOG).unwrap(), write.open_table(META).unwrap());
            log.retain(|index, _| index < upgrade + u64::from(is_holder)).unwrap();
            // Each of these rows follows the log. A seed would otherwise be rejected for having lost entries.
            for key in ["format", "committed", "known_directories"] {
                match before.meta.get(key) {
                    Some(row) => meta.insert(key, row.as_slice()).unwrap(),
                    None => meta.remove(key).unwrap(),
                };
            }
            if is_holder {
                meta.insert("format", to_bytes(&RAISED_FORMAT).as_slice()).unwrap();
            }
            drop((log, meta));
            write.commit().unwrap();
        }
    }
}

/// The format and the entries decide whether a release can open a store, so the operator can still go back.
#[test]
fn seed_without_a_quorum_leaves_its_store_unchanged() {
    check_each(old_archives().filter(|(release, _)| *release != FIRST_RELEASE), |stored| {
        for position in 0..3 {
            let before = stored.rows(position);
            let seed = stored.start_in_place(position);
            let status = ["status", "--seed", stored.seeds()[position]];
            wait_until("the seed's status", || {
                String::from_utf8(stored.run(&status).stdout).unwrap().contains("1 of 3 voters available")
            });
            assert_eq!(["/ready", "/v1/view"].map(|path| get(seed.http, path).0), [503; 2]);
            drop(seed);
            let after = stored.rows(position);
            assert!(after.log == before.log, "the log has changed");
            for key in ["format", "snapshot", "purged"] {
                assert_eq!(after.meta.get(key), before.meta.get(key), "{key}");
            }
        }
        stored.start_and_check(Version::OLDEST);
    });
}

#[test]
fn raise_survives_a_kill_at_the_election() {
    check_each(old_archives(), |stored| {
        stored.kill_at("LEADER");
        stored.start_and_check(Version::OLDEST);
    });
}

#[test]
fn raise_survives_a_kill_when_the_version_is_applied() {
    check_each(old_archives(), |stored| {
        stored.kill_at("UPGRADED");
        stored.start_and_check(Version::OLDEST);
    });
}

#[test]
fn raise_survives_a_crash_while_one_seed_has_its_first_entry() {
    check_each(old_archives(), |stored| {
        stored.cut_raise_after_first_entry(1);
        stored.start_and_check(Version::OLDEST);
    });
}

#[test]
fn raise_survives_a_crash_between_its_entries() {
    check_each(old_archives(), |stored| {
        stored.cut_raise_after_first_entry(3);
        stored.start_and_check(Version::OLDEST);
    });
}
