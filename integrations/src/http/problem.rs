//! Error responses in the RFC 9457 problem details format.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::openapi::{Content, RefOr, ResponseBuilder};
use utoipa::{IntoResponses, PartialSchema, ToSchema};

const MEDIA_TYPE: &str = "application/problem+json";

/// An error response: the HTTP status and a description.
#[derive(Debug)]
pub(crate) struct Problem(pub(crate) StatusCode, pub(crate) String);

/// An error in RFC 9457 problem details format.
#[derive(Debug, Serialize, ToSchema)]
struct ProblemJson {
    /// Always `about:blank`.
    r#type: &'static str,
    /// The reason phrase of the HTTP status.
    title: &'static str,
    /// The HTTP status code.
    status: u16,
    /// A description of the error for people. Its wording may change between releases.
    detail: String,
    /// The cause, for programs: `starting`, `token_needed`, `read_only_token`, `cross_origin` or `unknown_host`. Most errors
    /// have none, and later releases may add codes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    code: Option<Code>,
    /// The tokens that this node accepts for the request, if its access rules have refused it: `write`, `read` and `named`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>)]
    accepts: Option<Vec<TokenKind>>,
}

/// A cause of an error that the web page treats differently from the others.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    /// The node is starting.
    Starting,
    /// The request needs a token that it lacks.
    TokenNeeded,
    /// The request is a write, and its token allows only reads.
    ReadOnlyToken,
    /// The request is a write from a page of another site.
    CrossOrigin,
    /// The request has no token, and names this server by a DNS name.
    UnknownHost,
}

/// A kind of token for HTTP requests.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TokenKind {
    /// That of `--http-token`.
    Write,
    /// That of `--http-read-token`.
    Read,
    /// An operator's token or a named read-only token.
    Named,
}

/// An error response with the optional fields for programs.
#[derive(Debug)]
pub(crate) struct CodedProblem {
    pub(crate) problem: Problem,
    pub(crate) code: Option<Code>,
    pub(crate) accepts: Option<Vec<TokenKind>>,
}

impl From<Problem> for CodedProblem {
    fn from(problem: Problem) -> Self {
        CodedProblem { problem, code: None, accepts: None }
    }
}

impl Problem {
    pub(crate) fn bad_request(detail: impl Into<String>) -> Self {
        Problem(StatusCode::BAD_REQUEST, detail.into())
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Problem(StatusCode::NOT_FOUND, detail.into())
    }
}

impl From<PathRejection> for Problem {
    fn from(rejection: PathRejection) -> Self {
        Problem::bad_request(rejection.body_text())
    }
}

impl From<QueryRejection> for Problem {
    fn from(rejection: QueryRejection) -> Self {
        Problem::bad_request(rejection.body_text())
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        CodedProblem::from(self).into_response()
    }
}

impl IntoResponse for CodedProblem {
    fn into_response(self) -> Response {
        let CodedProblem { problem: Problem(status, detail), code, accepts } = self;
        let title = status.canonical_reason().unwrap_or_default();
        let body =
            ProblemJson { r#type: "about:blank", title, status: status.as_u16(), detail, code, accepts };
        (status, [(CONTENT_TYPE, MEDIA_TYPE)], Json(body)).into_response()
    }
}

impl IntoResponses for Problem {
    /// Documents this format as the default response, which covers every status that a route does not list.
    fn responses() -> BTreeMap<String, RefOr<utoipa::openapi::Response>> {
        let content = Content::new(Some(ProblemJson::schema()));
        let response = ResponseBuilder::new().description("The request failed").content(MEDIA_TYPE, content);
        [("default".to_owned(), response.build().into())].into()
    }
}
