//! Leader election: one of the running copies writes to the store. It sends its fencing token with each write, so that
//! `fenced_store.rs` can reject a former leader.

use std::time::Duration;

use coterie::Leadership;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Sends one write to the store and returns the reply.
async fn write(store: &str, token: u64, value: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(store).await?;
    stream.write_all(format!("{token} {value}\n").as_bytes()).await?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer).await?;
    Ok(answer.trim().to_owned())
}

/// Does the leader's work until the future is dropped.
async fn work(store: &str, leadership: &Leadership, value: &str) {
    loop {
        // After a pause, `lost` can be late. This check is not.
        if leadership.is_leader() {
            match timeout(Duration::from_secs(1), write(store, leadership.token(), value)).await {
                Ok(Ok(answer)) => println!("{answer}"),
                Ok(Err(error)) => eprintln!("cannot write to {store}: {error}"),
                Err(_) => eprintln!("no answer from {store}"),
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = std::env::args().nth(1).ok_or("usage: leader STORE_ADDRESS")?;
    let mut join = coterie::join("127.0.0.1:0");
    if let Some(file) = std::env::var_os("COTERIE_TOKEN_FILE") {
        join = join.token_file(file);
    }
    // The work ends with this process, so the host's peer may end the lease as soon as it sees the exit.
    if let Some(socket) = std::env::var_os("PEER_SOCKET") {
        join = join.witness(socket);
    }
    let member = join.await?;
    println!("{} joined the cluster", member.address());
    let value = format!("by {}", member.address());
    loop {
        let leadership = member.election("writer").campaign().await?;
        println!("leading with token {}", leadership.token());
        tokio::select! {
            () = work(&store, &leadership, &value) => {}
            reason = leadership.lost() => println!("lost the leadership: {reason}"),
        }
    }
}
