//! The entry point through which `testing/fuzz` reaches the private parsers of checks. It is not a stable API.

use super::grpc::decode_response;
use super::http::Answer;
use super::url::{Url, scheme};

/// Parses `url`, and `response` as a response and as a redirect's location. Panics if an invariant is violated.
pub fn http_exchange(url: &str, response: &[u8]) {
    let (Ok(text) | Err(text)) = Answer::of_first_line(response).map(|answer| answer.status);
    assert!(!text.contains(char::is_control), "{text:?} would break a line of the event log");
    let _ = decode_response(response);
    let Ok(url) = Url::parse(url) else { return };
    let redirect = url.join(&String::from_utf8_lossy(response));
    for url in redirect.into_iter().chain([url]) {
        let text = format!("{}://{}{}", scheme(url.is_https), url.host_header(), url.path);
        assert!(!text.contains([' ', '\r', '\n']), "{text:?} would break the request");
        assert_eq!(Url::parse(&text), Ok(Url { authorization: None, ..url }));
    }
}
