//! The routes under `/v1/agent/` that act on this peer's services and checks.
//!
//! `fields` reads JSON as the various clients send it, and `definitions` turns that into the store's definitions.
//! `writes` and `reads` are the handlers.

pub(super) mod definitions;
pub(super) mod fields;
mod reads;
mod writes;

use axum::Router;
use axum::http::Uri;
use axum::routing::{get, put};

use super::error::ConsulError;
use super::state::ConsulState;

/// The IDs under which maintenance mode appears as a check. The second is followed by the instance's ID.
const NODE_MAINTENANCE: &str = "_node_maintenance";
const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

pub(super) fn routes() -> Router<ConsulState> {
    let mut router = Router::new()
        .route("/v1/agent/services", get(reads::services))
        .route("/v1/agent/checks", get(reads::checks))
        .route("/v1/agent/service/register", put(writes::register))
        .route("/v1/agent/check/register", put(writes::register_check))
        .route("/v1/agent/reload", put(writes::reload))
        .route("/v1/agent/maintenance", put(writes::node_maintenance));
    for (path, handler, incomplete) in [
        ("service", get(reads::service), get(missing_id)),
        ("health/service/id", get(reads::health_by_id), get(missing_id)),
        ("health/service/name", get(reads::health_by_name), get(missing_id)),
        ("service/deregister", put(writes::deregister), put(missing_id)),
        ("service/maintenance", put(writes::service_maintenance), put(missing_id)),
        ("check/deregister", put(writes::deregister_check), put(missing_id)),
        ("check/pass", put(writes::pass), put(missing_id)),
        ("check/warn", put(writes::warn), put(missing_id)),
        ("check/fail", put(writes::fail), put(missing_id)),
        ("check/update", put(writes::update), put(missing_id)),
    ] {
        router = router
            .route(&format!("/v1/agent/{path}/"), incomplete)
            .route(&format!("/v1/agent/{path}/{{*id}}"), handler);
    }
    router
}

async fn missing_id(uri: Uri) -> ConsulError {
    ConsulError::bad_request(format!("the path {} is incomplete; add an ID or a name", uri.path()))
}
