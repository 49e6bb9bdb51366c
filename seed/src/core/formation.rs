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
use coterie_common::message::{ClusterId, History, Seat, SeedHello, SeedId};

use super::entry::{Body, Entry};
use super::registry::{Registry, Seats};

/// The next step for a seed without a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// A cluster records this seed's ID with this directory ID. Start Raft as a part of that cluster.
    GoOn(Founding),
    /// Every listed seed has answered and is empty. Bootstrap a cluster. All seeds derive the same cluster ID, so a
    /// first leader that crashes with the bootstrap entry only on its own disk can still rejoin.
    Form(Founding),
    /// A cluster has reserved this ID for this address. Adopt it, and wait until the leader records the directory ID.
    Take(SeedId),
    /// This cluster records another directory for this seed, so the seed has lost its data. Exit; the operator must
    /// replace the seed.
    Lost(ClusterId),
    /// Wait until enough of these seeds have answered. If the list is empty, wait until a leader records this seed's
    /// directory ID.
    Wait(Vec<SeedId>),
    /// This cluster has no seed at this address. Wait until the operator adds it.
    Stranger(ClusterId),
}

/// The contents of a cluster's bootstrap entry. The first leader proposes it, and the next one does if it is lost. A
/// seed that bootstrapped therefore keeps its record even if it is down by then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founding {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The known directory ID of each seed. A seed that was left out or is late has none yet.
    pub directories: BTreeMap<SeedId, u64>,
}

impl Founding {
    /// Extracts the cluster ID and the directory IDs from a history.
    pub fn of(history: &History) -> Self {
        let directory = |(id, seat): (&SeedId, &Seat)| Some((*id, seat.directory_id?));
        Founding {
            cluster: history.cluster,
            directories: history.seats.iter().filter_map(directory).collect(),
        }
    }
}

/// The operator's permission to bootstrap without some listed seeds.
///
/// It applies only to the named directories. Otherwise, if it were left in a unit file, it would create a second
/// cluster the next time the disks were lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waiver {
    /// The seeds not to wait for.
    pub without: BTreeSet<SeedId>,
    /// The directory IDs of all seeds that bootstrap.
    pub directories: BTreeSet<u64>,
}

/// Decides the next step for seed `me`, from the latest hellos of the `others` and the operator's `waiver`. `seeds` are
/// the IDs in the seed list.
///
/// The shell calls it after every hello and every failed dial, until Raft starts. The cases are checked in order of
/// certainty. A record of this exact directory is conclusive, so it comes first. The absence of a cluster is never
/// certain, so it comes last.
pub fn decide(
    (me, address, directory_id): (SeedId, &str, u64),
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
    let seats = || {
        let seat = |history| History::seat_at(history, address).map(|(id, seat)| (history, id, seat));
        histories().filter_map(seat).filter(|(history, id, _)| !is_removed(history.cluster, *id))
    };
    let is_own =
        |(_, id, seat): &(&History, SeedId, &Seat)| *id == me && seat.directory_id == Some(directory_id);
    if let Some((history, ..)) = seats().find(is_own) {
        return Decision::GoOn(Founding::of(history));
    }
    // A history with a free record at this address is newer than one with the previous seed's record.
    if let Some((history, id, _)) =
        seats().find(|(_, _, seat)| seat.directory_id.is_none_or(|known| known == directory_id))
    {
        // If two addresses claim the ID, wait. The committed entry will soon replace the uncommitted one.
        let must_wait = id == me || is_contested((history.cluster, id), address, others);
        return if must_wait { Decision::Wait(Vec::new()) } else { Decision::Take(id) };
    }
    // Judge each cluster that records another directory here by its own seeds' hellos. One conclusive cluster is
    // enough.
    let doubt_of = |cluster: ClusterId| {
        let mut told = seats().filter(|(history, ..)| history.cluster == cluster);
        told.find_map(|(history, holder, _)| unheard(history, holder, others))
    };
    let held_in: BTreeSet<ClusterId> = seats().map(|(history, ..)| history.cluster).collect();
    if let Some(sure) = held_in.iter().find(|cluster| doubt_of(**cluster).is_none()) {
        return Decision::Lost(*sure);
    }
    if let Some(unheard) = held_in.into_iter().find_map(doubt_of) {
        return Decision::Wait(unheard);
    }
    // A cluster exists without this address. Never bootstrap a second one beside it.
    if let Some(history) = histories().next() {
        return Decision::Stranger(history.cluster);
    }
    // After a cluster has grown, the majority that holds its log may include few seeds of this list. Any silent seed
    // could therefore know of an existing cluster.
    let is_heard = |seed: &SeedId| *seed == me || others.contains_key(seed);
    let missing: Vec<SeedId> = seeds.iter().copied().filter(|seed| !is_heard(seed)).collect();
    let heard =
        || seeds.iter().filter(|seed| **seed != me).filter_map(|seed| Some((*seed, others.get(seed)?)));
    let names = heard().map(|(_, hello)| (hello.address.as_str(), hello.directory_id));
    let founders: BTreeMap<&str, u64> = names.chain([(address, directory_id)]).collect();
    let is_waived = missing.iter().all(|seed| waiver.without.contains(seed))
        && founders.values().copied().collect::<BTreeSet<_>>() == waiver.directories;
    if missing.is_empty() || is_waived {
        let seats = heard().map(|(seed, hello)| (seed, hello.directory_id));
        let directories = seats.chain([(me, directory_id)]).collect();
        Decision::Form(Founding { cluster: ClusterId::of(&founders), directories })
    } else {
        Decision::Wait(missing)
    }
}

