//! The bootstrap decision of a seed with an empty log.
//!
//! An empty directory may belong to a seed that lost its disk, and a voter that forgets what it acknowledged breaks
//! Raft. A seed without a bootstrap entry therefore first collects the other seeds' hellos. Each hello carries a
//! *history*: the cluster ID and the seed records in the sender's log. The decision depends on the directory ID that
//! the histories record for this seed's address.
//!
//! Directory IDs follow Kafka's KIP-853. The hellos determine whether the cluster is new, so there is no flag like
//! etcd's `initial-cluster-state` that an operator could set wrongly.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::majority;
use coterie_common::wire::message::{ClusterId, History, SeedHello, SeedId, SeedRecord};

use super::entry::{Body, Entry};
use super::registry::{Registry, SeedSet};

/// The next step for a seed whose log is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// A cluster records this seed's ID with this directory ID. Start Raft as a part of that cluster.
    Resume(Bootstrap),
    /// Every listed seed has answered and is empty. Bootstrap a cluster. All seeds derive the same cluster ID, so a
    /// first leader that crashes with the bootstrap entry only on its own disk can still rejoin.
    Bootstrap(Bootstrap),
    /// A cluster has reserved this ID for this address. Adopt it, and wait until the leader records the directory ID.
    AdoptId(SeedId),
    /// This cluster records another directory for this seed, so the seed has lost its data. Exit; the operator must
    /// replace the seed.
    DataLost(ClusterId),
    /// Wait until enough of these seeds have answered. If the list is empty, wait until a leader records this seed's
    /// directory ID.
    Wait(Vec<SeedId>),
    /// This cluster has no seed at this address. Wait until the operator adds it.
    NotASeed(ClusterId),
}

/// The contents of a cluster's bootstrap entry. The first leader proposes it, and the next one does if it is lost. A
/// seed that bootstrapped therefore keeps its record even if it is down by then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The known directory ID of each seed. A seed that was left out or is late has none yet.
    pub directories: BTreeMap<SeedId, u64>,
}

impl Bootstrap {
    /// Extracts the cluster ID and the directory IDs from a history.
    pub fn from_history(history: &History) -> Self {
        let directory = |(id, record): (&SeedId, &SeedRecord)| Some((*id, record.directory_id?));
        Bootstrap {
            cluster: history.cluster,
            directories: history.seeds.iter().filter_map(directory).collect(),
        }
    }
}

/// The operator's permission to bootstrap without some listed seeds.
///
/// The permission applies only to the named data directories. Otherwise a flag left in a systemd unit file would create
/// a second cluster the next time the disks were lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waiver {
    /// The seeds not to wait for.
    pub without: BTreeSet<SeedId>,
    /// The directory IDs of all seeds that bootstrap.
    pub directories: BTreeSet<u64>,
}

