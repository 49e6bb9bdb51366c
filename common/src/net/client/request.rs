//! A single request to a node, on its own connection.

use std::time::Duration;

use tokio::time::timeout;

use crate::base::clock::Clock;
use crate::identity::seed_list::{parse_port, split_host_port};
use crate::net::probe;
use crate::net::{Authenticator, Failure, Identity};
use crate::wire::message::CloseReason;
use crate::{Address, Instant, Message};

/// The timeout for each step of a request: the connection, the TLS handshake and the answer. If a near node hangs, the
/// request fails within a one-second health check.
pub const REQUEST_TIMEOUT: Duration = Duration::from_millis(900);

/// Sends `request` to `expected` at `node`, a `host:port`. Returns the first value that `wanted` extracts from a reply.
pub async fn request_node<T>(
    auth: &Authenticator,
    node: &str,
    expected: Identity<'_>,
    request: &Message,
    wanted: impl Fn(Message) -> Option<T>,
) -> Result<T, Failure> {
    let (_, port) = split_host_port(node).map_err(Failure::usage)?;
    parse_port(port).map_err(Failure::usage)?;
    let failure = |problem| Failure::running(format!("{node}: {problem}"));
    let clock = Clock::start();
    let mut stream = auth.dial_named(node, expected, REQUEST_TIMEOUT).await.map_err(failure)?;
    // A distant node gets more time, because it may have to ask another node.
    let time_limit = REQUEST_TIMEOUT + clock.now().since(Instant::START);
    let answer = async {
        let me = Address::from(stream.local_addr().map_err(|e| e.to_string())?);
        stream.send_message(request, expected.wire(), me).await.map_err(|e| e.to_string())?;
        let answer_or_close = |message| match message {
            Message::Close(CloseReason::Rejected(reason)) => Some(Err(reason)),
            Message::Close(reason) => Some(Err(format!("closed the connection: {reason}"))),
            message => wanted(message).map(Ok),
        };
        probe::read_answer(&mut stream, answer_or_close).await.map_err(|e| e.to_string())??
    };
    let answer = timeout(time_limit, answer).await.unwrap_or_else(|_| Err("no answer".to_owned()));
    answer.map_err(failure)
}