/// Whether some history gives this seed ID to another address. Two entries at the same index then conflict, and at most
/// one of them is committed.
fn is_contested((of, id): (ClusterId, SeedId), address: &str, others: &BTreeMap<SeedId, SeedHello>) -> bool {
    let histories = others.values().filter_map(|hello| hello.history.as_ref());
    let seats =
        histories.filter(|history| history.cluster == of).filter_map(|history| history.seats.get(&id));
    seats.into_iter().any(|seat| seat.address != address)
}

/// Returns the seeds that may still know of a replacement of `holder`, or `None` once that is ruled out. A committed
/// change is on a majority of the seeds with logs, so every majority includes a seed that knows of it.
fn unheard(history: &History, holder: SeedId, others: &BTreeMap<SeedId, SeedHello>) -> Option<Vec<SeedId>> {
    let born = history.seats.iter().filter(|(_, seat)| seat.directory_id.is_some()).map(|(id, _)| *id);
    let rest: Vec<SeedId> = born.filter(|id| *id != holder).collect();
    // A seed of another cluster counts as one that has not answered.
    let is_own = |hello: &&SeedHello| hello.cluster().is_none_or(|theirs| theirs == history.cluster);
    let own = |id: &SeedId| others.get(id).filter(is_own);
    let tells = |id: &SeedId| own(id).is_some_and(|hello| hello.history.is_some());
    let (heard, missing): (Vec<SeedId>, Vec<SeedId>) = rest.iter().copied().partition(tells);
    // The majority is of `rest` plus the holder, which cannot be asked. If only one other seed is left, a majority is
    // more than can answer, so all of `rest` is enough.
    let enough = majority(rest.len() + 1).min(rest.len());
    let are_all_there = rest.iter().all(|id| own(id).is_some());
    (heard.len() < enough && !are_all_there).then_some(missing)
}

/// Updates a history with one entry. The store calls it for each entry in log order, even before the entry is
/// committed. An empty seed must learn of a change that may be committed without this seed knowing it yet.
pub fn note_entry(history: &mut Option<History>, index: u64, entry: &Entry) {
    match (&entry.body, history) {
        (Body::Found { cluster, seeds }, history @ None) => {
            let cluster = *cluster;
            let seats = seeds.clone();
            let removed = BTreeMap::new();
            let predecessors = Vec::new();
            *history = Some(History { cluster, seats, removed, predecessors });
        }
        // This uses the registry's rules, so it rejects the same changes. Entries about members have no effect.
        (body, Some(History { seats, removed, .. })) => {
            let _ = Seats { taken: seats, left: removed }.apply(index, body);
        }
        (_, None) => {}
    }
}

