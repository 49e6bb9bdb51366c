//! A client of a Serf agent that sends and streams user events. The agent's RPC consists of flat MessagePack maps.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;

use crate::broadcast::driver::Driver;

// MessagePack's type markers.
const FIX_MAP: u8 = 0x80;
const FIX_STRING: u8 = 0xa0;
const FALSE: u8 = 0xc2;
const UINT_64: u8 = 0xcf;
const STRING_16: u8 = 0xda;

pub(super) fn run(mut stream: &TcpStream) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut sequence = 0;
    let mut request = |command: &[u8], body: &[(&str, Vec<u8>)]| {
        sequence += 1;
        let header = map(&[("Command", string(command)), ("Seq", integer(sequence))]);
        stream.write_all(&[header, map(body)].concat())
    };
    request(b"handshake", &[("Version", integer(1))])?;
    read_map(&mut reader)?;
    request(b"stream", &[("Type", string(b"user"))])?;
    read_map(&mut reader)?;
    let (driver, mut numbers) = Driver::start();
    let receiver = driver.clone();
    std::thread::spawn(move || {
        loop {
            match read_map(&mut reader) {
                Ok(Some(payload)) => receiver.record_delivery(&payload),
                Ok(None) => {}
                Err(error) => return eprintln!("cannot read from the Serf agent: {error}"),
            }
        }
    });
    while let Some(number) = numbers.blocking_recv() {
        let payload = string(&driver.create_payload(number));
        request(b"event", &[("Name", string(b"all")), ("Payload", payload), ("Coalesce", vec![FALSE])])?;
    }
    Ok(())
}

fn integer(value: u64) -> Vec<u8> {
    [&[UINT_64][..], &value.to_be_bytes()].concat()
}

fn string(bytes: &[u8]) -> Vec<u8> {
    [&[STRING_16][..], &(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

fn map(entries: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let mut bytes = vec![FIX_MAP + entries.len() as u8];
    for (key, value) in entries {
        bytes.extend(string(key.as_bytes()));
        bytes.extend(value);
    }
    bytes
}

/// Reads a response's header or an event, and returns the payload of an event. Fails if the header has an error.
fn read_map(reader: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut payload = None;
    for _ in FIX_MAP..read_bytes(reader, 1)?[0] {
        let (key, value) = (read_scalar(reader)?, read_scalar(reader)?);
        match &key[..] {
            b"Error" if !value.is_empty() => return Err(io::Error::other(String::from_utf8_lossy(&value))),
            b"Payload" => payload = Some(value),
            _ => {}
        }
    }
    Ok(payload)
}

/// Reads one value, and returns the bytes that follow its marker and its length.
fn read_scalar(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let count = match read_bytes(reader, 1)?[0] {
        // Small integers, nil and booleans.
        ..FIX_MAP | 0xc0..=0xc3 => 0,
        marker @ FIX_STRING..0xc0 => usize::from(marker - FIX_STRING),
        // Unsigned integers of 1, 2, 4 and 8 bytes.
        marker @ 0xcc..=UINT_64 => 1 << (marker - 0xcc),
        // Binary data and strings with a length of one byte.
        0xc4 | 0xd9 => usize::from(read_bytes(reader, 1)?[0]),
        STRING_16 => read_bytes(reader, 2)?.into_iter().fold(0, |high, low| high << 8 | usize::from(low)),
        marker => return Err(io::Error::other(format!("unexpected MessagePack marker {marker:#x}"))),
    };
    read_bytes(reader, count)
}

fn read_bytes(reader: &mut impl Read, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; count];
    reader.read_exact(&mut bytes)?;
    Ok(bytes)
}
