//! The entry point through which `testing/fuzz` reaches the private parsers of checks. It is not a stable API.

use hyper::HeaderMap;
use hyper::header::HeaderValue;

use super::grpc::{check_status, decode_response};
use super::url::{Url, scheme};

/// Parses `url`, and `response` as a gRPC response, a gRPC status and a redirect's location.
///
/// Panics if an invariant is violated.
pub fn http_exchange(url: &str, response: &[u8]) {
    let _ = decode_response(response);
    if let Ok(value) = HeaderValue::from_bytes(response) {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", value.clone());
        trailers.insert("grpc-message", value);
        assert!(check_status(&trailers).err().is_none_or(|text| !text.contains(char::is_control)));
    }
    let Ok(url) = Url::parse(url) else { return };
    let redirect = url.join(&String::from_utf8_lossy(response));
    for url in redirect.into_iter().chain([url]) {
        let text = format!("{}://{}{}", scheme(url.is_https), url.host_header(), url.path);
        assert!(!text.contains([' ', '\r', '\n']), "{text:?} would break the request");
        assert_eq!(Url::parse(&text), Ok(Url { authorization: None, ..url }));
    }
}
