//! Accepts HTTP connections, limits their number, and serves their requests.
//!
//! Three rules keep a port available for probes and renewals:
//!
//! - A nearly full port answers with `Connection: close`. That shrinks a pool without the risk of losing a request.
//! - A full port evicts a stalled or idle connection for each new one (`table`).
//! - Requests that may be slow cannot use the last connections (`admission`).

mod activity;
mod admission;
#[cfg(unix)]
pub(crate) mod socket;
mod table;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::CONNECTION;
use axum::response::{IntoResponse, Response};
use coterie_common::base::clock::Clock;
use coterie_common::net::listener::accept;
use coterie_common::net::tcp::{TcpListener, TcpStream};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;

use crate::http::access::{Endpoints, Port};
use crate::http::candidates::{is_candidate_path, renewed_candidate};
use crate::http::certificate::Certificate;
use crate::http::client::Client;
use crate::http::phase::{Dispatcher, ForeignApi};
use crate::http::problem::Problem;
use crate::http::registrations::is_report_path;
use crate::http::server::LeaveRequested;
use crate::http::{proxies, tls};
use crate::security::Security;
use activity::Activity;
use admission::Admission;
use table::ConnectionTable;

/// The maximum number of connections to `--http`. It allows for about 50 event streams and some scrapers.
const API_CONNECTIONS_MAX: usize = 256;

/// The number of further connections to `--http` for each candidate or attachment: one for its stream, and one for its requests.
const CONNECTIONS_PER_STREAM: usize = 2;

/// The maximum number of connections to `--http-monitor`. Each carries one short request.
const MONITOR_CONNECTIONS_MAX: usize = 64;

/// One in this many connections of a port is spare: neither a pool nor slow requests can keep it.
const CONNECTIONS_PER_SPARE: usize = 16;

/// How long a connection to `--http` may be silent before a new one can replace it. A burst of clients needs this time
/// for its TLS handshakes.
const API_GRACE: Duration = Duration::from_secs(1);

/// How often a full listener looks for a connection to replace.
const EVICTION_INTERVAL: Duration = Duration::from_millis(25);

/// The size at which a connection's buffers stop growing, and thus the limit of a request's head. An idle connection
/// keeps its read buffer. Released nodes accept heads of this size.
const BUFFER_BYTES_MAX: usize = 408 << 10;

/// The timeout for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a write may make no progress, so that a client that stops reading cannot hold memory and a connection. The
/// value is an estimate.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The server of one listener.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) port: Port,
    pub(crate) security: Security,
    /// The current TLS configuration, if the listener serves HTTPS.
    pub(crate) tls: Option<watch::Receiver<Certificate>>,
    pub(crate) dispatcher: Dispatcher,
}

impl Server {
    /// Serves the connections of `listener`. Never returns.
    pub(crate) async fn run(self, listener: TcpListener) {
        self.serve(|| accept(&listener), RunningServer::serve_connection).await;
    }

    /// Runs `serve` for each connection from `accept`, within the limits of this port.
    async fn serve<S, A: Future<Output = S>, F: Future<Output = ()> + Send + 'static>(
        self,
        accept: impl Fn() -> A,
        serve: impl Fn(Arc<RunningServer>, S, Arc<Activity>) -> F,
    ) {
        let (limit, grace) = match self.port {
            Port::Http | Port::Https | Port::Socket => (
                self.dispatcher.foreign_api().map_or(API_CONNECTIONS_MAX, ForeignApi::connections_max),
                API_GRACE,
            ),
            Port::Monitor => (MONITOR_CONNECTIONS_MAX, Duration::ZERO),
        };
        let clock = Clock::start();
        let soft_limit = limit - limit / CONNECTIONS_PER_SPARE;
        let admission = Admission::new(clock, soft_limit);
        let running =
            Arc::new(RunningServer { server: self, soft_limit, admission, table: Mutex::default() });
        let mut tasks = JoinSet::new();
        loop {
            let stream = accept().await;
            while tasks.try_join_next().is_some() {}
            while running.reaches(limit) {
                if running.table().evict(clock.now(), grace) {
                    tracing::debug!("an HTTP port is full; closed a stalled or idle connection");
                } else {
                    drop(timeout(EVICTION_INTERVAL, tasks.join_next()).await);
                }
            }
            let activity = Activity::new(clock);
            let task = tasks.spawn(serve(Arc::clone(&running), stream, Arc::clone(&activity)));
            running.table().insert(activity, task);
            // Let the task read its request before further connections can replace it.
            yield_now().await;
        }
    }

    /// Returns the number of candidates and attachments whose clients use this port.
    fn program_streams(&self) -> usize {
        if self.port == Port::Monitor || self.dispatcher.foreign_api().is_some() {
            0
        } else {
            self.dispatcher.program_streams()
        }
    }

    /// Returns `problem` in the format of this port's API.
    fn reject(&self, problem: Problem) -> Response {
        let mut response = match self.dispatcher.foreign_api() {
            Some(api) => api.error(problem),
            None => problem.into_response(),
        };
        proxies::add_headers(response.headers_mut());
        response
    }
}

