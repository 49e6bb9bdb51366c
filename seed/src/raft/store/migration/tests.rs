use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::{Cause, ClusterId, SeedId};
use coterie_common::{Certainty, Ending, RunId, Version, View, Wire};
use redb::TableDefinition;
use tempfile::TempDir;

use super::old::{self, LogId, LogRow, Payload};
use super::*;
use crate::core::entry::{Applied, Body, Entry};
use crate::core::registry::Registry;
use crate::raft::encoding::read;
use crate::raft::store::{Store, is_damaged};

/// The unpacked directories of three seeds that b7a2f8a wrote. `testing/released/README.md` describes them.
struct Archive {
    root: TempDir,
    seeds: Vec<PathBuf>,
}

fn unpack(name: &str) -> Archive {
    let root = tempfile::tempdir().unwrap();
    let archive = format!("{}/../testing/released/b7a2f8a/stores/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    assert!(Command::new("tar").arg("-xzf").arg(archive).current_dir(&root).status().unwrap().success());
    let entries = fs::read_dir(root.path().join("data")).unwrap();
    let mut seeds: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    seeds.sort();
    Archive { root, seeds }
}

/// Returns the name and the bytes of each file in `directory`.
fn files(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let file =
        |entry: fs::DirEntry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap());
    fs::read_dir(directory).unwrap().map(Result::unwrap).map(file).collect()
}

fn directory_with(files: &BTreeMap<String, Vec<u8>>) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, bytes)| fs::write(directory.path().join(name), bytes).unwrap());
    directory
}

fn rows_of(directory: &Path) -> Rows {
    Rows::read(&open_copy(&File::open(directory.join(STORE_FILE)).unwrap()).unwrap()).unwrap()
}

/// Opens the store as a seed does, and returns its rows.
fn migrated(directory: &Path) -> Rows {
    drop(Store::open(directory).unwrap());
    rows_of(directory)
}

/// Applies the log of migrated `rows` to their snapshot. Returns the registry at each index.
fn replay(rows: &Rows) -> BTreeMap<u64, Registry> {
    let mut registry: Registry = rows.meta.get("snapshot").map_or_default(|it| read(it).unwrap());
    let first = if rows.meta.contains_key("snapshot") { registry.applied() + 1 } else { 0 };
    let mut states = BTreeMap::from([(registry.applied(), registry.clone())]);
    for (&index, bytes) in rows.log.range(first..) {
        match read::<LogRow<Entry>>(bytes).unwrap().payload {
            Payload::Blank => registry.skip(index),
            Payload::Normal(entry) => drop(registry.apply(index, &entry)),
            Payload::Membership(membership) => {
                let set = |ids: BTreeSet<u64>| ids.into_iter().map(SeedId).collect();
                registry.set_voter_sets(index, membership.voter_sets.into_iter().map(set).collect());
            }
        }
        registry.verify();
        states.insert(index, registry.clone());
    }
    states
}

/// Formats a view as `members.txt` has it.
fn lines(view: &View) -> Vec<String> {
    let members = view.members().map(|member| {
        let tags: String = member.tags.iter().map(|(key, value)| format!(" {key}={value}")).collect();
        format!("{} incarnation={}{tags}", member.id.address, member.id.incarnation)
    });
    [format!("epoch {}, {} members", view.epoch, view.members().len())].into_iter().chain(members).collect()
}

/// Returns the view that b7a2f8a printed, without the overlay's degrees.
fn recorded_view(archive: &Archive) -> Vec<String> {
    let text = fs::read_to_string(archive.root.path().join("members.txt")).unwrap();
    let stored =
        |line: &str| line.split(' ').filter(|it| !it.starts_with("degree=")).collect::<Vec<_>>().join(" ");
    text.lines().map(stored).collect()
}