/// Returns the history in a registry, or `None` before the bootstrap. A snapshot needs this, because its entries are
/// gone.
pub fn history_of(registry: &Registry) -> Option<History> {
    Some(History {
        cluster: registry.cluster()?,
        seats: registry.seeds().clone(),
        removed: registry.removed_seeds().clone(),
        predecessors: registry.predecessors().to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use coterie_common::message::DirectoryState;

    use super::*;

    fn name(id: u64) -> String {
        format!("s{id}:1")
    }

    /// Builds the hello of seed `id`. Its history, if any, has these records of ID, address number and directory ID.
    fn hello(id: u64, seats: Option<&[(u64, u64, Option<u64>)]>) -> (SeedId, SeedHello) {
        let seat = |(id, at, directory_id): &(u64, u64, Option<u64>)| {
            (SeedId(*id), Seat { address: name(*at), directory_id: *directory_id, key: None })
        };
        let history = seats.map(|seats| History {
            cluster: ClusterId([1; 16]),
            seats: seats.iter().map(seat).collect(),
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

    fn begun(founders: &[(u64, u64)]) -> Decision {
        let names: Vec<String> = founders.iter().map(|(id, _)| name(*id)).collect();
        let named = names.iter().zip(founders).map(|(name, (_, directory))| (name.as_str(), *directory));
        let directories = founders.iter().map(|(id, directory)| (SeedId(*id), *directory)).collect();
        Decision::Form(Founding { cluster: ClusterId::of(&named.collect()), directories })
    }

    fn goes_on(seats: &[(u64, u64, Option<u64>)]) -> Decision {
        let directory = |(id, _, directory): &(u64, u64, Option<u64>)| Some((SeedId(*id), (*directory)?));
        let directories = seats.iter().filter_map(directory).collect();
        Decision::GoOn(Founding { cluster: ClusterId([1; 16]), directories })
    }

    fn decision(others: impl IntoIterator<Item = (SeedId, SeedHello)>) -> Decision {
        decision_with(&Waiver::default(), others)
    }

    fn decision_with(waiver: &Waiver, others: impl IntoIterator<Item = (SeedId, SeedHello)>) -> Decision {
        let all = [SeedId(0), SeedId(1), SeedId(2)];
        decide((SeedId(0), &name(0), 70), &all, &others.into_iter().collect(), waiver)
    }

    #[test]
    fn a_cluster_begins_when_every_seed_of_the_list_has_answered_and_is_empty() {
        assert_eq!(decision([]), Decision::Wait(vec![SeedId(1), SeedId(2)]));
        assert_eq!(decision([hello(1, None)]), Decision::Wait(vec![SeedId(2)]));
        assert_eq!(decision([hello(1, None), hello(2, None)]), begun(&[(0, 70), (1, 1), (2, 2)]));
        let alone = decide((SeedId(0), &name(0), 70), &[SeedId(0)], &BTreeMap::new(), &Waiver::default());
        assert_eq!(alone, begun(&[(0, 70)]));
    }

    #[test]
    fn an_operator_may_have_one_begin_without_a_seed_by_these_directories_alone() {
        let waiver = |without: &[u64], directories: &[u64]| Waiver {
            without: without.iter().copied().map(SeedId).collect(),
            directories: directories.iter().copied().collect(),
        };
        let waits = Decision::Wait(vec![SeedId(2)]);
        assert_eq!(decision_with(&waiver(&[2], &[70, 1]), [hello(1, None)]), begun(&[(0, 70), (1, 1)]));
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
    fn all_that_begin_a_cluster_give_it_the_same_name() {
        let seen_by_the_second = {
            let mut first = hello(0, None);
            let third = hello(2, None);
            first.1.directory_id = 70;
            let all = [SeedId(0), SeedId(1), SeedId(2)];
            let others = [first, third].into_iter().collect();
            decide((SeedId(1), &name(1), 1), &all, &others, &Waiver::default())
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
    fn a_late_seed_waits_until_its_directory_is_in_the_log() {
        let late = [(0, 0, None), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&late)), hello(2, None)]), Decision::Wait(vec![]));
        let recorded = [(0, 0, Some(70)), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&late)), hello(2, Some(&recorded))]), goes_on(&recorded));
    }

    #[test]
    fn a_seed_that_lost_its_disk_is_not_the_seed_it_was() {
        let held = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, None), hello(2, Some(&held))]), Decision::Lost(ClusterId([1; 16])));
    }

    /// A seed is removed and added again, and a lagging seed answers first. The new seed must not conclude that it has
    /// lost its data.
    #[test]
    fn one_that_may_be_behind_is_not_enough_to_have_lost_a_disk() {
        let before = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&before))]), Decision::Wait(vec![SeedId(2)]));
        let mut after = hello(2, Some(&before[1..]));
        if let Some(history) = &mut after.1.history {
            history.removed.insert(SeedId(0), Some(69));
        }
        let decided = decision([hello(1, Some(&before)), after]);
        assert_eq!(decided, Decision::Stranger(ClusterId([1; 16])), "the seed waits to be added");
    }

    /// The cluster has grown beyond the seed list. A seed without a recorded directory has no log, so its answer is not
    /// needed.
    #[test]
    fn of_seeds_that_it_has_not_heard_of_it_waits_for_those_that_have_a_log() {
        let grown =
            [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2)), (1_009, 9, Some(9)), (1_011, 11, None)];
        let heard = [hello(1, Some(&grown)), hello(2, Some(&grown))];
        assert_eq!(decision(heard.clone()), Decision::Wait(vec![SeedId(1_009)]));
        let all = heard.into_iter().chain([hello(1_009, Some(&grown))]);
        assert_eq!(decision(all), Decision::Lost(ClusterId([1; 16])));
    }

    /// The seed list mixes two clusters, or a seed of another cluster answers at a listed address.
    #[test]
    fn what_another_cluster_tells_counts_for_that_cluster_alone() {
        let seats = [(0, 0, Some(70)), (1, 1, Some(1)), (2, 2, Some(2))];
        let of_another = |id, seats: &[(u64, u64, Option<u64>)], removed: &[u64]| {
            let mut said = hello(id, Some(seats));
            if let Some(history) = &mut said.1.history {
                history.cluster = ClusterId([2; 16]);
                history.removed = removed.iter().map(|id| (SeedId(*id), None)).collect();
            }
            said
        };
        let elsewhere = of_another(2, &[(2, 2, Some(9)), (5, 5, Some(5))], &[0]);
        let decided = decision([hello(1, Some(&seats)), elsewhere]);
        assert_eq!(decided, goes_on(&seats), "the removal of seed 0 concerns the other cluster");
        let held = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        let elsewhere = of_another(2, &[(0, 0, Some(90)), (1, 1, Some(91)), (2, 2, Some(92))], &[]);
        let decided = decision([hello(1, Some(&held)), elsewhere.clone()]);
        assert_eq!(decided, Decision::Wait(vec![SeedId(2)]), "seed 2 of this cluster has not answered");
        let grown = [&held[..], &[(3, 3, Some(3)), (4, 4, Some(4))]].concat();
        let own = [1, 3, 4].map(|id| hello(id, Some(&grown)));
        let decided = decision(own.into_iter().chain([elsewhere.clone()]));
        assert_eq!(decided, Decision::Lost(ClusterId([1; 16])), "one conclusive cluster is enough");
        let kept = [(1_007, 0, None), (1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&kept)), elsewhere]), Decision::Take(SeedId(1_007)));
        let neither = of_another(2, &[(2, 2, Some(92))], &[]);
        assert_eq!(
            decision([neither]),
            Decision::Stranger(ClusterId([2; 16])),
            "no third cluster is bootstrapped"
        );
    }

    #[test]
    fn a_seed_that_was_replaced_takes_the_seat_that_is_kept_for_its_address() {
        let before = [(0, 0, Some(69)), (1, 1, Some(1)), (2, 2, Some(2))];
        let after = [(1_007, 0, None), (1, 1, Some(1)), (2, 2, Some(2))];
        let decided = decision([hello(1, Some(&before)), hello(2, Some(&after))]);
        assert_eq!(decided, Decision::Take(SeedId(1_007)));
    }

    /// A leader crashes before two additions are committed, and the next leader appends them in the other order.
    #[test]
    fn a_seat_that_two_addresses_have_is_taken_by_neither() {
        let held = [(1, 1, Some(1)), (2, 2, Some(2))];
        let committed = [&held[..], &[(1_007, 0, None), (1_008, 9, None)]].concat();
        let taken_back = [&held[..], &[(1_007, 9, None), (1_008, 0, None)]].concat();
        assert_eq!(decision([hello(1, Some(&committed))]), Decision::Take(SeedId(1_007)));
        let told = [hello(1, Some(&taken_back)), hello(2, Some(&committed))];
        assert_eq!(decision(told), Decision::Wait(vec![]), "the seed waits until the histories agree");
    }

    #[test]
    fn a_seed_of_which_no_history_tells_is_a_stranger_until_it_is_added() {
        let without = [(1, 1, Some(1)), (2, 2, Some(2))];
        assert_eq!(decision([hello(1, Some(&without))]), Decision::Stranger(ClusterId([1; 16])));
    }
}
