//! Rejects plaintext connections to a secure cluster, with an error in the client's own encoding.
//!
//! The client may be an older program, a tool without the seed list, or a JSON client.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::time::timeout;

use super::tcp::TcpStream;
use crate::wire::frame::foreign_protocol;
use crate::wire::message::{CloseReason, Registration, SessionMessage};
use crate::{Address, Message, RejectReason, Rejection, Wire, wire::codec};

/// The first byte of a TLS handshake. No frame length begins with it.
const TLS_FIRST_BYTE: u8 = 0x16;

/// The size of a frame's length prefix. The next byte identifies the encoding.
const FRAME_HEAD: usize = 4;

/// The start of the JSON frame with which a native client states its versions.
const VERSIONS_START: &[u8] = br#"{"type":"COTERIE_VERSIONS""#;

/// How long a rejected client has to read the error.
const LINGER: Duration = Duration::from_millis(500);

const TLS_REQUIRED: &str =
    "this cluster is secure and requires TLS; use the seed list that has the seeds' keys";

/// Returns the connection if it begins with TLS. Otherwise sends the client an error, and fails with
/// [`io::ErrorKind::Unsupported`] and a description of what the client sent.
pub(super) async fn reject_plaintext(mut stream: TcpStream) -> io::Result<TcpStream> {
    let mut first = [0; FRAME_HEAD + VERSIONS_START.len()];
    let count = stream.peek(&mut first).await?;
    if count == 0 || first[0] == TLS_FIRST_BYTE {
        return Ok(stream);
    }
    let (message, wire) = match first[..count].get(FRAME_HEAD) {
        Some(b'{') if !first.ends_with(VERSIONS_START) => {
            let rejection = Rejection::new(RejectReason::BadRequest, TLS_REQUIRED);
            (Message::Session(SessionMessage::Registered(Registration::Rejected(rejection))), Wire::Json)
        }
        Some(_) | None => (Message::Close(CloseReason::Rejected(TLS_REQUIRED.to_owned())), Wire::Native),
    };
    let here = Address::from(stream.local_addr()?);
    let reply = async {
        stream.write_all(&codec::encode(&message, wire, here)).await?;
        stream.shutdown().await?;
        // Drain the input, because closing with unread data resets the connection and discards the error.
        copy(&mut stream, &mut sink()).await
    };
    let _ = timeout(LINGER, reply).await;
    let cause = foreign_protocol(&first[..count])
        .map_or_else(|| format!("connected without TLS, but {TLS_REQUIRED}"), |error| error.to_string());
    Err(io::Error::new(io::ErrorKind::Unsupported, cause))
}
