"""Sends requests through HAProxy and nginx, set up as in the manual, while their backends fail."""

import http.client
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest
from processes import DEADLINE_SECONDS, wait_until
from recipes_host import IP, ROOT, Host, blocks, replace

BALANCING, DISCOVERY = "integrate/balancing.md", "integrate/discovery.md"
PORTS = {"one": 8001, "two": 8002, "three": 8003}
FILES = ["haproxy-dns.cfg", "haproxy-services.j2", "haproxy.j2", "nginx-services.j2"]
every_file = pytest.mark.parametrize("file", FILES)


@pytest.fixture
def host(tmp_path):
    with Host(tmp_path) as host:
        yield host


class Proxy:
    def __init__(self, port):
        self.port = port

    def request(self, path="/", method="GET", body=None):
        """Returns the body of the response, or its status if that is not 200, or the error."""
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE_SECONDS)) as connection:
                connection.request(method, path, body)
                response = connection.getresponse()
                return response.read().decode() if response.status == 200 else response.status
        except (OSError, http.client.HTTPException) as error:
            return repr(error)

    def wait_for(self, *answers):
        wait_until(f"answers from {answers}", lambda: {self.request() for _ in range(12)} == set(answers))

    @contextmanager
    def losing_no_request(self):
        """Four clients send requests throughout the block, and all must get an answer from a backend."""
        answers, done = [], threading.Event()

        def send():
            while not done.wait(0.05):
                answers.append(self.request())

        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(send) for _ in range(4)]
            try:
                wait_until("the first requests", lambda: len(answers) > 8)
                yield
            finally:
                done.set()
        for client in clients:
            client.result()
        lost = [answer for answer in answers if answer not in PORTS]
        print(f"{len(lost)} of {len(answers)} requests were lost")
        assert lost == []


def start_backends(host, names=PORTS):
    peers = {}
    for name in names:
        port = PORTS[name]
        peers[name] = host.start(
            f"coterie peer {IP} {port - 1000} --tag name={name},role=web,port={port} --service web:{port} "
            f"--health-check http:/healthz -- python3 deploy/tests/recipes_backend.py {name} {port}"
        )
    wait_until("the backends", lambda: host.available() >= {f"{IP}:{PORTS[name]}" for name in names})
    return peers


def start_proxy(host, file, after_setup=""):
    """Follows the manual's steps for a shipped file."""
    if file == "haproxy-dns.cfg":
        host.start(blocks(DISCOVERY, "Balance requests with HAProxy")[0])
        return Proxy(8000)
    program = "nginx" if file.startswith("nginx") else "HAProxy"
    setup, start = blocks(BALANCING, program)
    directory, peer = start.splitlines()
    if file == "haproxy.j2":
        (peer,) = re.findall(r"coterie peer .*", (ROOT / "deploy" / file).read_text())
    # Debian starts the proxy when it is installed.
    host.run(f"systemctl start {program.lower()}\n{setup}{after_setup}\n{directory}")
    host.start(peer)
    return Proxy(8080)


def start_all(host, file):
    host.start_seed("--dns 8600")
    peers = start_backends(host)
    proxy = start_proxy(host, file)
    proxy.wait_for(*PORTS)
    return proxy, peers


def receivers(host, path):
    """Returns the name of the backend for each time that a request for `path` has arrived."""
    return [line.split()[0] for line in host.read("/root/requests").splitlines() if line.endswith(f" {path}")]


def cause_fault(host, proxy, fault, method="GET"):
    """Sends requests until one makes the backend `one` fail. Returns that request's answer and its receivers."""
    for number in range(100):
        path = f"/{number}?victim=one&fault={fault}"
        answer = proxy.request(path, method)
        if "one" in receivers(host, path):
            return answer, receivers(host, path)
    pytest.fail("no request has reached the backend")


def edit_file(host, file, line, addition):
    """Adds text to the host's copy of a shipped file, after the first line that contains `line`."""
    path = host.path(f"/root/deploy/{file}")
    (whole, *_) = [it for it in path.read_text().splitlines(keepends=True) if line in it]
    path.write_text(replace(path.read_text(), whole, whole + addition))


