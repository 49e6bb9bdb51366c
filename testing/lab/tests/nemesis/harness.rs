//! What the clusters share: programs on a lab's hosts, the socket of the workers' store, and HTTP requests.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use coterie_lab::Lab;

/// Returns a command that runs `program` on a host. It inherits only the variable `PATH`.
pub(crate) fn command_on(lab: &Lab, host: usize, program: impl AsRef<OsStr>) -> Command {
    // `ip netns exec` would hide the control groups from a node.
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{}-{}", lab.name(), lab.hosts[host].name));
    // The kernel shares the processors between sessions, so a busy trial cannot starve another.
    command.arg("setsid").arg(program);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).stdin(Stdio::null());
    command
}

/// Returns a command that runs a copy of this test program on a host, with only the function `test`.
pub(crate) fn test_on(lab: &Lab, host: usize, test: &str) -> Command {
    let mut command = command_on(lab, host, std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]);
    command
}

/// The Unix socket of a store. The workers reach it from every network namespace, and no network fault affects it.
pub(crate) struct StoreSocket(PathBuf);

pub(crate) fn socket_path(directory: &Path) -> PathBuf {
    directory.join("store.socket")
}

impl StoreSocket {
    /// Passes each datagram to `receive` in another thread. A full socket would block the workers.
    pub(crate) fn listen(directory: &Path, mut receive: impl FnMut(&[u8]) + Send + 'static) -> Self {
        let path = socket_path(directory);
        let socket = UnixDatagram::bind(&path).unwrap();
        std::thread::spawn(move || {
            let mut buffer = [0; 256];
            while let length @ 1.. = socket.recv(&mut buffer).unwrap() {
                receive(&buffer[..length]);
            }
        });
        StoreSocket(path)
    }
}

impl Drop for StoreSocket {
    fn drop(&mut self) {
        // An empty datagram ends the thread.
        let _ = UnixDatagram::unbound().and_then(|socket| socket.send_to(&[], &self.0));
    }
}

/// Sends an HTTP request. `call` is the method and the path, and each of `headers` follows a line break.
pub(crate) fn send(mut stream: impl Write, call: &str, headers: &str, body: &str) -> io::Result<()> {
    let length = body.len();
    let head = format!("{call} HTTP/1.1{headers}\r\nContent-Length: {length}\r\nConnection: close");
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())
}

/// Like [`send`], and returns the status and the body of the response.
pub(crate) fn request(
    mut stream: impl Read + Write,
    call: &str,
    headers: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    send(&mut stream, call, headers, body)?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    // A node that is killed may leave a part of its response.
    let parse = || {
        let (head, body) = response.split_once("\r\n\r\n")?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let status = head.split(' ').nth(1)?.parse().ok()?;
        (length.unwrap_or("0").parse() == Ok(body.len())).then(|| (status, body.to_owned()))
    };
    parse().ok_or_else(|| io::Error::other(format!("incomplete response {response:?}")))
}
