//! The routes under `/v1/agent/` that act on this peer's services and checks.

use axum::Router;

use super::state::ConsulState;

pub(super) fn routes() -> Router<ConsulState> {
    Router::new()
}
