//! The routes under `/v1/status/`, which describe the seeds.

use axum::extract::State;
use axum::response::Response;

use super::error::ConsulError;
use super::parameters::Parameters;
use super::state::ConsulState;

/// Returns the address of the leader, or an empty text if no leader can commit.
pub(super) async fn leader(
    State(state): State<ConsulState>,
    parameters: Parameters,
) -> Result<Response, ConsulError> {
    let status = state.quorum.seed_status(&state.http).await?;
    Ok(parameters.json(&status.leader.filter(|_| status.stale_for.is_none()).unwrap_or_default()))
}

/// Lists the addresses of the seeds that vote.
pub(super) async fn peers(
    State(state): State<ConsulState>,
    parameters: Parameters,
) -> Result<Response, ConsulError> {
    let status = state.quorum.seed_status(&state.http).await?;
    let voters = status.seeds.into_iter().filter_map(|(seed, votes)| votes.then_some(seed));
    Ok(parameters.json(&Vec::from_iter(voters)))
}