/// Asserts that two registries are equal, except for the tags of removed members, which old snapshots lack.
fn assert_same_state(one: &Registry, other: &Registry) {
    assert_eq!(one.view(), other.view());
    assert_eq!((one.cluster(), one.version()), (other.cluster(), Version(1)));
    assert_eq!((one.seeds(), one.removed_seeds()), (other.seeds(), other.removed_seeds()));
    assert_eq!((one.voter_sets(), one.voters_changed_at()), (other.voter_sets(), other.voters_changed_at()));
    assert!(one.ended().eq(other.ended()) && one.deaths().eq(other.deaths()));
    assert!(one.past().map(|past| (past.epoch, past.at)).eq(other.past().map(|past| (past.epoch, past.at))));
}

#[test]
fn every_seed_keeps_the_recorded_view_and_its_raft_state() {
    let archive = unpack("open");
    for seed in &archive.seeds {
        let old = rows_of(seed);
        let new = migrated(seed);
        let registry = replay(&new).pop_last().unwrap().1;
        assert_eq!(lines(&registry.view()), recorded_view(&archive));
        assert_eq!(registry.version(), Version(1));
        assert_eq!(registry.deaths().map(|it| it.record.dead.address.port()).collect::<Vec<_>>(), [6003]);
        assert!(old.log.keys().eq(new.log.keys()));
        let mut meta = old.meta;
        meta.insert("format".to_owned(), vec![5]);
        assert_eq!(new.meta, meta);
        assert_eq!(migrated(seed), new, "a second start changes nothing");
        assert!(files(seed).keys().eq([STORE_FILE]));
    }
}

#[test]
fn seeds_with_different_logs_and_snapshots_agree_at_every_index() {
    let archive = unpack("snapshot");
    let seeds: Vec<Rows> = archive.seeds.iter().map(|seed| migrated(seed)).collect();
    let [leader, follower, lagging] = &seeds[..] else { panic!("not three seeds") };
    let last = |rows: &Rows| *rows.log.keys().last().unwrap();
    assert!(!leader.meta.contains_key("snapshot") && last(leader) > last(follower));
    assert!(!follower.log.contains_key(&(last(lagging) + 1)), "the lagging seed needs a snapshot");
    let reference = replay(leader);
    assert_eq!(lines(&reference[&last(follower)].view()), recorded_view(&archive));
    for seed in [follower, lagging] {
        assert!(seed.meta.contains_key("snapshot"));
        assert!(seed.log.iter().all(|(index, bytes)| leader.log[index] == *bytes));
        replay(seed).iter().for_each(|(index, registry)| assert_same_state(registry, &reference[index]));
    }
    let registry = replay(follower).pop_last().unwrap().1;
    let ended: Vec<_> = registry.ended().map(|it| (it.id.address.port(), it.epoch.0, it.how)).collect();
    let [refused, silent] = [Certainty::Refused, Certainty::Silent].map(Ending::Died);
    let (left, replaced) = (Ending::Left, Ending::Replaced);
    assert_eq!(
        ended,
        [
            (16001, 10, refused),
            (16002, 11, left),
            (16100, 13, replaced),
            (16003, 14, silent),
            (16004, 30, refused),
            (16007, 31, left)
        ]
    );
    let json = registry.at("127.77.38.1:16100".parse().unwrap()).unwrap();
    assert_eq!((json.wire, json.life), (Wire::Json, RunId(2)));
    assert!(registry.is_ended(json.id.address, RunId(1)), "the replaced run cannot join again");
    assert_eq!((registry.seeds().len(), registry.removed_seeds().len()), (3, 2));
}

#[test]
fn archive_has_every_kind_of_entry() {
    let rows = rows_of(&unpack("snapshot").seeds[0]);
    let entries =
        rows.log.values().filter_map(|bytes| match read::<LogRow<old::Entry>>(bytes).unwrap().payload {
            Payload::Normal(entry) => Some(to_bytes(&entry.body)[0]),
            Payload::Blank | Payload::Membership(_) => None,
        });
    assert_eq!(entries.collect::<BTreeSet<u8>>(), (0..7).collect());
}

/// Decodes the row `bytes`, changes it and encodes it again.
fn edit<T: serde::Serialize + serde::de::DeserializeOwned>(bytes: &mut Vec<u8>, change: impl FnOnce(&mut T)) {
    let mut value = read(bytes).unwrap();
    change(&mut value);
    *bytes = to_bytes(&value);
}

