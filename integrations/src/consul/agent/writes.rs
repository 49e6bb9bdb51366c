//! The agent's routes that change registrations, checks and maintenance mode. Success has an empty body.

use axum::extract::State;
use axum::http::StatusCode;
use coterie_common::base::limits::DRAIN_REASON_BYTES_MAX;
use coterie_common::wire::message::{DrainCause, MemberChange};
use coterie_common::{Health, RejectReason};

use super::definitions::{parse_report, parse_service, parse_single_check};
use super::fields::Invalid;
use super::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use crate::consul::error::ConsulError;
use crate::consul::extractors::{Body, Name};
use crate::consul::parameters::Parameters;
use crate::consul::state::ConsulState;
use crate::http::access::Requester;
use crate::registrations::Registrations;
use crate::registrations::error::RegistrationError;
use crate::registrations::id::RegistrationId::Instance;
use crate::registrations::table::{OtherChecks, Report};

type Written = Result<(), ConsulError>;

impl From<Invalid> for ConsulError {
    fn from(invalid: Invalid) -> Self {
        let error = ConsulError::bad_request(invalid.text);
        if invalid.is_unsupported { error.logged() } else { error }
    }
}

fn not_a_peer() -> ConsulError {
    ConsulError::unsupported("a seed has no services or checks of its own; send this request to a peer")
}

/// Returns the store. Fails on a seed.
fn store(state: &ConsulState) -> Result<Registrations, ConsulError> {
    state.http.node.registrations().ok_or_else(not_a_peer)
}

/// Returns an error with status 500. Some clients take status 409 for success, and some register again only after 500.
fn failed(detail: impl Into<String>) -> ConsulError {
    ConsulError::new(StatusCode::INTERNAL_SERVER_ERROR, detail.into())
}

/// Converts the result of a change. An agent of Consul accepts a change without its servers, so a late commit succeeds.
/// So does a change that the file lacks, which a health warning reports.
fn answer(result: Result<(), RegistrationError>) -> Written {
    let Err(error) = result else { return Ok(()) };
    let detail = error.to_string();
    match error {
        RegistrationError::NotCommitted | RegistrationError::NotSaved(_) => Ok(()),
        RegistrationError::Invalid(_) => Err(ConsulError::bad_request(detail)),
        RegistrationError::NotAllowed(_) => Err(ConsulError::new(StatusCode::FORBIDDEN, detail)),
        RegistrationError::Stopping => Err(ConsulError::unavailable(detail)),
        RegistrationError::UnknownInstance(_)
        | RegistrationError::UnknownCheck(_)
        | RegistrationError::Refused(_) => Err(failed(detail)),
    }
}

/// Like `answer`, but removing an instance that does not exist succeeds.
fn answer_removal(result: Result<(), RegistrationError>) -> Written {
    if matches!(result, Err(RegistrationError::UnknownInstance(_))) { Ok(()) } else { answer(result) }
}

pub(super) async fn register(
    State(state): State<ConsulState>,
    mut parameters: Parameters,
    Body(body): Body,
) -> Written {
    let replaces_checks = parameters.flag("replace-existing-checks")?.unwrap_or(false);
    let store = store(&state)?;
    let (id, definition) = parse_service(&body)?;
    let others = if replaces_checks { OtherChecks::Remove } else { OtherChecks::Keep };
    answer(store.register(&Instance(id), definition, others).await)
}

pub(super) async fn deregister(State(state): State<ConsulState>, Name(id): Name, _: Parameters) -> Written {
    answer_removal(store(&state)?.deregister(&Instance(id)).await)
}

pub(super) async fn register_check(
    State(state): State<ConsulState>,
    _: Parameters,
    Body(body): Body,
) -> Written {
    let store = store(&state)?;
    let (instance, check) = parse_single_check(&body)?;
    answer(store.add_check(&instance, check).await)
}

/// Removing the check that stands for a maintenance mode ends that mode.
pub(super) async fn deregister_check(
    State(state): State<ConsulState>,
    Requester(claim): Requester,
    Name(check): Name,
    _: Parameters,
) -> Written {
    let store = store(&state)?;
    if let Some(instance) = store.owner_of(&check) {
        answer_removal(store.remove_check(&instance, &check).await)
    } else if let Some(instance) = check.strip_prefix(SERVICE_MAINTENANCE).filter(|id| !id.is_empty()) {
        answer_removal(store.set_drain(&instance.into(), None, &claim).await)
    } else if check == NODE_MAINTENANCE {
        drain_node(&state, None, claim).await
    } else if let Some(instance) = check.strip_prefix("service:").filter(|id| !id.is_empty()) {
        // This fails for the check of a service that the command line defines.
        answer_removal(store.remove_check(&instance.into(), &check).await)
    } else {
        Ok(())
    }
}

