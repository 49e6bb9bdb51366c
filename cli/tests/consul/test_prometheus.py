"""Prometheus scrapes the targets that `consul_sd_configs` finds."""

from backends import Backend
from consul_clusters import ClusterTest
from programs import HOST, request


class Prometheus(ClusterTest):
    def start_prometheus(self, **jobs):
        self.port = self.programs.port()
        discovery = {"server": self.server.address, "refresh_interval": "1s", "token": self.token or ""}
        settings = {
            "global": {"scrape_interval": "2s"},
            "scrape_configs": [
                {
                    "job_name": name,
                    "consul_sd_configs": [discovery | selection],
                    "relabel_configs": [{"action": "labelmap", "regex": "__meta_consul_(.*)"}],
                }
                for name, selection in jobs.items()
            ],
        }
        file = self.programs.write("prometheus.yml", settings)
        options = (f"--config.file={file}", f"--web.listen-address={HOST}:{self.port}")
        self.programs.start("prometheus", "prometheus", *options)

    def targets(self, job):
        """Returns the labels of each target of a job, by the instance's ID."""
        targets = request(self.port, "GET", "/api/v1/targets").json()["data"]["activeTargets"]
        return {each["labels"]["service_id"]: each["labels"] for each in targets if each["labels"]["job"] == job}

    def health(self, job):
        return {instance: labels["health"] for instance, labels in self.targets(job).items()}

    def scraped(self):
        samples = request(self.port, "GET", "/api/v1/query?query=backend_info").json()["data"]["result"]
        return {(sample["metric"]["service_id"], sample["metric"]["name"]) for sample in samples}

    def test_targets_follow_changes(self):
        a, b, c = (Backend(self.programs, name) for name in "abc")
        self.one.register("web", a, Tags=["metrics", "blue"], Meta={"version": "1.2"})
        self.two.register("web", b)
        self.start_prometheus(
            named={"services": ["web"]},
            tagged={"tags": ["metrics"]},
            zoned={"node_meta": {"zone": "b"}},
        )
        self.wait_for("the service's targets", lambda: self.health("named"), {"a": "passing", "b": "passing"})
        self.wait_for("targets by tag", lambda: set(self.targets("tagged")), {"a"})
        self.wait_for("targets by node metadata", lambda: set(self.targets("zoned")), {"b"})
        self.wait_for("samples", self.scraped, {("a", "a"), ("b", "b")})

        labels = self.targets("named")["a"]
        expected = {
            "instance": f"{HOST}:{a.port}",
            "address": HOST,
            "dc": "dc1",
            "node": "one",
            "metadata_zone": "a",
            "service": "web",
            "service_address": HOST,
            "service_port": str(a.port),
            "service_metadata_version": "1.2",
        }
        self.assertEqual({name: labels.get(name) for name in expected}, expected)
        self.assertLessEqual({"metrics", "blue"}, set(labels["tags"].split(",")))

        self.two.register("api", c, Tags=["metrics"])
        b.set_health_status(500)
        self.one.put("agent/service/deregister/a")
        self.wait_for("a failed check and a deregistration", lambda: self.health("named"), {"b": "critical"})
        self.wait_for("a new service", lambda: set(self.targets("tagged")), {"c"})
