//! Access control for HTTP requests.
//!
//! | request | allowed |
//! |---|---|
//! | write, with `--http-token` | with the token |
//! | write, without it | insecure cluster: if local. Secure cluster: never |
//! | read under `/v1/`, secure cluster | if local, or with the token |
//! | any other read | always |
//!
//! A request is *local* if it comes from this host and has no forwarding header. A proxy need not add such a header,
//! so in a secure cluster being local never allows a write.
//!
//! A browser on this host sends requests for any page that it shows, so a write must not come from another site. The
//! `Origin` header must name this server by its IP address, because a DNS name can be pointed at this host.

use std::net::{IpAddr, SocketAddr};

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::Response;

use crate::http::problem::Problem;
use crate::http::state::HttpState;

/// The IP addresses at both ends of a request's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoints {
    pub(crate) local: IpAddr,
    pub(crate) remote: IpAddr,
}

impl Endpoints {
    /// Whether the client is on this host. A local client may connect through the host's external address.
    fn are_on_one_host(self) -> bool {
        self.remote.to_canonical().is_loopback() || self.remote == self.local
    }
}

/// Whether the cluster authenticates its nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Security {
    Insecure,
    Secure,
}

/// Headers by which proxies name their client or themselves, besides those that begin with `x-forwarded-`.
const FORWARDING_HEADERS: [&str; 4] = ["forwarded", "via", "x-real-ip", "x-envoy-external-address"];

/// Whether the request comes from a program on this host and not through a proxy.
fn is_local(request: &Request) -> bool {
    let is_forwarding = |name: &str| name.starts_with("x-forwarded-") || FORWARDING_HEADERS.contains(&name);
    request.extensions().get::<Endpoints>().copied().is_some_and(Endpoints::are_on_one_host)
        && !request.headers().keys().any(|name| is_forwarding(name.as_str()))
}

/// Whether the request carries `token` as a bearer token. The comparison takes constant time.
fn has_token(request: &Request, token: &str) -> bool {
    let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let Some((scheme, sent)) = header.and_then(|value| value.split_once(' ')) else { return false };
    let difference = sent.bytes().zip(token.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b));
    scheme.eq_ignore_ascii_case("bearer") && sent.len() == token.len() && difference == 0
}

/// Checks a write. The error says what the client must supply.
fn check_write(request: &Request, token: Option<&str>, security: Security) -> Result<(), &'static str> {
    if is_cross_origin(request.headers()) {
        return Err("cross-origin writes are not allowed; open this page by its IP address or as localhost");
    }
    match token {
        Some(token) if has_token(request, token) => Ok(()),
        Some(_) => {
            Err("missing or wrong token; send the token from --http-token as `Authorization: Bearer TOKEN`")
        }
        None if security == Security::Secure => {
            Err("in a secure cluster a write needs a token; start this node with --http-token")
        }
        None if is_local(request) => Ok(()),
        None => Err(
            "a write from another host or through a proxy needs a token; start this node with --http-token",
        ),
    }
}

/// Checks a read. The error says what the client must supply.
fn check_read(request: &Request, token: Option<&str>, security: Security) -> Result<(), &'static str> {
    let is_public = security == Security::Insecure || !request.uri().path().starts_with("/v1/");
    if is_public || is_local(request) || token.is_some_and(|token| has_token(request, token)) {
        return Ok(());
    }
    Err("in a secure cluster a proxied request needs a token; send the token from --http-token as \
         `Authorization: Bearer TOKEN`")
}

/// Middleware that answers 403 to an API request that the access rules forbid.
pub(crate) async fn authorize(
    State(shared): State<HttpState>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let check = if request.method().is_safe() { check_read } else { check_write };
    let security = if shared.options.auth.is_secure() { Security::Secure } else { Security::Insecure };
    check(&request, shared.options.token.as_deref(), security)
        .map_err(|reason| Problem(StatusCode::FORBIDDEN, reason.to_owned()))?;
    Ok(next.run(request).await)
}

