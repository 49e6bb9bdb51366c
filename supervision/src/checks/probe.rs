//! Runs a health check of the command line once.

use std::net::SocketAddr;
use std::time::Duration;

use super::command;
use super::definition::{CheckTarget, HealthCheck};
use super::failure::{CheckFailure, FailureKind};
use super::https::TlsOptions;
use super::network::{HttpRequest, Kind, NetworkCheck};
use super::url::{Authority, Url};

impl HealthCheck {
    /// Runs the check for the service at `service`.
    pub async fn run(&self, service: SocketAddr, time_limit: Duration) -> Result<(), CheckFailure> {
        let authority_of = |target: &CheckTarget| match target {
            CheckTarget::Service => Authority { host: service.ip().to_string(), port: service.port() },
            CheckTarget::Named(host, port) => Authority { host: host.clone(), port: *port },
        };
        let kind = match self {
            HealthCheck::Command(command) => return command::run(command, time_limit).await.map(drop),
            HealthCheck::Tcp(target) => Kind::Tcp(authority_of(target), None),
            HealthCheck::Http(target, path) | HealthCheck::Https(target, path) => {
                let authority = authority_of(target);
                // These checks name a default port too, follow no redirect, and accept any certificate.
                let request = HttpRequest {
                    method: "GET".to_owned(),
                    headers: vec![("Host".to_owned(), authority.to_string())],
                    body: String::new(),
                    follows_redirects: false,
                };
                let url = Url::new(matches!(self, HealthCheck::Https(..)), authority, path)
                    .map_err(|reason| FailureKind::NoConnection.with(reason))?;
                Kind::Http(url, request, TlsOptions::default())
            }
        };
        NetworkCheck(kind).run(time_limit).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use coterie_test_support::DEADLINE;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn endless_response_is_cut_off() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            while stream.write_all(&[b'x'; 4096]).await.is_ok() {}
        });
        let reason = "http".parse::<HealthCheck>().unwrap().run(address, DEADLINE).await.unwrap_err().reason;
        assert!(reason.starts_with(&format!("{address}: sent an answer that is not HTTP/1")), "{reason}");
    }

    #[tokio::test]
    async fn silent_server_passes_tcp_and_fails_http() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(HealthCheck::Tcp(CheckTarget::Service).run(address, DEADLINE).await, Ok(()));
        let result = "http".parse::<HealthCheck>().unwrap().run(address, Duration::from_millis(200)).await;
        assert_eq!(result, Err(FailureKind::TimedOut.with(format!("{address}: no answer within 200ms"))));
    }
}
