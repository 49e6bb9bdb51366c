//! Checks whether the sender of a hello can be in this seed's cluster.
//!
//! Both ends of a mesh connection check every hello. These checks use only the two hellos and the registry. The check
//! for a stale copy of a data directory needs remembered state, and is in `directories`.

use std::collections::BTreeMap;
use std::fmt;

use coterie_common::base::limits::FIRST_EPOCH_MAX;
use coterie_common::wire::codec::VERSION;
use coterie_common::wire::message::{CloseReason, History, SeedHello, SeedId};
use coterie_common::{Epoch, PublicKey, Version, VersionRange};

use super::registry::Registry;

/// Validates another seed's hello. Returns it with the ID that this seed knows the sender by, or the reason for
/// rejecting it.
pub fn validate_hello(
    own: &SeedHello,
    registry: &Registry,
    other: SeedHello,
) -> Result<SeedHello, CloseReason> {
    assert!(own.directory_id != 0, "{} has no directory ID", own.address);
    let other = resolve_seed_id(own.history.as_ref(), registry, other)?;
    check(own, &other).map_err(CloseReason::Rejected)?;
    Ok(other)
}

/// Checks that the seed at `address`, which supports `theirs`, can work with this seed and with the cluster's log.
pub fn check_versions(
    own: VersionRange,
    registry: &Registry,
    address: &str,
    theirs: VersionRange,
) -> Result<(), CloseReason> {
    own.negotiate(theirs).map_err(CloseReason::Rejected)?;
    // Seeds on older stores must accept each other, because their leader raises the version.
    let version = registry.version().max(Version::OLDEST);
    // A seed that has not bootstrapped has no version yet.
    if registry.cluster().is_none() || theirs.contains(version) {
        return Ok(());
    }
    Err(CloseReason::Rejected(format!(
        "the cluster is at version {version}, but seed {address} supports {theirs} (the rejecting seed supports \
         {own}); run a release that supports version {version} there"
    )))
}

/// Returns the close reason for a former seed: `Replaced` if another seed has its address, otherwise `Removed`.
pub fn removal_reason(registry: &Registry, seed: SeedId, address: &str) -> CloseReason {
    match registry.seed_at(address) {
        Some(_) => CloseReason::Replaced(seed),
        None => CloseReason::Removed(seed),
    }
}

/// Checks a hello against the recorded seeds. A sender with an empty log does not know its ID yet, so it gets the one
/// recorded for its address.
fn resolve_seed_id(
    history: Option<&History>,
    registry: &Registry,
    mut other: SeedHello,
) -> Result<SeedHello, CloseReason> {
    let Some(history) = history else { return Ok(other) };
    if other.cluster().is_some_and(|theirs| theirs != history.cluster) {
        // The ID belongs to another cluster. `check` rejects the hello and names both clusters.
        return Ok(other);
    }
    if other.history.is_none() {
        match history.seed_at(&other.address) {
            Some((id, _)) => other.id = id,
            // The seed was removed before it received any entries, and will never receive any.
            None if was_removed(registry, &other) => {
                return Err(removal_reason(registry, other.id, &other.address));
            }
            None => {
                let cluster = history.cluster;
                let address = &other.address;
                let reason =
                    format!("{address} is not a seed of cluster {cluster}; run coterie seed-add {address}");
                return Err(CloseReason::Rejected(reason));
            }
        }
    } else if registry.is_gone(other.id) {
        // Use the registry and not the history, because an uncommitted removal may be truncated.
        return Err(removal_reason(registry, other.id, &other.address));
    } else if let Some(record) = registry.seeds().get(&other.id)
        && record.address != other.address
    {
        // Use the registry here too, because an uncommitted entry may give this ID to another address.
        let text = format!("seed {} has the address {}, not {}", other.id, record.address, other.address);
        return Err(CloseReason::Rejected(text));
    }
    Ok(other)
}

/// Whether the sender's ID and directory belong to a seed whose removal is complete.
fn was_removed(registry: &Registry, other: &SeedHello) -> bool {
    let had = registry.removed_seeds().get(&other.id).copied().flatten();
    had == Some(other.directory_id) && registry.is_gone(other.id)
}

