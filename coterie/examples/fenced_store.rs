//! A store with fencing: it rejects a write whose epoch is lower than the highest it has seen. See `leader.rs`.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

/// Reads one request, `EPOCH VALUE`, and writes the reply.
fn serve(mut stream: TcpStream, newest: &mut u64) -> std::io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line)?;
    let (epoch, value) = line.trim().split_once(' ').unwrap_or_default();
    match epoch.parse::<u64>() {
        Ok(epoch) if epoch < *newest => writeln!(stream, "rejected: epoch {epoch} is older than {newest}"),
        Ok(epoch) => {
            *newest = epoch;
            writeln!(stream, "stored at epoch {epoch}: {value}")
        }
        Err(_) => writeln!(stream, "rejected: expected EPOCH VALUE, got {line:?}"),
    }
}

fn main() -> std::io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("listening on {}", listener.local_addr()?);
    // A real store must persist this epoch together with the data, so that it survives a restart.
    let mut newest = 0;
    for stream in listener.incoming() {
        if let Err(error) = serve(stream?, &mut newest) {
            eprintln!("{error}");
        }
    }
    Ok(())
}
