"""Traefik routes requests to the instances that its Consul catalog provider finds."""

from backends import Backend
from consul_clusters import ClusterTest
from programs import HOST, request

TAGS = ["traefik.enable=true", "traefik.http.routers.web.rule=Host(`web.test`) && PathPrefix(`/`)"]


def start_traefik(programs, agent, throttle="100ms", **provider):
    """Starts a Traefik that reads the catalog at `agent` and retries no request. Returns its port."""
    port = programs.port()
    endpoint = {"address": agent.address, "token": agent.token or ""}
    settings = {
        "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
        "entryPoints": {"web": {"address": f"{HOST}:{port}"}},
        "providers": {
            "providersThrottleDuration": throttle,
            "consulCatalog": {"endpoint": endpoint, "exposedByDefault": False} | provider,
        },
    }
    programs.start("traefik", "traefik", "--configFile", programs.write("traefik.yml", settings))
    return port


class Traefik(ClusterTest):
    def answers(self):
        """Returns the backends that answer six requests, and the status of each failed request."""
        responses = [request(self.port, "GET", "/", headers={"Host": "web.test"}) for _ in range(6)]
        return {response.text if response.status == 200 else response.status for response in responses}

    def follow_changes(self, **provider):
        a, b, c, hidden = (Backend(self.programs, name) for name in ("a", "b", "c", "hidden"))
        self.one.register("web", a, Tags=TAGS)
        self.one.register("web", hidden)
        self.port = start_traefik(self.programs, self.server, **provider)
        self.wait_for("the first backend", self.answers, {"a"})

        self.one.register("web", b, Tags=TAGS)
        self.two.register("web", c, Tags=TAGS)
        self.wait_for("later registrations", self.answers, {"a", "b", "c"})

        self.one.put("agent/service/maintenance/a?enable=true")
        self.wait_for("maintenance", self.answers, {"b", "c"})
        self.one.put("agent/service/maintenance/a?enable=false")
        self.wait_for("the end of maintenance", self.answers, {"a", "b", "c"})

        b.process.kill()
        self.wait_for("a killed backend", self.answers, {"a", "c"})

        # The backend still runs, so only the loss of its agent can remove it.
        self.two.process.kill()
        self.wait_for("a killed agent", self.answers, {"a"})

        self.one.put("agent/service/deregister/a")
        self.wait_for("the last deregistration", self.answers, {404})

    def test_polling_follows_changes(self):
        self.follow_changes(refreshInterval="500ms")

    def test_watch_follows_changes(self):
        self.follow_changes(watch=True, refreshInterval="1h")
