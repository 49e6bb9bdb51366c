//! What a check tests, and the health that each result stands for.

use std::net::SocketAddr;
use std::time::Duration;

use coterie_common::Health;

use super::command;
use super::failure::{CheckFailure, FailureKind};
use super::network::NetworkCheck;

/// What a probe tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A TCP, HTTP or gRPC server. Status 429 is degraded: without a busy instance, the others would get its load too.
    Network(Box<NetworkCheck>),
    /// A program and its arguments, from a file in Consul's format. As in Consul, exit status 1 is degraded.
    Script(Vec<String>),
    /// A shell command. Every status but 0 is unhealthy, because most tools fail with 1.
    Command(String),
}

impl Target {
    /// Runs the probe once. Returns a line that describes the success.
    pub async fn run(&self, time_limit: Duration) -> Result<String, CheckFailure> {
        match self {
            Target::Network(check) => check.run(time_limit).await,
            Target::Script(arguments) => command::run_script(arguments, time_limit).await,
            // The result reaches logs and APIs, and a command such as curl prints whatever its program serves.
            Target::Command(command) => command::run(command, time_limit).await.map(|_| String::new()),
        }
    }

    /// Returns the same probe of another `address`. A script or a command stays as it is.
    #[must_use]
    pub fn at(&self, address: SocketAddr) -> Self {
        match self {
            Target::Network(check) => Target::Network(Box::new(check.at(address))),
            Target::Script(_) | Target::Command(_) => self.clone(),
        }
    }

    /// Returns the health that one `result` of this probe shows.
    pub fn health_of(&self, result: &Result<String, CheckFailure>) -> Health {
        match (self, result.as_ref().map_err(|failure| failure.kind)) {
            (_, Ok(_)) => Health::Healthy,
            (Target::Network(_), Err(FailureKind::Status(429)))
            | (Target::Script(_), Err(FailureKind::Exit(1))) => Health::Degraded,
            (_, Err(_)) => Health::Unhealthy,
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_test_support::DEADLINE;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::{HttpRequest, TlsOptions};

    fn http(address: SocketAddr) -> Target {
        let (method, headers, body) = ("GET".to_owned(), Vec::new(), String::new());
        let request = HttpRequest { method, headers, body, follows_redirects: false };
        let check = NetworkCheck::http("http://:1", request, TlsOptions::default()).unwrap();
        Target::Network(Box::new(check)).at(address)
    }

    #[test]
    fn only_status_429_and_a_scripts_status_1_are_degraded() {
        use FailureKind::{Exit, Status};
        let (script, command) = (Target::Script(Vec::new()), Target::Command(String::new()));
        let http = http(([127, 0, 0, 1], 1).into());
        for (target, kind, health) in [
            (&http, Status(429), Health::Degraded),
            (&http, Status(503), Health::Unhealthy),
            (&script, Exit(1), Health::Degraded),
            (&script, Exit(2), Health::Unhealthy),
            (&command, Exit(1), Health::Unhealthy),
        ] {
            assert_eq!(target.health_of(&Err(kind.with(""))), health, "{target:?} {kind}");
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
        let reason = http(address).run(DEADLINE).await.unwrap_err().reason;
        assert!(reason.starts_with(&format!("{address}: sent an answer that is not HTTP/1")), "{reason}");
    }

    #[tokio::test]
    async fn silent_server_passes_tcp_and_fails_http() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let tcp = NetworkCheck::tcp(&address.to_string(), None).unwrap();
        assert_eq!(tcp.run(DEADLINE).await, Ok(format!("{address}: accepted the connection")));
        let result = http(address).run(Duration::from_millis(200)).await;
        assert_eq!(result, Err(FailureKind::TimedOut.with(format!("{address}: no answer within 200ms"))));
    }
}