/// The state that the connections of one listener share. They all run on one thread.
struct RunningServer {
    server: Server,
    /// The connection limit without the spare connections.
    soft_limit: usize,
    admission: Admission,
    table: Mutex<ConnectionTable>,
}

impl RunningServer {
    fn table(&self) -> MutexGuard<'_, ConnectionTable> {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        table
            .limit_reservations(self.server.program_streams(), |id| self.server.dispatcher.has_candidate(id));
        table
    }

    /// Returns whether the port has `limit` connections. Candidates and attachments raise it, so that they take none from other clients.
    fn reaches(&self, limit: usize) -> bool {
        self.table().reaches(limit + CONNECTIONS_PER_STREAM * self.server.program_streams())
    }

    async fn serve_connection(self: Arc<Self>, stream: TcpStream, activity: Arc<Activity>) {
        // This fails if the connection is already closed.
        let (Ok(here), Ok(remote)) = (stream.local_addr(), stream.peer_addr()) else { return };
        let ends = Endpoints {
            local: here.ip(),
            remote: remote.ip(),
            port: self.server.port,
            security: self.server.security,
        };
        let leave_requested = LeaveRequested::default();
        let mut stream = TimeoutWriter::new(stream);
        stream.set_timeout(Some(WRITE_TIMEOUT));
        let stream = Box::pin(stream);
        let served = async {
            let Some(config) = self.server.tls.as_ref().map(|it| Arc::clone(&it.borrow().config)) else {
                return self
                    .serve_requests(stream, ends, Client::Indirect, &activity, &leave_requested)
                    .await;
            };
            let stream = timeout(HANDSHAKE_TIMEOUT, tls::handshake(config, stream)).await??;
            self.serve_requests(stream, ends, Client::Indirect, &activity, &leave_requested).await
        };
        if let Err(error) = served.await {
            tracing::debug!("HTTP connection from {remote} failed: {error}");
        }
        if leave_requested.is_set() {
            self.server.dispatcher.leave().await;
        }
    }

    async fn serve_requests(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        ends: Endpoints,
        client: Client,
        activity: &Arc<Activity>,
        leave_requested: &LeaveRequested,
    ) -> io::Result<()> {
        let service = service_fn(|mut request: Request<Incoming>| {
            let guard = activity.start_request();
            request.extensions_mut().insert(ends);
            request.extensions_mut().insert(client.clone());
            request.extensions_mut().insert(leave_requested.clone());
            let (running, activity) = (Arc::clone(self), Arc::clone(activity));
            async move {
                let response = running.respond(request.map(Body::new), &activity).await;
                Ok::<_, !>(response.map(|body| guard.attach(body)))
            }
        });
        let connection = http1::Builder::new()
            .header_read_timeout(None)
            .max_buf_size(BUFFER_BYTES_MAX)
            // No client can hold a connection to the monitoring port.
            .keep_alive(ends.port != Port::Monitor)
            .serve_connection(TokioIo::new(activity.track(stream)), service);
        tokio::select! {
            biased;
            served = connection => served.map_err(io::Error::other),
            () = activity.timed_out() => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Answers a request, and decides whether its connection stays open.
    async fn respond(&self, mut request: Request, activity: &Arc<Activity>) -> Response {
        proxies::normalize(&mut request);
        let candidate = renewed_candidate(request.uri().path()).map(str::to_owned);
        let admitted = if is_urgent(request.uri().path()) {
            // No permit limits these requests, so a full port may evict one whose body stalls.
            request.extensions_mut().insert(activity.watch_body());
            Ok(())
        } else {
            self.admission.admit().await.map(|permit| activity.hold(permit))
        };
        let mut response = match admitted {
            Ok(()) => self.server.dispatcher.clone().respond(self.server.port, request).await,
            Err(problem) => self.server.reject(problem),
        };
        if let Some(candidate) = candidate.filter(|_| response.status().is_success()) {
            self.table().reserve(candidate, activity);
        }
        if self.reaches(self.soft_limit + 1) && !self.table().is_reserved(activity) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Returns whether `path` is that of a probe, a candidate's request, an attachment or a TTL report. These need no permit.
pub(super) fn is_urgent(path: &str) -> bool {
    let consul_action = path.strip_prefix("/v1/agent/check/").and_then(|rest| rest.split('/').next());
    matches!(path, "/health" | "/ready")
        || is_candidate_path(path)
        || is_report_path(path)
        || matches!(consul_action, Some("pass" | "warn" | "fail" | "update"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_reports_are_urgent_and_registrations_are_not() {
        assert!(is_urgent("/v1/registrations/a/health") && is_urgent("/v1/agent/check/update/service:a"));
        assert!(!is_urgent("/v1/registrations/a") && !is_urgent("/v1/agent/check/register"));
    }
}
