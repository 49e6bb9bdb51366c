"""The API and the page behind nginx and HAProxy, configured as in the manual. Needs `cargo build`."""

from __future__ import annotations

import base64
import json
import re
import ssl
import unittest
import urllib.error
import urllib.request
from pathlib import Path

from browser import wait
from page_checks import PageCase
from processes import PROGRAM
from selenium.webdriver.common.keys import Keys

MANUAL = (Path(__file__).parents[3] / "docs/operate/proxies.md").read_text()

AGREED = "^3 of 3 nodes agree, no problems$"

NGINX_FRAME = """
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http {
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    SERVER
}
"""


def documented(language, index=0):
    """Returns a code block of the manual."""
    return re.findall(rf"```{language}\n(.*?)```", MANUAL, re.DOTALL)[index]


class ProxyTest(PageCase):
    def setUp(self):
        super().setUp()
        self.pem = self.programs.directory / "ops.pem"
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=ops"]
        command += ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", self.pem, "-out", self.pem]
        self.programs.run(*command)
        self.browser.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
        # The address of the proxy, or of a seed that has none.
        self.front = f"127.0.0.1:{self.programs.write_seed_list(1)[0]}"

    def start_cluster(self, *options):
        """Starts a seed and two peers. Sets `node` to the seed's HTTP address, and `token` in a secure cluster."""
        link = self.start_up("--seeds", "1", "--peers", "2", *options)
        self.node = re.search(r"http://([^/]+)/", link)[1]
        if "--secure" in options:
            self.token = (self.programs.directory / "up/http.token").read_text().strip()

    def fill_in(self, config):
        config = config.replace("127.0.0.1:8080", self.node).replace("/etc/ssl/ops.pem", str(self.pem))
        return re.sub(r"(listen |bind :)443", lambda found: found[1].rstrip(":") + self.front, config)

    def start_nginx(self, server):
        config = self.programs.write("nginx.conf", NGINX_FRAME.replace("SERVER", self.fill_in(server)))
        self.programs.start("nginx", "/usr/sbin/nginx", "-e", "stderr", "-p", self.programs.directory, "-c", config)

    def start_haproxy(self, text):
        config = self.programs.write("haproxy.cfg", text)
        self.programs.start("haproxy", "/usr/sbin/haproxy", "-db", "-f", config)

    def status(self, url, headers=None):
        """Returns the status of a GET request, or None if the server does not answer."""
        context = ssl.create_default_context(cafile=self.pem)
        try:
            response = urllib.request.urlopen(
                urllib.request.Request(url, None, headers or {}), None, 10, context=context
            )
        except urllib.error.HTTPError as error:
            response = error
        except OSError:
            return None
        with response:
            return response.status

    def visit(self, url):
        wait("the server answers", lambda: self.status(url) in (200, 401))
        self.browser.get(url)

    def enter_token(self, token):
        wait("the prompt for the token", lambda: self.browser.all("#login[open]"))
        self.browser.all("#login input")[0].send_keys(token, Keys.ENTER)

    def send_message(self):
        wait("the form for commands", lambda: self.browser.all("#orders:not([hidden])"))
        self.browser.all("#orders input")[0].send_keys("hello", Keys.ENTER)
        wait("the result of the command", lambda: self.browser.text("#outcome"))
        self.assertTrue(self.browser.all("#outcome[data-done=true]"), self.browser.text("#outcome"))

    def check_secure_page(self):
        """Uses the page at /coterie/ of a secure cluster, starting from the URL without a slash."""
        base = f"https://{self.front}/coterie"
        self.visit(base)
        self.enter_token("wrong")
        self.expect("#login[open]", "rejected the token")
        self.browser.picture("proxy-token")
        self.enter_token(self.token)
        self.expect("#agreement", AGREED)
        self.send_message()
        self.browser.refresh()
        self.expect("#agreement", AGREED)
        self.assertEqual([url for url in self.browser.asked() if self.front in url and "/coterie" not in url], [])

        # The death arrives through the event stream.
        kill = urllib.request.Request(f"http://{self.node}/v1/orders", b"kill p2", {"Coterie-Token": self.token})
        urllib.request.urlopen(kill).close()
        self.expect("#counters", "^1 member .* 1 died")
        self.browser.picture("proxy-page")
        self.expect_view("history", "p2 .*died")
        self.browser.refresh()
        self.expect("#history", "p2 .*died")
        self.assertEqual([url for url in self.browser.asked() if self.front in url and "/coterie" not in url], [])

    def check_secure_api(self):
        base = f"https://{self.front}/coterie"
        bearer = {"Authorization": f"Bearer {self.token}"}
        for path in ("/v1/members", "//v1/members"):
            self.assertEqual([self.status(base + path), self.status(base + path, bearer)], [403, 200], path)
        with urllib.request.urlopen(
            f"{base}/openapi.json", context=ssl.create_default_context(cafile=self.pem)
        ) as response:
            self.assertEqual(json.load(response)["servers"], [{"url": "/coterie"}])
        # 400 would mean that the node could not parse the address.
        self.assertEqual(self.status(f"{base}/v1/members/%5B%3A%3A1%5D%3A6001", bearer), 404)

    def test_nginx_with_only_proxy_pass_streams_events_and_reports_a_stopped_node(self):
        self.start_cluster()
        self.start_nginx("server { listen 443; location / { proxy_pass http://127.0.0.1:8080; } }")
        self.visit(f"http://{self.front}/")
        self.expect("#agreement", AGREED)
        self.expect("#counters", "^2 members")
        self.up.terminate()
        self.expect("#agreement", "^no answer since")

    def test_rejected_origin_is_explained_without_a_prompt_for_a_token(self):
        self.start_cluster()
        self.start_nginx("server { listen 443; location / { proxy_pass http://127.0.0.1:8080; } }")
        self.visit(f"http://{self.front}/")
        wait("the form for commands", lambda: self.browser.all("#orders:not([hidden])"))
        self.browser.all("#orders input")[0].send_keys("hello", Keys.ENTER)
        self.expect("#outcome", "^cross-origin writes are not allowed")
        self.assertEqual(self.browser.all("#login[open]"), [])

    def test_long_poll_ends_before_the_default_timeout_of_nginx(self):
        self.start_cluster()
        self.start_nginx("server { listen 443; location / { proxy_pass http://127.0.0.1:8080; } }")
        wait("the node is ready", lambda: self.status(f"http://{self.front}/v1/elections") == 200)
        with self.assertRaises(urllib.error.HTTPError) as raised:
            urllib.request.urlopen(f"http://{self.front}/v1/elections/vacant?token=0&wait=10m", timeout=90)
        raised.exception.close()
        self.assertEqual(raised.exception.code, 304)

    def test_error_page_of_the_proxy_is_reported_by_its_status(self):
        self.start_cluster()
        locations = "location / { proxy_pass http://127.0.0.1:8080; } location /v1/seeds { return 503; }"
        self.start_nginx(f"server {{ listen 443; {locations} }}")
        self.visit(f"http://{self.front}/")
        self.expect("#agreement", "^unknown: a proxy answered with status 503$")

    def test_documented_nginx_serves_a_secure_cluster(self):
        self.start_cluster("--secure")
        self.start_nginx(documented("nginx"))
        self.check_secure_page()
        self.check_secure_api()

    def test_documented_haproxy_serves_a_secure_cluster(self):
        self.start_cluster("--secure")
        self.start_haproxy(self.fill_in(documented("haproxy")))
        self.check_secure_page()
        self.check_secure_api()

    def test_page_sends_the_token_beside_basic_authentication(self):
        self.start_cluster("--secure")
        self.programs.write("users", "ann:{PLAIN}pass\n")
        self.start_nginx(
            documented("nginx").replace("proxy_pass", "auth_basic ops; auth_basic_user_file users; proxy_pass")
        )
        base = f"https://{self.front}/coterie/"
        wait("nginx asks for a login", lambda: self.status(base) == 401)
        login = {"Authorization": "Basic " + base64.b64encode(b"ann:pass").decode()}
        self.assertEqual(self.status(f"{base}v1/members", login), 403)
        # The browser remembers the login of this request.
        self.browser.get(f"https://ann:pass@{self.front}/coterie/health")
        self.browser.get(base)
        self.enter_token(self.token)
        self.expect("#agreement", AGREED)
        self.send_message()

    def test_link_with_the_token_needs_no_prompt(self):
        self.start_cluster("--secure")
        self.start_nginx(documented("nginx"))
        self.visit(f"https://{self.front}/coterie/#token={self.token}")
        self.expect("#agreement", AGREED)
        self.send_message()
        self.open_view("history")
        self.browser.refresh()
        self.expect("#history", "p2 .*joined")
        self.assertEqual(self.browser.all("#login[open]"), [])

    def start_seed(self, *options):
        """Starts a seed that is listed at `front`."""
        self.programs.start("seed", PROGRAM, "seed", self.front, "--log-file", "none", *options)

    def test_page_over_https_asks_for_the_token(self):
        self.programs.run(PROGRAM, "keygen")
        self.programs.write("http.token", "secret\n")
        https = f"127.0.0.1:{self.programs.port()}"
        options = ["--http", https, "--http-cert", self.pem, "--http-key", self.pem, "--http-token", "http.token"]
        self.start_seed(*options)
        self.visit(f"https://{https}/")
        wait("the prompt for the token", lambda: self.browser.all("#login[open]"))
        self.expect("#agreement", "^this node requires a token$")
        for tab in ("events", "seeds"):
            self.open_tab(tab)
            self.assertNotRegex(self.browser.text("body"), "does not answer|no answer")
        self.expect_view("problems", "^The present state is unknown while this node requires a token")
        self.browser.all("#login input")[0].send_keys(Keys.ESCAPE)
        self.expect("#agreement", "^this node requires a token")
        self.browser.refresh()
        self.enter_token("secret")
        self.expect("#agreement", "^waiting for the first member")

    def test_named_read_only_token_opens_the_views(self):
        self.programs.run(PROGRAM, "keygen")
        [key] = self.programs.directory.glob("*.key")
        self.programs.run(PROGRAM, "token", "--key-file", key, "--read-only", "--name", "x", "--to", "x.token")
        self.programs.write("http.token", "secret\n")
        https = f"127.0.0.1:{self.programs.port()}"
        self.start_seed("--http", https, "--http-cert", self.pem, "--http-key", self.pem, "--http-token", "http.token")
        self.visit(f"https://{https}/")
        self.expect("#login[open] p", "named read-only token")
        self.browser.picture("login")
        self.enter_token((self.programs.directory / "x.token").read_text().strip())
        self.expect_view("seeds", f"{self.front} leader")
        self.expect_view("problems", "^no outage or warning 1 note$", "#summary")

    def test_only_a_wrong_token_is_a_denial_and_the_login_is_named(self):
        self.programs.run(PROGRAM, "keygen")
        [key] = self.programs.directory.glob("*.key")
        self.programs.run(PROGRAM, "token", "--key-file", key, "--drain", "--name", "ann", "--to", "ann.token")
        self.programs.write("http.token", "secret\n")
        https = f"127.0.0.1:{self.programs.port()}"
        self.start_seed("--http", https, "--http-cert", self.pem, "--http-key", self.pem, "--http-token", "http.token")

        def denials():
            context = ssl.create_default_context(cafile=self.pem)
            with urllib.request.urlopen(f"https://{https}/metrics", context=context) as response:
                return int(re.search(r"^coterie_access_denied_total (\d+)", response.read().decode(), re.MULTILINE)[1])

        self.visit(f"https://{https}/#/history")
        asked = []
        wait("three checks", lambda: asked.extend(self.browser.asked()) or sum("/login" in it for it in asked) >= 3)
        self.assertEqual((denials(), self.browser.text("#user:not([hidden])")), (0, ""))
        self.enter_token("wrong")
        self.expect("#login[open]", "rejected the token")
        self.enter_token((self.programs.directory / "ann.token").read_text().strip())
        self.expect("#user", r"^logged in as ann · operator \(drain\), read-only here$")
        self.expect("#agreement", "^waiting for the first member")
        self.assert_view_readable("login-named")
        self.browser.get("about:blank")
        self.browser.get(f"https://{https}/#token=secret")
        self.expect("#user", "^logged in as --http-token · read and write$")
        self.expect("#agreement", "^waiting for the first member")
        self.assert_readable("login-secret", tabs=["events"])
        self.assertEqual(denials(), 1)

    def test_page_with_the_read_token_explains_a_rejected_command(self):
        self.programs.run(PROGRAM, "keygen")
        self.programs.write("http.token", "secret\n")
        self.programs.write("read.token", "reader\n")
        https = f"127.0.0.1:{self.programs.port()}"
        options = ["--http", https, "--http-cert", self.pem, "--http-key", self.pem]
        options += ["--http-token", "http.token", "--http-read-token", "read.token"]
        self.start_seed(*options)
        self.visit(f"https://{https}/")
        self.expect("#login p", "^Enter the token from the file that --http-read-token names")
        self.enter_token("reader")
        self.expect("#user", "^logged in as --http-read-token · read-only$")
        self.expect("#agreement", "^waiting for the first member")
        self.open_view("history")
        wait("the first event of the cluster", lambda: self.browser.all("#history li"))
        self.open_view("")
        # Only `coterie up` shows the form for commands.
        self.browser.execute_script("document.getElementById('orders').hidden = false")
        self.browser.all("#orders input")[0].send_keys("hello", Keys.ENTER)
        self.expect("#outcome", "^this token allows only reads")
        self.expect("#login p", "^This token allows only reads. For this action, enter the token")

    def test_documented_tcp_proxy_carries_the_cluster_port(self):
        seed_inner, http, peer, peer_inner = (f"127.0.0.1:{self.programs.port()}" for _ in range(4))
        template = documented("haproxy", 1)
        self.start_haproxy(
            "".join(
                template.replace("cluster", name).replace("10.0.0.1:5011", outer).replace("127.0.0.1:15011", inner)
                for name, outer, inner in (("seed", self.front, seed_inner), ("peer", peer, peer_inner))
            )
        )
        self.start_seed("--listen", seed_inner, "--http", http)
        member = self.programs.start("peer", PROGRAM, "peer", peer, "--listen", peer_inner, "--messages", "0")
        wait("the peer joins", lambda: self.status(f"http://{http}/v1/members/{peer}") == 200)
        member.kill()

        def deaths():
            with urllib.request.urlopen(f"http://{http}/v1/deaths") as response:
                return json.load(response)

        self.assertEqual(
            [(death["address"], death["certainty"]) for death in wait("the death", deaths)], [(peer, "silent")]
        )


if __name__ == "__main__":
    unittest.main()