fn edit_row(rows: &mut Rows, index: u64, change: impl FnOnce(&mut LogRow<old::Entry>)) {
    edit(rows.log.get_mut(&index).unwrap(), change);
}

fn edit_snapshot(rows: &mut Rows, change: impl FnOnce(&mut old::Registry)) {
    edit(rows.meta.get_mut("snapshot").unwrap(), change);
}

fn old_entry(rows: &Rows, index: u64) -> old::Entry {
    let Payload::Normal(entry) = read::<LogRow<_>>(&rows.log[&index]).unwrap().payload else {
        panic!("{index}")
    };
    entry
}

#[test]
fn join_that_b7a2f8a_rejected_stays_rejected() {
    let old = rows_of(&unpack("snapshot").seeds[0]);
    let before = &replay(&rows::translate(old.clone()).unwrap())[&3];
    let apply = |entry| before.clone().apply(4, &entries::entry(entry).unwrap()).applied;
    std::assert_matches!(apply(old_entry(&old, 4)), Applied::Joined(_));
    let mut entry = old_entry(&old, 4);
    let old::Body::Join { joiner, .. } = &mut entry.body else { panic!("not a join") };
    joiner.run_id ^= 1;
    assert!(matches!(apply(entry), Applied::Rejected(_)), "the votes are about another run");
}

#[test]
fn seed_entries_keep_their_values() {
    let translate = |body| entries::entry(old::Entry { rules: old::RULES, body }).unwrap().body;
    assert_eq!(
        translate(old::Body::SeedAdd { address: "s3:5003".to_owned(), replaces: Some(2) }),
        Body::SeedAdd { address: "s3:5003".to_owned(), key: None, replaces: Some(SeedId(2)) }
    );
    assert_eq!(
        translate(old::Body::Bootstrap { cluster: [7; 16], seeds: BTreeMap::new() }),
        Body::Bootstrap { cluster: ClusterId([7; 16]), seeds: BTreeMap::new() }
    );
}

#[test]
fn evidence_keeps_every_value() {
    use old::{Cause as C, Finding as F, HostEvidence as H};
    let rows = rows_of(&unpack("snapshot").seeds[0]);
    let reporter: SocketAddr = "[2001:db8::1]:7000".parse().unwrap();
    let cases = [
        (C::ConnectionLost, Cause::ConnectionLost, F::Alive, H::Answers),
        (C::PingsMissed, Cause::PingsMissed, F::Refused, H::Silent),
        (C::ConnectRefused, Cause::ConnectRefused, F::OtherRun(9), H::Unknown),
        (C::Asked, Cause::Asked, F::Silent, H::Unknown),
        (C::Absent, Cause::Absent, F::CannotProbe, H::Unknown),
    ];
    for (old_cause, cause, finding, host) in cases {
        let mut entry = old_entry(&rows, 10);
        let old::Body::Deaths(records) = &mut entry.body else { panic!("not a death") };
        let old = &mut records[0];
        (old.cause, old.reporter, old.votes[0].finding, old.votes[0].host) =
            (old_cause, Some(reporter), finding, host);
        old.jurors = vec![old::JurorVote { juror: old.dead, dead: true }];
        // These parts have the same layout in both formats.
        let expected = to_bytes(&(old.dead, old.ballot, &old.votes[0], &old.stages));
        let Body::Deaths(records) = entries::entry(entry).unwrap().body else { panic!("not a death") };
        let new = &records[0];
        let vote = &new.votes[0];
        let vote = (vote.seed, vote.ballot, &vote.subject, vote.finding, vote.host);
        assert_eq!(to_bytes(&(new.dead, new.ballot, vote, new.stages)), expected);
        assert_eq!((new.cause, new.reporter), (cause, Some(reporter.into())));
        assert_eq!((new.jurors[0].juror, new.jurors[0].dead), (new.dead, true));
    }
}

