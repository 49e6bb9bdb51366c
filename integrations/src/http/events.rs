//! The `/v1/events` route: view changes as server-sent events.
//!
//! A `view` event has all members, and a `changes` event has one update. The event ID is a cursor, so a client that
//! reconnects resumes where it stopped. If the node no longer has the changes after that cursor, it sends a new `view`.

use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Sse;
use axum::response::sse::{Event as Sent, KeepAlive};
use coterie_common::base::log_event::escape_controls;
use coterie_common::{Catalog, Change, Event, MemberId};
use futures_util::stream::{Stream, unfold};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::http::members::{MemberJson, ViewJson};
use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::known::{KnownMembers, Update};

/// The delay before a change is sent to readers.
///
/// The other nodes on this host can then process a death before the readers compete with them for CPU.
const SEND_DELAY: Duration = Duration::from_millis(10);

/// Stream membership changes
///
/// Sends a `view` event with all members, then a `changes` event for each update. If the node cannot resume from
/// `Last-Event-ID`, it sends a new `view` event.
#[utoipa::path(
    get,
    path = "/v1/events",
    params(("Last-Event-ID" = Option<String>, Header, description = "The ID of the last event received. The stream resumes after it")),
    responses((status = 200, description = "A stream of server-sent events", body = String, content_type = "text/event-stream"), Problem)
)]
pub(crate) async fn events(
    State(shared): State<HttpState>,
    headers: HeaderMap,
) -> Result<Sse<impl Stream<Item = Result<Sent, !>>>, Problem> {
    let permit = shared.acquire_reader_permit()?;
    let cursor = headers.get("last-event-id").and_then(|id| id.to_str().ok()?.parse().ok());
    let known = shared.known.subscribe();
    let stream = unfold((known, cursor, permit), |(mut known, cursor, permit)| async move {
        let is_new = |known: &KnownMembers| !known.is_saved() && known.next_update(cursor).is_some();
        if !is_new(&known.borrow()) {
            known.wait_for(is_new).await.ok()?;
            sleep(SEND_DELAY).await;
        }
        let (cursor, update) = known.borrow().next_update(cursor)?;
        let (name, data) = as_json(&update);
        let sent =
            Sent::default().event(name).id(cursor.to_string()).data(escape_controls(&data.to_string()));
        Some((Ok(sent), (known, Some(cursor), permit)))
    });
    Ok(Sse::new(stream).keep_alive(KeepAlive::default()))
}

/// Returns the event's name and its JSON data.
pub(crate) fn as_json(update: &Update) -> (&'static str, Value) {
    match update {
        Update::View(view, catalog) => ("view", json!(ViewJson::new(view, catalog))),
        Update::Step(step) => {
            let catalog = step.catalog();
            let changes: Vec<Value> =
                step.changes.iter().map(|change| change_json(change, &catalog)).collect();
            ("changes", json!({ "epoch": step.epoch.0, "members": step.members, "changes": changes }))
        }
    }
}

fn change_json(change: &Change, catalog: &Catalog) -> Value {
    let gone = |kind: &str, id: &MemberId| json!({ "what": kind, "address": id.address.to_string(), "incarnation": id.incarnation.0 });
    match &change.event {
        Event::Joined(member) => json!({ "what": "joined", "member": MemberJson::new(member, catalog) }),
        Event::Replaced { old, new } => {
            let former = old.incarnation.0;
            json!({ "what": "replaced", "member": MemberJson::new(new, catalog), "former_incarnation": former })
        }
        Event::Updated(member) => json!({ "what": "updated", "member": MemberJson::new(member, catalog) }),
        Event::Left(id) => gone("left", id),
        Event::Died(id, certainty) => {
            let mut died = gone("died", id);
            died["certainty"] = certainty.to_string().into();
            died
        }
    }
}
