//! `--force-new-cluster`: recovers a cluster from this seed alone, after a majority of the seeds is permanently lost.
//!
//! Unlike etcd's option of the same name, it names the cluster to recover. If it is left in a unit file, it has no
//! further effect while the data directory keeps its history.

use std::time::Duration;

use coterie_common::EventLine;
use coterie_common::base::clock::{entropy, wall};
use coterie_common::net::{Authenticator, Failure, check};
use coterie_common::wire::message::ClusterId;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::config::Options;
use crate::raft::Store;

/// The time for which the other seeds are checked for a quorum. It covers an election, and the start of seeds that were
/// launched together.
pub const QUORUM_CHECK_TIME: Duration = Duration::from_secs(6);

/// The pause between two rounds of checks.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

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
    let is_named = |cluster: &ClusterId| cluster.to_string() == *name || cluster.to_hex() == *name;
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
    let others =
        history.seeds.values().map(|record| record.address.as_str()).filter(|address| *address != own);
    let others: Vec<&str> = others.collect();
    // A longer failure timeout lengthens elections.
    let check_time = options.patience.scale(QUORUM_CHECK_TIME).max(QUORUM_CHECK_TIME);
    // The leader of a member election may act on a lease of the lost seeds. It must end before a new one can lead.
    let store_failure = |error| Failure::running(format!("data directory {data}: {error}"));
    let check_time = check_time.max(store.longest_lease(options.lease).map_err(store_failure)?);
    if !others.is_empty() {
        let checked = others.join(", ");
        let time = check_time.as_secs();
        tracing::warn!(
            "--force-new-cluster {name}: checking for {time} s whether the other seeds have a quorum: \
             {checked}"
        );
    }
    if let Some(seed) = find_ready_seed(&options.auth, &others, check_time).await {
        let text = format!(
            "--force-new-cluster {name}: seed {seed} still has a quorum, so no recovery is needed; remove \
             the option"
        );
        return Err(Failure::running(text));
    }
    let random = entropy();
    let [directory_id, ..] = random.as_chunks::<8>().0 else { unreachable!("32 bytes hold four u64 values") };
    // The directory ID 0 is reserved for "no directory".
    let directory_id = u64::from_le_bytes(*directory_id) | 1;
    let now = wall();
    if store.last_index() > now.as_micros() {
        tracing::warn!(
            "--force-new-cluster {name}: the epochs are ahead of this host's clock ({now}), so the clock cannot show \
             which ones were issued since; if another seed has recovered this cluster before, reset the epoch in \
             every fenced resource"
        );
    }
    let cluster = store.force_new_cluster(&own, directory_id, now).map_err(store_failure)?;
    tracing::warn!(
        "recovered cluster {name} as cluster {cluster}, with its members and only this seed. Changes that \
         the other seeds committed without this seed are lost. To reuse those seeds, wait until this seed is \
         ready, then empty their data directories and run coterie seed-add"
    );
    if options.auth.is_secure() && !others.is_empty() {
        tracing::warn!(
            "the tokens that those seeds signed admit no new addresses and allow no reads until you add them with \
             the same keys; coterie tokens shows such tokens as no-signer"
        );
    }
    Ok(Some(name.clone()))
}

/// Returns one of `seeds` that reports a quorum within `time`, if any does.
pub async fn find_ready_seed<'a>(auth: &Authenticator, seeds: &[&'a str], time: Duration) -> Option<&'a str> {
    let first_ready = async {
        loop {
            let checked = join_all(seeds.iter().map(|seed| check::has_quorum(auth, seed))).await;
            if let Some(position) = checked.iter().position(|has_quorum| *has_quorum) {
                return seeds[position];
            }
            sleep(QUORUM_CHECK_INTERVAL).await;
        }
    };
    timeout(time, first_ready).await.ok()
}

/// Returns the `CLUSTER_CHANGED` event, if this process performed `--force-new-cluster`.
pub(super) fn cluster_changed_event(store: &Store, options: &Options) -> Option<EventLine> {
    options.force_new_cluster.as_ref()?;
    let history = store.history()?;
    let former = history.predecessors.last()?;
    Some(EventLine::new("CLUSTER_CHANGED").show("from", former).show("to", history.cluster))
}