#[test]
fn death_without_evidence_in_snapshot_has_forgotten_certainty() {
    let mut rows = rows_of(&unpack("snapshot").seeds[1]);
    edit_snapshot(&mut rows, |registry| registry.deaths.clear());
    let registry: Registry = read(&rows::translate(rows).unwrap().meta["snapshot"]).unwrap();
    assert_eq!(registry.ended().next().unwrap().how, Ending::Died(Certainty::Forgotten));
}

#[test]
fn directory_of_seed_that_never_joined_a_cluster_migrates() {
    let mut rows = rows_of(&unpack("open").seeds[0]);
    rows.log.clear();
    rows.meta.retain(|key, _| key == "identity");
    assert_eq!(migrated(store_with(&rows).path()).meta["identity"], rows.meta["identity"]);
    assert!(migrated(store_with(&Rows::default()).path()).meta.contains_key("format"));
}

/// The files just after a step are what a killed process leaves. After a power failure, the new file may also be
/// incomplete until it is synced, and the rename may be undone, which leaves the files of the step before.
#[test]
fn crash_after_each_step_loses_nothing() {
    let archive = unpack("snapshot");
    let seed = &archive.seeds[1];
    let original = files(seed).remove(STORE_FILE).unwrap();
    let mut crashes = Vec::new();
    run_observed(seed, |step| {
        crashes.push((step, files(seed)));
        Ok(())
    })
    .unwrap();
    let expected = migrated(seed);
    assert!(crashes.iter().map(|it| it.0).eq([Step::Created, Step::Written, Step::Synced, Step::Renamed]));
    for (step, left) in crashes {
        assert_eq!(left[STORE_FILE] == original, step != Step::Renamed, "{step:?}");
        let mut variants = vec![left.clone()];
        if matches!(step, Step::Created | Step::Written) {
            let new = &left[NEW_FILE];
            for torn in [Vec::new(), new[..new.len() / 2].to_vec(), vec![0; new.len()]] {
                variants.push(left.clone().into_iter().chain([(NEW_FILE.to_owned(), torn)]).collect());
            }
        }
        for variant in variants {
            let directory = directory_with(&variant);
            assert!(migrated(directory.path()) == expected, "{step:?}");
            assert!(files(directory.path()).keys().eq([STORE_FILE]), "{step:?}");
        }
    }
}

#[test]
fn failed_write_leaves_old_store_untouched() {
    let archive = unpack("open");
    let seed = &archive.seeds[0];
    let before = files(seed);
    for failing in [Step::Created, Step::Written, Step::Synced] {
        let fail = |step| if step == failing { Err(io::Error::other("disk full")) } else { Ok(()) };
        let error = run_observed(seed, fail).unwrap_err();
        assert_eq!(error.to_string(), "cannot write log.redb.migrating: disk full; the store is unchanged");
        assert!(files(seed) == before, "{failing:?}");
    }
}

fn store_with(rows: &Rows) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    rows.write(&Database::create(directory.path().join(STORE_FILE)).unwrap()).unwrap();
    directory
}

/// Asserts that opening the store fails and changes no file. Returns the error.
fn refusal(directory: &Path) -> io::Error {
    let before = files(directory);
    let error = Store::open(directory).err().expect("the store opened");
    assert!(files(directory) == before, "the directory changed: {error}");
    error
}

