//! Load balancing with tower. Start `balancer backend` a few times and `balancer client` once, then kill a backend.

use std::time::Duration;

use coterie::{LocalMember, ServiceInstance};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{interval, timeout};
use tower::balance::p2c::Balance;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
use tower::{BoxError, ServiceExt, service_fn};

const SERVICE: &str = "greeter";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Registers an instance, and answers each connection with a greeting.
async fn backend(member: LocalMember) -> Result<(), BoxError> {
    let listener = TcpListener::bind((member.address().ip(), 0)).await?;
    let address = listener.local_addr()?;
    member.register(ServiceInstance::new(SERVICE, address.port())).await?;
    println!("listening on {address}");
    loop {
        let (mut connection, client) = listener.accept().await?;
        if let Err(error) = connection.write_all(format!("hello from {address}").as_bytes()).await {
            eprintln!("cannot answer {client}: {error}");
        }
    }
}

async fn request_greeting(address: String) -> std::io::Result<String> {
    let mut greeting = String::new();
    TcpStream::connect(address).await?.read_to_string(&mut greeting).await?;
    Ok(greeting)
}

/// Sends each request to the less loaded of two random instances.
async fn client(member: LocalMember) -> Result<(), BoxError> {
    let endpoints = member.discover_endpoints(SERVICE, |endpoint| {
        service_fn(move |()| request_greeting(endpoint.authority()))
    })?;
    let mut balancer = Balance::new(PendingRequestsDiscover::new(endpoints, CompleteOnResponse::default()));
    let mut ticks = interval(Duration::from_millis(100));
    loop {
        ticks.tick().await;
        // The timeout also covers the wait for an available instance.
        match timeout(REQUEST_TIMEOUT, (&mut balancer).oneshot(())).await {
            Ok(Ok(greeting)) => println!("{}", greeting.escape_debug()),
            Ok(Err(error)) => println!("the request failed: {error}"),
            Err(_) => println!("no backend answered within {REQUEST_TIMEOUT:?}"),
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    match std::env::args().nth(1).as_deref() {
        Some("backend") => backend(coterie::join("127.0.0.1:0").await?).await,
        Some("client") => client(coterie::join("127.0.0.1:0").await?).await,
        _ => Err("expected one argument: backend or client".into()),
    }
}
