//! A TCP, HTTP or gRPC check that names its own target, and can set the request and the TLS options.

use std::net::SocketAddr;
use std::time::Duration;

use coterie_common::net::dial::dial_host;
use hyper::Request;
use tokio::time::timeout;

use super::failure::{CheckFailure, FailureKind};
use super::grpc;
use super::http::{Answer, USER_AGENT, exchange};
use super::https::{self, TlsOptions};
use super::url::{Authority, Url, scheme};

/// The maximum number of redirects that one run follows.
const REDIRECTS_MAX: usize = 10;

/// The headers that delimit the request. The check sets them itself.
const FRAMING_HEADERS: [&str; 3] = ["connection", "content-length", "transfer-encoding"];

/// The request of an HTTP check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRequest {
    /// The method, such as `GET`.
    pub method: String,
    /// The names and values of the headers. They replace the default `Host`, `User-Agent` and `Accept`.
    pub headers: Vec<(String, String)>,
    /// The body, which may be empty.
    pub body: String,
    /// Whether the check follows redirects. It follows one only to its own host or to that of its `Host` header.
    pub follows_redirects: bool,
}

/// A validated TCP, HTTP or gRPC check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkCheck(Kind);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Tcp(Authority, Option<TlsOptions>),
    Http(Url, HttpRequest, TlsOptions),
    /// The text is the name of the service, which may be empty.
    Grpc(Authority, String, Option<TlsOptions>),
}

impl NetworkCheck {
    /// Creates a check that passes if `HOST:PORT` accepts a connection, and with `tls` also completes a handshake.
    pub fn tcp(address: &str, tls: Option<TlsOptions>) -> Result<Self, String> {
        let authority = Authority::parse(address, None)?;
        tls.as_ref().map(|tls| tls.name_of(&authority.host)).transpose()?;
        Ok(NetworkCheck(Kind::Tcp(authority, tls)))
    }

    /// Creates a check that passes if the gRPC server at `HOST:PORT`, or its service in `HOST:PORT/SERVICE`, is serving.
    pub fn grpc(target: &str, tls: Option<TlsOptions>) -> Result<Self, String> {
        let (address, service) = target.split_once('/').unwrap_or((target, ""));
        if target.contains("://") {
            return Err("write HOST:PORT or HOST:PORT/SERVICE, without a scheme".to_owned());
        }
        let authority = Authority::parse(address, None)?;
        tls.as_ref().map(|tls| tls.name_of(&authority.host)).transpose()?;
        Ok(NetworkCheck(Kind::Grpc(authority, service.to_owned(), tls)))
    }

    /// Creates a check that passes if `url` answers `request` with a 2xx status.
    pub fn http(url: &str, request: HttpRequest, tls: TlsOptions) -> Result<Self, String> {
        let url = Url::parse(url)?;
        if url.is_https {
            tls.name_of(&url.authority.host)?;
        }
        request.check()?;
        Ok(NetworkCheck(Kind::Http(url, request, tls)))
    }

    /// Returns the same check of another `address`.
    pub(super) fn at(&self, address: SocketAddr) -> Self {
        let mut kind = self.0.clone();
        let (Kind::Tcp(authority, _) | Kind::Grpc(authority, ..) | Kind::Http(Url { authority, .. }, ..)) =
            &mut kind;
        *authority = Authority { host: address.ip().to_string(), port: address.port() };
        NetworkCheck(kind)
    }

    /// Runs the check once. Returns a line that describes the success.
    pub async fn run(&self, time_limit: Duration) -> Result<String, CheckFailure> {
        let (Kind::Tcp(authority, _) | Kind::Grpc(authority, ..) | Kind::Http(Url { authority, .. }, ..)) =
            &self.0;
        let exchange = async {
            match &self.0 {
                Kind::Tcp(_, tls) => connect(authority, tls.as_ref(), time_limit).await,
                Kind::Grpc(_, service, tls) => call(authority, service, tls.as_ref(), time_limit).await,
                Kind::Http(url, request, tls) => fetch(url.clone(), request.clone(), tls, time_limit).await,
            }
        };
        let late = |_| {
            Err(FailureKind::TimedOut
                .with(format!("no answer within {}", humantime::format_duration(time_limit))))
        };
        match timeout(time_limit, exchange).await.unwrap_or_else(late) {
            Ok(text) => Ok(format!("{authority}: {text}")),
            Err(failure) => {
                Err(CheckFailure { reason: format!("{authority}: {}", failure.reason), ..failure })
            }
        }
    }
}

