//! A client of core NATS that publishes and subscribes to one subject.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, PoisonError};

use crate::broadcast::driver::Driver;

/// The size of each buffer, so that one system call carries hundreds of short messages.
const BUFFER_BYTES: usize = 64 << 10;

pub(super) fn run(mut stream: TcpStream) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, stream.try_clone()?);
    stream.write_all(b"CONNECT {\"verbose\":false,\"echo\":false}\r\nSUB all 1\r\nPING\r\n")?;
    while read_line(&mut reader)? != "PONG" {}
    let writer = Arc::new(Mutex::new(BufWriter::with_capacity(BUFFER_BYTES, stream)));
    let (driver, mut numbers) = Driver::start();
    let (receiver, pong_writer) = (driver.clone(), Arc::clone(&writer));
    std::thread::spawn(move || {
        while handle_operation(&mut reader, &pong_writer, &receiver).is_ok() {}
        // The server disconnects a slow consumer.
        receiver.record_notice();
    });
    while let Some(number) = numbers.blocking_recv() {
        let payload = driver.create_payload(number);
        let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
        write!(writer, "PUB all {}\r\n", payload.len())?;
        writer.write_all(&payload)?;
        writer.write_all(b"\r\n")?;
        if numbers.is_empty() {
            writer.flush()?;
        }
    }
    Ok(())
}

fn read_line(reader: &mut BufReader<TcpStream>) -> io::Result<String> {
    reader.lines().next().ok_or(io::ErrorKind::UnexpectedEof)?
}

fn handle_operation(
    reader: &mut BufReader<TcpStream>,
    writer: &Mutex<impl Write>,
    driver: &Driver,
) -> io::Result<()> {
    let line = read_line(reader)?;
    if let Some(bytes) = line.strip_prefix("MSG all 1 ") {
        let bytes: usize = bytes.parse().map_err(io::Error::other)?;
        let mut payload = vec![0; bytes + b"\r\n".len()];
        reader.read_exact(&mut payload)?;
        driver.record_delivery(&payload[..bytes]);
    } else if line == "PING" {
        let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.write_all(b"PONG\r\n")?;
        writer.flush()?;
    }
    Ok(())
}
