//! `/page/login`, which the web page requests before any data. It belongs to the page and not to the API.
//!
//! The answer states whether the node allows reads, and names the token in use. A request without a token is not a
//! failed login, so the node does not log it. The node logs every wrong token, so that operators notice attempts to guess one.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use coterie_common::{RejectReason, Rights, Token};
use serde::Serialize;
use tokio::sync::watch;

use crate::http::access::{denial_of, is_secret_of, refuse_members_read, sent_tokens};
use crate::http::problem::{CodedProblem, Problem};
use crate::http::state::HttpState;

/// The answer to a client that may read.
#[derive(Debug, Serialize)]
pub(super) struct LoginJson {
    /// The token in use, if the node accepts it.
    login: Option<Login>,
    /// Whether the request has a token that the node rejects, but does not need.
    is_rejected: bool,
}

/// An accepted token, in words for people.
#[derive(Debug, Serialize)]
struct Login {
    name: String,
    rights: String,
}

pub(super) async fn login(
    State(shared): State<HttpState>,
    request: Parts,
) -> Result<Json<LoginJson>, CodedProblem> {
    let refusal = refuse_members_read(&request, &shared);
    // If a proxy adds a bearer token, the page's own is the last.
    let Some(sent) = sent_tokens(&request).last() else {
        return refusal.map_or(Ok(Json(LoginJson { login: None, is_rejected: false })), Err);
    };
    let reason = match identify(sent, &shared).await? {
        Ok(login) => return Ok(Json(LoginJson { login: Some(login), is_rejected: false })),
        Err(reason) => reason,
    };
    let logged = reason.as_deref().unwrap_or("the token is wrong");
    shared.node.record_denial(denial_of(&request, logged)).await;
    match (refusal, reason) {
        (None, _) => Ok(Json(LoginJson { login: None, is_rejected: true })),
        (Some(_), Some(reason)) => Err(Problem(StatusCode::FORBIDDEN, reason).into()),
        (Some(refusal), None) => Err(refusal),
    }
}

/// Names the token `sent`. The inner error has the reason for rejecting a signed token. Fails if a seed cannot check that.
async fn identify(sent: &str, shared: &HttpState) -> Result<Result<Login, Option<String>>, Problem> {
    let is_in =
        |file: Option<&watch::Receiver<String>>| file.is_some_and(|it| is_secret_of(sent, &it.borrow()));
    // A secret that both files hold allows only reads.
    for (file, name, rights) in [
        (&shared.options.read_token, "--http-read-token", "read-only"),
        (&shared.options.token, "--http-token", "read and write"),
    ] {
        if is_in(file.as_ref()) {
            return Ok(Ok(Login { name: name.to_owned(), rights: rights.to_owned() }));
        }
    }
    let Some(token) = sent.parse::<Token>().ok().filter(|_| shared.options.auth.is_secure()) else {
        return Ok(Err(None));
    };
    let Some(check) = shared.node.check_token(token.clone()) else {
        return Ok(Err(Some("only a seed accepts a signed token".to_owned())));
    };
    match check.await {
        Ok(()) => Ok(Ok(describe(&token))),
        Err(rejection) if rejection.reason == RejectReason::NotAllowed => Ok(Err(Some(rejection.detail))),
        Err(rejection) => Err(Problem(StatusCode::SERVICE_UNAVAILABLE, rejection.detail)),
    }
}

/// Describes a signed token. Over HTTP it allows only reads, whatever else it allows.
fn describe(token: &Token) -> Login {
    let rights = match token.restriction.as_ref().map(|it| &it.rights) {
        Some(Rights::ReadOnly) => "read-only".to_owned(),
        None | Some(Rights::Scoped(_)) => "join token, read-only here".to_owned(),
        Some(Rights::Operator(rights)) => {
            let drain =
                rights.team.as_ref().map_or_else(|| "drain".to_owned(), |team| format!("drain team {team}"));
            let duties = [rights.may_back_up.then_some("back up"), rights.may_drain.then_some(&*drain)];
            let duties: Vec<_> = duties.into_iter().flatten().collect();
            format!("operator ({}), read-only here", duties.join(", "))
        }
    };
    Login { name: token.name().map_or_else(|| format!("token {}", token.id()), str::to_owned), rights }
}

#[cfg(test)]
mod tests {
    use coterie_common::{OperatorRights, Restriction, SecretKey, Timestamp};

    use super::*;

    #[test]
    fn signed_token_is_described_without_its_secret() {
        let key = SecretKey::from_bytes([1; 32]);
        let plain = Token::signed(&key, 7, Timestamp::from_micros(5), 1);
        assert_eq!(describe(&plain).name, format!("token {}", plain.id()));
        let rights = OperatorRights { may_back_up: true, may_drain: true, team: Some("web".to_owned()) };
        let restriction = Restriction { name: Some("ann".to_owned()), rights: Rights::Operator(rights) };
        let Login { name, rights } = describe(&plain.restricted(&key, restriction));
        assert_eq!([name, rights], ["ann", "operator (back up, drain team web), read-only here"]);
    }
}
