//! A shared whiteboard. Start several instances, open the page of each, and draw.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{Html, Sse, sse::Event};
use axum::routing::{get, post};
use axum::{Json, Router, serve};
use coterie::LocalMember;
use futures_util::stream::{Stream, unfold};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// A line segment: x and y of its start, then x and y of its end.
type Stroke = [f32; 4];

struct Whiteboard {
    member: LocalMember,
    strokes: watch::Sender<Vec<Stroke>>,
}

async fn draw(State(board): State<Arc<Whiteboard>>, Json(stroke): Json<Stroke>) -> Result<(), String> {
    board.strokes.send_modify(|all| all.push(stroke));
    let encoded = serde_json::to_vec(&stroke).map_err(|e| e.to_string())?;
    board.member.broadcast(encoded).await.map_err(|e| e.to_string())
}

/// Streams the existing strokes, and then each new one, as server-sent events.
async fn strokes(State(board): State<Arc<Whiteboard>>) -> Sse<impl Stream<Item = Result<Event, !>>> {
    let strokes = board.strokes.subscribe();
    Sse::new(unfold((strokes, 0), |(mut strokes, shown)| async move {
        let stroke = strokes.wait_for(|all| all.len() > shown).await.ok()?[shown];
        Some((Ok(Event::default().json_data(stroke).unwrap_or_default()), (strokes, shown + 1)))
    }))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let member = coterie::join("127.0.0.1:0").await?;
    let mut messages = member.messages();
    let board = Arc::new(Whiteboard { member, strokes: watch::Sender::default() });
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("open http://{}", listener.local_addr()?);
    let page = get(|| async { Html(include_str!("whiteboard.html")) });
    let routes = Router::new().route("/", page).route("/draw", post(draw)).route("/strokes", get(strokes));
    tokio::spawn(serve(listener, routes.with_state(Arc::clone(&board))).into_future());
    while let Some(delivery) = messages.next().await {
        if let Ok(stroke) = serde_json::from_slice(&delivery.content) {
            board.strokes.send_modify(|all| all.push(stroke));
        }
    }
    Ok(())
}
