//! The hidden `benchmark backend`, which is the service of the discovery and Consul benchmarks, and its client.
//!
//! A request is a connection and one byte. The answer is the backend's process ID.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};

use clap::Args;
use coterie_common::net::Failure;

/// Command-line options of the hidden `benchmark backend`.
#[derive(Args, Clone, Debug)]
pub(crate) struct BackendArgs {
    /// Address to listen on
    address: SocketAddr,
}

/// Answers requests, one at a time, until it is killed.
pub(crate) fn run(args: &BackendArgs) -> Result<(), Failure> {
    for stream in TcpListener::bind(args.address)?.incoming() {
        // A health check closes its connection without a request.
        let _ = stream.and_then(|mut stream| {
            stream.read_exact(&mut [0])?;
            stream.write_all(&std::process::id().to_be_bytes())
        });
    }
    Ok(())
}

/// Sends one request, and returns the backend's process ID.
pub(crate) async fn request(address: SocketAddr) -> std::io::Result<i32> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let mut stream = tokio::net::TcpStream::connect(address).await?;
    stream.write_u8(0).await?;
    stream.read_i32().await
}
