//! Receives prompt commands from the web page, which a seed forwards over a loopback TCP connection.
//!
//! The seed sends one line. The reply is a line with `done` or `refused`, followed by the output.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use coterie_common::net::Failure;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// The maximum size of a request: a `send` command with its message.
const ORDER_BYTES_MAX: u64 = 1_100;

/// The timeout for one connection, from accept to reply.
const ORDER_TIME_MAX: Duration = Duration::from_secs(5);

/// The capacity of the command queue. Further connections wait.
const WAITING_MAX: usize = 16;

/// A command line from the web page, and the channel for its result.
pub(super) struct Order {
    pub(super) line: String,
    answer: oneshot::Sender<Result<String, String>>,
}

impl Order {
    /// Sends the command's result to the client.
    pub(super) fn answer(self, said: Result<String, String>) {
        // The client may be gone, for example if the command killed the seed that forwarded it.
        let _ = self.answer.send(said);
    }
}

/// The queue of commands that have not been executed yet.
pub(super) struct Orders(mpsc::Receiver<Order>);

impl Orders {
    /// Listens on a free loopback port and writes its address to `file`. An empty line is answered with `names`, the
    /// list of nodes.
    pub(super) async fn take(file: &Path, names: String) -> Result<Self, Failure> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        std::fs::write(file, listener.local_addr()?.to_string())?;
        let (orders, waiting) = mpsc::channel(WAITING_MAX);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let orders = orders.clone();
                let names = names.clone();
                tokio::spawn(timeout(ORDER_TIME_MAX, converse(stream, orders, names)));
            }
        });
        Ok(Orders(waiting))
    }

    /// Returns the next queued command, without blocking.
    pub(super) fn next(&mut self) -> Option<Order> {
        self.0.try_recv().ok()
    }
}

/// Reads one line and writes one reply.
///
/// A web page cannot make a browser send a command here, because an HTTP request line is not a valid command.
async fn converse(mut stream: TcpStream, orders: mpsc::Sender<Order>, names: String) -> Option<()> {
    let mut line = String::new();
    BufReader::new((&mut stream).take(ORDER_BYTES_MAX)).read_line(&mut line).await.ok()?;
    let said = if line.trim().is_empty() {
        Ok(names)
    } else {
        let (answer, said) = oneshot::channel();
        orders.send(Order { line, answer }).await.ok()?;
        said.await.ok()?
    };
    let (word, text) = match &said {
        Ok(text) => ("done", text),
        Err(text) => ("refused", text),
    };
    stream.write_all(format!("{word}\n{text}").as_bytes()).await.ok()
}
