//! Orders that come from the page: a seed dials, says one line, and is told what came of it.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use coterie_common::net::Failure;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// The longest order: what somebody says, and the word before it.
const ORDER_BYTES_MAX: u64 = 1_100;

/// How long whoever dials may take for its line.
const ORDER_TIME_MAX: Duration = Duration::from_secs(5);

/// Orders that wait at once; more wait to be read.
const WAITING_MAX: usize = 16;

/// A line, and where the answer goes.
pub(super) struct Order {
    pub(super) line: String,
    answer: oneshot::Sender<Result<String, String>>,
}

impl Order {
    /// This came of it.
    pub(super) fn answer(self, said: Result<String, String>) {
        // Who has asked may be gone: the seed that was to be killed is.
        let _ = self.answer.send(said);
    }
}

/// The orders that came and are not obeyed yet.
pub(super) struct Orders(mpsc::Receiver<Order>);

impl Orders {
    /// Takes orders from now on, at an address that stands in `file`. An empty line asks who the nodes are, and is
    /// answered with `names`.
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

    /// The next one, if there is one.
    pub(super) fn next(&mut self) -> Option<Order> {
        self.0.try_recv().ok()
    }
}

/// One line, and one answer. No browser is obeyed that was made to dial: its first line is none of ours.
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