/// Whether the request comes from a web page that this server did not serve.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(ORIGIN) else { return false };
    let origin = origin.to_str().ok().and_then(|origin| origin.strip_prefix("http://"));
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let is_ip_or_localhost = |host: &str| {
        let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
        host.parse::<SocketAddr>().is_ok() || host.parse::<IpAddr>().is_ok() || name == "localhost"
    };
    origin.is_none() || origin != host || !host.is_some_and(is_ip_or_localhost)
}

#[cfg(test)]
mod tests {
    use super::Security::{Insecure, Secure};
    use super::*;

    #[test]
    fn connection_from_own_address_is_local() {
        let ends =
            |remote: &str| Endpoints { local: "10.0.0.7".parse().unwrap(), remote: remote.parse().unwrap() };
        let are =
            ["127.0.0.1", "::ffff:127.0.0.1", "10.0.0.7", "10.0.0.8"].map(|at| ends(at).are_on_one_host());
        assert_eq!(are, [true, true, true, false]);
    }

    const TOKEN: (&str, &str) = ("authorization", "Bearer secret");

    fn request(remote: &str, path: &str, headers: &[(&str, &str)]) -> Request {
        let ends = Endpoints { local: "127.0.0.1".parse().unwrap(), remote: remote.parse().unwrap() };
        let request = Request::builder().uri(path).extension(ends);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.body(axum::body::Body::empty()).unwrap()
    }

    #[test]
    fn configured_token_is_required_for_every_write() {
        for remote in ["127.0.0.1", "10.0.0.8"] {
            let allows = |headers: &[_]| {
                check_write(&request(remote, "/v1/leave", headers), Some("secret"), Insecure).is_ok()
            };
            assert!(allows(&[TOKEN]) && allows(&[TOKEN, ("x-forwarded-for", "10.0.0.9")]));
            assert!(!allows(&[]));
            for wrong in ["Bearer secre", "Bearer secrets", "Bearer secrez", "Bearer ", "Basic secret"] {
                assert!(!allows(&[("authorization", wrong)]), "{wrong}");
            }
        }
    }

    #[test]
    fn tokenless_write_needs_local_client_and_insecure_cluster() {
        let allows = |remote, headers: &[_], security| {
            check_write(&request(remote, "/v1/leave", headers), None, security).is_ok()
        };
        assert!(allows("127.0.0.1", &[], Insecure));
        assert!(!allows("127.0.0.1", &[], Secure) && !allows("10.0.0.8", &[], Insecure));
        for header in ["Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-IP", "Via"] {
            assert!(!allows("127.0.0.1", &[(header, "127.0.0.1")], Insecure), "{header}");
        }
    }

    #[test]
    fn forwarded_secure_read_needs_the_token() {
        let forwarded = ("x-forwarded-for", "10.0.0.9");
        let allows = |path, headers: &[_], security| {
            check_read(&request("127.0.0.1", path, headers), Some("secret"), security).is_ok()
        };
        assert!(!allows("/v1/members", &[forwarded], Secure));
        assert!(allows("/v1/members", &[forwarded, TOKEN], Secure) && allows("/v1/members", &[], Secure));
        assert!(allows("/metrics", &[forwarded], Secure) && allows("/v1/members", &[forwarded], Insecure));
    }

    #[test]
    fn origin_header_identifies_cross_site_requests() {
        let is_other = |origin: Option<&str>, host: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, host.parse().unwrap());
            if let Some(origin) = origin {
                headers.insert(ORIGIN, origin.parse().unwrap());
            }
            is_cross_origin(&headers)
        };
        assert!(!is_other(None, "127.0.0.1:8080"), "a request without Origin is not from a browser");
        assert!(!is_other(Some("http://127.0.0.1:8080"), "127.0.0.1:8080"));
        assert!(!is_other(Some("http://[::1]:8080"), "[::1]:8080"));
        assert!(is_other(Some("http://evil.example"), "127.0.0.1:8080"));
        assert!(is_other(Some("null"), "127.0.0.1:8080"));
        assert!(
            is_other(Some("http://evil.example:8080"), "evil.example:8080"),
            "a DNS name can be pointed at this host"
        );
    }
}
