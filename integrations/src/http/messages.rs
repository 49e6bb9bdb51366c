//! The `/v1/messages` route: broadcasts and loss notices as server-sent events.
//!
//! A message of 1 MiB can take 6 MiB as JSON, and axum's `Sse` would build that for each client. This module encodes a
//! message piece by piece instead, as fast as the client reads it.

use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use coterie_common::base::log_event::escape_controls;
use futures_util::StreamExt;
use futures_util::stream::{iter, unfold};
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::timeout;

use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::known::KnownMembers;
use crate::message_history::{Entry, MessageHistory};

/// The time after which an idle stream sends a comment, as `/v1/events` does.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The bytes of a payload that are encoded at once. It is a multiple of 3, so that base64 pads only the last piece.
const PIECE_BYTES_MAX: usize = 3 << 10;

/// The number of pieces in one write. A burst of short messages then needs few switches between threads.
const PIECES_PER_WRITE_MAX: usize = 32;

/// The highest `count` of a notice. JavaScript represents every integer up to this one.
const COUNT_MAX: u64 = (1 << 53) - 1;

/// Stream broadcast messages
///
/// Sends a `start` event, then a `message` event for each broadcast. A message has `origin`, `incarnation`, `sequence`,
/// and `content` if it is UTF-8 or else `content_base64`. A `missed` event, with an estimated `count`, reports that
/// messages may have been lost. It replaces `start` if the peer does not know `Last-Event-ID`. A seed returns 404.
#[utoipa::path(
    get,
    path = "/v1/messages",
    params(("Last-Event-ID" = Option<String>, Header, description = "The ID of the last event received. The stream resumes after it")),
    responses((status = 200, description = "A stream of server-sent events", body = String, content_type = "text/event-stream"), Problem)
)]
pub(crate) async fn messages(
    State(shared): State<HttpState>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Problem> {
    let permit = shared.acquire_reader_permit()?;
    let not_a_peer = || Problem::not_found("a seed receives no broadcasts; send this request to a peer");
    let history = shared.node.messages().ok_or_else(not_a_peer)?;
    let (first, position) = first_event(&history.borrow(), &headers);
    let reader =
        Reader { known: shared.known.subscribe(), history, first: Some(first), position, _permit: permit };
    let events = unfold(reader, |mut reader| async move {
        let event = timeout(KEEP_ALIVE_INTERVAL, reader.next()).await;
        Some((event.unwrap_or_else(|_| Some(EventText::whole(":\n\n".to_owned())))?, reader))
    });
    let writes = events.flat_map(iter).ready_chunks(PIECES_PER_WRITE_MAX);
    let body = Body::from_stream(writes.map(|pieces| Ok::<_, !>(pieces.concat())));
    Ok(([(CONTENT_TYPE, "text/event-stream")], body))
}

/// Returns the event that opens a stream, and the position after it. Its ID lets a client resume before any message.
fn first_event(history: &MessageHistory, headers: &HeaderMap) -> (EventText, u64) {
    let end = history.end();
    let position = match headers.get("last-event-id").filter(|id| !id.is_empty()) {
        Some(id) => id.to_str().ok().and_then(|id| history.position_of(id)),
        None => Some(end),
    };
    match position {
        Some(position) => (EventText::short("start", "{}", &history.event_id(position)), position),
        // The client may have received the entries of this history from another peer, so they are not replayed.
        None => (EventText::of(Entry::Missed(1), &history.event_id(end)), end),
    }
}

/// The state of one client's stream.
struct Reader {
    known: watch::Receiver<KnownMembers>,
    history: watch::Receiver<MessageHistory>,
    /// The event that opens the stream, until it is sent.
    first: Option<EventText>,
    position: u64,
    _permit: OwnedSemaphorePermit,
}

impl Reader {
    /// Waits for the next event. Returns `None` if the peer has stopped. Dropping the future loses no event.
    async fn next(&mut self) -> Option<EventText> {
        if self.first.is_some() {
            // A client relies on every broadcast after the first event, but no notice covers those before the join.
            self.known.wait_for(|known| known.has_own_view() || known.withheld().is_some()).await.ok()?;
            return self.first.take();
        }
        let history = self.history.wait_for(|history| history.end() > self.position).await.ok()?;
        let (entry, position) = history.read(self.position)?;
        let id = history.event_id(position);
        // The peer's thread needs this lock, so release it before the payload is scanned.
        drop(history);
        self.position = position;
        Some(EventText::of(entry, &id))
    }
}

/// An iterator over the pieces of one event's text.
///
/// The ID is an event's last line, so a client whose connection breaks cannot resume after a partial message.
struct EventText {
    /// The text that begins the next piece, or `None` after the last piece.
    head: Option<String>,
    /// The part of the payload that is not encoded yet.
    content: Bytes,
    is_text: bool,
    /// The text after the payload.
    tail: String,
}

impl EventText {
    fn whole(text: String) -> Self {
        EventText { head: Some(text), content: Bytes::new(), is_text: false, tail: String::new() }
    }

    fn short(name: &str, data: &str, id: &str) -> Self {
        EventText::whole(format!("event: {name}\ndata: {data}\nid: {id}\n\n"))
    }

    fn of(entry: Entry, id: &str) -> Self {
        match entry {
            Entry::Missed(count) => {
                EventText::short("missed", &format!(r#"{{"count":{}}}"#, count.min(COUNT_MAX)), id)
            }
            Entry::Message { origin, sequence, content } => {
                let is_text = str::from_utf8(&content).is_ok();
                let key = if is_text { "content" } else { "content_base64" };
                let (address, incarnation) = (origin.address, origin.incarnation.0);
                let source =
                    format!(r#""origin":"{address}","incarnation":{incarnation},"sequence":{sequence}"#);
                let head = format!("event: message\ndata: {{{source},\"{key}\":\"");
                EventText { head: Some(head), content, is_text, tail: format!("\"}}\nid: {id}\n\n") }
            }
        }
    }
}

impl Iterator for EventText {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        let mut piece = self.head.take()?;
        let part = &self.content[..self.content.len().min(PIECE_BYTES_MAX)];
        let encoded_bytes = if self.is_text {
            // If the part ends inside a character, that character goes into the next piece.
            let text = part.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            let quoted = Value::from(text).to_string();
            piece.push_str(&escape_controls(&quoted[1..quoted.len() - 1]));
            text.len()
        } else {
            BASE64_STANDARD.encode_string(part, &mut piece);
            part.len()
        };
        self.content = self.content.slice(encoded_bytes..);
        if self.content.is_empty() {
            piece.push_str(&self.tail);
        } else {
            self.head = Some(String::new());
        }
        Some(piece)
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Incarnation, MemberId};

    use super::*;

    #[test]
    fn text_survives_every_piece_boundary() {
        let origin = MemberId { address: "127.0.0.1:6001".parse().unwrap(), incarnation: Incarnation(4) };
        let long =
            (0..16).map(|shift| "\0".repeat(2 * PIECE_BYTES_MAX - shift) + "\u{1f600}\"\\\r\n\u{2028}é");
        for text in long.chain([String::new()]) {
            let entry = Entry::Message { origin, sequence: 1, content: text.clone().into() };
            let pieces: Vec<String> = EventText::of(entry, "7").collect();
            assert!(pieces.iter().all(|piece| piece.len() < 7 * PIECE_BYTES_MAX));
            let event = pieces.concat();
            let data =
                event.strip_prefix("event: message\ndata: ").unwrap().strip_suffix("\nid: 7\n\n").unwrap();
            assert_eq!(escape_controls(data), data);
            assert_eq!(serde_json::from_str::<Value>(data).unwrap()["content"], text);
        }
    }
}
