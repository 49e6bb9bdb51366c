//! An old log means what it meant to the release that wrote it.
//!
//! The logs in `testing/released/64252871/stores/logs.tar.gz` reach each rule that depends on the cluster version. The first line
//! of a log is a snapshot. Each other line has the next entry, and the SHA-256 hash of the whole registry if an upgrade to
//! version 8 follows that entry. All three are in hexadecimal.

use std::process::Command;

use coterie_common::wire::codec::digest;
use coterie_test_support::manifest;

use super::*;

fn assert_replays(name: &str) {
    let archive = manifest::path("64252871/stores/logs.tar.gz");
    let tar = Command::new("tar").arg("-xzOf").arg(archive).arg(format!("{name}.log")).output().unwrap();
    assert!(tar.status.success(), "{tar:?}");
    let text = String::from_utf8(tar.stdout).unwrap();
    let (snapshot, entries) = text.trim_end().split_once('\n').unwrap();
    let mut registry: Registry = from_trusted_bytes(&bytes_of(snapshot)).unwrap();
    for (index, line) in (registry.applied() + 1..).zip(entries.lines()) {
        let (stored, hash) = line.split_once(' ').unwrap();
        let entry: Entry = from_trusted_bytes(&bytes_of(stored)).unwrap();
        // Seeds compare the hashes of their entries.
        assert!(hex(&to_bytes(&entry)) == stored, "{name}: entry {index} ({entry}) encodes to other bytes");
        let outcome = registry.apply(index, &entry);
        let mut raised = registry.clone();
        raised.apply(index + 1, &Entry::new(Body::Upgrade(Version::EIGHTH)).with_timestamp(entry.at));
        assert!(
            hex(&digest(&to_bytes(&raised))) == hash,
            "{name}: entry {index} ({entry}) gives another registry at version {}: {:?}",
            registry.version(),
            outcome.applied
        );
    }
}

#[test]
fn log_of_each_version_gives_the_released_registry() {
    (1..=8).for_each(|version| assert_replays(&format!("version-{version}")));
}

#[test]
fn log_through_all_versions_gives_the_released_registry() {
    assert_replays("all-versions");
}

#[test]
fn logs_at_the_limits_give_the_released_registry() {
    ["tags-4", "tags-5", "evicted-token-6", "evicted-token-7"].into_iter().for_each(assert_replays);
}
