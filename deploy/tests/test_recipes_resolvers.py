"""Looks up a service through real resolvers and C libraries, set up as in docs/integrate/discovery.md."""

import re
import subprocess
from collections import Counter

import pytest
from processes import wait_until
from recipes_host import IP, Host, blocks, section

PAGE = "integrate/discovery.md"
WEB = "web.service.coterie"
# The name server that the host had before, and a name that only it knows.
SITE, SITE_NAME, SITE_IP = "10.0.1.53", "www.corp.example", "198.51.100.9"
# No server has the key with this digest. With it as the trust anchor, only exempt domains resolve.
UNKNOWN_KEY = "ab" * 32

STUB = "ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf"
RESOLVED_HOSTS = {
    "link": f"{STUB}; systemctl start systemd-resolved; resolvectl dns uplink {SITE}",
    "global": f"{STUB}; echo DNS={SITE} >>/etc/systemd/resolved.conf; systemctl start systemd-resolved",
    "resolv.conf": f"rm /etc/resolv.conf; echo nameserver {SITE} >/etc/resolv.conf; systemctl start systemd-resolved",
}

MUSL_CLIENT = """
#include <netdb.h>
int main(int count, char **words) {
    struct addrinfo *found;
    return getaddrinfo(words[1], 0, 0, &found) != 0;
}
"""


@pytest.fixture
def host(tmp_path):
    with Host(tmp_path) as host:
        yield host


def start_site_server(host):
    """Starts a name server in a second network namespace. It asks no other server."""
    host.run(f"""
        ip netns add site
        ip link add uplink type veth peer name eth0 netns site
        ip address add 10.0.1.7/24 dev uplink
        ip link set uplink up
        ip -n site address add {SITE}/24 dev eth0
        ip -n site link set eth0 up
    """)
    options = f"--no-daemon --conf-file=/dev/null --no-resolv --local=/#/ --host-record={SITE_NAME},{SITE_IP}"
    host.start(f"ip netns exec site dnsmasq {options}")
    wait_until("the site's server", lambda: dig(host, f"@{SITE} {SITE_NAME}") == [SITE_IP])


def dig(host, query):
    done = host.attempt(f"dig +short +tries=1 {query}")
    return done.stdout.splitlines() if done.returncode == 0 else []


def resolve(host, name):
    """Returns the addresses that the C library finds."""
    return {line.split()[0] for line in host.attempt(f"getent ahostsv4 {name}").stdout.splitlines()}


def use_local_resolver(host):
    host.run("rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf")


def wait_for_records(host, server, ips):
    """A seed's DNS server can get its first view later than `coterie services`, and answers SERVFAIL until then."""
    wait_until("the seed's records", lambda: set(dig(host, f"{server} {WEB}")) == set(ips))


def start_cluster(host, ips=("10.0.0.11", "10.0.0.12")):
    host.start_seed("--dns 8600")
    peers = host.start_instances(ips)
    wait_for_records(host, "@127.0.0.1 -p 8600", ips)
    return peers


def assert_both_domains_resolve(host):
    # A resolver may change its server after any query, so the names alternate.
    for _ in range(3):
        host.attempt("resolvectl flush-caches")
        assert resolve(host, WEB) == {"10.0.0.11", "10.0.0.12"}
        assert resolve(host, SITE_NAME) == {SITE_IP}


def assert_follows_a_death(host, peers):
    peers[0]("KILL")
    wait_until("the node to drop the instance", lambda: dig(host, f"@127.0.0.1 -p 8600 {WEB}") == ["10.0.0.12"])
    wait_until("the resolver to drop the instance", lambda: resolve(host, WEB) == {"10.0.0.12"})


def documented_limit(client):
    rows = section(PAGE, "Limit the addresses in an answer").splitlines()
    (row,) = [row for row in rows if row.startswith(f"| {client}")]
    return re.search(r"`(--dns-max-answers \d+)`", row)[1]


