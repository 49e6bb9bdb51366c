//! Reads one seed's members, services, leaders, shard groups, failures and status.

use std::sync::Arc;

use crate::net::Failure;
use crate::net::observer::Observer;
use crate::state::shard_group::GroupSummary;
use crate::wire::message::{Failures, Roster, SeedStatus, SessionMessage};
use crate::{Catalog, Leaders, PendingCatalog};

/// The state of one seed.
#[derive(Debug)]
pub struct Snapshot {
    /// The members.
    pub roster: Roster,
    /// The services at the roster's epoch.
    pub catalog: Catalog,
    /// The leaders of the elections.
    pub leaders: Arc<Leaders>,
    /// The failures that no death explains.
    pub failures: Failures,
    /// The seed's own status.
    pub status: SeedStatus,
}

/// Requests a snapshot and the shard groups.
pub async fn observe_with_groups(session: &mut Observer) -> Result<(Snapshot, Vec<GroupSummary>), Failure> {
    let snapshot = observe(session, false).await?;
    let groups = session.shard_groups().await?;
    // These failures match the groups.
    Ok((Snapshot { failures: session.failures().clone(), ..snapshot }, groups))
}

/// Requests a snapshot. The seed then pushes later changes on `session`, and `leaders` is the last that it has sent.
pub async fn observe(session: &mut Observer, linearizable: bool) -> Result<Snapshot, Failure> {
    // The services precede the view, but only if a member has ever advertised any.
    let mut services = PendingCatalog::default();
    let is_view = |message| match message {
        SessionMessage::Whole { roster, .. } => Some(roster.into_inner()),
        SessionMessage::Catalog(update) => {
            services.handle_catalog(update);
            None
        }
        SessionMessage::Instances(instances) => {
            services.handle_instances(instances);
            None
        }
        _ => None,
    };
    let roster = session.request(SessionMessage::Observe { linearizable }, is_view).await?;
    let mut catalog = Catalog::default();
    if let Some(services) = services.take() {
        catalog.apply(&services, &roster.view());
    }
    // The leaders follow the view, but only if an election was ever held. The status arrives after them.
    let mut leaders = Arc::default();
    let is_status = |message| match message {
        SessionMessage::Status(status) => Some(*status),
        SessionMessage::Leaders { leaders: sent, .. } => {
            leaders = sent;
            None
        }
        _ => None,
    };
    let status = session.request(SessionMessage::StatusRequest, is_status).await?;
    let failures = session.failures().clone();
    Ok(Snapshot { roster, catalog, leaders, failures, status })
}
