//! A store with fencing: it rejects a write whose token is lower than the highest it has seen. See `leader.rs`.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

/// Reads one request, `TOKEN VALUE`, and writes the reply.
fn serve(mut stream: TcpStream, highest: &mut u64) -> std::io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line)?;
    let (token, value) = line.trim().split_once(' ').unwrap_or_default();
    match token.parse::<u64>() {
        Ok(token) if token < *highest => writeln!(stream, "rejected: token {token} is lower than {highest}"),
        Ok(token) => {
            *highest = token;
            writeln!(stream, "stored with token {token}: {value}")
        }
        Err(_) => writeln!(stream, "rejected: expected TOKEN VALUE, got {line:?}"),
    }
}

fn main() -> std::io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("listening on {}", listener.local_addr()?);
    // A real store must persist this token together with the data, so that it survives a restart.
    let mut highest = 0;
    for stream in listener.incoming() {
        if let Err(error) = serve(stream?, &mut highest) {
            eprintln!("{error}");
        }
    }
    Ok(())
}
