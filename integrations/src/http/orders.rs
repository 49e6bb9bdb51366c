//! The `/v1/orders` routes: forward commands to `coterie up`, which can kill and start nodes.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::http::body::RequestBody;
use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// The maximum size of a command line.
const COMMAND_BYTES_MAX: usize = 1_000;

/// The timeout for a command. A restart must first wait for the old process to exit.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the command interface of `coterie up`.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct OrdersJson {
    /// Whether `coterie up` runs this cluster and accepts commands.
    taken: bool,
    /// The name that `coterie up` gives to each node, by address.
    names: BTreeMap<String, String>,
}

/// Check whether `coterie up` accepts commands
#[utoipa::path(get, path = "/v1/orders", responses((status = 200, description = "Whether commands are accepted, and the names of the nodes", body = OrdersJson), Problem))]
pub(crate) async fn orders(State(shared): State<HttpState>) -> Json<OrdersJson> {
    let reply = match &shared.options.orders {
        Some(file) => forward_command(file, "").await.ok(),
        None => None,
    };
    let taken = reply.is_some();
    let names = reply.and_then(Result::ok).unwrap_or_default();
    let names = names.lines().filter_map(|line| line.split_once(' '));
    let names = names.map(|(name, address)| (address.to_owned(), name.to_owned())).collect();
    Json(OrdersJson { taken, names })
}

/// Send a command to `coterie up`
///
/// The body is one line as typed in `coterie up`, for example `kill p3`. If the command fails, the status is 409.
#[utoipa::path(
    post,
    path = "/v1/orders",
    request_body(content = String, content_type = "text/plain"),
    responses((status = 200, body = String, description = "The result of the command"), Problem)
)]
pub(crate) async fn order(
    State(shared): State<HttpState>,
    RequestBody(order): RequestBody,
) -> Result<String, Problem> {
    let order = str::from_utf8(&order)
        .map_err(|error| Problem::bad_request(format!("the command must be UTF-8 text: {error}")))?;
    let unavailable = || Problem::not_found("commands are available only on seeds that `coterie up` started");
    let file = shared.options.orders.as_deref().ok_or_else(unavailable)?;
    if order.trim().is_empty() || order.len() > COMMAND_BYTES_MAX || order.contains(char::is_control) {
        return Err(Problem::bad_request(format!(
            "the command must be one non-empty line of at most {COMMAND_BYTES_MAX} bytes"
        )));
    }
    let failed = |reason: io::Error| {
        Problem(StatusCode::SERVICE_UNAVAILABLE, format!("cannot reach `coterie up`: {reason}"))
    };
    forward_command(file, order)
        .await
        .map_err(failed)?
        .map_err(|reason| Problem(StatusCode::CONFLICT, reason))
}

/// Sends `order` to `coterie up`, whose address is in `file`. Returns the command's output or its error.
async fn forward_command(file: &Path, order: &str) -> io::Result<Result<String, String>> {
    let exchange = async {
        let mut stream = TcpStream::connect(std::fs::read_to_string(file)?).await?;
        stream.write_all(format!("{order}\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        io::Result::Ok(answer)
    };
    let answer = timeout(COMMAND_TIMEOUT, exchange).await??;
    match answer.split_once('\n') {
        Some(("done", text)) => Ok(Ok(text.to_owned())),
        Some(("refused", reason)) => Ok(Err(reason.to_owned())),
        Some(_) | None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
