"""An agent checks real gRPC and TLS servers."""

import concurrent.futures
import unittest.mock

import grpc
from consul_clusters import Agent, ClusterTest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from programs import ENVIRONMENT, HOST, wait_for


class Checks(ClusterTest):
    def certificate(self, name, *more):
        """Makes a certificate for localhost as `openssl req` does by default, which marks it as an authority."""
        key, certificate = (self.programs.directory / f"{name}.{suffix}" for suffix in ("key", "pem"))
        subject = ("-subj", f"/CN={name}", "-addext", "subjectAltName=DNS:localhost")
        self.programs.run("openssl", "req", "-x509", "-nodes", *subject, *more, "-keyout", key, "-out", certificate)
        return key.read_bytes(), certificate.read_bytes()

    def serve(self, servicer, credentials=None):
        server = grpc.server(concurrent.futures.ThreadPoolExecutor(2))
        if servicer:
            health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
        if credentials:
            port = server.add_secure_port(f"{HOST}:0", grpc.ssl_server_credentials([credentials]))
        else:
            port = server.add_insecure_port(f"{HOST}:0")
        server.start()
        self.addCleanup(server.stop, None)
        return f"{HOST}:{port}"

    def expect(self, agent, check, status, output):
        agent.put("agent/service/register", {"Name": "rpc", "Check": {"Interval": "1s"} | check})

        def result():
            found = agent.get("agent/checks")["service:rpc"]
            return found["Status"], output if output in found["Output"] else found["Output"]

        self.wait_for(str(check), result, (status, output))

    def test_grpc_check_follows_the_servers_health(self):
        servicer = health.HealthServicer()
        at, name = self.serve(servicer), "shop.v1." + "Cart" * 40
        self.expect(self.one, {"GRPC": at}, "passing", "SERVING")
        self.expect(self.one, {"GRPC": f"{at}/{name}"}, "critical", "does not know")
        servicer.set(name, health_pb2.HealthCheckResponse.SERVING)
        self.wait_for("the service", lambda: self.two.passing("rpc"), ["rpc"])
        servicer.set(name, health_pb2.HealthCheckResponse.NOT_SERVING)
        self.expect(self.one, {"GRPC": f"{at}/{name}"}, "critical", "NOT_SERVING")
        self.expect(self.one, {"GRPC": self.serve(None)}, "critical", "does not implement")
        self.expect(self.one, {"GRPC": self.two.address}, "critical", "the gRPC call failed")

    def test_tls_check_accepts_only_the_trusted_certificate_with_its_name(self):
        trusted, other = (self.certificate(name) for name in ("trusted", "other"))
        issuer = ("-CA", "other.pem", "-CAkey", "other.key")
        pinned = self.certificate("pinned", *issuer, "-addext", "basicConstraints=CA:FALSE")
        sibling = self.certificate("sibling", *issuer, "-addext", "basicConstraints=CA:FALSE")
        flagged = self.certificate("flagged", "-CA", "trusted.pem", "-CAkey", "trusted.key")
        (self.programs.directory / "roots").mkdir()
        self.programs.write("roots/pinned", pinned[1].decode())
        self.programs.write("roots/any-name", trusted[1].decode())
        agent = Agent("three", self.programs.port(), self.programs.port(), self.token)
        with unittest.mock.patch.dict(ENVIRONMENT, SSL_CERT_DIR="roots"):
            self.cluster.start_peer(agent)
        wait_for("the agent", lambda: agent.get("agent/checks"), {})
        good, bad = (self.serve(health.HealthServicer(), it) for it in (trusted, other))
        tls = {"GRPCUseTLS": True, "TLSServerName": "localhost"}
        self.expect(agent, tls | {"GRPC": good}, "passing", "SERVING")
        self.expect(agent, tls | {"GRPC": good, "TLSServerName": "web.test"}, "critical", "not valid for name")
        self.expect(agent, tls | {"GRPC": bad}, "critical", "UnknownIssuer")
        self.expect(agent, tls | {"GRPC": bad, "TLSSkipVerify": True}, "passing", "SERVING")
        for credentials, name, *expected in [
            (pinned, "localhost", "passing", "SERVING"),
            (pinned, "web.test", "critical", "not valid for name"),
            (sibling, "localhost", "critical", "UnknownIssuer"),
            (flagged, "localhost", "critical", "has CA:TRUE"),
        ]:
            at = self.serve(health.HealthServicer(), credentials)
            self.expect(agent, tls | {"GRPC": at, "TLSServerName": name}, *expected)
