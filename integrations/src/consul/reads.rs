//! Runs a read of the directory: its consistency mode, its wait for a change, and its headers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::header::CACHE_CONTROL;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use coterie_common::base::limits::CONSUL_WAIT_MAX;
use tokio::sync::watch;
use tokio::time::timeout;

use super::directory::{Directory, Subject};
use super::error::ConsulError;
use super::json::Renderer;
use super::parameters::{Parameters, Rendered};
use super::state::ConsulState;

/// How long a blocking query without `wait` waits. Clients derive their own timeouts from this value.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);

/// How long a read waits for the view that belongs to the node's newest catalog. It normally arrives in microseconds.
const VIEW_LAG_MAX: Duration = Duration::from_secs(1);

/// How long a query waits if its index is higher than the node's, and may come from another history. An immediate answer
/// would make a client spin between two nodes.
const UNKNOWN_INDEX_WAIT: Duration = Duration::from_secs(1);

/// How long a query waits with a higher index that fits the node's history. That can be a coincidence after a loss of data.
const HIGHER_INDEX_WAIT: Duration = Duration::from_secs(30);

/// A read request. The handler takes its own parameters, and then calls [`respond`](Read::respond).
pub(super) struct Read {
    pub(super) state: ConsulState,
    pub(super) parameters: Parameters,
    /// The index of the result that the client has, or 0.
    index: u64,
    wait: Duration,
    is_consistent: bool,
    is_cached: bool,
    /// The age of the view above which the read must be consistent.
    max_stale: Option<Duration>,
    /// All that determines the answer beside its subject, or `None` if the answer cannot be reused.
    request: Option<String>,
}

impl FromRequestParts<ConsulState> for Read {
    type Rejection = ConsulError;

    async fn from_request_parts(request: &mut Parts, state: &ConsulState) -> Result<Self, ConsulError> {
        let mut parameters = Parameters::from_request_parts(request, state).await?;
        let index = parameters.text("index")?.map_or(Ok(0), |text| {
            text.parse().map_err(|_| {
                ConsulError::bad_request(format!("invalid index={text:?}; use the value of X-Consul-Index"))
            })
        })?;
        let wait = parameters.duration("wait")?.filter(|wait| !wait.is_zero());
        let wait = wait.unwrap_or(WAIT_DEFAULT).min(CONSUL_WAIT_MAX);
        let max_stale = parameters.duration("max_stale")?.filter(|age| !age.is_zero());
        let mut is_set = |name| parameters.flag(name).map(Option::unwrap_or_default);
        let (is_stale, is_cached) = (is_set("stale")?, is_set("cached")?);
        // Only a consistent read involves the leader.
        let (needs_leader, is_consistent) = (is_set("leader")?, is_set("consistent")?);
        if is_consistent && (is_stale || is_cached || max_stale.is_some()) {
            return Err(ConsulError::bad_request(
                "the parameter `consistent` conflicts with `stale`, `max_stale` and `cached`; send only one",
            ));
        }
        let is_consistent = is_consistent || needs_leader;
        let max_stale =
            max_stale.into_iter().chain(cache_age_max(&request.headers).filter(|_| is_cached)).min();
        let request = parameters.describe().map(|rest| format!("{} {rest}", request.uri.path()));
        Ok(Read {
            state: state.clone(),
            parameters,
            index,
            wait,
            is_consistent,
            is_cached,
            max_stale,
            request,
        })
    }
}

/// Returns the age up to which the client accepts a cached result, if `Cache-Control` limits it.
pub(super) fn cache_age_max(headers: &HeaderMap) -> Option<Duration> {
    let directives = headers.get(CACHE_CONTROL)?.to_str().ok()?.to_ascii_lowercase();
    let seconds =
        |name: &str| directives.split(',').find_map(|it| it.trim().strip_prefix(name)?.parse::<u64>().ok());
    let age = if directives.contains("must-revalidate") { 0 } else { seconds("max-age=")? };
    // The limit matters only while the node is out of date, which is the case that `stale-if-error` describes.
    Some(Duration::from_secs(age.max(seconds("stale-if-error=").unwrap_or(0))))
}

