//! Access control for HTTP requests.
//!
//! | request | allowed |
//! |---|---|
//! | write, with `--http-token` | with that token |
//! | write, without it | insecure cluster: if local. Secure cluster: never |
//! | read under `/v1/`, secure cluster | with the token of `--http-token` or `--http-read-token`. On a seed, also with a named token |
//! | read under `/v1/`, insecure cluster | always |
//! | any other read | always, but with members' addresses only if a read under `/v1/` is allowed |
//! | on `--socket` | reads, registrations and candidates, without a token. No other write |
//!
//! A request is a write unless its method is safe, so no `GET` route may change or hold anything. The token of
//! `--http-read-token` never allows a write, not even a local one.
//!
//! Unless the node runs with `--insecure`, an insecure cluster has two more rules. A port beyond the loopback has the
//! rules of a secure cluster. On the loopback, a request without a token must name this server as `localhost` or by an IP
//! address, because any web site can point its own DNS name at this host.
//!
//! A request is *local* if it comes from this host over plain HTTP and has no forwarding header. Every user of the host
//! can send one, so a local request over TCP has no rights in a secure cluster.
//!
//! A browser sends requests for any page that it shows, so a write must not come from another site. Without a token,
//! the `Origin` header must name this server as `localhost` or by its IP address.

use std::net::IpAddr;

use axum::extract::{FromRequestParts, Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use coterie_common::access::denials::Denial;
use coterie_common::{RejectReason, Role, Token};
use subtle::ConstantTimeEq;

use crate::http::candidates::is_candidate_path;
use crate::http::client::is_forwarded;
use crate::http::long_reads::{secret_removed, serve_until};
use crate::http::named_reader::NamedReader;
use crate::http::problem::{Code, CodedProblem, Problem, TokenKind};
use crate::http::refusals::{Cause, is_from_browser};
use crate::http::reload::OptionFile;
use crate::http::state::HttpState;
use crate::security::Security;

/// The header that carries the token if a proxy uses `Authorization` for its own login.
pub(crate) const TOKEN_HEADER: &str = "coterie-token";

/// The kind of listener at which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// `--http` or `--consul` without a certificate.
    Http,
    /// `--http` or `--consul` with a certificate.
    Https,
    /// `--http-monitor`.
    Monitor,
    /// `--socket`. Both its addresses count as the loopback.
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix has the socket"))]
    Socket,
}

/// The IP addresses at both ends of a request's connection, and the listener that accepted it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoints {
    pub(crate) local: IpAddr,
    pub(crate) remote: IpAddr,
    pub(crate) port: Port,
    /// The rules of the listener.
    pub(crate) security: Security,
}

impl Endpoints {
    /// Names the client for logs and for the history.
    fn client(self) -> String {
        if self.port == Port::Socket { "--socket".to_owned() } else { self.remote.to_canonical().to_string() }
    }

    /// Whether the client is on this host. A local client may connect through the host's external address.
    fn are_on_one_host(self) -> bool {
        self.remote.to_canonical().is_loopback() || self.remote == self.local
    }
}

/// The node's current tokens, each with one or two secrets on separate lines.
#[derive(Clone, Copy, Default)]
struct Tokens<'a> {
    /// The content of `--http-token`, which allows reads and writes.
    write: Option<&'a str>,
    /// The content of `--http-read-token`.
    read: Option<&'a str>,
}

/// Whether the request comes from a program on this host and not through a proxy.
pub(super) fn is_local(request: &Parts) -> bool {
    let is_plain = |port| matches!(port, Port::Http | Port::Socket);
    request.extensions.get::<Endpoints>().is_some_and(|ends| is_plain(ends.port) && ends.are_on_one_host())
        && !is_forwarded(&request.headers)
}

fn is_on_socket(request: &Parts) -> bool {
    request.extensions.get::<Endpoints>().is_some_and(|ends| ends.port == Port::Socket)
}

/// The path at which a process attaches to an instance.
pub(super) const ATTACHMENTS_PATH: &str = "/v1/attachments";