/// A seed list as a hello carries it: addresses and optional keys.
type SeedKeys = BTreeMap<String, Option<PublicKey>>;

/// The prefix of the entry by which a hello's seed list states `--first-epoch`. No address begins with it.
const FIRST_EPOCH_PREFIX: &str = "first-epoch=";

/// What a seed without a history states about the epoch above which its cluster starts.
///
/// Seeds that bootstrap together must agree on that epoch, or their logs would conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstEpoch {
    /// The operator has set this epoch, or the seed's log has begun at it.
    Fixed(Epoch),
    /// The seed's directory was created at this time, in microseconds. The seed accepts any epoch but 0.
    Clock(Epoch),
}

impl FirstEpoch {
    /// Returns the entry of a hello's seed list. Every release compares those lists, so even 0.5.0 rejects a mismatch.
    pub fn entry(self) -> Option<(String, Option<PublicKey>)> {
        (self != FirstEpoch::Fixed(Epoch(0))).then(|| (format!("{FIRST_EPOCH_PREFIX}{self}"), None))
    }

    /// Returns the statement in `hello`.
    fn of(hello: &SeedHello) -> Self {
        let text =
            hello.list.keys().find_map(|entry| entry.strip_prefix(FIRST_EPOCH_PREFIX)).unwrap_or_default();
        let epoch = |text: &str| Epoch(text.parse().unwrap_or(0).min(FIRST_EPOCH_MAX));
        text.strip_prefix("clock:")
            .map_or(FirstEpoch::Fixed(epoch(text)), |time| FirstEpoch::Clock(epoch(time)))
    }

    fn conflicts_with(self, other: Self) -> bool {
        match (self, other) {
            (FirstEpoch::Fixed(one), FirstEpoch::Fixed(other)) => one != other,
            (FirstEpoch::Fixed(epoch), _) | (_, FirstEpoch::Fixed(epoch)) => epoch == Epoch(0),
            (FirstEpoch::Clock(_), FirstEpoch::Clock(_)) => false,
        }
    }

    /// Returns the epoch on which this seed and the `others` agree: a fixed one, or else the latest time.
    ///
    /// # Errors
    /// If two of the others have fixed different epochs.
    pub fn agree<'a>(self, others: impl Iterator<Item = &'a SeedHello>) -> Result<Epoch, String> {
        let agreed = others.map(FirstEpoch::of).try_fold(self, |one, other| match (one, other) {
            _ if one.conflicts_with(other) => {
                Err(format!("--first-epoch differs: {one} and {other}; give every seed the same value"))
            }
            (FirstEpoch::Clock(one), FirstEpoch::Clock(other)) => Ok(FirstEpoch::Clock(one.max(other))),
            (FirstEpoch::Fixed(epoch), _) | (_, FirstEpoch::Fixed(epoch)) => Ok(FirstEpoch::Fixed(epoch)),
        });
        agreed.map(|(FirstEpoch::Fixed(epoch) | FirstEpoch::Clock(epoch))| epoch)
    }
}

impl fmt::Display for FirstEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FirstEpoch::Fixed(epoch) => epoch.fmt(f),
            FirstEpoch::Clock(time) => write!(f, "clock:{time}"),
        }
    }
}

/// Returns the seeds in a hello's list, without the first epoch.
fn listed_seeds(hello: &SeedHello) -> SeedKeys {
    let seeds = hello.list.iter().filter(|(entry, _)| !entry.starts_with(FIRST_EPOCH_PREFIX));
    seeds.map(|(entry, key)| (entry.clone(), *key)).collect()
}