impl HttpRequest {
    fn check(&self) -> Result<(), String> {
        let is_token = |text: &str| {
            !text.is_empty()
                && text.chars().all(|c| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c))
        };
        if !is_token(&self.method) {
            return Err(format!("{:?} is not an HTTP method", self.method));
        }
        for (name, value) in &self.headers {
            if !is_token(name) {
                return Err(format!("{name:?} is not the name of an HTTP header"));
            }
            if value.contains(|c: char| c.is_control() && c != '\t') {
                return Err(format!("the header {name} contains a control character"));
            }
            let is_default = name.eq_ignore_ascii_case("connection") && value.eq_ignore_ascii_case("close");
            if FRAMING_HEADERS.iter().any(|framing| name.eq_ignore_ascii_case(framing)) && !is_default {
                return Err(format!("the check sets the header {name} itself; remove it"));
            }
        }
        Ok(())
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(given, _)| given.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    fn build(&self, url: &Url) -> Result<Request<String>, String> {
        let (host, length) = (url.host_header(), self.body.len().to_string());
        let mut defaults = vec![
            ("Host", host.as_str()),
            ("User-Agent", USER_AGENT),
            ("Accept", "*/*"),
            ("Connection", "close"),
        ];
        defaults.extend(url.authorization.as_deref().map(|login| ("Authorization", login)));
        if !self.body.is_empty() || ["POST", "PUT", "PATCH"].contains(&self.method.as_str()) {
            defaults.push(("Content-Length", &length));
        }
        defaults.retain(|(name, _)| self.header(name).is_none());
        let given = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let mut headers = [defaults, given.collect()].concat();
        headers.sort_by_key(|(name, _)| !name.eq_ignore_ascii_case("host"));
        let mut builder = Request::builder().method(self.method.as_str()).uri(&url.path);
        for (name, value) in headers {
            builder = builder.header(name, value.as_bytes());
        }
        builder.body(self.body.clone()).map_err(|error| error.to_string())
    }
}

/// Returns the function that gives an error its kind.
fn failed(kind: FailureKind) -> impl Fn(String) -> CheckFailure {
    move |reason| kind.with(reason)
}

async fn call(
    to: &Authority,
    service: &str,
    tls: Option<&TlsOptions>,
    time_limit: Duration,
) -> Result<String, CheckFailure> {
    let stream = dial_host(&to.host, to.port, time_limit).await.map_err(failed(FailureKind::NoConnection))?;
    let origin = format!("{}://{to}", scheme(tls.is_some()));
    let result = match tls {
        Some(tls) => {
            let stream = https::connect(&to.host, stream, tls, Some("h2")).await;
            grpc::check(stream.map_err(failed(FailureKind::Tls))?, &origin, service).await
        }
        None => grpc::check(stream, &origin, service).await,
    };
    result.map_err(failed(FailureKind::NotServing))
}

async fn connect(
    to: &Authority,
    tls: Option<&TlsOptions>,
    time_limit: Duration,
) -> Result<String, CheckFailure> {
    let stream = dial_host(&to.host, to.port, time_limit).await.map_err(failed(FailureKind::NoConnection))?;
    if let Some(tls) = tls {
        https::connect(&to.host, stream, tls, None).await.map_err(failed(FailureKind::Tls))?;
    }
    Ok("accepted the connection".to_owned())
}

/// Sends `request`, and follows the redirects that it allows.
async fn fetch(
    mut url: Url,
    mut request: HttpRequest,
    tls: &TlsOptions,
    time_limit: Duration,
) -> Result<String, CheckFailure> {
    let named = request.header("Host").and_then(|host| Authority::parse(host, Some(1)).ok());
    let own_hosts = [Some(url.authority.host.clone()), named.map(|it| it.host)];
    for _ in 0..=REDIRECTS_MAX {
        let Authority { host, port } = &url.authority;
        let stream = dial_host(host, *port, time_limit).await.map_err(failed(FailureKind::NoConnection))?;
        let built = request.build(&url).map_err(failed(FailureKind::InvalidAnswer))?;
        let answer = if url.is_https {
            let stream = https::connect(host, stream, tls, None).await;
            exchange(stream.map_err(failed(FailureKind::Tls))?, built).await
        } else {
            exchange(stream, built).await
        };
        let Answer { code, status, location } = answer.map_err(failed(FailureKind::InvalidAnswer))?;
        let failure = |cause: &str| FailureKind::Status(code).with(format!("answered {status}{cause}"));
        let location = match location.filter(|_| [301, 302, 303, 307, 308].contains(&code)) {
            None if (200..300).contains(&code) => return Ok(format!("answered {status}")),
            None => return Err(failure("")),
            Some(_) if !request.follows_redirects => return Err(failure("; this check follows no redirect")),
            Some(location) => location,
        };
        let next = url.join(&location).map_err(|_| failure("; the redirect has an invalid location"))?;
        if !own_hosts.iter().flatten().any(|own| *own == next.authority.host) {
            return Err(failure("; a check follows no redirect to another host"));
        }
        if url.is_https && !next.is_https {
            return Err(failure("; a check follows no redirect from HTTPS to HTTP"));
        }
        // Only 307 and 308 promise that the new location expects the same request.
        if code <= 303 && request.method != "HEAD" {
            (request.method, request.body) = ("GET".to_owned(), String::new());
        }
        url = next;
    }
    Err(FailureKind::InvalidAnswer.with(format!("redirected more than {REDIRECTS_MAX} times")))
}

