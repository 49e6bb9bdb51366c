//! An HTTP server whose status a test controls.

use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread::JoinHandle;

use crate::common::DEADLINE;

/// The status that makes the server's thread end.
const STOP: u16 = 0;

/// Answers `GET /up` with the chosen status, and anything else with 404. Each answer has the `Location` of
/// another path. Dropping it closes the port.
pub(crate) struct Backend {
    pub(crate) address: SocketAddr,
    status: Arc<AtomicU16>,
    thread: Option<JoinHandle<()>>,
}

impl Backend {
    pub(crate) fn start(ip: IpAddr, status: u16) -> Self {
        let listener = TcpListener::bind((ip, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let status = Arc::new(AtomicU16::new(status));
        let shared = Arc::clone(&status);
        let thread = std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                stream.set_read_timeout(Some(DEADLINE)).unwrap();
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let is_expected =
                    head.starts_with(&["GET /up HTTP/1.1".to_owned(), format!("Host: {address}")]);
                let status = match shared.load(Ordering::SeqCst) {
                    STOP => return,
                    status if is_expected => status,
                    _ => 404,
                };
                let headers = "Location: /other\r\nContent-Length: 2";
                let _ = write!(stream, "HTTP/1.1 {status} Test\r\n{headers}\r\n\r\nok");
            }
        });
        Backend { address, status, thread: Some(thread) }
    }

    pub(crate) fn set_status(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.set_status(STOP);
        let _ = TcpStream::connect(self.address);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
