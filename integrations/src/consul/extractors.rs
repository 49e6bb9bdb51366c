//! Extractors that reject a request in the API's own error format.

use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::request::Parts;

use super::error::ConsulError;

/// The one parameter of a route's path, decoded.
pub(super) struct Name(pub(super) String);

impl<S: Send + Sync> FromRequestParts<S> for Name {
    type Rejection = ConsulError;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self, ConsulError> {
        let path = Path::from_request_parts(request, state).await;
        path.map(|Path(name)| Name(name)).map_err(|error| ConsulError::bad_request(error.body_text()))
    }
}

/// The complete body of a request.
pub(super) struct Body(pub(super) bytes::Bytes);

impl<S: Send + Sync> FromRequest<S> for Body {
    type Rejection = ConsulError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ConsulError> {
        Ok(Body(crate::http::body::RequestBody::from_request(request, state).await?.0))
    }
}
