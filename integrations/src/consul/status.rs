//! The routes under `/v1/status/`, which describe the seeds.

use axum::extract::State;
use axum::response::Response;
use coterie_common::message::SeedStatus;

use super::error::ConsulError;
use super::parameters::Parameters;
use super::reads::READ_PARAMETERS;
use super::state::ConsulState;

async fn seed_status(state: &ConsulState, parameters: &mut Parameters) -> Result<SeedStatus, ConsulError> {
    parameters.accept(&READ_PARAMETERS);
    parameters.finish()?;
    state.quorum.seed_status(&state.http).await
}

/// Returns the address of the leader, or an empty text if no leader can commit.
pub(super) async fn leader(
    State(state): State<ConsulState>,
    mut parameters: Parameters,
) -> Result<Response, ConsulError> {
    let status = seed_status(&state, &mut parameters).await?;
    Ok(parameters.json(&status.leader.filter(|_| status.stale_for.is_none()).unwrap_or_default()))
}

/// Lists the addresses of the seeds that vote.
pub(super) async fn peers(
    State(state): State<ConsulState>,
    mut parameters: Parameters,
) -> Result<Response, ConsulError> {
    let status = seed_status(&state, &mut parameters).await?;
    let voters = status.seeds.into_iter().filter_map(|(seed, votes)| votes.then_some(seed));
    Ok(parameters.json(&Vec::from_iter(voters)))
}
