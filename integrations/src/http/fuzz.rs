//! The fuzz entry point for the parts of a request that hyper and axum leave to this crate.

use std::net::Ipv4Addr;

use axum::body::Body;
use axum::extract::{Query, Request};
use coterie_common::Token;

use super::access::{
    Endpoints, Port, has_token, is_cross_origin, is_for_programs, is_local, parse_secrets, sent_tokens,
};
use super::candidates::{CandidateQuery, ReleaseJson, parse_ttl, renewed_candidate};
use super::connections::is_urgent;
use super::history::HistoryParameters;
use super::long_poll::{if_none_match, parse_wait};
use super::members::RequiredTags;
use super::proxies;
use crate::message_history::MessageHistory;
use crate::security::Security;

/// The node's token.
const TOKEN: &str = "secret";

/// Parses a request. The first line of `head` is the target, and the rest are headers. The body also serves as a
/// token file and as the position in an event ID.
pub fn http_request(head: &str, body: &[u8]) {
    let _ = ReleaseJson::parse(body);
    let Some(mut request) = request_of(head) else { return };
    proxies::normalize(&mut request);
    let (request, _) = request.into_parts();
    let headers = &request.headers;
    assert!(!request.uri.path().starts_with("//"), "the access rules would not recognize {}", request.uri);
    assert!(!has_token(&request, TOKEN) || head.contains(TOKEN));
    for token in sent_tokens(&request).filter_map(|sent| sent.parse::<Token>().ok()) {
        assert!(token.name().is_none_or(|name| !name.contains(char::is_control)), "the login shows the name");
    }
    let text = String::from_utf8_lossy(body);
    if let Ok(secrets) = parse_secrets(&text) {
        assert!(
            !has_token(&request, &secrets) || secrets.lines().any(|it| !it.is_empty() && head.contains(it))
        );
    }
    let history = MessageHistory::default();
    let event_id = history.event_id(0).replacen('0', &text, 1);
    assert_eq!(history.position_of(&event_id), (text == "0").then_some(0), "an empty history has one ID");
    if let Some(prefix) = proxies::prefix(headers) {
        assert!(!prefix.starts_with("//") && !is_local(&request));
    }
    let path = request.uri.path();
    assert!(
        !is_for_programs(path) || !["/v1/leave", "/v1/drain", "/v1/tags", "/v1/broadcast"].contains(&path)
    );
    let _ = Query::<CandidateQuery>::try_from_uri(&request.uri);
    if let Some(cursor) = if_none_match(headers) {
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
    }
    let _ = (is_cross_origin(headers), is_urgent(request.uri.path()), renewed_candidate(request.uri.path()));
    let _ =
        Query::<HistoryParameters>::try_from_uri(&request.uri).map(|parameters| parameters.0.into_query());
    let Ok(Query(query)) = Query::<Vec<(String, String)>>::try_from_uri(&request.uri) else { return };
    let _ = RequiredTags::parse(&query);
    for (_, value) in &query {
        let _ = (parse_wait(value), parse_ttl(Some(value)));
    }
}

/// Returns a request from this host, or `None` if its target or a header is invalid.
pub(crate) fn request_of(head: &str) -> Option<Request> {
    let mut lines = head.lines();
    let ip = Ipv4Addr::LOCALHOST.into();
    let mut request = Request::get(lines.next()?).extension(Endpoints {
        local: ip,
        remote: ip,
        port: Port::Http,
        security: Security::Loopback,
    });
    for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
        request = request.header(name, value);
    }
    request.body(Body::empty()).ok()
}
