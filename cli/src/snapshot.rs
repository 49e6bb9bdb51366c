//! Reads the state of the first seed that serves it.

use coterie_common::net::Failure;
pub(crate) use coterie_common::net::snapshot::{Snapshot, observe, observe_with_groups};

use crate::seed_client::AnySeed;

/// Fetches a snapshot from the first seed that serves one.
pub(crate) async fn fetch(seed: &AnySeed, linearizable: bool) -> Result<Snapshot, Failure> {
    seed.query(async |mut session| observe(&mut session, linearizable).await).await
}