/// Checks that two hellos agree on the protocol version and on the cluster or seed list, and have distinct seed IDs.
fn check(own: &SeedHello, other: &SeedHello) -> Result<(), String> {
    if other.version != VERSION {
        return Err(format!(
            "protocol version {} is not supported (expected {VERSION}); run compatible releases on all seeds",
            other.version
        ));
    }
    if other.directory_id == 0 {
        return Err("data directory ID 0 is invalid".to_owned());
    }
    // Compare the lists before the IDs. IDs derive from the lists, so a difference there is the more useful error.
    match (&own.history, &other.history) {
        (Some(a), Some(b)) if a.cluster != b.cluster => {
            let ours = a.cluster;
            let theirs = b.cluster;
            let empty = "empty its data directory and run coterie seed-add";
            return Err(if b.predecessors.contains(&ours) {
                format!(
                    "cluster {theirs} has replaced cluster {ours} and does not include {}; {empty} {0}",
                    own.address
                )
            } else if a.predecessors.contains(&theirs) {
                format!(
                    "cluster {ours} has replaced cluster {theirs} and does not include {}; {empty} {0}",
                    other.address
                )
            } else {
                format!(
                    "cluster {theirs} does not match cluster {ours}; check the seed lists and data \
                     directories"
                )
            });
        }
        (None, None) if FirstEpoch::of(own).conflicts_with(FirstEpoch::of(other)) => {
            let is_default = [own, other].iter().any(|it| matches!(FirstEpoch::of(it), FirstEpoch::Clock(_)));
            let hint =
                if is_default { "; it is 0 in release 0.5.0 and with --max-cluster-version 8" } else { "" };
            return Err(format!(
                "--first-epoch differs: {} at {}, {} at {}; give every seed the same value{hint}",
                FirstEpoch::of(own),
                own.address,
                FirstEpoch::of(other),
                other.address
            ));
        }
        (None, None) if listed_seeds(own) != listed_seeds(other) => {
            let only = |a: &SeedKeys, b: &SeedKeys| {
                a.keys().filter(|seed| !b.contains_key(*seed)).cloned().collect::<Vec<_>>().join(",")
            };
            let ours = only(&listed_seeds(own), &listed_seeds(other));
            let theirs = only(&listed_seeds(other), &listed_seeds(own));
            return Err(if ours.is_empty() && theirs.is_empty() {
                format!(
                    "the seed list of {} has different keys; give every seed the same list",
                    other.address
                )
            } else {
                format!(
                    "seed lists differ: only here [{ours}], only at {} [{theirs}]; give every seed the \
                     same list",
                    other.address
                )
            });
        }
        _ => {}
    }
    // A seed without a history uses its rank in its own list as its ID, which may collide with a recorded ID.
    if other.id == own.id && own.history.is_some() == other.history.is_some() {
        return Err(format!(
            "{} claims the same seed ID as {}; check the seed lists",
            other.address, own.address
        ));
    }
    // A history overrides the seed list.
    if own.list.contains_key(&other.address) || own.history.is_some() || other.history.is_some() {
        Ok(())
    } else {
        Err(format!("{} is not in the seed list", other.address))
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::wire::message::{ClusterId, DirectoryState, SeedRecord};

    use super::*;
    use crate::core::entry::{Body, Entry};

    fn name(id: u64) -> String {
        format!("s{id}:1")
    }

    fn cluster(number: u8) -> ClusterId {
        ClusterId([number; 16])
    }

    /// Builds the hello of seed `id`. If `of` names a cluster, its history records seeds 0 to 2.
    fn hello(id: u64, of: Option<u8>) -> SeedHello {
        let record =
            |id: u64| (SeedId(id), SeedRecord { address: name(id), directory_id: Some(10 + id), key: None });
        let history = of.map(|number| History {
            cluster: cluster(number),
            seeds: (0..3).map(record).collect(),
            removed: BTreeMap::new(),
            predecessors: Vec::new(),
        });
        SeedHello {
            version: VERSION,
            id: SeedId(id),
            directory_id: 10 + id,
            address: name(id),
            list: (0..3).map(|id| (name(id), None)).collect(),
            history,
            directory: DirectoryState::default(),
            key_changes: Vec::new(),
        }
    }

    /// Builds a registry in which the seed records of `own` are committed.
    fn registry_of(own: &SeedHello) -> Registry {
        let mut registry = Registry::default();
        if let Some(history) = &own.history {
            let seeds = history.seeds.clone();
            registry.apply(1, &Entry::new(Body::Bootstrap { cluster: history.cluster, seeds }));
        }
        registry
    }

    /// Returns the ID under which `own` accepts `other`, or the text of the rejection.
    fn outcome(own: &SeedHello, other: SeedHello) -> Result<u64, String> {
        let validated = validate_hello(own, &registry_of(own), other);
        validated.map(|hello| hello.id.0).map_err(|reason| reason.to_string())
    }

    fn rejected(text: &str) -> Result<u64, String> {
        Err(format!("refused: {text}"))
    }

    #[test]
    fn same_cluster_or_list_is_accepted() {
        assert_eq!(outcome(&hello(0, Some(1)), hello(1, Some(1))), Ok(1));
        assert_eq!(outcome(&hello(0, None), hello(1, None)), Ok(1));
        assert_eq!(outcome(&hello(0, None), hello(1, Some(1))), Ok(1), "an empty seed may query a cluster");
        let by_its_list = SeedHello { id: SeedId(7), ..hello(1, None) };
        assert_eq!(outcome(&hello(0, Some(1)), by_its_list), Ok(1), "the recorded ID overrides the rank");
    }

    #[test]
    fn cluster_mismatch_names_both_clusters() {
        let text = format!(
            "cluster {} does not match cluster {}; check the seed lists and data directories",
            cluster(2),
            cluster(1)
        );
        assert_eq!(outcome(&hello(0, Some(1)), hello(1, Some(2))), rejected(&text));
        // The records of this cluster say nothing about the IDs of another.
        let elsewhere = SeedHello { address: name(8), ..hello(1, Some(2)) };
        assert_eq!(outcome(&hello(0, Some(1)), elsewhere), rejected(&text));
        let mut successor = hello(1, Some(2));
        successor.history.iter_mut().for_each(|history| history.predecessors.push(cluster(1)));
        let old = cluster(1);
        let new = cluster(2);
        let empty = "empty its data directory and run coterie seed-add";
        let text =
            format!("cluster {new} has replaced cluster {old} and does not include s0:1; {empty} s0:1");
        assert_eq!(outcome(&hello(0, Some(1)), successor.clone()), rejected(&text));
        assert_eq!(outcome(&successor, hello(0, Some(1))), rejected(&text));
    }

    #[test]
    fn unknown_or_conflicting_seed_is_rejected() {
        let own = hello(0, Some(1));
        let text = format!("s9:1 is not a seed of cluster {}; run coterie seed-add s9:1", cluster(1));
        assert_eq!(outcome(&own, hello(9, None)), rejected(&text));
        let moved = SeedHello { address: name(8), ..hello(1, Some(1)) };
        assert_eq!(outcome(&own, moved), rejected("seed 1 has the address s1:1, not s8:1"));
        assert_eq!(outcome(&hello(0, None), hello(9, None)), rejected("s9:1 is not in the seed list"));
        let twin = SeedHello { id: SeedId(0), ..hello(9, Some(1)) };
        assert_eq!(outcome(&own, twin), rejected("seed 0 has the address s0:1, not s9:1"));
        let itself = SeedHello { id: SeedId(0), ..hello(1, None) };
        assert_eq!(
            outcome(&hello(0, None), itself),
            rejected("s1:1 claims the same seed ID as s0:1; check the seed lists")
        );
    }

    /// A seed that stalls from before the bootstrap until after its removal must not wait for ever to be added.
    #[test]
    fn removed_empty_seed_learns_of_removal() {
        let own = hello(0, Some(1));
        let mut registry = registry_of(&own);
        registry.apply(2, &Entry::new(Body::SeedRemove(SeedId(2))));
        let mut history = own.history.clone();
        if let Some(history) = &mut history {
            history.seeds.remove(&SeedId(2));
        }
        let own = SeedHello { history, ..own };
        let validate = |other: SeedHello| validate_hello(&own, &registry, other).map(|hello| hello.id);
        assert_eq!(validate(hello(2, None)), Err(CloseReason::Removed(SeedId(2))));
        let another = SeedHello { directory_id: 77, ..hello(2, None) };
        assert!(matches!(validate(another), Err(CloseReason::Rejected(_))), "another directory may be added");
    }

    /// A leader crashes before two additions are committed, and the next leader appends them in the other order. The
    /// old leader must not reject the new one, whose entries would correct its log.
    #[test]
    fn uncommitted_record_rejects_no_seed() {
        let mut own = hello(0, Some(1));
        let registry = registry_of(&own);
        if let Some(history) = &mut own.history {
            history
                .seeds
                .insert(SeedId(1_009), SeedRecord { address: name(8), directory_id: None, key: None });
        }
        let added = SeedHello { id: SeedId(1_009), address: name(9), ..hello(1, Some(1)) };
        assert_eq!(validate_hello(&own, &registry, added.clone()), Ok(added));
    }

    #[test]
    fn list_mismatch_names_the_difference() {
        let mut other = hello(1, None);
        other.list = [0, 1, 4].map(|id| (name(id), None)).into();
        let text = "seed lists differ: only here [s2:1], only at s1:1 [s4:1]; give every seed the same list";
        assert_eq!(outcome(&hello(0, None), other.clone()), rejected(text));
        let key = Some(coterie_common::SecretKey::from_bytes([1; 32]).public());
        other.list = (0..3).map(|id| (name(id), key)).collect();
        assert_eq!(
            outcome(&hello(0, None), other),
            rejected("the seed list of s1:1 has different keys; give every seed the same list")
        );
    }

    #[test]
    fn first_epoch_must_match_only_before_bootstrap() {
        let with = |mut hello: SeedHello, epoch| {
            hello.list.extend(FirstEpoch::Fixed(Epoch(epoch)).entry());
            hello
        };
        let own = with(hello(0, None), 7);
        assert_eq!(outcome(&own, with(hello(1, None), 7)), Ok(1));
        assert_eq!(outcome(&own, hello(1, Some(1))), Ok(1));
        for (other, value) in [(with(hello(1, None), 8), "8"), (hello(1, None), "0")] {
            let text =
                format!("--first-epoch differs: 7 at s0:1, {value} at s1:1; give every seed the same value");
            assert_eq!(outcome(&own, other), rejected(&text));
        }
    }

    #[test]
    fn seeds_agree_on_a_fixed_epoch_or_the_latest_time() {
        let (clock, fixed) = (|time| FirstEpoch::Clock(Epoch(time)), |epoch| FirstEpoch::Fixed(Epoch(epoch)));
        let with = |id, epoch: FirstEpoch| {
            let mut hello = hello(id, None);
            hello.list.extend(epoch.entry());
            hello
        };
        let agree = |others: [FirstEpoch; 2]| clock(50).agree(others.map(|it| with(1, it)).iter()).ok();
        assert_eq!(agree([clock(70), clock(60)]), Some(Epoch(70)));
        assert_eq!(agree([clock(70), fixed(9)]), Some(Epoch(9)));
        assert_eq!(agree([fixed(8), fixed(9)]), None);
        assert_eq!(outcome(&with(0, clock(50)), with(1, clock(60))), Ok(1));
        assert_eq!(outcome(&with(0, clock(50)), with(1, fixed(9))), Ok(1));
        let text = "--first-epoch differs: clock:50 at s0:1, 0 at s1:1; give every seed the same value; it is 0 in release \
                    0.5.0 and with --max-cluster-version 8";
        assert_eq!(outcome(&with(0, clock(50)), hello(1, None)), rejected(text));
    }

    #[test]
    fn bad_version_or_directory_is_rejected() {
        let newer = SeedHello { version: VERSION + 1, ..hello(1, None) };
        let text = format!(
            "protocol version {} is not supported (expected {VERSION}); run compatible releases on all seeds",
            VERSION + 1
        );
        assert_eq!(outcome(&hello(0, None), newer), rejected(&text));
        let none = SeedHello { directory_id: 0, ..hello(1, None) };
        assert_eq!(outcome(&hello(0, None), none), rejected("data directory ID 0 is invalid"));
    }
}
