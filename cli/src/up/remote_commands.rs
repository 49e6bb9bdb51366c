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
const COMMAND_BYTES_MAX: u64 = 1_100;

/// The timeout for one connection, from accept to reply.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The capacity of the command queue. Further connections wait.
const WAITING_MAX: usize = 16;

/// A command line from the web page, and the channel for its result.
pub(super) struct RemoteCommand {
    pub(super) line: String,
    answer: oneshot::Sender<Result<String, String>>,
}

impl RemoteCommand {
    /// Sends the command's result to the client.
    pub(super) fn answer(self, result: Result<String, String>) {
        // The client may be gone, for example if the command killed the seed that forwarded it.
        let _ = self.answer.send(result);
    }
}

/// The queue of commands that have not been executed yet.
pub(super) struct RemoteCommands(mpsc::Receiver<RemoteCommand>);

impl RemoteCommands {
    /// Listens on a free loopback port and writes its address to `file`. An empty line is answered with `names`, the
    /// list of nodes.
    pub(super) async fn listen(file: &Path, names: String) -> Result<Self, Failure> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        std::fs::write(file, listener.local_addr()?.to_string())?;
        let (commands, waiting) = mpsc::channel(WAITING_MAX);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let commands = commands.clone();
                let names = names.clone();
                tokio::spawn(timeout(COMMAND_TIMEOUT, serve_connection(stream, commands, names)));
            }
        });
        Ok(RemoteCommands(waiting))
    }

    /// Returns the next queued command, without blocking.
    pub(super) fn next(&mut self) -> Option<RemoteCommand> {
        self.0.try_recv().ok()
    }
}

/// Reads one line and writes one reply.
///
/// A web page cannot make a browser send a command here, because an HTTP request line is not a valid command.
async fn serve_connection(
    mut stream: TcpStream,
    commands: mpsc::Sender<RemoteCommand>,
    names: String,
) -> Option<()> {
    let mut line = String::new();
    BufReader::new((&mut stream).take(COMMAND_BYTES_MAX)).read_line(&mut line).await.ok()?;
    let result = if line.trim().is_empty() {
        Ok(names)
    } else {
        let (answer, result) = oneshot::channel();
        commands.send(RemoteCommand { line, answer }).await.ok()?;
        result.await.ok()?
    };
    let (word, text) = match &result {
        Ok(text) => ("done", text),
        Err(text) => ("refused", text),
    };
    stream.write_all(format!("{word}\n{text}").as_bytes()).await.ok()
}