pub(super) async fn pass(
    State(state): State<ConsulState>,
    Name(check): Name,
    parameters: Parameters,
) -> Written {
    report_with_note(&state, &check, parameters, Health::Healthy).await
}

pub(super) async fn warn(
    State(state): State<ConsulState>,
    Name(check): Name,
    parameters: Parameters,
) -> Written {
    report_with_note(&state, &check, parameters, Health::Degraded).await
}

pub(super) async fn fail(
    State(state): State<ConsulState>,
    Name(check): Name,
    parameters: Parameters,
) -> Written {
    report_with_note(&state, &check, parameters, Health::Unhealthy).await
}

pub(super) async fn update(
    State(state): State<ConsulState>,
    Name(check): Name,
    _: Parameters,
    Body(body): Body,
) -> Written {
    let store = store(&state)?;
    let (health, output) = parse_report(&body)?;
    report(&store, &check, health, &output).await
}

async fn report_with_note(
    state: &ConsulState,
    check: &str,
    mut parameters: Parameters,
    health: Health,
) -> Written {
    let note = parameters.text("note")?.unwrap_or_default();
    report(&store(state)?, check, health, &note).await
}

async fn report(store: &Registrations, check: &str, health: Health, output: &str) -> Written {
    let unknown = || failed(format!("this peer has no TTL check {check:?}; register its service again"));
    let instance = store.owner_of(check).or_else(|| store.owner_of_alias(check)).ok_or_else(unknown)?;
    answer(store.report(&instance, Report { check: Some(check), health, output, is_saved: true }).await)
}

/// Applies the files of `--services-dir` now, and fails with their error.
pub(super) async fn reload(State(state): State<ConsulState>, _: Parameters) -> Written {
    let Some(store) = state.http.node.registrations() else { return Ok(()) };
    store.reload().await.map_err(failed)
}

/// Returns the reason if the request starts a maintenance mode, and `None` if it ends one.
fn take_maintenance(parameters: &mut Parameters) -> Result<Option<String>, ConsulError> {
    let reason = parameters.text("reason")?.unwrap_or_default();
    if reason.len() > DRAIN_REASON_BYTES_MAX {
        return Err(ConsulError::bad_request(format!(
            "the reason is longer than {DRAIN_REASON_BYTES_MAX} bytes"
        )));
    }
    // An empty value may come from an unset variable, so it starts no maintenance.
    let enable = parameters.text("enable")?.unwrap_or_default();
    match enable.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Ok(Some(reason)),
        "0" | "f" | "false" => Ok(None),
        _ => Err(ConsulError::bad_request("send enable=true or enable=false")),
    }
}

pub(super) async fn service_maintenance(
    State(state): State<ConsulState>,
    Requester(claim): Requester,
    Name(id): Name,
    mut parameters: Parameters,
) -> Written {
    let reason = take_maintenance(&mut parameters)?;
    match store(&state)?.set_drain(&Instance(id), reason, &claim).await {
        Err(error @ RegistrationError::UnknownInstance(_)) => Err(ConsulError::not_found(error.to_string())),
        result => answer(result),
    }
}

pub(super) async fn node_maintenance(
    State(state): State<ConsulState>,
    Requester(claim): Requester,
    mut parameters: Parameters,
) -> Written {
    let reason = take_maintenance(&mut parameters)?;
    drain_node(&state, reason, claim).await
}

async fn drain_node(state: &ConsulState, reason: Option<String>, claim: String) -> Written {
    let claim = DrainCause::claim(&claim, reason.as_deref().unwrap_or_default());
    let committed = state.http.node.change_member(MemberChange::Draining(reason.is_some()), claim);
    let (committed, store) = (committed.ok_or_else(not_a_peer)?, store(state)?);
    // The drain continues if the client disconnects, so it must be saved then too.
    let task = tokio::spawn(async move {
        match committed.await {
            Err(rejection) if rejection.reason != RejectReason::NoQuorum => Err(failed(rejection.message())),
            Ok(()) | Err(_) => answer(store.set_node_drain(reason, false).await),
        }
    });
    task.await.map_err(|error| ConsulError::unavailable(error.to_string()))?
}