/// Decides whether a seed with an empty log bootstraps a cluster, enters an existing one, waits or exits.
///
/// `me`, `address` and `directory_id` identify that seed. `seeds` holds the IDs in its seed list, and `others` holds
/// the latest hello from each other seed. `waiver` names the seeds that the operator allows it to bootstrap without.
///
/// The shell calls this function after every hello and every failed dial, until Raft starts. The cases are checked in
/// order of certainty. A record of this exact directory is conclusive, so it comes first. The absence of a cluster is
/// never certain, so it comes last.
pub fn decide(
    me: SeedId,
    address: &str,
    directory_id: u64,
    seeds: &[SeedId],
    others: &BTreeMap<SeedId, SeedHello>,
    waiver: &Waiver,
) -> Decision {
    let histories = || others.values().filter_map(|hello| hello.history.as_ref());
    // If one history has a seed and another has removed it, the removal is newer. Only histories of the same cluster
    // count, because other clusters use the same IDs for other seeds.
    let is_removed = |of: ClusterId, id: SeedId| {
        histories().any(|history| history.cluster == of && history.removed.contains_key(&id))
    };
    let records = || {
        let record = |history| History::seed_at(history, address).map(|(id, record)| (history, id, record));
        histories().filter_map(record).filter(|(history, id, _)| !is_removed(history.cluster, *id))
    };
    let is_own = |(_, id, record): &(&History, SeedId, &SeedRecord)| {
        *id == me && record.directory_id == Some(directory_id)
    };
    if let Some((history, ..)) = records().find(is_own) {
        return Decision::Resume(Bootstrap::from_history(history));
    }
    // A history with a free record at this address is newer than one with the previous seed's record.
    if let Some((history, id, _)) =
        records().find(|(_, _, record)| record.directory_id.is_none_or(|known| known == directory_id))
    {
        // If two addresses claim the ID, wait. The committed entry will soon replace the uncommitted one.
        let must_wait = id == me || is_contested(history.cluster, id, address, others);
        return if must_wait { Decision::Wait(Vec::new()) } else { Decision::AdoptId(id) };
    }
    // Judge each cluster that records another directory here by its own seeds' hellos. One conclusive cluster is
    // enough.
    let pending_for = |cluster: ClusterId| {
        let mut reported = records().filter(|(history, ..)| history.cluster == cluster);
        reported.find_map(|(history, holder, _)| unanswered(history, holder, others))
    };
    let held_in: BTreeSet<ClusterId> = records().map(|(history, ..)| history.cluster).collect();
    if let Some(conclusive) = held_in.iter().find(|cluster| pending_for(**cluster).is_none()) {
        return Decision::DataLost(*conclusive);
    }
    if let Some(unanswered) = held_in.into_iter().find_map(pending_for) {
        return Decision::Wait(unanswered);
    }
    // A cluster exists without this address. Never bootstrap a second one beside it.
    if let Some(history) = histories().next() {
        return Decision::NotASeed(history.cluster);
    }
    // After a cluster has grown, the majority that holds its log may include few seeds of this list. Any silent seed
    // could therefore know of an existing cluster.
    let has_answered = |seed: &SeedId| *seed == me || others.contains_key(seed);
    let missing: Vec<SeedId> = seeds.iter().copied().filter(|seed| !has_answered(seed)).collect();
    let answered =
        || seeds.iter().filter(|seed| **seed != me).filter_map(|seed| Some((*seed, others.get(seed)?)));
    let names = answered().map(|(_, hello)| (hello.address.as_str(), hello.directory_id));
    let initial_seeds: BTreeMap<&str, u64> = names.chain([(address, directory_id)]).collect();
    let is_waived = missing.iter().all(|seed| waiver.without.contains(seed))
        && initial_seeds.values().copied().collect::<BTreeSet<_>>() == waiver.directories;
    if missing.is_empty() || is_waived {
        let records = answered().map(|(seed, hello)| (seed, hello.directory_id));
        let directories = records.chain([(me, directory_id)]).collect();
        Decision::Bootstrap(Bootstrap { cluster: ClusterId::of(&initial_seeds), directories })
    } else {
        Decision::Wait(missing)
    }
}

/// Whether some history gives this seed ID to another address. Two entries at the same index then conflict, and at most
/// one of them is committed.
fn is_contested(of: ClusterId, id: SeedId, address: &str, others: &BTreeMap<SeedId, SeedHello>) -> bool {
    let histories = others.values().filter_map(|hello| hello.history.as_ref());
    histories
        .filter(|history| history.cluster == of)
        .any(|history| history.seeds.get(&id).is_some_and(|record| record.address != address))
}

