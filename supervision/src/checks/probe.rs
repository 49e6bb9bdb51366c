//! Runs a health check once.

use std::net::SocketAddr;
use std::time::Duration;

use coterie_common::net::dial::dial_host;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, Take, copy,
    sink,
};
use tokio::time::timeout;

use super::definition::{CheckTarget, HealthCheck};
use super::excerpt::excerpt;
use super::https::TlsOptions;
use super::{command, https};

/// The maximum number of bytes that a check reads of an HTTP response.
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// How long a check keeps reading a response whose status it knows.
const REST_TIME_MAX: Duration = Duration::from_millis(100);

impl HealthCheck {
    /// Runs the check for the service at `service`. The error is the reason for the failure, on one line.
    pub async fn run(&self, service: SocketAddr, time_limit: Duration) -> Result<(), String> {
        let (target, path) = match self {
            HealthCheck::Command(command) => return command::run(command, time_limit).await,
            HealthCheck::Tcp(target) => (target, None),
            HealthCheck::Http(target, path) | HealthCheck::Https(target, path) => (target, Some(path)),
        };
        let (host, port) = match target {
            CheckTarget::Service => (service.ip().to_string(), service.port()),
            CheckTarget::Named(host, port) => (host.clone(), *port),
        };
        let authority =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let exchange = async {
            let stream = dial_host(&host, port, time_limit).await?;
            let Some(path) = path else { return Ok(()) };
            let request = format!(
                "GET {path} HTTP/1.1\r\nHost: {authority}\r\nUser-Agent: coterie-health-check\r\nAccept: */*\r\n\
                 Connection: close\r\n\r\n"
            );
            if matches!(self, HealthCheck::Https(..)) {
                send_request(https::connect(&host, stream, &TlsOptions::default()).await?, &request).await
            } else {
                send_request(stream, &request).await
            }
        };
        let late = |_| Err(format!("no answer within {}", humantime::format_duration(time_limit)));
        let result = timeout(time_limit, exchange).await.unwrap_or_else(late);
        result.map_err(|reason: String| format!("{authority}: {reason}"))
    }
}

/// Sends `request`, and fails unless the response has a 2xx status.
async fn send_request(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: &str,
) -> Result<(), String> {
    let mut response = send(stream, request).await?;
    let result = read_status(&mut response).await;
    discard_rest(response);
    result
}

/// Sends `request`, and returns a reader of the response.
pub(super) async fn send<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    request: &str,
) -> Result<BufReader<Take<S>>, String> {
    stream.write_all(request.as_bytes()).await.map_err(|error| error.to_string())?;
    stream.flush().await.map_err(|error| error.to_string())?;
    Ok(BufReader::new(stream.take(RESPONSE_BYTES_MAX)))
}

/// Reads the rest of a response. Closing with unread data resets the connection, which many servers log as an error.
pub(super) fn discard_rest(mut response: impl AsyncRead + Unpin + Send + 'static) {
    tokio::spawn(async move { timeout(REST_TIME_MAX, copy(&mut response, &mut sink())).await });
}

/// Reads a response up to its final status line. Fails unless the status is 2xx.
async fn read_status(response: &mut (impl AsyncBufRead + Unpin)) -> Result<(), String> {
    match read_final_status(response).await? {
        (200..300, _) => Ok(()),
        (300..400, status) => Err(format!("answered {status}; a check follows no redirect")),
        (_, status) => Err(format!("answered {status}")),
    }
}

/// Reads a response up to its final status line. Returns the code, and the status as text.
pub(super) async fn read_final_status(
    response: &mut (impl AsyncBufRead + Unpin),
) -> Result<(u16, String), String> {
    loop {
        let line = read_line(response).await?;
        let (version, status) = line.split_once(' ').unwrap_or_default();
        let code = status.split(' ').next().and_then(|code| code.parse::<u16>().ok());
        match code.filter(|_| version.starts_with("HTTP/1.")) {
            // An interim response, such as early hints, precedes the final one.
            Some(100..200) => while !read_line(response).await?.is_empty() {},
            Some(code) => return Ok((code, status.to_owned())),
            None => return Err(format!("answered {line:?}, which is not HTTP/1")),
        }
    }
}

/// Reads a line and returns its beginning.
async fn read_line(response: &mut (impl AsyncBufRead + Unpin)) -> Result<String, String> {
    let mut line = Vec::new();
    match response.read_until(b'\n', &mut line).await {
        Ok(0) => Err("sent no HTTP status".to_owned()),
        Ok(_) => Ok(excerpt(&line)),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use coterie_test_support::DEADLINE;
    use tokio::net::TcpListener;

    use super::*;
    use crate::checks::excerpt::EXCERPT_CHARACTERS_MAX;

    #[tokio::test]
    async fn only_a_final_2xx_status_passes() {
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\n", Ok(())),
            ("HTTP/1.0 204\n", Ok(())),
            ("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n", Ok(())),
            ("HTTP/1.1 100 Continue\r\n\r\n", Err("sent no HTTP status")),
            ("HTTP/1.1 302 Found\r\n", Err("answered 302 Found; a check follows no redirect")),
            ("HTTP/1.1 503 Busy\x1b[0m\r\n", Err("answered 503 Busy [0m")),
            ("ICY 200 OK\r\n", Err("answered \"ICY 200 OK\", which is not HTTP/1")),
        ] {
            assert_eq!(read_status(&mut response.as_bytes()).await, expected.map_err(str::to_owned));
        }
    }

    #[tokio::test]
    async fn endless_response_is_cut_off() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            while stream.write_all(&[b'x'; 4096]).await.is_ok() {}
        });
        let reason = "http".parse::<HealthCheck>().unwrap().run(address, DEADLINE).await.unwrap_err();
        let start = "x".repeat(EXCERPT_CHARACTERS_MAX);
        assert_eq!(reason, format!("{address}: answered \"{start}\", which is not HTTP/1"));
    }

    #[tokio::test]
    async fn silent_server_passes_tcp_and_fails_http() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(HealthCheck::Tcp(CheckTarget::Service).run(address, DEADLINE).await, Ok(()));
        let result = "http".parse::<HealthCheck>().unwrap().run(address, Duration::from_millis(200)).await;
        assert_eq!(result, Err(format!("{address}: no answer within 200ms")));
    }
}
