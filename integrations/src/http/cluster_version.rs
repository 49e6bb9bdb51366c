//! Checks that the cluster's version supports a route.

use std::time::Duration;

use coterie_common::net::observer::ANSWER_TIME_MAX;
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
    // The query outlasts this request. Otherwise every request would wait in vain for distant seeds.
    let shared = shared.clone();
    let query = tokio::spawn(async move {
        let (status, session) =
            timeout(ANSWER_TIME_MAX, shared.seeds().any_status_with_session()).await.ok()?.ok()?;
        shared.cluster_version.send_replace(Some((status.cluster?, session.cluster_version())));
        Some(session.cluster_version())
    });
    let version = timeout(VERSION_TIME_MAX, query).await.ok()?.ok()??;
    (version < needed).then_some(version)
}
