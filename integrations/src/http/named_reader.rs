//! Serves the reads of a named token for as long as the seed accepts that token.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use coterie_common::access::denials::Denial;
use coterie_common::{RejectReason, Token};
use tokio::time::sleep;

use crate::http::long_reads::serve_until;
use crate::http::problem::Problem;
use crate::node::NodeApi;

/// The interval between checks, and so the longest time by which a stream or a long poll outlasts its token.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The client of one request.
pub(super) struct NamedReader {
    pub(super) node: Arc<dyn NodeApi>,
    pub(super) token: Token,
    /// The record of a refusal. Its reason applies on a peer.
    pub(super) denial: Denial,
}

impl NamedReader {
    /// Awaits `response` if the token is valid. Ends a long poll or an event stream when the token becomes invalid.
    pub(super) async fn serve(self, response: impl Future<Output = Response>) -> Result<Response, Problem> {
        self.check().await?;
        let ended = async move {
            loop {
                sleep(CHECK_INTERVAL).await;
                if let Err(problem) = self.check().await {
                    return problem;
                }
            }
        };
        serve_until(ended, response).await
    }

    async fn check(&self) -> Result<(), Problem> {
        let reason = match self.node.check_token(self.token.clone()) {
            None => format!("only a seed accepts a signed token; {}", self.denial.reason),
            Some(check) => match check.await {
                Ok(()) => return Ok(()),
                Err(rejection) if rejection.reason == RejectReason::NotAllowed => rejection.detail,
                Err(rejection) => return Err(Problem(StatusCode::SERVICE_UNAVAILABLE, rejection.detail)),
            },
        };
        self.node.record_denial(Denial { reason: reason.clone(), ..self.denial.clone() }).await;
        Err(Problem(StatusCode::FORBIDDEN, reason))
    }
}