def test_every_shipped_file_is_tested():
    assert sorted(path.name for name in ("haproxy*", "nginx*") for path in (ROOT / "deploy").glob(name)) == FILES


@every_file
@pytest.mark.parametrize("fault", ["kill", "kill-peer", "hang", "hang-both"])
def test_failing_backend_loses_no_request(host, file, fault):
    proxy, _ = start_all(host, file)
    with proxy.losing_no_request():
        answer, _ = cause_fault(host, proxy, fault)
        assert answer in ("two", "three")
        wait_until("the cluster to notice", lambda: host.available() == {f"{IP}:8002", f"{IP}:8003"})
        # Retries hide the failed backend, so only a further change shows that the proxy has the new list.
        host.run("coterie drain two")
        proxy.wait_for("three")


@every_file
def test_drained_backend_finishes_its_requests(host, file):
    proxy, peers = start_all(host, file)
    with proxy.losing_no_request(), ThreadPoolExecutor(100) as pool:
        path, held = "/?until=/root/released", []
        while "one" not in receivers(host, path):
            held.append(pool.submit(proxy.request, path, "POST"))
            wait_until("the request to arrive", lambda: len(receivers(host, path)) == len(held))
        try:
            host.run("coterie drain one")
            proxy.wait_for("two", "three")
        finally:
            host.run("touch released")
        assert [request.result() for request in held] == receivers(host, path)
        host.run("coterie drain one --undo")
        proxy.wait_for(*PORTS)
        peers["two"]("TERM")
        proxy.wait_for("one", "three")


@every_file
def test_post_is_never_sent_twice(host, file):
    proxy, _ = start_all(host, file)
    assert cause_fault(host, proxy, "kill", "POST") == (502, ["one"])


@pytest.mark.parametrize(("file", "arrivals"), [("haproxy-services.j2", 1), ("nginx-services.j2", 2)])
def test_only_nginx_repeats_a_put(host, file, arrivals):
    proxy, _ = start_all(host, file)
    assert len(cause_fault(host, proxy, "kill", "PUT")[1]) == arrivals


@every_file
def test_post_avoids_an_instance_that_refuses_connections(host, file):
    host.start_seed("--dns 8600")
    start_backends(host, ["one"])
    host.start(f"coterie peer {IP} 7009 --tag role=web,port=8009 --service web:8009")
    wait_until("the instance without a server", lambda: len(host.available()) == 2)
    proxy = start_proxy(host, file)
    wait_until("the proxy", lambda: proxy.request() == "one")
    assert {proxy.request("/", "POST", " body") for _ in range(12)} == {"one body"}


@every_file
def test_slow_requests_follow_the_manual(host, file):
    if file.startswith("nginx"):
        edit_file(host, file, "proxy_next_upstream_tries", *blocks(BALANCING, "Retries and timeouts", "nginx"))
    else:
        edit_file(host, file, "set-timeout", *blocks(BALANCING, "Retries and timeouts", "haproxy"))
    proxy, _ = start_all(host, file)
    with proxy.losing_no_request(), ThreadPoolExecutor() as pool:
        allowed = [("/post?seconds=4", "POST"), ("/put?seconds=4", "PUT"), ("/reports/1?seconds=4", "GET")]
        answers = [pool.submit(proxy.request, *request) for request in allowed]
        assert proxy.request("/?seconds=20") == 504
        # nginx tries each of the three instances once.
        assert len(receivers(host, "/?seconds=20")) == (3 if file.startswith("nginx") else 4)
        assert [[answer.result()] for answer in answers] == [receivers(host, path) for path, _ in allowed]
        assert {proxy.request() for _ in range(12)} <= set(PORTS)


@every_file
def test_proxy_starts_before_its_file_and_without_instances(host, file):
    host.start_seed("--dns 8600")
    # At boot, the proxy may start before the peer. HAProxy then fails.
    boot = "systemctl restart nginx" if file.startswith("nginx") else "systemctl restart haproxy || true"
    proxy = start_proxy(host, file, boot)
    proxy.wait_for(502 if file.startswith("nginx") else 503)
    start_backends(host, ["one"])
    proxy.wait_for("one")


