//! An HTTP service that returns 503 while it knows that it is not a member, so that a load balancer can avoid it.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::get;
use axum::{Router, serve};
use coterie::LocalMember;
use tokio::net::TcpListener;

/// Middleware that rejects requests while this process is not in its own view.
async fn members_only(
    State(member): State<LocalMember>,
    request: Request,
    next: Next,
) -> Result<Response, (StatusCode, &'static str)> {
    match member.id() {
        Some(_) => Ok(next.run(request).await),
        None => Err((StatusCode::SERVICE_UNAVAILABLE, "this server is not a member of its cluster\n")),
    }
}

async fn hello(State(member): State<LocalMember>) -> String {
    let view = member.view();
    format!("hello from a cluster of {} at epoch {}\n", view.len(), view.epoch)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let member = coterie::join("127.0.0.1:0").tag("http", &address).await?;
    println!("listening on {address}");
    let routes = Router::new().route("/", get(hello));
    let routes = routes.layer(from_fn_with_state(member.clone(), members_only)).with_state(member);
    serve(listener, routes).await?;
    Ok(())
}
