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
        let Problem(status, detail) = self;
        let title = status.canonical_reason().unwrap_or_default();
        let body = ProblemJson { r#type: "about:blank", title, status: status.as_u16(), detail };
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
