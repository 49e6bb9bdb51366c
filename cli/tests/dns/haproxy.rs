//! A real HAProxy with the shipped `server-template` configuration.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpListener};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use coterie_local_cluster::NodeProcess;

use super::dig::{dns_address, is_installed};
use super::{add_peer, start_seeds};
use crate::common::{DEADLINE, wait_for_success, wait_until};

/// Starts a web server that answers with `name`, and returns its port.
fn serve(ip: IpAddr, name: &'static str) -> u16 {
    let listener = TcpListener::bind((ip, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{name}");
        }
    });
    port
}

/// Returns the body of one response, or the status if it is not 200.
fn fetch(front: &Path) -> Option<String> {
    let mut stream = UnixStream::connect(front).ok()?;
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?;
    Some(if status == "200" { body } else { status }.to_owned())
}

/// The web servers never stop, so only DNS can make HAProxy stop using one.
fn follows_the_instances(change_config: impl Fn(String) -> String) {
    if !is_installed("haproxy") {
        return;
    }
    let mut cluster = start_seeds(1, "--dns 0");
    let ip = cluster.ip;
    let [one, two] =
        ["one", "two"].map(|name| add_peer(&mut cluster, &format!("--service web:{}", serve(ip, name))));
    let files = tempfile::tempdir().unwrap();
    let (front, config) = (files.path().join("front"), files.path().join("haproxy.cfg"));
    let text = change_config(include_str!("../../../deploy/haproxy-dns.cfg").to_owned())
        .replace("127.0.0.1:8600", &dns_address(&cluster, 0).to_string())
        .replace("127.0.0.1:8000", front.to_str().unwrap());
    std::fs::write(&config, text).unwrap();
    let _haproxy =
        NodeProcess::spawn(Command::new("haproxy").arg("-f").arg(&config).stderr(Stdio::null())).unwrap();
    let wait_for_pages = |expected: &[&str]| {
        let expected: BTreeSet<_> = expected.iter().map(|page| Some((*page).to_owned())).collect();
        wait_until(&format!("{expected:?}"), || {
            (0..8).map(|_| fetch(&front)).collect::<BTreeSet<_>>() == expected
        });
    };
    wait_for_pages(&["one", "two"]);
    cluster.kill(one);
    wait_for_pages(&["two"]);
    wait_for_success(&[
        "drain",
        &cluster.address(two).to_string(),
        "--seed",
        &cluster.address(0).to_string(),
    ]);
    wait_for_pages(&["503"]);
    add_peer(&mut cluster, &format!("--service web:{}", serve(ip, "three")));
    wait_for_pages(&["three"]);
}

#[test]
fn haproxy_follows_the_instances_over_udp() {
    follows_the_instances(|config| config);
}

#[test]
fn haproxy_follows_the_instances_over_tcp() {
    follows_the_instances(|config| {
        config.replace("local 127", "local tcp@127").replace("size 4096", "size 65535")
    });
}