/// Returns the seeds that must still answer before this seed concludes that it has lost its data, or `None` if enough
/// have answered. `holder` is the seed that `history` records at this seed's address. If its replacement was committed,
/// every majority of the seeds with logs includes a seed that knows of the replacement.
fn unanswered(
    history: &History,
    holder: SeedId,
    others: &BTreeMap<SeedId, SeedHello>,
) -> Option<Vec<SeedId>> {
    let with_logs =
        history.seeds.iter().filter(|(_, record)| record.directory_id.is_some()).map(|(id, _)| *id);
    let rest: Vec<SeedId> = with_logs.filter(|id| *id != holder).collect();
    // A seed of another cluster counts as one that has not answered.
    let is_own = |hello: &&SeedHello| hello.cluster().is_none_or(|theirs| theirs == history.cluster);
    let own = |id: &SeedId| others.get(id).filter(is_own);
    let has_history = |id: &SeedId| own(id).is_some_and(|hello| hello.history.is_some());
    let (answered, missing): (Vec<SeedId>, Vec<SeedId>) = rest.iter().copied().partition(has_history);
    // The majority is of `rest` plus the holder, which cannot be asked. If only one other seed is left, a majority is
    // more than can answer, so all of `rest` is enough.
    let enough = majority(rest.len() + 1).min(rest.len());
    let all_answered = rest.iter().all(|id| own(id).is_some());
    (answered.len() < enough && !all_answered).then_some(missing)
}

/// Updates a history with one entry. The store calls it for each entry in log order, even before the entry is
/// committed. An empty seed must learn of a change that may be committed without this seed knowing it yet.
pub fn update_history_with(history: &mut Option<History>, index: u64, entry: &Entry) {
    match (&entry.body, history) {
        (Body::Bootstrap { cluster, seeds }, history @ None) => {
            *history = Some(History {
                cluster: *cluster,
                seeds: seeds.clone(),
                removed: BTreeMap::new(),
                predecessors: Vec::new(),
            });
        }
        // This uses the registry's rules, so it rejects the same changes. Entries about members have no effect.
        (body, Some(History { seeds: records, removed, .. })) => {
            let _ = SeedSet { current: records, removed }.apply(index, body);
        }
        (_, None) => {}
    }
}

