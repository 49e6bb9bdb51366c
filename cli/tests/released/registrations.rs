//! The current peer opens the registrations file that a release wrote.

use std::io::Read;
use std::net::TcpListener;

use serde_json::Value;

use super::stores::{Stored, includes};
use crate::common::http::{http_address, http_request, json};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, unique_ip, wait_until};

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// Accepts probes until one has sent the file's HTTP request, and one has named the file's TLS server.
fn assert_probes(target: &TcpListener) {
    target.set_nonblocking(true).unwrap();
    let (mut has_request, mut has_handshake) = (false, false);
    wait_until("both probes", || {
        let Ok((mut stream, _)) = target.accept() else { return false };
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        let (mut received, mut byte) = (Vec::new(), [0]);
        while !received.ends_with(b"\r\n\r\nping") && !received.ends_with(b"web.a.invalid") {
            if stream.read_exact(&mut byte).is_err() {
                return false;
            }
            received.extend(byte);
        }
        let text = String::from_utf8_lossy(&received).to_lowercase();
        has_request |= text.starts_with("post /up?full=1 ") && text.contains("\r\nx-probe: one\r\n");
        has_handshake |= received[0] == TLS_HANDSHAKE;
        has_request && has_handshake
    });
}

#[test]
fn released_registrations_file_loads_completely() {
    let Stored { directory, expected } = Stored::unpack("fcc609fa", "registrations");
    let file = directory.path().join("registrations.json");
    let read = || std::fs::read_to_string(&file).unwrap();
    // The checks probe a fixed port, so they get this test's listener instead.
    let target = TcpListener::bind((unique_ip(), 0)).unwrap();
    let text =
        read().replace(expected["check_target"].as_str().unwrap(), &target.local_addr().unwrap().to_string());
    std::fs::write(&file, &text).unwrap();
    let released: Value = text.parse().unwrap();
    assert_eq!(released["coterie_registrations"], 1);

    let options = ["--http=0", "--registrations-file", file.to_str().unwrap()];
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &options);
    cluster
        .wait_for("both instances", 0, &[0], |_, it| it.event == "INSTANCES" && it.get("instances") == "2");
    let peer = http_address(&cluster, 1);
    let found = json(peer, "/v1/registrations");
    assert!(includes(&found, &expected["registrations"]), "{found}");
    assert_probes(&target);

    // No answer shows the other options of a check, but the peer writes them back with the next change.
    assert_eq!(http_request(peer, "PUT /v1/registrations/added HTTP/1.1", r#"{"service": "web"}"#).0, 204);
    let written: Value = read().parse().unwrap();
    assert!(written != released && includes(&written["instances"], &released["instances"]), "{written}");
}
