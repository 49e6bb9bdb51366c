//! Leader election: the oldest member leads. It sends its epoch with each write, so that `fenced_store.rs` can reject a
//! stale leader.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use coterie::Epoch;

/// Sends one write to the store and returns the reply.
fn write(store: &str, epoch: Epoch, value: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(store)?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    writeln!(stream, "{epoch} {value}")?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    Ok(answer.trim().to_owned())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = std::env::args().nth(1).ok_or("usage: leader STORE_ADDRESS")?;
    let member = coterie::join("127.0.0.1:0").await?;
    println!("{} joined the cluster", member.address());
    let mut interval = tokio::time::interval(Duration::from_millis(100));
    loop {
        interval.tick().await;
        // Take the leader and the epoch from the same view.
        let view = member.view();
        let oldest = view.members().min_by_key(|member| member.id.incarnation);
        if oldest.is_some_and(|oldest| oldest.id.address == member.address()) {
            match write(&store, view.epoch, &format!("by {}", member.address())) {
                Ok(answer) => println!("{answer}"),
                Err(error) => eprintln!("cannot write to {store}: {error}"),
            }
        }
    }
}
