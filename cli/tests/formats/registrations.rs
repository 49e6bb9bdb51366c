//! The current peer opens the registrations file that a release wrote.

use std::io::Read;
use std::net::TcpListener;

use serde_json::Value;

use super::archive::{Stored, includes};
use crate::common::http::{http_address, http_request, json};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, became_true, unique_ip, wait_until};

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

/// Moves the expiry of each TTL report to the year 2255. A peer shortens it to one TTL.
fn postpone_expiries(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(postpone_expiries),
        Value::Object(fields) => {
            fields.entry("expires_at").and_modify(|micros| *micros = 9_000_000_000_000_000_u64.into());
            fields.values_mut().for_each(postpone_expiries);
        }
        _ => {}
    }
}

#[test]
fn released_registrations_file_loads_completely() {
    for release in ["fcc609fa", "f8074e71", "e5bb60ff", "64252871"] {
        assert_file_loads(Stored::unpack(release, "registrations"), 1);
    }
}

#[test]
fn released_registrations_file_of_format_2_loads_completely() {
    for release in ["f8074e71", "e5bb60ff", "64252871"] {
        assert_file_loads(Stored::unpack(release, "registrations-2"), 2);
    }
}

#[test]
fn released_registrations_file_of_format_3_loads_completely() {
    for release in ["e5bb60ff", "64252871"] {
        assert_file_loads(Stored::unpack(release, "registrations-3"), 3);
    }
}

fn assert_file_loads(Stored { directory, expected }: Stored, format: u8) {
    let file = directory.path().join("registrations.json");
    let read = || std::fs::read_to_string(&file).unwrap();
    // The checks probe a fixed port, so they get this test's listener instead.
    let target = TcpListener::bind((unique_ip(), 0)).unwrap();
    let text =
        read().replace(expected["check_target"].as_str().unwrap(), &target.local_addr().unwrap().to_string());
    let mut released: Value = text.parse().unwrap();
    assert_eq!(released["coterie_registrations"], format);
    postpone_expiries(&mut released);
    std::fs::write(&file, released.to_string()).unwrap();

    let services = directory.path().join("services");
    let mut options = vec!["--http=0", "--consul=0", "--registrations-file", file.to_str().unwrap()];
    if services.exists() {
        options.extend(["--services-dir", services.to_str().unwrap()]);
    }
    let mut cluster = TestCluster::form_with_long_timeouts(1, 1, &options);
    let count = expected["registrations"].as_array().unwrap().len().to_string();
    cluster
        .wait_for("all instances", 0, &[0], |_, it| it.event == "INSTANCES" && it.get("instances") == count);
    for (path, expected) in expected["consul"].as_object().into_iter().flatten() {
        let read = || json(cluster.server_address(1, "consul"), path);
        assert!(became_true(|| includes(&read(), expected)), "{path} is {}, and was {expected}", read());
    }
    let peer = http_address(&cluster, 1);
    let found = json(peer, "/v1/registrations");
    assert!(includes(&found, &expected["registrations"]), "{found}");
    assert_probes(&target);

    // No answer shows the other options of a check, but the peer writes them back with the next change.
    assert_eq!(http_request(peer, "PUT /v1/registrations/added HTTP/1.1", r#"{"service": "web"}"#).0, 204);
    let mut written: Value = read().parse().unwrap();
    postpone_expiries(&mut written);
    assert!(written != released && includes(&written["instances"], &released["instances"]), "{written}");
    assert!(includes(&written["node"], &released["node"]), "{written}");
}
