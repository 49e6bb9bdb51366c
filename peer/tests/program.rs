//! The `peer` program as the parent of a command.

#![cfg(all(unix, feature = "cli"))]

use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

use coterie_common::net::ports::free;

#[test]
fn peer_exits_with_the_status_of_its_command() {
    let silent_seed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_peer"))
        .arg(free(Ipv4Addr::LOCALHOST.into(), 1).unwrap()[0].to_string())
        .args(["--seeds", &silent_seed.local_addr().unwrap().to_string()])
        .args(["--log-file=none", "--state-dir=none", "--join-timeout", "30s", "--", "sh", "-c", "exit 9"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(9), "{output:?}");
}
