//! The entry point through which `testing/fuzz` reaches the private parsers of checks. It is not a stable API.

use futures_util::FutureExt;

use super::network::read_location;
use super::probe::read_final_status;
use super::url::Url;

/// Parses `url`, its `response` and the redirect in that, without a connection. Panics if an invariant is violated.
pub fn http_exchange(url: &str, mut response: &[u8]) {
    if let Some(Ok((_, text)) | Err(text)) = read_final_status(&mut response).now_or_never() {
        assert!(!text.contains(char::is_control), "{text:?} would break a line of the event log");
    }
    let location = read_location(&mut response).now_or_never().flatten();
    let Ok(url) = Url::parse(url) else { return };
    let redirect = location.and_then(|location| url.join(&location).ok());
    for url in redirect.into_iter().chain([url]) {
        let text =
            format!("{}://{}{}", if url.is_https { "https" } else { "http" }, url.host_header(), url.path);
        assert!(!text.contains([' ', '\r', '\n']), "{text:?} would break the request");
        assert_eq!(Url::parse(&text), Ok(url));
    }
}