impl Read {
    /// Waits for a change of `subject` if the client has its present index, and then answers with `render`.
    pub(super) async fn respond(
        self,
        subject: Subject,
        render: impl FnOnce(Renderer<'_>, &Parameters) -> Rendered,
    ) -> Result<Response, ConsulError> {
        self.await_own_writes().await?;
        let mut stale_for = self.check_age().await?;
        let query = self.block(&subject)?;
        if let Some((mut query, wait)) = query {
            // An expired wait is no error. The client gets the same result again.
            if timeout(wait, query.changed()).await.is_ok() {
                self.state.counters().wakeups.fetch_add(1, Ordering::Relaxed);
            }
            drop(query);
            stale_for = self.check_age().await?;
        }
        let mut directory = self.state.directory()?;
        let mut response = self.answer(&mut directory, &subject, render).into_response();
        self.add_headers(&mut response, directory.index(&subject), stale_for);
        Ok(response)
    }

    /// Reuses the last answer to an equal request, or else renders one and keeps it.
    fn answer(
        &self,
        directory: &mut Directory,
        subject: &Subject,
        render: impl FnOnce(Renderer<'_>, &Parameters) -> Rendered,
    ) -> Rendered {
        let render = |directory: &Directory| {
            render(Renderer::new(directory, self.state.datacenter()), &self.parameters)
        };
        let Some(request) = &self.request else { return render(directory) };
        if let Some(body) = directory.answers.get(subject, request) {
            debug_assert!(
                matches!(render(directory), Rendered::Json(fresh) if fresh == body),
                "{request} is stale"
            );
            return Rendered::Json(body);
        }
        let rendered = render(directory);
        if let Rendered::Json(body) = &rendered {
            directory.answers.insert(subject.clone(), request.clone(), body.clone());
        }
        rendered
    }

    /// Waits until the view is as new as the node's catalog. A peer confirms a registration from its catalog, and the
    /// view follows through another task.
    async fn await_own_writes(&self) -> Result<(), ConsulError> {
        let http = &self.state.http;
        let epoch = http.node.catalog().borrow().as_ref().map(|catalog| catalog.epoch);
        if Some(http.view()?.epoch) < epoch {
            let mut known = http.known.subscribe();
            let _ = timeout(VIEW_LAG_MAX, known.wait_for(|known| Some(known.view().epoch) >= epoch)).await;
        }
        Ok(())
    }

    /// Makes the view as new as the client demands. Returns its age, or `None` if it is up to date.
    async fn check_age(&self) -> Result<Option<Duration>, ConsulError> {
        let ConsulState { http, quorum, .. } = &self.state;
        if !self.is_consistent {
            let stale_for = quorum.stale_for(http).await;
            if self.max_stale.is_none() || stale_for <= self.max_stale {
                return Ok(stale_for);
            }
        }
        quorum.catch_up(http).await.map(|()| None)
    }

    /// Starts to wait, unless the subject has changed after the client's index. Returns the query and its time limit.
    fn block<'a>(
        &'a self,
        subject: &'a Subject,
    ) -> Result<Option<(BlockingQuery<'a>, Duration)>, ConsulError> {
        let mut directory = self.state.directory()?;
        if self.index < directory.index(subject) {
            return Ok(None);
        }
        let wait = if self.index == directory.index(subject) {
            self.wait
        } else if directory.is_unchanged_since(subject, self.index) {
            self.wait.min(HIGHER_INDEX_WAIT)
        } else {
            self.wait.min(UNKNOWN_INDEX_WAIT)
        };
        Ok(Some((BlockingQuery::start(&self.state, &mut directory, subject)?, wait)))
    }

    fn add_headers(&self, response: &mut Response, index: u64, stale_for: Option<Duration>) {
        let age = stale_for.unwrap_or_default();
        let text = HeaderValue::from_static;
        let headers = response.headers_mut();
        headers.insert("x-consul-index", index.into());
        headers.insert("x-consul-knownleader", text(if stale_for.is_none() { "true" } else { "false" }));
        headers.insert("x-consul-lastcontact", u64::try_from(age.as_millis()).unwrap_or(u64::MAX).into());
        headers.insert(
            "x-consul-effective-consistency",
            text(if self.is_consistent { "consistent" } else { "stale" }),
        );
        if self.is_cached {
            headers.insert("x-cache", text("HIT"));
            headers.insert("age", age.as_secs().into());
        }
    }
}

/// A query that waits for a change. It gives up its place when it is dropped, also if the client disconnects.
struct BlockingQuery<'a> {
    state: &'a ConsulState,
    subject: &'a Subject,
    /// `None` only while the query is dropped.
    channel: Option<watch::Receiver<()>>,
}

impl<'a> BlockingQuery<'a> {
    fn start(
        state: &'a ConsulState,
        directory: &mut Directory,
        subject: &'a Subject,
    ) -> Result<Self, ConsulError> {
        // The lock on the directory orders the increments.
        let (count, limit) = (&state.counters().blocking_queries, state.settings.blocking_queries_max());
        if count.load(Ordering::Relaxed) >= limit as u64 {
            let detail =
                format!("too many blocking queries (limit {limit}); retry later, or query another node");
            return Err(ConsulError::unavailable(detail));
        }
        count.fetch_add(1, Ordering::Relaxed);
        Ok(BlockingQuery { state, subject, channel: Some(directory.subscribe(subject)) })
    }

    async fn changed(&mut self) {
        if let Some(channel) = &mut self.channel {
            // The directory signals a change by closing the channel.
            let _ = channel.changed().await;
        }
    }
}

impl Drop for BlockingQuery<'_> {
    fn drop(&mut self) {
        self.channel = None;
        self.state.lock_directory().release(self.subject);
        self.state.counters().blocking_queries.fetch_sub(1, Ordering::Relaxed);
    }
}
