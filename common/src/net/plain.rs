//! Whoever speaks to a closed cluster without TLS is told so, in its own way to speak: a program of before, a tool
//! without the seed list, a client in JSON.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::time::timeout;

use super::tcp::{self, TcpStream};
use crate::message::{CloseReason, Registration, SessionMessage};
use crate::{Address, Message, Refusal, Why, Wire, codec};

/// The first byte of whoever speaks TLS. No length of a frame begins so.
const TLS_BEGINS: u8 = 0x16;

/// So many bytes tell how long a frame is; the next, which wire it speaks.
const FRAME_HEAD: usize = 4;

/// How long somebody who is turned away may take to read why.
const READS_WITHIN: Duration = Duration::from_millis(500);

const CLOSED: &str = "this cluster is secure and requires TLS; use the seed list that has the seeds' keys";

/// Returns the connection if TLS begins on it. Whoever says anything else is answered, and that was all.
pub(super) async fn turn_away_plain(mut stream: TcpStream) -> io::Result<TcpStream> {
    let mut first = [0; FRAME_HEAD + 1];
    let count = tcp::peek(&mut stream, &mut first).await?;
    if count == 0 || first[0] == TLS_BEGINS {
        return Ok(stream);
    }
    let (message, wire) = match first[..count].get(FRAME_HEAD) {
        Some(b'{') => {
            let refusal = Refusal::new(Why::BadRequest, CLOSED);
            (Message::Session(SessionMessage::Registered(Registration::Refused(refusal))), Wire::Json)
        }
        Some(_) | None => (Message::Close(CloseReason::Refused(CLOSED.to_owned())), Wire::Native),
    };
    let here = Address::from(stream.local_addr()?);
    stream.write_all(&codec::encode(&message, wire, here)).await?;
    stream.shutdown().await?;
    // What it has said more is read: the answer would be thrown away with it.
    let _ = timeout(READS_WITHIN, copy(&mut stream, &mut sink())).await;
    Err(io::Error::other(CLOSED))
}
