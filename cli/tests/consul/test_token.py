"""Each program also works in a secure cluster, and a request fails without the token that it needs."""

import unittest

import consul
import test_command_line
import test_nomad
import test_prometheus
import test_py_consul
import test_traefik
import test_vault
from consul_clusters import AGAINST_CONSUL, TOKEN, Agent
from programs import HOST


class Traefik(test_traefik.Traefik):
    token = TOKEN
    test_polling_follows_changes = None


class Prometheus(test_prometheus.Prometheus):
    token = TOKEN


class Vault(test_vault.Vault):
    token = TOKEN


class Nomad(test_nomad.Nomad):
    token = TOKEN


class PyConsul(test_py_consul.PyConsul):
    token = TOKEN
    test_ttl_expires = test_http_and_tcp_checks = None

    def test_write_needs_the_token(self):
        for token in (None, "wrong"):
            with self.assertRaises(consul.ACLPermissionDenied):
                self.client(self.one, token).agent.service.register("web", port=80)
        self.assertEqual(self.local.agent.services(), {})


class CommandLine(test_command_line.CommandLine):
    token = TOKEN

    def test_write_needs_the_token(self):
        for token in (None, "wrong"):
            status, output = test_command_line.run(self.one, "services", "register", "-name=web", token=token)
            self.assertNotEqual(status, 0, output)
            self.assertIn("403", output)
        self.assertEqual(self.one.get("agent/services"), {})

    @unittest.skipIf(AGAINST_CONSUL, "it starts a peer")
    def test_read_over_https_needs_the_token(self):
        self.programs.run(
            *("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "cert.pem"),
            *("-subj", "/CN=three", "-addext", f"subjectAltName=IP:{HOST}"),
        )
        three = Agent("three", self.programs.port(), self.programs.port(), TOKEN)
        self.cluster.start_peer(three, "--http-cert", "cert.pem", "--http-key", "key.pem")
        https = (f"-http-addr=https://{three.address}", f"-ca-file={self.programs.directory / 'cert.pem'}")
        self.one.put("agent/service/register", {"Name": "web", "Port": 80})

        def services(token):
            return test_command_line.run(three, "catalog", "services", *https, token=token)

        self.wait_for("a read with the token", lambda: services(TOKEN), (0, "web\n"))
        status, output = services(None)
        self.assertNotEqual(status, 0, output)
        self.assertIn("403", output)
