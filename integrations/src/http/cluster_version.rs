//! Checks that the cluster's version supports a route.

use std::time::Duration;

use coterie_common::{Version, View};
use tokio::time::timeout;

use crate::http::state::HttpState;

/// How long a request waits for a seed to report the cluster version.
const VERSION_TIME_MAX: Duration = Duration::from_secs(1);

/// Returns the version of the cluster of `view`, if a seed reports one below `needed`.
///
/// A cluster's version never falls, so the seeds are queried only until one confirms `needed`. If none answers, the
/// request should proceed: that the node knows no leader or service is true at any version.
pub(crate) async fn version_below(shared: &HttpState, view: &View, needed: Version) -> Option<Version> {
    let confirmed = *shared.cluster_version.borrow();
    if confirmed.is_some_and(|(cluster, version)| Some(cluster) == view.cluster() && version >= needed) {
        return None;
    }
    let (status, session) =
        timeout(VERSION_TIME_MAX, shared.seeds().any_status_with_session()).await.ok()?.ok()?;
    let version = session.cluster_version();
    shared.cluster_version.send_replace(Some((status.cluster?, version)));
    (version < needed).then_some(version)
}