def test_first_steps_reach_both_web_servers(host):
    seed, *peers = blocks(PAGE, "Advertise a service")
    seed_list, seed = seed.splitlines()
    host.run(seed_list)
    stops = [host.start(command) for command in (seed, *peers)]
    (query,), (expected,) = blocks(PAGE, "Look it up"), blocks(PAGE, "Look it up", "text")
    wait_until("both records", lambda: sorted(host.attempt(query).stdout.splitlines()) == expected.splitlines())
    haproxy, curl = blocks(PAGE, "Balance requests with HAProxy")
    host.start(haproxy)
    wait_until("a page", lambda: "seeds.csv" in host.attempt(curl).stdout)
    stops[1]("INT")
    wait_until("one record", lambda: host.run(query).splitlines() == expected.splitlines()[1:])


@pytest.mark.parametrize("kind", RESOLVED_HOSTS)
def test_systemd_resolved_serves_both_domains(host, kind):
    start_site_server(host)
    peers = start_cluster(host)
    host.run(RESOLVED_HOSTS[kind])
    assert resolve(host, SITE_NAME) == {SITE_IP}
    host.run(*blocks(PAGE, "systemd-resolved"))
    wait_until("the service's name", lambda: resolve(host, WEB))
    assert_both_domains_resolve(host)
    assert len(dig(host, f"@127.0.0.53 {WEB} SRV")) == 2

    for unit in ("systemd-resolved", "coterie-dns"):
        host.run(f"systemctl restart {unit}")
        wait_until(f"the service's name after a restart of {unit}", lambda: resolve(host, WEB))
        assert_both_domains_resolve(host)
    assert_follows_a_death(host, peers)
    host.run("systemctl stop coterie-dns; resolvectl flush-caches")
    assert (resolve(host, WEB), resolve(host, SITE_NAME)) == (set(), {SITE_IP})


def test_systemd_resolved_exempts_the_domain_from_dnssec_and_tls(host):
    start_cluster(host)
    host.run(f"{STUB}; printf 'DNSSEC=yes\\nDNSOverTLS=yes\\n' >>/etc/systemd/resolved.conf")
    host.run(*blocks(PAGE, "systemd-resolved"))
    wait_until("the service's name", lambda: resolve(host, WEB) == {"10.0.0.11", "10.0.0.12"})


def test_systemd_resolved_needs_fallback_servers_as_global_ones(host):
    start_site_server(host)
    start_cluster(host)
    host.run(f"{STUB}; echo FallbackDNS={SITE} >>/etc/systemd/resolved.conf; systemctl start systemd-resolved")
    assert resolve(host, SITE_NAME) == {SITE_IP}
    host.run(*blocks(PAGE, "systemd-resolved"))
    host.run("resolvectl flush-caches")
    assert resolve(host, SITE_NAME) == set(), "the manual's step for fallback servers is no longer needed"
    host.run(f"echo DNS={SITE} >>/etc/systemd/resolved.conf; systemctl restart systemd-resolved")
    wait_until("the service's name", lambda: resolve(host, WEB))
    assert_both_domains_resolve(host)


def test_dnsmasq_that_validates_and_filters_serves_both_domains(host):
    start_site_server(host)
    peers = start_cluster(host)
    use_local_resolver(host)
    host.path("/etc/dnsmasq.d/site.conf").write_text(f"""
        no-resolv
        server={SITE}
        dnssec
        trust-anchor=.,1,8,2,{UNKNOWN_KEY}
        server=/example/{SITE}
        stop-dns-rebind
        rebind-domain-ok=/example/
    """)
    host.run(*blocks(PAGE, "dnsmasq"))
    assert_both_domains_resolve(host)
    assert_follows_a_death(host, peers)


def test_unbound_that_validates_and_filters_serves_both_domains(host):
    start_site_server(host)
    peers = start_cluster(host)
    use_local_resolver(host)
    host.path("/etc/unbound/unbound.conf.d/root-auto-trust-anchor-file.conf").write_text(f"""
        server:
            trust-anchor: ". DS 1 8 2 {UNKNOWN_KEY}"
            domain-insecure: example
            private-address: 10.0.0.0/8
        forward-zone:
            name: .
            forward-addr: {SITE}
    """)
    host.run(*blocks(PAGE, "Unbound"))
    assert_both_domains_resolve(host)
    # The NS record has no port, so it must not replace the configured address.
    assert dig(host, "coterie NS") == ["ns.coterie."]
    assert_both_domains_resolve(host)
    assert_follows_a_death(host, peers)


