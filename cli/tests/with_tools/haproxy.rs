//! A real HAProxy with the shipped templates.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

use coterie_common::net::ports;

use crate::backend::{Backend, block_on, metric};
use crate::common::http::{get, http_address, member_count};
use crate::common::{TestCluster, became_true, wait_until};
use crate::tool;

fn add_peer(cluster: &mut TestCluster, tags: &[&str]) -> usize {
    cluster.cluster.layout.peer_args =
        tags.iter().flat_map(|tag| ["--tag", tag]).map(str::to_owned).collect();
    cluster.add_peer()
}

#[test]
fn haproxy_accepts_the_template_for_every_kind_of_instance() {
    let files = tempfile::tempdir().unwrap();
    let config = files.path().join("haproxy.cfg");
    let option = format!("{}/../deploy/haproxy-services.j2:{}", env!("CARGO_MANIFEST_DIR"), config.display());
    let services = "web:80,web:81,id=a_b,weight=999,web:82,id=named,address=localhost,web:none,id=portless";
    let mut cluster = TestCluster::prepare(1, 1, &["--template", &option], &["--service", services]);
    cluster.start_all();
    let read = || std::fs::read_to_string(&config).unwrap_or_default();
    wait_until("three servers", || read().matches("    server ").count() == 3);
    assert!(read().contains(":81 weight 256 ") && read().contains(" localhost:82 weight 1 "), "{}", read());
    let output = tool("haproxy").args(["-c", "-dW", "-f"]).arg(&config).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn haproxy_template_serves_only_web_members() {
    let files = tempfile::tempdir().unwrap();
    let template = files.path().join("haproxy.j2");
    let config = files.path().join("haproxy.cfg");
    let front = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].socket();
    std::fs::write(
        &template,
        include_str!("../../../deploy/haproxy.j2").replace("bind :8080", &format!("bind {front}")),
    )
    .unwrap();
    let option = format!("{}:{}", template.display(), config.display());
    let mut cluster = TestCluster::prepare(1, 1, &["--http", "0", "--template", &option], &[]);
    cluster.start_all();
    let backend = TcpListener::bind((cluster.ip, 0)).unwrap();
    let port = backend.local_addr().unwrap().port();
    let web = add_peer(&mut cluster, &["role=web", &format!("port={port}")]);
    for tags in [
        &["role=web"][..],
        &["role=web", "port=80 backup"],
        &["role=web", "port=99999"],
        &["role=web", "port="],
    ] {
        add_peer(&mut cluster, tags);
    }
    let last = add_peer(&mut cluster, &["role=web", "port=1"]);
    let at = http_address(&cluster, 0);
    wait_until("all members", || member_count(at) == 7);
    let servers = || std::fs::read_to_string(&config).unwrap_or_default().matches("    server ").count();
    wait_until("both servers", || servers() == 2);
    cluster.kill(last);
    wait_until("the dead server to go", || servers() == 1);
    let text = std::fs::read_to_string(&config).unwrap();
    assert!(text.ends_with(&format!("{}:{port}\n", cluster.address(web).ip())), "{text}");

    let mut haproxy = tool("haproxy").arg("-f").arg(&config).stderr(Stdio::null()).spawn().unwrap();
    std::thread::spawn(move || {
        let mut client = backend.accept().unwrap().0;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            client.read_exact(&mut byte).unwrap();
            head.extend(byte);
        }
        client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nweb").unwrap();
    });
    let body = became_true(|| TcpStream::connect(front).is_ok()).then(|| get(front, "/").2);
    haproxy.kill().unwrap();
    haproxy.wait().unwrap();
    assert_eq!(body.as_deref(), Some("web"), "{text}");
}

#[test]
fn haproxy_template_serves_only_available_instances() {
    let files = tempfile::tempdir().unwrap();
    let template = files.path().join("haproxy.j2");
    let config = files.path().join("haproxy.cfg");
    let front = ports::free([127, 0, 0, 1].into(), 1).unwrap()[0].socket();
    let source = include_str!("../../../deploy/haproxy-services.j2");
    std::fs::write(&template, source.replace("bind :8080", &format!("bind {front}"))).unwrap();
    let option = format!("{}:{}", template.display(), config.display());
    let cluster = TestCluster::form(1, 1, &["--template", &option]);
    let wait_for_servers = |count| {
        wait_until(&format!("{count} servers"), || {
            std::fs::read_to_string(&config).is_ok_and(|text| text.matches("    server ").count() == count)
        });
    };
    wait_for_servers(0);
    let [one, two, sick, draining] = [(); 4].map(|()| Backend::start(&cluster, &[]));
    wait_for_servers(4);
    block_on(sick.member.set_instance_health("web", coterie::Health::Unhealthy));
    block_on(draining.member.set_draining(true));
    wait_for_servers(2);

    let mut haproxy = tool("haproxy").arg("-f").arg(&config).stderr(Stdio::null()).spawn().unwrap();
    let bodies =
        became_true(|| TcpStream::connect(front).is_ok()).then(|| [(); 4].map(|()| get(front, "/").2));
    haproxy.kill().unwrap();
    haproxy.wait().unwrap();
    let mut bodies = bodies.expect("HAProxy listens");
    let mut expected = [&one, &two, &one, &two].map(|backend| metric(backend.at));
    bodies.sort();
    expected.sort();
    assert_eq!(bodies, expected);

    drop((one, two, sick, draining));
    wait_for_servers(0);
    assert!(tool("haproxy").args(["-c", "-q", "-f"]).arg(&config).status().unwrap().success());
}
