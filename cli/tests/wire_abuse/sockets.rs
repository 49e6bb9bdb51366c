//! Raw sockets and hand-built frames.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};

use crate::common::DEADLINE;

pub(crate) fn frame(payload: &[u8]) -> Vec<u8> {
    let mut frame = u32::try_from(payload.len()).expect("a short frame").to_be_bytes().to_vec();
    frame.extend_from_slice(payload);
    frame
}

pub(crate) fn json_frame(message: &Value) -> Vec<u8> {
    frame(message.to_string().as_bytes())
}

pub(crate) fn ping() -> Value {
    json!({"type": "PING", "from_ip": "192.0.2.7", "from_port": 9})
}

pub(crate) fn connect(to: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(to).expect("the node accepts connections");
    stream.set_nodelay(true).expect("the socket option is supported");
    stream.set_read_timeout(Some(DEADLINE)).expect("the socket option is supported");
    stream
}

pub(crate) fn read_message(mut stream: &TcpStream) -> io::Result<Value> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut payload = vec![0; usize::try_from(u32::from_be_bytes(length)).expect("32 bits fit")];
    stream.read_exact(&mut payload)?;
    Ok(serde_json::from_slice(&payload)?)
}

pub(crate) fn round_trip(to: SocketAddr, request: &Value) -> Value {
    let mut stream = connect(to);
    stream.write_all(&json_frame(request)).expect("the node reads the data");
    read_message(&stream).expect("the node answers")
}

/// Waits until the other end closes the connection, ignoring any data that arrives first.
pub(crate) fn wait_for_close(description: &str, mut stream: &TcpStream) {
    let mut rest = [0; 4096];
    let mut received = Vec::new();
    loop {
        match stream.read(&mut rest) {
            Ok(0) => return,
            Ok(count) => received.extend_from_slice(&rest[..count]),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return,
            Err(error) => {
                panic!(
                    "{description}: still open after {DEADLINE:?} ({error}), received {} bytes",
                    received.len()
                )
            }
        }
    }
}