def test_bind_loads_a_stub_zone_from_the_ns_record(host):
    host.start_seed(f"--dns {IP}:53")
    host.start_instances(["10.0.0.11"])
    wait_for_records(host, f"@{IP}", ["10.0.0.11"])
    host.path("/etc/bind/named.conf").write_text(f"""
        options {{ directory "/var/cache/bind"; listen-on {{ 127.0.0.1; }}; dnssec-validation no; }};
        zone "." {{ type primary; file "/etc/bind/db.empty"; }};
        zone "coterie" {{ type stub; primaries {{ {IP}; }}; }};
    """)
    host.run("systemctl start named")
    wait_until("the service's name", lambda: dig(host, f"@127.0.0.1 {WEB}") == ["10.0.0.11"])


@pytest.mark.parametrize("bound", ["0.0.0.0", "[::]"])
def test_udp_answer_comes_from_the_asked_address(host, bound):
    host.start_seed(f"--dns {bound}:8600")
    host.start_instances(["10.0.0.11"])
    wait_for_records(host, "@127.0.0.1 -p 8600", ["10.0.0.11"])
    host.run("ip address add 10.0.0.99/24 dev eth0")
    assert dig(host, f"+notcp -b {IP} @10.0.0.99 -p 8600 {WEB}") == ["10.0.0.11"]
    assert dig(host, f"+notcp -b {IP} @10.0.0.99 -p 8600 ns.coterie") == ["10.0.0.99"]


def test_limit_spreads_the_first_choices_of_glibc(host):
    # The first address has the longest prefix in common with the host's.
    ips = ["10.0.0.6", "10.0.0.12", "10.0.0.21", "10.0.0.40"]
    host.start_seed("--dns 127.0.0.2:53")
    host.start_instances(ips)
    wait_for_records(host, "@127.0.0.2", ips)
    # glibc sorts by the source address, which for a local destination would be the destination itself.
    host.run("\n".join(f"ip route replace table local local {ip} dev eth0 src {IP}" for ip in ips))
    host.start(f"coterie peer {IP} 6001 --dns 127.0.0.3:53 {documented_limit('glibc')}")
    wait_until("the peer", lambda: dig(host, f"@127.0.0.3 {WEB}"))

    def first_choices(server):
        host.run(f"rm -f /etc/resolv.conf; echo nameserver {server} >/etc/resolv.conf")
        script = f"import socket\nfor _ in range(100): print(socket.getaddrinfo('{WEB}', 80)[0][4][0])"
        return Counter(host.run(f'python3 -c "{script}"').split())

    assert first_choices("127.0.0.2") == {ips[0]: 100}
    spread = first_choices("127.0.0.3")
    print(spread)
    assert set(spread) == set(ips)


def test_limit_lets_old_musl_resolve_behind_dnsmasq(host):
    # The program is linked dynamically, so it uses the container's musl 1.2.3.
    compiler = ["musl-gcc", "-x", "c", "-", "-o", host.path("/usr/bin/musl-client")]
    subprocess.run(compiler, input=MUSL_CLIENT, text=True, check=True)
    host.start_seed()
    host.start_instances([f"10.0.0.{number}" for number in range(101, 131)])
    use_local_resolver(host)
    host.run(*blocks(PAGE, "dnsmasq"))

    for port, limit in ((6001, ""), (6002, documented_limit("musl"))):
        node = host.start(f"coterie peer {IP} {port} --dns 8600 {limit}")
        wait_until("all instances", lambda: len(dig(host, f"+tcp @127.0.0.1 -p 8600 {WEB} SRV")) == 30)
        assert host.succeeds(f"musl-client {WEB}") == bool(limit)
        node("KILL")
        wait_until("the port to be free", lambda: not host.run("ss -Hlntu sport = 8600"))
