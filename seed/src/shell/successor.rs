//! `--force-new-cluster`: recovers a cluster from this seed alone, after a majority of the seeds is permanently lost.
//!
//! Unlike etcd's option of the same name, it names the cluster to recover. If it is left in a unit file, it has no
//! further effect while the data directory keeps its history.

use std::time::Duration;

use coterie_common::clock::entropy;
use coterie_common::message::ClusterId;
use coterie_common::net::{Failure, Guard, Whom, check};
use coterie_common::{Line, Role};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::node::Options;
use crate::raft::Store;

/// The time for which the other seeds are checked for a quorum. It covers an election, and the start of seeds that were
/// launched together.
const ASKED_FOR: Duration = Duration::from_secs(6);

/// The pause between two rounds of checks.
const ASKED_EVERY: Duration = Duration::from_millis(500);

/// Performs `--force-new-cluster` if the option is set. The store must hold the named cluster, and no other seed may
/// have a quorum.
///
/// Returns the old cluster's name if this call performed the recovery.
pub(super) async fn force(store: &Store, options: &Options) -> Result<Option<String>, Failure> {
    let Some(name) = &options.force_new_cluster else { return Ok(None) };
    let data = options.data.display();
    let Some(history) = store.history() else {
        let text = format!(
            "--force-new-cluster {name}: data directory {data} has no cluster data to recover; check \
             --data-dir"
        );
        return Err(Failure::running(text));
    };
    let is_named = |cluster: &ClusterId| cluster.to_string() == *name;
    if history.predecessors.iter().any(is_named) {
        tracing::warn!(
            "--force-new-cluster {name}: already recovered as cluster {}; remove the option",
            history.cluster
        );
        return Ok(None);
    }
    if !is_named(&history.cluster) {
        let text = format!(
            "--force-new-cluster {name}: data directory {data} belongs to cluster {}",
            history.cluster
        );
        return Err(Failure::running(text));
    }
    let own = options.own.to_string();
    let others = history.seats.values().map(|seat| seat.address.as_str()).filter(|address| *address != own);
    let others: Vec<&str> = others.collect();
    // A longer failure timeout lengthens elections.
    let asked_for = options.patience.scale(ASKED_FOR).max(ASKED_FOR);
    if !others.is_empty() {
        let asked = others.join(", ");
        let time = asked_for.as_secs();
        tracing::warn!(
            "--force-new-cluster {name}: checking for {time} s whether the other seeds have a quorum: \
             {asked}"
        );
    }
    if let Some(seed) = who_decides(&options.guard, &others, asked_for).await {
        let text = format!(
            "--force-new-cluster {name}: seed {seed} still has a quorum, so no recovery is needed; remove \
             the option"
        );
        return Err(Failure::running(text));
    }
    let chance = entropy();
    let [directory_id, ..] = chance.as_chunks::<8>().0 else { unreachable!("32 bytes hold four u64 values") };
    // The directory ID 0 is reserved for "no directory".
    let directory_id = u64::from_le_bytes(*directory_id) | 1;
    let forced = store.go_on_alone(&own, directory_id);
    let cluster = forced.map_err(|error| Failure::running(format!("data directory {data}: {error}")))?;
    tracing::warn!(
        "recovered cluster {name} as cluster {cluster}, with its members and only this seed. Changes that \
         the other seeds committed without this seed are lost. To reuse those seeds, empty their data \
         directories and run coterie seed-add"
    );
    Ok(Some(name.clone()))
}

/// Returns one of `seeds` that reports itself ready within `time`, if any does.
async fn who_decides<'a>(guard: &Guard, seeds: &[&'a str], time: Duration) -> Option<&'a str> {
    let one_says_so = async {
        loop {
            let ask = |seed: &'a str| check::check(guard, Role::Seed, (seed, Whom::Seed(seed)));
            let asked = join_all(seeds.iter().map(|seed| ask(seed))).await;
            if let Some(place) = asked.iter().position(Result::is_ok) {
                return seeds[place];
            }
            sleep(ASKED_EVERY).await;
        }
    };
    timeout(time, one_says_so).await.ok()
}

/// Returns the `CLUSTER_CHANGED` event, if this run performed a recovery.
pub(super) fn line(store: &Store, options: &Options) -> Option<Line> {
    options.force_new_cluster.as_ref()?;
    let history = store.history()?;
    let former = history.predecessors.last()?;
    Some(Line::new("CLUSTER_CHANGED").show("from", former).show("to", history.cluster))
}