#[test]
fn half_understood_store_is_refused_untouched() {
    type Damage = fn(&mut Rows);
    let cases: [(&str, Damage); 18] = [
        ("unknown row \"run\"", |rows| drop(rows.meta.insert("run".to_owned(), vec![1]))),
        ("no identity", |rows| drop(rows.meta.remove("identity"))),
        ("no identity", |rows| rows.meta.clear()),
        ("row \"vote\"", |rows| rows.meta.get_mut("vote").unwrap().push(0)),
        ("vote names no seed", |rows| drop(rows.meta.insert("vote".to_owned(), vec![2, 0, 1]))),
        ("only one of the two rows", |rows| drop(rows.meta.remove("snapshot_meta"))),
        ("no snapshot covers", |rows| rows.meta.retain(|key, _| !key.starts_with("snapshot"))),
        ("row \"snapshot\"", |rows| rows.meta.get_mut("snapshot").unwrap().truncate(40)),
        ("its metadata does not", |rows| edit_snapshot(rows, |registry| registry.applied += 1)),
        ("do not match their run IDs", |rows| edit_snapshot(rows, |registry| registry.ended_runs.clear())),
        ("the snapshot: the index", |rows| edit_snapshot(rows, |registry| registry.ended_index.clear())),
        ("entry 31 is stored where entry 30", |rows| drop(rows.log.remove(&30))),
        ("entry 30: it has index 7", |rows| edit_row(rows, 30, |row| row.id.index = 7)),
        ("entry 30: its term", |rows| edit_row(rows, 30, |row| row.id = LogId { term: 0, index: 30 })),
        // A `SeedAdd` whose address claims to be far longer than any memory.
        ("entry 30: ", |rows| drop(rows.log.insert(30, [&[2, 30, 1, 1, 2, 253][..], &[127; 8]].concat()))),
        ("entry 30: it has the unknown rules version 2", |rows| {
            let entry = old::Entry { rules: 2, body: old::Body::SeedRemove(0) };
            edit_row(rows, 30, |row| row.payload = Payload::Normal(entry));
        }),
        ("entry 30: it has directory ID 0", |rows| {
            let entry = old::Entry { rules: 1, body: old::Body::SeedDirectory { seed: 0, directory_id: 0 } };
            edit_row(rows, 30, |row| row.payload = Payload::Normal(entry));
        }),
        ("entry 30: it has an empty set of voters", |rows| {
            let membership = old::Membership { voter_sets: Vec::new(), nodes: BTreeSet::new() };
            edit_row(rows, 30, |row| row.payload = Payload::Membership(membership));
        }),
    ];
    let intact = rows_of(&unpack("snapshot").seeds[1]);
    for (cause, damage) in cases {
        let mut rows = intact.clone();
        damage(&mut rows);
        let error = refusal(store_with(&rows).path()).to_string();
        assert!(error.contains(cause) && error.contains("b7a2f8a"), "{cause}: {error}");
    }
    let directory = store_with(&intact);
    let database = Database::open(directory.path().join(STORE_FILE)).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(TableDefinition::<u64, u64>::new("other")).unwrap();
    write.commit().unwrap();
    drop(database);
    assert!(refusal(directory.path()).to_string().contains("unknown table \"other\""));
}

#[test]
fn damaged_file_is_refused_untouched() {
    let rows = rows_of(&unpack("snapshot").seeds[0]);
    let intact = files(store_with(&rows).path()).remove(STORE_FILE).unwrap();
    let mut flipped = intact.clone();
    flipped[intact.windows(6).position(|bytes| bytes == b"p16005").unwrap()] ^= 1;
    for bytes in [flipped, intact[..5_000].to_vec()] {
        let error = refusal(directory_with(&[(STORE_FILE.to_owned(), bytes)].into()).path());
        assert!(is_damaged(&error), "{error}");
    }
}

#[test]
fn store_in_use_is_not_migrated() {
    let archive = unpack("open");
    let seed = &archive.seeds[0];
    let path = seed.join(STORE_FILE);
    let running = Database::open(&path).unwrap();
    assert_eq!(refusal(seed).to_string(), "in use by another process");
    drop(running);
    let stale = File::options().read(true).write(true).open(&path).unwrap();
    run_observed(seed, |step| {
        if step != Step::Renamed {
            assert_eq!(refusal(seed).to_string(), "in use by another process");
        }
        Ok(())
    })
    .unwrap();
    assert!(
        Lock::take(&stale, &path).is_err(),
        "a process that opened the old file must not migrate it again"
    );
}

#[cfg(unix)]
#[test]
fn new_file_is_private() {
    use std::os::unix::fs::PermissionsExt;
    let archive = unpack("open");
    let path = archive.seeds[0].join(STORE_FILE);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    run(&archive.seeds[0]).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}
