//! A library member that registers a web server.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};

use coterie::LocalMember;
use tokio::runtime::Builder;

use crate::common::{DEADLINE, TestCluster};

pub(crate) fn block_on<T>(call: impl IntoFuture<Output = Result<T, coterie::Error>>) -> T {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(DEADLINE, call).await }).unwrap().unwrap()
}

/// A member with the service `web`, which answers every request with a metric whose value is its port.
pub(crate) struct Backend {
    pub(crate) member: LocalMember,
    pub(crate) at: SocketAddr,
}

impl Backend {
    pub(crate) fn start(cluster: &TestCluster, tags: &[(&str, &str)]) -> Self {
        let listener = TcpListener::bind((cluster.ip, 0)).unwrap();
        let at = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut client in listener.incoming().map_while(Result::ok) {
                BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
                let body = metric(at);
                let head = "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nConnection: close";
                let _ = write!(client, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            }
        });
        let join = coterie::join(format!("{}:0", cluster.ip)).seeds([cluster.socket(0).to_string()]);
        let member = block_on(tags.iter().fold(join, |join, (key, value)| join.tag(*key, *value)));
        block_on(member.register(coterie::ServiceInstance::new("web", at.port())));
        Backend { member, at }
    }
}

pub(crate) fn metric(backend: SocketAddr) -> String {
    format!("backend_port {}\n", backend.port())
}
