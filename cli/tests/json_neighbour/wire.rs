//! Framing and JSON helpers, written from the protocol reference without the product's codec.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::common::DEADLINE;

pub(crate) fn frame(message: &Value) -> Vec<u8> {
    let payload = message.to_string().into_bytes();
    let mut frame = u32::try_from(payload.len()).expect("a short frame").to_be_bytes().to_vec();
    frame.extend_from_slice(&payload);
    frame
}

pub(crate) fn write_frame(mut stream: &TcpStream, message: &Value) -> io::Result<()> {
    stream.write_all(&frame(message))
}

/// Reads the next frame's payload. Fails if the connection has closed.
pub(crate) fn read_frame(mut stream: &TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut payload = vec![0; usize::try_from(u32::from_be_bytes(length)).expect("32 bits fit")];
    stream.read_exact(&mut payload)?;
    Ok(payload)
}

pub(crate) fn read_message(stream: &TcpStream) -> io::Result<Value> {
    let payload = read_frame(stream)?;
    assert_eq!(payload.first(), Some(&b'{'), "a JSON peer must be answered in JSON: {payload:?}");
    Ok(serde_json::from_slice(&payload).expect("the node sends valid JSON"))
}

pub(crate) fn connect(to: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(to).expect("the node accepts connections");
    stream.set_nodelay(true).expect("the socket option is supported");
    stream.set_read_timeout(Some(DEADLINE)).expect("the socket option is supported");
    stream
}

/// Sends one request on a new connection and returns the response.
pub(crate) fn round_trip(to: SocketAddr, request: &Value) -> Value {
    let stream = connect(to);
    write_frame(&stream, request).expect("the node reads the data");
    read_message(&stream).expect("the node answers")
}

pub(crate) fn sha256_hex(content: &str) -> String {
    Sha256::digest(content.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn text<'a>(message: &'a Value, key: &str) -> &'a str {
    message[key].as_str().unwrap_or("")
}

/// Returns the address in the fields `{prefix}ip` and `{prefix}port`.
pub(crate) fn address_in(message: &Value, prefix: &str) -> String {
    format!("{}:{}", text(message, &format!("{prefix}ip")), message[format!("{prefix}port")])
}

pub(crate) fn addresses(peer_list: &Value) -> Vec<String> {
    let peers = peer_list.as_array().expect("peer_list is a list");
    for peer in peers {
        assert!(peer["degree"].is_u64(), "{peer} has a degree");
    }
    peers.iter().map(|peer| address_in(peer, "")).collect()
}