#[cfg(test)]
mod tests {
    use coterie_test_support::DEADLINE;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;

    /// Answers one request with each of `heads`. The task returns the requests.
    async fn serve(heads: Vec<&'static str>) -> (SocketAddr, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(async move {
            let mut requests = Vec::new();
            for head in heads {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
                let mut request = String::new();
                stream.read_to_string(&mut request).await.unwrap();
                requests.push(request);
            }
            requests
        });
        (address, task)
    }

    fn post(headers: &[(&str, &str)]) -> HttpRequest {
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        HttpRequest { method: "POST".to_owned(), headers, body: "hi".to_owned(), follows_redirects: true }
    }

    async fn run(at: SocketAddr, request: HttpRequest) -> Result<String, CheckFailure> {
        NetworkCheck::http(&format!("http://{at}/a"), request, TlsOptions::default())
            .unwrap()
            .run(DEADLINE)
            .await
    }

    #[tokio::test]
    async fn request_survives_only_a_redirect_that_preserves_it() {
        let (at, server) =
            serve(vec!["307 Moved\r\nlocation: b", "302 Found\r\nLocation: /c", "200 OK"]).await;
        assert_eq!(
            run(at, post(&[("host", "web"), ("Key", "1")])).await,
            Ok(format!("{at}: answered 200 OK"))
        );
        let common = "HTTP/1.1\r\nHost: web\r\nUser-Agent: coterie-health-check\r\nAccept: */*\r\nConnection: close\r\n";
        let given = "Key: 1\r\n\r\n";
        let posted = |path| format!("POST {path} {common}Content-Length: 2\r\n{given}hi");
        assert_eq!(server.await.unwrap(), [posted("/a"), posted("/b"), format!("GET /c {common}{given}")]);
    }

    #[tokio::test]
    async fn redirect_may_lead_to_the_name_in_the_host_header() {
        let (target, _server) = serve(vec!["200 OK"]).await;
        let redirect: &str = format!("302 Found\r\nLocation: http://localhost:{}/", target.port()).leak();
        let (at, _first) = serve(vec![redirect, redirect]).await;
        assert!(run(at, post(&[])).await.unwrap_err().reason.ends_with("to another host"));
        assert_eq!(run(at, post(&[("Host", "localhost:80")])).await, Ok(format!("{at}: answered 200 OK")));
    }

    #[tokio::test]
    async fn login_of_the_url_is_sent_and_stays_out_of_the_result() {
        let (at, server) = serve(vec!["401 No"]).await;
        let check =
            NetworkCheck::http(&format!("http://u:p@{at}"), post(&[]), TlsOptions::default()).unwrap();
        assert_eq!(check.run(DEADLINE).await.unwrap_err().reason, format!("{at}: answered 401 No"));
        assert!(server.await.unwrap()[0].contains("\r\nAuthorization: Basic dTpw\r\n"));
    }

    #[tokio::test]
    async fn failure_names_its_cause() {
        let again = "302 Found\r\nLocation: /a";
        for (heads, follows_redirects, status, cause) in [
            (vec!["429 Busy"], true, Some(429), "answered 429 Busy"),
            (vec!["302 Found"], true, Some(302), "answered 302 Found"),
            (vec![again], false, Some(302), "this check follows no redirect"),
            (vec!["302 Found\r\nLocation: http://127.0.0.2:1/"], true, Some(302), "to another host"),
            (vec![again; REDIRECTS_MAX + 1], true, None, "more than 10 times"),
        ] {
            let (at, _server) = serve(heads).await;
            let failure = run(at, HttpRequest { follows_redirects, ..post(&[]) }).await.unwrap_err();
            let kind = status.map_or(FailureKind::InvalidAnswer, FailureKind::Status);
            assert!(failure.kind == kind && failure.reason.ends_with(cause), "{failure:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn large_page_is_read_to_its_end() {
        let (client, mut server) = tokio::io::duplex(4096);
        let page = [&b"HTTP/1.1 200 OK\r\n\r\n"[..], &vec![b'a'; 4_000_000]].concat();
        let (answer, written) = tokio::join!(exchange(client, Request::default()), server.write_all(&page));
        assert_eq!((answer.unwrap().code, written.is_ok()), (200, true));
        assert!(server.write_all(&page).await.is_err(), "the check reads beyond its limit");
    }

    #[test]
    fn header_cannot_change_the_framing() {
        for header in [("A", "b\r\nC: d"), ("A: b", "c"), ("", "b"), ("Content-Length", "0")] {
            assert!(post(&[header]).check().is_err(), "{header:?}");
        }
        assert!(HttpRequest { method: "GET /".to_owned(), ..post(&[]) }.check().is_err());
        assert_eq!(post(&[("connection", "Close")]).check(), Ok(()));
    }
}
