//! Accepts HTTP connections, limits their number, and serves their requests.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use coterie_common::Instant;
use coterie_common::clock::Clock;
use coterie_common::net::listener::accept;
use coterie_common::net::tcp::{TcpListener, TcpStream};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet, yield_now};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;

use crate::http::access::{Endpoints, Port};
use crate::http::phase::{Dispatcher, ForeignApi};
use crate::http::server::LeaveRequested;
use crate::http::tls;

/// The maximum number of connections to `--http`. It allows for about 50 event streams and some scrapers.
const API_CONNECTIONS_MAX: usize = 256;

/// The number of further connections to `--http` for each candidate: one for its stream, and one for its requests.
const CONNECTIONS_PER_CANDIDATE: usize = 2;

/// The maximum number of connections to `--http-monitor`. Each carries one short request.
const MONITOR_CONNECTIONS_MAX: usize = 64;

/// How long a connection to `--http` may be silent before a new one can replace it. A burst of clients needs this time
/// for its TLS handshakes.
const API_GRACE: Duration = Duration::from_secs(1);

/// How often a full listener looks for a connection to replace.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);

/// The timeout for a request's headers. It also limits the idle time between requests.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a write may make no progress, so that a client that stops reading cannot hold memory and a connection. The
/// value is an estimate.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The server of one listener.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) port: Port,
    /// The current TLS configuration, if the listener serves HTTPS.
    pub(crate) tls: Option<watch::Receiver<Arc<ServerConfig>>>,
    pub(crate) dispatcher: Dispatcher,
}

/// An open connection.
struct Connection {
    accepted: Instant,
    /// Whether the client has sent the head of a request.
    has_requested: Arc<AtomicBool>,
    task: AbortHandle,
}

impl Server {
    /// Serves the connections of `listener`. Never returns.
    ///
    /// At the limit, a new connection replaces the oldest one that has sent no request. If there is none, it waits.
    pub(crate) async fn run(self, listener: TcpListener) {
        let (limit, grace) = match self.port {
            Port::Http | Port::Https => (
                self.dispatcher.foreign_api().map_or(API_CONNECTIONS_MAX, ForeignApi::connections_max),
                API_GRACE,
            ),
            Port::Monitor => (MONITOR_CONNECTIONS_MAX, Duration::ZERO),
        };
        let clock = Clock::start();
        let mut tasks = JoinSet::new();
        let mut open = VecDeque::<Connection>::new();
        loop {
            let stream = accept(&listener).await;
            loop {
                while tasks.try_join_next().is_some() {}
                open.retain(|connection| !connection.task.is_finished());
                if open.len() < limit + self.candidate_connections() {
                    break;
                }
                let is_stalled = |connection: &Connection| {
                    !connection.has_requested.load(Ordering::Relaxed)
                        && clock.now() >= connection.accepted + grace
                };
                match open.iter().position(is_stalled).and_then(|oldest| open.remove(oldest)) {
                    Some(stalled) => stalled.task.abort(),
                    None => drop(timeout(EVICTION_INTERVAL, tasks.join_next()).await),
                }
            }
            let has_requested = Arc::new(AtomicBool::new(false));
            let task = tasks.spawn(self.clone().serve_connection(stream, Arc::clone(&has_requested)));
            open.push_back(Connection { accepted: clock.now(), has_requested, task });
            // Let the task read its request before further connections can replace it.
            yield_now().await;
        }
    }

    /// Returns by how much the candidates raise the limit, so that they take no connection from other clients.
    fn candidate_connections(&self) -> usize {
        if self.port == Port::Monitor || self.dispatcher.foreign_api().is_some() {
            0
        } else {
            CONNECTIONS_PER_CANDIDATE * self.dispatcher.candidate_count()
        }
    }

    async fn serve_connection(self, stream: TcpStream, has_requested: Arc<AtomicBool>) {
        // This fails if the connection is already closed.
        let (Ok(here), Ok(remote)) = (stream.local_addr(), stream.peer_addr()) else { return };
        let ends = Endpoints { local: here.ip(), remote: remote.ip(), port: self.port };
        let leave_requested = LeaveRequested::default();
        let mut stream = TimeoutWriter::new(stream);
        stream.set_timeout(Some(WRITE_TIMEOUT));
        let stream = Box::pin(stream);
        let served = async {
            let Some(config) = self.tls.as_ref().map(|config| Arc::clone(&config.borrow())) else {
                return self.serve_requests(stream, ends, &has_requested, &leave_requested).await;
            };
            let stream = timeout(HANDSHAKE_TIMEOUT, tls::handshake(config, stream)).await??;
            self.serve_requests(stream, ends, &has_requested, &leave_requested).await
        };
        if let Err(error) = served.await {
            tracing::debug!("HTTP connection from {remote} failed: {error}");
        }
        if leave_requested.is_set() {
            self.dispatcher.leave().await;
        }
    }

    async fn serve_requests(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        ends: Endpoints,
        has_requested: &AtomicBool,
        leave_requested: &LeaveRequested,
    ) -> io::Result<()> {
        let service = service_fn(|mut request: Request<Incoming>| {
            has_requested.store(true, Ordering::Relaxed);
            request.extensions_mut().insert(ends);
            request.extensions_mut().insert(leave_requested.clone());
            let dispatcher = self.dispatcher.clone();
            async move { Ok::<_, Infallible>(dispatcher.respond(ends.port, request.map(Body::new)).await) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            // No client can hold a connection to the monitoring port.
            .keep_alive(self.port != Port::Monitor)
            .serve_connection(TokioIo::new(stream), service);
        connection.await.map_err(io::Error::other)
    }
}
