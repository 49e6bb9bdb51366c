//! The sender of a request: a proxy, or a process at `--socket`, which may declare that its work ends with it.

use std::sync::{Arc, Once};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use coterie_common::net::platform::Process;

use crate::http::problem::Problem;

/// Headers by which proxies name their client or themselves, besides those that begin with `x-forwarded-`.
const FORWARDING_HEADERS: [&str; 4] = ["forwarded", "via", "x-real-ip", "x-envoy-external-address"];

/// Whether a proxy has named itself or its client.
pub(super) fn is_forwarded(headers: &HeaderMap) -> bool {
    let is_forwarding = |name: &str| name.starts_with("x-forwarded-") || FORWARDING_HEADERS.contains(&name);
    headers.keys().any(|name| is_forwarding(name.as_str()))
}

/// The sender of a request.
#[derive(Clone, Debug)]
pub(crate) enum Client {
    /// It has used TCP or a proxy.
    Indirect,
    /// It has connected to the socket, and the kernel has named its process.
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix has the socket"))]
    Known(Arc<Process>),
    /// It has connected to the socket, but the kernel cannot prove its exit, for this reason.
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix has the socket"))]
    Unknown(Arc<str>),
}

impl<S: Sync> FromRequestParts<S> for Client {
    type Rejection = !;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, !> {
        let client = request.extensions.get::<Client>().filter(|_| !is_forwarded(&request.headers));
        Ok(client.cloned().unwrap_or(Client::Indirect))
    }
}

impl Client {
    pub(crate) fn process(self) -> Option<Arc<Process>> {
        match self {
            Client::Known(process) => Some(process),
            Client::Indirect | Client::Unknown(_) => None,
        }
    }

    /// Checks the parameter `ends_with_pid`, and returns the process whose exit ends the work.
    ///
    /// The socket names whichever process has connected. The ID shows whether that is a relay, whose exit proves nothing.
    pub(crate) fn declare(self, pid: Option<u32>) -> Result<Option<Arc<Process>>, Problem> {
        static WARNED: Once = Once::new();
        let Some(pid) = pid else { return Ok(None) };
        let refuse = |cause: &str| {
            let detail =
                format!("ends_with_pid={pid} needs a direct connection to this peer's --socket, but {cause}");
            Err(Problem(StatusCode::FORBIDDEN, detail))
        };
        match self {
            Client::Indirect => refuse("this request has come over TCP or through a proxy"),
            Client::Known(process) => match process.own_id() {
                Some(other) if other != pid => refuse(&format!("process {other} has connected")),
                Some(_) | None => Ok(Some(process)),
            },
            Client::Unknown(cause) => {
                WARNED.call_once(|| {
                    tracing::warn!(
                        "cannot prove the exit of a client, so its successor will wait for its TTL: {cause}"
                    );
                });
                Ok(None)
            }
        }
    }
}
