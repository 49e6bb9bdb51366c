//! Checks that the cluster of a backup no longer runs, because a restore beside it would create a second cluster.

use std::time::Duration;

use coterie_common::SecretKey;
use coterie_common::base::clock::entropy;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::{ClusterId, SessionMessage};
use coterie_seed::core::Registry;
use coterie_seed::tokio_shell::{QUORUM_CHECK_TIME, find_ready_seed};
use futures_util::future::join_all;

/// How long a connected seed may take to name its cluster. A seed with an empty data directory never names one.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(2);

/// Fails if a seed that `backup` lists still belongs to the backup's cluster and has a quorum. It needs no credential.
pub(super) async fn check_stopped(backup: &Registry) -> Result<(), Failure> {
    let Some(cluster) = backup.cluster() else { return Ok(()) };
    let seeds = || backup.seeds().values();
    let auth = if backup.is_secure() {
        let keys = seeds().filter_map(|seed| Some((seed.address.clone(), seed.key?)));
        Authenticator::secure(&SecretKey::from_bytes(entropy()).into(), keys)?
    } else {
        Authenticator::default()
    };
    let clusters = join_all(seeds().map(|seed| cluster_of(&auth, &seed.address))).await;
    let running = seeds().zip(clusters).filter(|(_, named)| *named == Some(cluster));
    let running: Vec<&str> = running.map(|(seed, _)| seed.address.as_str()).collect();
    if !running.is_empty()
        && let Some(seed) = find_ready_seed(&auth, &running, QUORUM_CHECK_TIME).await
    {
        return Err(Failure::running(format!(
            "seed {seed} still runs the backup's cluster {} with a quorum, so a restore would create a second \
             cluster; stop every seed first",
            cluster.to_hex()
        )));
    }
    Ok(())
}

/// Returns the cluster that `seed` names, or `None` if it is unreachable or belongs to no cluster.
async fn cluster_of(auth: &Authenticator, seed: &str) -> Option<ClusterId> {
    let mut session = Observer::open(auth, seed).await.ok()?;
    session.send(SessionMessage::Cluster(None));
    let named = |message| match message {
        SessionMessage::Cluster(cluster) => cluster,
        _ => None,
    };
    session.wait_for(HANDSHAKE_TIME_MAX, named).await.ok()
}