/// Returns the history in a registry, or `None` before the bootstrap. A snapshot needs this, because its entries are
/// gone.
pub fn history_of(registry: &Registry) -> Option<History> {
    Some(History {
        cluster: registry.cluster()?,
        seeds: registry.seeds().clone(),
        removed: registry.removed_seeds().clone(),
        predecessors: registry.predecessors().to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use coterie_common::wire::message::DirectoryState;

    use super::*;

    fn name(id: u64) -> String {
        format!("s{id}:1")
    }

    /// Builds the hello of seed `id`. Its history, if any, has these records of ID, address number and directory ID.
    fn hello(id: u64, records: Option<&[(u64, u64, Option<u64>)]>) -> (SeedId, SeedHello) {
        let record = |(id, at, directory_id): &(u64, u64, Option<u64>)| {
            (SeedId(*id), SeedRecord { address: name(*at), directory_id: *directory_id, key: None })
        };
        let history = records.map(|records| History {
            cluster: ClusterId([1; 16]),
            seeds: records.iter().map(record).collect(),
            removed: BTreeMap::new(),
            predecessors: Vec::new(),
        });
        let hello = SeedHello {
            version: 1,
            id: SeedId(id),
            directory_id: id,
            address: name(id),
            list: BTreeMap::new(),
            history,
            directory: DirectoryState::default(),
            key_changes: Vec::new(),
        };
        (SeedId(id), hello)
    }

    fn bootstraps(initial_seeds: &[(u64, u64)]) -> Decision {
        let names: Vec<String> = initial_seeds.iter().map(|(id, _)| name(*id)).collect();
        let named = names.iter().zip(initial_seeds).map(|(name, (_, directory))| (name.as_str(), *directory));
        let directories = initial_seeds.iter().map(|(id, directory)| (SeedId(*id), *directory)).collect();
        Decision::Bootstrap(Bootstrap { cluster: ClusterId::of(&named.collect()), directories })
    }

    fn resumes(records: &[(u64, u64, Option<u64>)]) -> Decision {
        let directory = |(id, _, directory): &(u64, u64, Option<u64>)| Some((SeedId(*id), (*directory)?));
        let directories = records.iter().filter_map(directory).collect();
        Decision::Resume(Bootstrap { cluster: ClusterId([1; 16]), directories })
    }

    fn decision(others: impl IntoIterator<Item = (SeedId, SeedHello)>) -> Decision {
        decision_with(&Waiver::default(), others)
    }

    fn decision_with(waiver: &Waiver, others: impl IntoIterator<Item = (SeedId, SeedHello)>) -> Decision {
        let all = [SeedId(0), SeedId(1), SeedId(2)];
        decide(SeedId(0), &name(0), 70, &all, &others.into_iter().collect(), waiver)
    }

    #[test]
    fn bootstrap_needs_every_listed_seed() {
        assert_eq!(decision([]), Decision::Wait(vec![SeedId(1), SeedId(2)]));
        assert_eq!(decision([hello(1, None)]), Decision::Wait(vec![SeedId(2)]));
        assert_eq!(decision([hello(1, None), hello(2, None)]), bootstraps(&[(0, 70), (1, 1), (2, 2)]));
        let alone = decide(SeedId(0), &name(0), 70, &[SeedId(0)], &BTreeMap::new(), &Waiver::default());
        assert_eq!(alone, bootstraps(&[(0, 70)]));
    }

    #[test]
    fn waiver_applies_only_to_named_directories() {
        let waiver = |without: &[u64], directories: &[u64]| Waiver {
            without: without.iter().copied().map(SeedId).collect(),
            directories: directories.iter().copied().collect(),
        };
        let waits = Decision::Wait(vec![SeedId(2)]);
        assert_eq!(decision_with(&waiver(&[2], &[70, 1]), [hello(1, None)]), bootstraps(&[(0, 70), (1, 1)]));
        assert_eq!(
            decision_with(&waiver(&[2], &[70, 9]), [hello(1, None)]),
            waits,
            "the waiver names another directory"
        );
        assert_eq!(
            decision_with(&waiver(&[1], &[70, 1]), [hello(1, None)]),
            waits,
            "the waiver names another seed"
        );
        let held = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        let decided = decision_with(&waiver(&[2], &[70, 1]), [hello(1, Some(&held))]);
        assert_eq!(decided, Decision::Wait(vec![SeedId(2)]), "a history overrides the waiver");
    }

    /// Otherwise a first leader that crashed with the bootstrap entry only on its own disk would be rejected for ever.
    #[test]
    fn seeds_derive_the_same_cluster_id() {
        let seen_by_the_second = {
            let mut first = hello(0, None);
            let third = hello(2, None);
            first.1.directory_id = 70;
            let all = [SeedId(0), SeedId(1), SeedId(2)];
            let others = [first, third].into_iter().collect();
            decide(SeedId(1), &name(1), 1, &all, &others, &Waiver::default())
        };
        assert_eq!(decision([hello(1, None), hello(2, None)]), seen_by_the_second);
        let mut emptied = hello(2, None);
        emptied.1.directory_id = 9;
        assert_ne!(
            decision([hello(1, None), emptied]),
            seen_by_the_second,
            "the ID depends on the directories"
        );
    }

    #[test]
    fn late_seed_waits_until_recorded() {
        let late = [(0, 0, None), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&late)), hello(2, None)]), Decision::Wait(vec![]));
        let recorded = [(0, 0, Some(70)), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&late)), hello(2, Some(&recorded))]), resumes(&recorded));
    }

    #[test]
    fn emptied_directory_is_data_loss() {
        let held = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, None), hello(2, Some(&held))]), Decision::DataLost(ClusterId([1; 16])));
    }

    /// A seed is removed and added again, and a lagging seed answers first. The new seed must not conclude that it has
    /// lost its data.
    #[test]
    fn lagging_seed_cannot_prove_data_loss() {
        let before = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&before))]), Decision::Wait(vec![SeedId(2)]));
        let mut after = hello(2, Some(&before[1..]));
        if let Some(history) = &mut after.1.history {
            history.removed.insert(SeedId(0), Some(69));
        }
        let decided = decision([hello(1, Some(&before)), after]);
        assert_eq!(decided, Decision::NotASeed(ClusterId([1; 16])), "the seed waits to be added");
    }

    /// The cluster has grown beyond the seed list. A seed without a recorded directory has no log, so its answer is not
    /// needed.
    #[test]
    fn data_loss_check_includes_unlisted_seeds() {
        let grown =
            [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2)), (1_009, 9, Some(9)), (1_011, 11, None)];
        let answered = [hello(1, Some(&grown)), hello(2, Some(&grown))];
        assert_eq!(decision(answered.clone()), Decision::Wait(vec![SeedId(1_009)]));
        let all = answered.into_iter().chain([hello(1_009, Some(&grown))]);
        assert_eq!(decision(all), Decision::DataLost(ClusterId([1; 16])));
    }

    /// The seed list mixes two clusters, or a seed of another cluster answers at a listed address.
    #[test]
    fn each_cluster_is_judged_by_its_own_seeds() {
        let records = [(0, 0, Some(70)), (1, 1, Some(1)), (2, 2, Some(2))];
        let of_another = |id, records: &[(u64, u64, Option<u64>)], removed: &[u64]| {
            let mut other = hello(id, Some(records));
            if let Some(history) = &mut other.1.history {
                history.cluster = ClusterId([2; 16]);
                history.removed = removed.iter().map(|id| (SeedId(*id), None)).collect();
            }
            other
        };
        let elsewhere = of_another(2, &[(2, 2, Some(9)), (5, 5, Some(5))], &[0]);
        let decided = decision([hello(1, Some(&records)), elsewhere]);
        assert_eq!(decided, resumes(&records), "the removal of seed 0 concerns the other cluster");
        let held = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        let elsewhere = of_another(2, &[(0, 0, Some(90)), (1, 1, Some(91)), (2, 2, Some(92))], &[]);
        let decided = decision([hello(1, Some(&held)), elsewhere.clone()]);
        assert_eq!(decided, Decision::Wait(vec![SeedId(2)]), "seed 2 of this cluster has not answered");
        let grown = [&held[..], &[(3, 3, Some(3)), (4, 4, Some(4))]].concat();
        let own = [1, 3, 4].map(|id| hello(id, Some(&grown)));
        let decided = decision(own.into_iter().chain([elsewhere.clone()]));
        assert_eq!(decided, Decision::DataLost(ClusterId([1; 16])), "one conclusive cluster is enough");
        let kept = [(1_007, 0, None), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&kept)), elsewhere]), Decision::AdoptId(SeedId(1_007)));
        let neither = of_another(2, &[(2, 2, Some(92))], &[]);
        assert_eq!(
            decision([neither]),
            Decision::NotASeed(ClusterId([2; 16])),
            "no third cluster is bootstrapped"
        );
    }

    #[test]
    fn replacement_adopts_reserved_id() {
        let before = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        let after = [(1_007, 0, None), (1, 1, Some(1)), (2, 2, Some(2))];
        let decided = decision([hello(1, Some(&before)), hello(2, Some(&after))]);
        assert_eq!(decided, Decision::AdoptId(SeedId(1_007)));
    }

    /// A leader crashes before two additions are committed, and the next leader appends them in the other order.
    #[test]
    fn contested_id_is_not_adopted() {
        let held = [(1, 1, Some(1)), (2, 2, Some(2))];
        let committed = [&held[..], &[(1_007, 0, None), (1_008, 9, None)]].concat();
        let taken_back = [&held[..], &[(1_007, 9, None), (1_008, 0, None)]].concat();
        assert_eq!(decision([hello(1, Some(&committed))]), Decision::AdoptId(SeedId(1_007)));
        let reported = [hello(1, Some(&taken_back)), hello(2, Some(&committed))];
        assert_eq!(decision(reported), Decision::Wait(vec![]), "the seed waits until the histories agree");
    }

    #[test]
    fn unrecorded_seed_waits_to_be_added() {
        let without = [(1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&without))]), Decision::NotASeed(ClusterId([1; 16])));
    }
}