@pytest.mark.parametrize("file", [file for file in FILES if file.endswith(".j2")])
def test_only_a_changed_file_causes_a_reload(host, file):
    host.start_seed()
    start_backends(host, ["one"])
    # The hook finds this script before the real program. It records how many servers each reload has loaded.
    host.path("/usr/sbin/systemctl").write_text("""#!/bin/sh
        servers=$(cat /run/coterie/* | grep -c '^    server ')
        /usr/bin/systemctl "$@" || exit
        case $1 in reload*) echo $servers >>/root/reloads ;; esac
    """)
    host.run("chmod +x /usr/sbin/systemctl")
    proxy = start_proxy(host, file)
    proxy.wait_for("one")
    for _ in range(3):
        host.run("coterie lead cron -- true")
    # Hooks run in order, so a needless reload would precede this one.
    host.start(f"coterie peer {IP} 7009 --tag role=web,port=8009 --service web:8009")
    wait_until("the reload", lambda: "2" in host.read("/root/reloads"))
    assert host.read("/root/reloads").split() == ["1", "2"]


def test_haproxy_keeps_its_backends_while_its_node_is_away(host):
    seed = host.start_seed("--dns 8600")
    start_backends(host)
    proxy = start_proxy(host, "haproxy-dns.cfg")
    proxy.wait_for(*PORTS)
    with proxy.losing_no_request():
        seed("KILL")
        # By default, HAProxy drops its backends after 30 s without an answer.
        time.sleep(35)
        proxy.wait_for(*PORTS)


def test_haproxy_follows_a_second_node(host):
    edit_file(host, "haproxy-dns.cfg", "nameserver", *blocks(DISCOVERY, "Balance requests with HAProxy", "haproxy"))
    host.run("ip address add 10.0.0.8/24 dev eth0")
    host.start_seed("--dns 10.0.0.8:8600")
    first = host.start(f"coterie peer {IP} 6001 --dns 8600")
    start_backends(host)
    proxy = start_proxy(host, "haproxy-dns.cfg")
    proxy.wait_for(*PORTS)
    with proxy.losing_no_request():
        first("KILL")
        host.run("coterie drain one")
        proxy.wait_for("two", "three")


def test_packaged_peer_reloads_after_a_change_during_a_reload(host):
    host.start_seed()
    start_backends(host)
    host.run(f"""
        systemd-sysusers /root/deploy/systemd/coterie.sysusers
        cp deploy/systemd/coterie-peer.service /etc/systemd/system/
        install -D -m 644 config.csv /etc/coterie/seeds.csv
        (cat deploy/systemd/peer.env; echo ADDRESS={IP}:6001) >/etc/coterie/peer.env
        mkdir /etc/systemd/system/nginx.service.d
        printf '[Service]\\nExecReload=sh -c "while [ -e /run/hold ]; do sleep 0.1; done"\\n' \\
            >/etc/systemd/system/nginx.service.d/hold.conf
        systemctl start nginx
    """)
    host.run(blocks(BALANCING, "nginx")[0])
    host.run(*blocks(BALANCING, "Reload from the packaged unit"))
    proxy = Proxy(8080)
    proxy.wait_for(*PORTS)
    wait_until("the reload to end", lambda: not host.succeeds("systemctl list-jobs | grep -e nginx -e coterie"))

    host.run("touch /run/hold; coterie drain one")
    proxy.wait_for("two", "three")
    host.run("coterie drain two")
    wait_until("the new file", lambda: ":8002" not in host.read("/run/coterie/nginx.conf"))
    host.run("rm /run/hold")
    proxy.wait_for("three")
    # systemd by default gives up on a unit that starts more than five times in 10 s.
    for _ in range(4):
        host.run("coterie drain two --undo")
        proxy.wait_for("two", "three")
        host.run("coterie drain two")
        proxy.wait_for("three")