/// Whether `--socket` allows writes to `path`. A new route is refused there until this function names it.
pub(super) fn is_for_programs(path: &str) -> bool {
    is_candidate_path(path) || path == ATTACHMENTS_PATH || path.starts_with("/v1/registrations/")
}

/// Returns the secrets in the file of `--http-token` or `--http-read-token`, one per line.
pub(crate) fn parse_token([file]: &[OptionFile; 1]) -> Result<String, String> {
    parse_secrets(&file.content).map_err(|reason| file.error(reason))
}

pub(super) fn parse_secrets(content: &str) -> Result<String, &'static str> {
    let secrets: Vec<&str> =
        content.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty()).collect();
    let fits_header =
        |secret: &&str| secret.bytes().all(|byte| byte.is_ascii_graphic() || b" \t".contains(&byte));
    match secrets[..] {
        [] => Err("the file is empty; write a secret token to it"),
        _ if !secrets.iter().all(fits_header) => {
            Err("an HTTP header cannot carry this token; write one line of ASCII text")
        }
        [_, _, _, ..] => Err("the file has more than two lines; write one secret, or two during a rotation"),
        // Neither a comment nor the short end of wrapped Base64 may become a secret, because a client could guess it.
        [first, second] if first.starts_with('#') || second.starts_with('#') => {
            Err("a line starts with #, but each line is a secret; remove the comment")
        }
        [first, second] if [64, 76].contains(&first.len()) && second.len() < 16 => {
            Err("the two lines look like one wrapped secret; join them, or put the shorter secret first")
        }
        _ => Ok(secrets.join("\n")),
    }
}

/// Whether two results of [`parse_token`] have a secret in common.
pub(crate) fn share_a_secret(one: &str, other: &str) -> bool {
    one.lines().any(|secret| other.lines().any(|it| it == secret))
}

/// Returns the request's bearer token and the value of its `Coterie-Token`.
pub(super) fn sent_tokens(request: &Parts) -> impl Iterator<Item = &str> {
    let header = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
    let credentials = header(AUTHORIZATION.as_str()).and_then(|value| value.split_once(' '));
    let bearer =
        credentials.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, sent)| sent);
    [bearer, header(TOKEN_HEADER)].into_iter().flatten()
}

/// Returns the request's token from `coterie token`, without verifying it.
fn signed_token(request: &Parts) -> Option<Token> {
    sent_tokens(request).find_map(|sent| sent.parse().ok())
}

/// Returns the request's token from `coterie token`, if the cluster has keys that could have signed it.
fn token_to_verify(request: &Parts) -> Option<Token> {
    signed_token(request).filter(|_| security_of(request) == Security::Secure)
}

/// Whether `sent` is a secret of `token`. Each comparison takes constant time.
pub(super) fn is_secret_of(sent: &str, token: &str) -> bool {
    token.lines().any(|secret| sent.as_bytes().ct_eq(secret.as_bytes()).into())
}

/// Whether the request carries a secret of `token`.
pub(super) fn has_token(request: &Parts, token: &str) -> bool {
    sent_tokens(request).any(|sent| is_secret_of(sent, token))
}

/// Why a check refuses a request, as a code and as a text.
type Refusal = (Code, &'static str);

/// Marks a request to Consul's API, whose clients send a token in another header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ForConsul;

/// Ends the `advice` to send a token with the header that the client of `request` uses.
macro_rules! with_header {
    ($request:expr, $advice:literal) => {
        match $request.extensions.get() {
            Some(ForConsul) => concat!($advice, " as `X-Consul-Token: TOKEN`"),
            None => concat!($advice, " as `Authorization: Bearer TOKEN`"),
        }
    };
}

/// Checks a write. The error says what the client must supply.
fn check_write(request: &Parts, tokens: Tokens<'_>, security: Security) -> Result<(), Refusal> {
    let token = tokens.write;
    if is_on_socket(request) && !is_for_programs(request.uri.path()) {
        return Err((
            Code::TokenNeeded,
            "--socket allows only reads, registrations and candidates; send this request to --http",
        ));
    }
    if let Some(read) = tokens.read.filter(|read| has_token(request, read)) {
        match token {
            None => {
                return Err((
                    Code::ReadOnlyToken,
                    "this token allows only reads; for writes, start this node with --http-token",
                ));
            }
            // A proxy may add the read token to a request that has the other one.
            Some(token) if token.lines().any(|it| has_token(request, it) && !share_a_secret(it, read)) => {}
            // The files can get a common secret while the node runs.
            Some(token) if has_token(request, token) => {
                return Err((
                    Code::ReadOnlyToken,
                    "this token allows only reads, because --http-read-token holds it too; change one of the files",
                ));
            }
            Some(_) => {
                return Err((
                    Code::ReadOnlyToken,
                    "this token allows only reads; a write needs the token from --http-token",
                ));
            }
        }
    }
    // Behind a proxy, `Origin` and `Host` may differ for this server's own page. A page of another site cannot add a
    // header, because this server allows no CORS request. The token is no such proof, because a proxy may have added it.
    let is_own_page = token.is_some() && request.headers.contains_key("x-requested-with");
    if !is_own_page && is_cross_origin(&request.headers) {
        return Err((
            Code::CrossOrigin,
            "cross-origin writes are not allowed; open this page by its IP address or as localhost, \
                    or send the token from --http-token and an X-Requested-With header",
        ));
    }
    match token {
        // The permissions of the socket's file have admitted this client.
        _ if is_on_socket(request) && is_local(request) => Ok(()),
        Some(token) if has_token(request, token) => Ok(()),
        Some(_) => Err((
            Code::TokenNeeded,
            with_header!(request, "missing or wrong token; send the token from --http-token"),
        )),
        None if security.needs_token() => {
            Err((Code::TokenNeeded, "a write needs a token; start this node with --http-token"))
        }
        None if is_local(request) => check_host(request, security),
        None => Err((
            Code::TokenNeeded,
            "a write from another host, through a proxy or over HTTPS needs a token; start this node with --http-token",
        )),
    }
}

/// Checks a read of the members. The error says what the client must supply.
fn check_members_read(request: &Parts, tokens: Tokens<'_>, security: Security) -> Result<(), Refusal> {
    let has_any = [tokens.write, tokens.read].into_iter().flatten().any(|token| has_token(request, token));
    if has_any || (is_on_socket(request) && is_local(request)) {
        return Ok(());
    }
    if !security.needs_token() {
        return check_host(request, security);
    }
    let reason = match (tokens.read, tokens.write) {
        (Some(_), _) => {
            with_header!(request, "a read needs a token; send the token from --http-read-token")
        }
        (None, Some(_)) => {
            with_header!(request, "a read needs a token; send the token from --http-token")
        }
        (None, None) => "a read needs a token; start this node with --http-read-token or --http-token",
    };
    Err((Code::TokenNeeded, reason))
}

/// Checks the `Host` of a request without a token. A browser always sends that header, so a request may omit it.
fn check_host(request: &Parts, security: Security) -> Result<(), Refusal> {
    if security == Security::Insecure || request.headers.get_all(HOST).iter().all(is_ip_or_localhost) {
        return Ok(());
    }
    Err((
        Code::UnknownHost,
        "without a token, the Host header must be localhost or an IP address; use such a URL, or the token of \
         --http-token",
    ))
}

/// Whether no web site can control the address of `host`, which may have a port.
fn is_ip_or_localhost(host: &HeaderValue) -> bool {
    Authority::try_from(host.as_bytes()).is_ok_and(|authority| {
        let name = authority.host();
        name.eq_ignore_ascii_case("localhost") || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    })
}

/// Checks a read. The error says what the client must supply.
fn check_read(request: &Parts, tokens: Tokens<'_>, security: Security) -> Result<(), Refusal> {
    if request.uri.path().starts_with("/v1/") {
        check_members_read(request, tokens, security)
    } else {
        Ok(())
    }
}

/// One of the `check_*` functions.
type Check = fn(&Parts, Tokens<'_>, Security) -> Result<(), Refusal>;

/// Runs `check` with the node's current tokens.
fn run_check(check: Check, request: &Parts, shared: &HttpState) -> Result<(), Refusal> {
    let [write, read] = [&shared.options.token, &shared.options.read_token]
        .map(|token| token.as_ref().map(|token| token.borrow().clone()));
    let tokens = Tokens { write: write.as_deref(), read: read.as_deref() };
    // The monitoring port is not encrypted, so it gives clients no reason to send the token.
    check(request, if is_monitor(request) { Tokens::default() } else { tokens }, security_of(request))
}

/// Returns the rules of the listener at which the request has arrived.
fn security_of(request: &Parts) -> Security {
    request.extensions.get::<Endpoints>().map_or(Security::Secure, |ends| ends.security)
}

fn is_monitor(request: &Parts) -> bool {
    request.extensions.get::<Endpoints>().is_some_and(|ends| ends.port == Port::Monitor)
}

/// Whether a response outside `/v1/` may contain members' addresses.
pub(crate) struct MaySeeMembers(pub(crate) bool);

impl FromRequestParts<HttpState> for MaySeeMembers {
    type Rejection = !;

    async fn from_request_parts(request: &mut Parts, shared: &HttpState) -> Result<Self, !> {
        if run_check(check_members_read, request, shared).is_ok() {
            return Ok(MaySeeMembers(true));
        }
        if is_monitor(request) || sent_tokens(request).next().is_none() {
            return Ok(MaySeeMembers(false));
        }
        let cause = match token_to_verify(request).and_then(|token| shared.node.check_token(token)) {
            None => "the token is wrong".to_owned(),
            Some(check) => match check.await {
                Ok(()) => return Ok(MaySeeMembers(true)),
                Err(rejection) if rejection.reason == RejectReason::NotAllowed => rejection.detail,
                Err(_) => return Ok(MaySeeMembers(false)),
            },
        };
        let reason = format!("{cause}; the answer omits the members' addresses");
        shared.node.record_denial(denial_of(request, &reason)).await;
        Ok(MaySeeMembers(false))
    }
}

/// The claim that names the client of a request in the history.
pub(crate) struct Requester(pub(crate) String);

impl<S: Sync> FromRequestParts<S> for Requester {
    type Rejection = !;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, !> {
        let client = request.extensions.get::<Endpoints>().map(|ends| format!(" by {}", ends.client()));
        Ok(Requester(format!("requested over HTTP{}", client.unwrap_or_default())))
    }
}

/// Middleware that answers 403 to an API request that the access rules forbid. It also records the refusals of programs.
pub(crate) async fn authorize(
    State(shared): State<HttpState>,
    request: Request,
    next: Next,
) -> Result<Response, CodedProblem> {
    let (request, body) = request.into_parts();
    let check = if request.method.is_safe() { check_read } else { check_write };
    let Err(refusal) = run_check(check, &request, &shared) else {
        let is_program = !is_from_browser(&request);
        let is_read_by_token =
            request.method.is_safe() && check(&request, Tokens::default(), security_of(&request)).is_err();
        let removed = is_read_by_token.then(|| {
            let sent: Vec<String> = sent_tokens(&request).map(str::to_owned).collect();
            let files = shared.options.token.iter().chain(&shared.options.read_token).cloned().collect();
            secret_removed(files, move |secrets: &str| sent.iter().any(|it| is_secret_of(it, secrets)))
        });
        let response = next.run(Request::from_parts(request, body));
        let response = match removed {
            Some(removed) => serve_until(removed, response).await?,
            None => response.await,
        };
        // A route refuses what the scope of the peer's own token excludes, for example.
        if is_program && response.status() == StatusCode::FORBIDDEN {
            shared.refusals.record(Cause::MissingRight);
        }
        return Ok(response);
    };
    // Only a peer warns, and a peer accepts no named token.
    if let Some(cause) = cause_for_program(&request, refusal.0) {
        shared.refusals.record(cause);
    }
    if request.method.is_safe()
        && !is_monitor(&request)
        && let Some(token) = token_to_verify(&request)
    {
        let reader = NamedReader { node: shared.node, token, denial: denial_of(&request, refusal.1) };
        return Ok(Box::pin(reader.serve(next.run(Request::from_parts(request, body)))).await?);
    }
    let answer = explain(&request, &shared, refusal);
    shared.node.record_denial(denial_of(&request, &answer.problem.1)).await;
    Err(answer)
}

/// Returns the answer to a refused request, with the tokens that the node would accept.
fn explain(request: &Parts, shared: &HttpState, (code, reason): Refusal) -> CodedProblem {
    let (mut detail, mut accepts, security) = (reason.to_owned(), Vec::new(), security_of(request));
    if !is_monitor(request) && (!is_on_socket(request) || is_forwarded(&request.headers)) {
        accepts.extend(shared.options.token.is_some().then_some(TokenKind::Write));
    }
    if request.method.is_safe() && !is_monitor(request) {
        accepts.extend(shared.options.read_token.is_some().then_some(TokenKind::Read));
        if shared.options.role == Role::Seed && security == Security::Secure {
            detail += "; this seed also accepts an operator's token or a named read-only token";
            accepts.push(TokenKind::Named);
        }
    }
    if matches!(code, Code::UnknownHost) || (security == Security::Exposed && request.method.is_safe()) {
        detail += security.opt_out();
    }
    CodedProblem { problem: Problem(StatusCode::FORBIDDEN, detail), code: Some(code), accepts: Some(accepts) }
}

/// Returns the refusal that a read under `/v1/` would get, unless it has a valid named token. Logs nothing.
pub(super) fn refuse_members_read(request: &Parts, shared: &HttpState) -> Option<CodedProblem> {
    run_check(check_members_read, request, shared).err().map(|refusal| explain(request, shared, refusal))
}

/// Returns why the access rules have refused a program, or `None` if the client may be a browser or a port scanner.
fn cause_for_program(request: &Parts, code: Code) -> Option<Cause> {
    let (path, ends) = (request.uri.path(), request.extensions.get::<Endpoints>()?);
    if is_from_browser(request) {
        None
    } else if matches!(code, Code::ReadOnlyToken) || (is_on_socket(request) && is_local(request)) {
        Some(Cause::MissingRight)
    } else if sent_tokens(request).next().is_some() {
        Some(Cause::WrongToken)
    } else {
        let is_from_host = ends.are_on_one_host() && !is_forwarded(&request.headers);
        // A program in a container has another address.
        let is_work = !request.method.is_safe()
            && (is_for_programs(path)
                || ["/v1/agent/service/", "/v1/agent/check/"].iter().any(|it| path.starts_with(it)));
        (is_work || (is_from_host && path.starts_with("/v1/"))).then_some(Cause::NoToken)
    }
}

/// Describes a refused request by the start of its path. The rest or the query may hold a candidate's ID or a token.
pub(super) fn denial_of(request: &Parts, reason: &str) -> Denial {
    let path = request.uri.path();
    let segments = if path.starts_with("/v1/agent/") { 4 } else { 2 };
    let end = path.match_indices('/').nth(segments).map_or(path.len(), |(index, _)| index);
    let client = request.extensions.get::<Endpoints>().map(|ends| ends.client());
    Denial {
        from: client.unwrap_or_default(),
        action: format!("{} {}", request.method, &path[..end]),
        reason: reason.to_owned(),
        token: signed_token(request).as_ref().map(Token::id),
    }
}

/// Whether the request comes from a web page that this server did not serve.
pub(super) fn is_cross_origin(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(ORIGIN) else { return false };
    let origin = origin
        .to_str()
        .ok()
        .and_then(|origin| origin.strip_prefix("http://").or(origin.strip_prefix("https://")));
    let is_own = |host: &HeaderValue| origin.is_some_and(|origin| host == origin) && is_ip_or_localhost(host);
    !headers.get(HOST).is_some_and(is_own)
}

#[cfg(test)]
mod tests {
    use super::Security::{Exposed, Insecure, Loopback, Secure};
    use super::*;

    #[test]
    fn connection_from_own_address_is_local() {
        let ends = |remote: &str| Endpoints {
            local: "10.0.0.7".parse().unwrap(),
            remote: remote.parse().unwrap(),
            port: Port::Http,
            security: Secure,
        };
        let are =
            ["127.0.0.1", "::ffff:127.0.0.1", "10.0.0.7", "10.0.0.8"].map(|at| ends(at).are_on_one_host());
        assert_eq!(are, [true, true, true, false]);
    }

    const TOKEN: (&str, &str) = ("authorization", "Bearer secret");
    const ONE_TOKEN: Tokens<'static> = Tokens { write: Some("secret"), read: None };

    fn request(remote: &str, path: &str, headers: &[(&str, &str)]) -> Parts {
        let ends = Endpoints {
            local: "127.0.0.1".parse().unwrap(),
            remote: remote.parse().unwrap(),
            port: Port::Http,
            security: Secure,
        };
        let request = Request::builder().uri(path).extension(ends);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn configured_token_is_required_for_every_write() {
        for remote in ["127.0.0.1", "10.0.0.8"] {
            let allows = |headers: &[_]| {
                check_write(&request(remote, "/v1/leave", headers), ONE_TOKEN, Insecure).is_ok()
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
            check_write(&request(remote, "/v1/leave", headers), Tokens::default(), security).is_ok()
        };
        assert!(allows("127.0.0.1", &[], Insecure));
        assert!(!allows("127.0.0.1", &[], Secure) && !allows("10.0.0.8", &[], Insecure));
        for header in ["Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-IP", "Via"] {
            assert!(!allows("127.0.0.1", &[(header, "127.0.0.1")], Insecure), "{header}");
        }
    }

    #[test]
    fn refusals_of_browsers_and_scanners_do_not_count() {
        let cause = |remote, method: &str, path, headers: &[_]| {
            let mut request = request(remote, path, headers);
            request.method = method.parse().unwrap();
            cause_for_program(&request, Code::TokenNeeded)
        };
        let (host, other) = ("127.0.0.1", "10.0.0.8");
        assert_eq!(
            cause(other, "GET", "/v1/members", &[TOKEN, ("sec-fetch-mode", "cors")]),
            Some(Cause::WrongToken)
        );
        assert_eq!(cause(host, "POST", "/v1/broadcast", &[]), Some(Cause::NoToken));
        for path in ["/v1/registrations/web", "/v1/agent/service/register"] {
            assert_eq!(cause(other, "PUT", path, &[]), Some(Cause::NoToken));
            assert_eq!(cause(other, "GET", path, &[]), None);
        }
        assert_eq!(cause(other, "POST", "/v1/leave", &[]), None);
        assert_eq!(cause(host, "POST", "/login.php", &[]), None);
        assert_eq!(cause(host, "GET", "/v1/members", &[("via", "proxy")]), None);
        for browser in [("sec-fetch-site", "same-origin"), ("origin", "http://localhost")] {
            assert_eq!(cause(host, "POST", "/v1/leave", &[TOKEN, browser]), None);
        }
    }

    #[test]
    fn read_token_allows_no_write() {
        let reader = ("coterie-token", "reader");
        let allows = |headers: &[_], write, read| {
            let tokens = Tokens { write, read: Some(read) };
            check_write(&request("127.0.0.1", "/v1/leave", headers), tokens, Insecure).is_ok()
        };
        assert!(allows(&[], None, "reader") && !allows(&[reader], None, "reader"));
        assert!(allows(&[reader, TOKEN], Some("secret"), "reader"), "a proxy may add the read token");
        assert!(!allows(&[TOKEN], Some("secret"), "secret"), "both files hold this token");
    }

    #[test]
    fn both_secrets_work_during_a_rotation() {
        let allows = |secret, read| {
            let request = request("10.0.0.8", "/v1/members", &[("coterie-token", secret)]);
            let tokens = Tokens { write: Some("old\nnew"), read: Some(read) };
            (check_read(&request, tokens, Secure).is_ok(), check_write(&request, tokens, Secure).is_ok())
        };
        assert_eq!(["old", "new"].map(|it| allows(it, "r1\nr2")), [(true, true); 2]);
        assert_eq!(["r1", "r2"].map(|it| allows(it, "r1\nr2")), [(true, false); 2]);
        assert_eq!(["", "oldnew"].map(|it| allows(it, "r1\nr2")), [(false, false); 2]);
        assert_eq!(["old", "new"].map(|it| allows(it, "r1\nold")), [(true, false), (true, true)]);
    }

    #[test]
    fn token_file_has_one_or_two_secrets() {
        for content in ["a\nb", "a\r\nb\r\n", "\n a \n\n\tb\n\n", "a\rb"] {
            assert_eq!(parse_secrets(content).as_deref(), Ok("a\nb"), "{content:?}");
        }
        assert_eq!(parse_secrets("#a b\n").as_deref(), Ok("#a b"));
        let wrapped = format!("{}\nQQ==", "A".repeat(64));
        for (content, cause) in [
            (" \n", "empty"),
            ("a\nb\nc", "more than two"),
            ("a\né", "ASCII"),
            ("# team a\nb", "comment"),
            (&wrapped, "wrapped"),
        ] {
            assert!(parse_secrets(content).unwrap_err().contains(cause), "{content:?}");
        }
    }

    #[test]
    fn local_secure_read_needs_the_token() {
        let allows = |path, headers: &[_], security| {
            check_read(&request("127.0.0.1", path, headers), ONE_TOKEN, security).is_ok()
        };
        for security in [Secure, Exposed] {
            assert!(!allows("/v1/members", &[], security) && allows("/v1/members", &[TOKEN], security));
            assert!(allows("/metrics", &[], security));
        }
        assert!(allows("/v1/members", &[], Loopback) && allows("/v1/members", &[], Insecure));
    }

    #[test]
    fn keyless_loopback_port_answers_other_names_only_with_a_token() {
        let allows = |host, security| {
            let request = request("127.0.0.1", "/v1/members", &[("host", host)]);
            [check_read, check_write].map(|check| check(&request, Tokens::default(), security).is_ok())
        };
        for host in ["localhost", "LocalHost:80", "127.0.0.1", "10.0.0.7:8080", "[::1]", "[::1]:8080"] {
            assert_eq!(allows(host, Loopback), [true; 2], "{host}");
        }
        for host in ["a.example", "a.example:80", "localhost.a.example", "127.0.0.1.a.example:80", "a b"] {
            assert_eq!([Loopback, Insecure].map(|it| allows(host, it)), [[false; 2], [true; 2]], "{host}");
        }
        let named = request("127.0.0.1", "/v1/members", &[("host", "a.example"), TOKEN]);
        assert!(
            check_read(&named, ONE_TOKEN, Loopback).is_ok()
                && check_write(&named, ONE_TOKEN, Loopback).is_ok()
        );
    }

    #[test]
    fn token_header_leaves_authorization_to_the_proxy() {
        let allows = |token| {
            let headers = [("authorization", "Basic dTpw"), ("coterie-token", token)];
            check_read(&request("10.0.0.8", "/v1/members", &headers), ONE_TOKEN, Secure).is_ok()
        };
        assert!(allows("secret") && !allows("secre") && !allows(""));
    }

    #[test]
    fn page_behind_proxy_writes_with_token_and_custom_header() {
        let proxied = [("origin", "https://ops.example"), ("host", "127.0.0.1:8080")];
        let script = ("x-requested-with", "fetch");
        let allows = |headers: &[_], token| {
            check_write(&request("127.0.0.1", "/v1/leave", &[&proxied, headers].concat()), token, Insecure)
                .is_ok()
        };
        assert!(allows(&[TOKEN, script], ONE_TOKEN));
        assert!(!allows(&[TOKEN], ONE_TOKEN), "a proxy may add the token to a form of another site");
        assert!(!allows(&[script], ONE_TOKEN) && !allows(&[script], Tokens::default()));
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
