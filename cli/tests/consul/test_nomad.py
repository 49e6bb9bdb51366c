"""Nomad deploys, updates and stops a job whose service has a check."""

import sys
from pathlib import Path

from backends import BACKEND
from consul_clusters import ClusterTest
from programs import HOST, request

SECOND = 1_000_000_000

# Nomad compares the agent's name of a service with its own, case included. It allows no `_` in a name.
SERVICE = "Shop-Web"


class Nomad(ClusterTest):
    def start_nomad(self):
        self.port = self.programs.port()
        settings = {
            "data_dir": str(self.programs.directory / "nomad"),
            "bind_addr": HOST,
            "advertise": dict.fromkeys(("http", "rpc", "serf"), HOST),
            "ports": {"http": self.port, "rpc": self.programs.port(), "serf": self.programs.port()},
            "disable_update_check": True,
            "server": {"enabled": True, "bootstrap_expect": 1},
            "client": {
                "enabled": True,
                "network_interface": "lo",
                "cpu_total_compute": 2_000,
                "options": {
                    # The others would ask the metadata services of cloud providers.
                    "fingerprint.allowlist": "arch,cgroup,consul,cpu,host,memory,network,nomad,signal,storage",
                    "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean",
                    "driver.allowlist": "raw_exec",
                },
            },
            "consul": {"address": self.one.address, "token": self.token or ""},
            "plugin": {"raw_exec": {"config": {"enabled": True}}},
        }
        self.programs.callback(self.unmount_task_directories)
        self.programs.start("nomad", "nomad", "agent", "-config", self.programs.write("nomad.json", settings))
        self.wait_for("Nomad's client", lambda: [node["Status"] for node in self.nomad("GET", "nodes")], ["ready"])

    def unmount_task_directories(self):
        """As root, Nomad mounts a file system for each task's secrets."""
        for line in Path("/proc/mounts").read_text().splitlines():
            if (directory := Path(line.split()[1])).is_relative_to(self.programs.directory):
                self.programs.run("umount", "--lazy", directory)

    def nomad(self, method, path, body=None):
        return request(self.port, method, f"/v1/{path}", body).json()

    def deploy(self, version, check_options=()):
        # Nomad's tasks outlive it, so the backend has a time limit.
        command = ["120", sys.executable, str(self.backend), "${NOMAD_PORT_http}", version, str(self.status)]
        check = {"Type": "http", "Path": "/health", "Interval": SECOND, "Timeout": 30 * SECOND}
        check.update(check_options)
        group = {
            "Name": "web",
            "Networks": [{"DynamicPorts": [{"Label": "http"}]}],
            "Services": [{"Name": SERVICE, "PortLabel": "http", "Tags": [version], "Checks": [check]}],
            "Update": {"MinHealthyTime": SECOND},
            "Tasks": [{"Name": "web", "Driver": "raw_exec", "Config": {"command": "timeout", "args": command}}],
        }
        self.nomad("POST", "jobs", {"Job": {"ID": "web", "TaskGroups": [group]}})

    def stop_job(self):
        """The executor of a task that still runs when Nomad ends would never exit."""
        self.nomad("DELETE", "job/web")
        states = lambda: {it["ClientStatus"] for it in self.nomad("GET", "allocations")}  # noqa: E731
        self.wait_for("the end of the tasks", states, {"complete"})

    def deployment(self):
        latest = self.nomad("GET", "job/web/deployment") or {}
        return latest.get("JobVersion"), latest.get("Status")

    def answers(self):
        services = [entry["Service"] for entry in self.two.get(f"health/service/{SERVICE}?passing")]
        return [(it["Service"], it["Tags"], request(it["Port"], "GET", "/").text) for it in services]

    def test_job_is_deployed_updated_and_stopped(self):
        self.backend, self.status = self.programs.write("backend.py", BACKEND), self.programs.write("status", "200")
        self.start_nomad()
        for number, version in enumerate(("v1", "v2")):
            self.deploy(version)
            self.wait_for(f"the deployment of {version}", self.deployment, (number, "successful"))
            self.wait_for(f"only {version}", self.answers, [(SERVICE, [version], version)])
        self.stop_job()
        self.wait_for("the deregistration", lambda: self.two.get(f"catalog/service/{SERVICE}"), [])

    def test_hold_for_flapping_restarts_no_task(self):
        self.backend, self.status = self.programs.write("backend.py", BACKEND), self.programs.write("status", "200")
        self.start_nomad()
        self.deploy("v1", {"CheckRestart": {"Limit": 10, "Grace": SECOND}})
        self.wait_for("the deployment", self.deployment, (0, "successful"))
        # The only instance of a service would skip its hold.
        self.two.put("agent/service/register", {"Name": SERVICE, "ID": "spare", "Port": 1})
        # Nomad also registers checks of its own server and client.
        checks = lambda: self.one.get("agent/checks").values()  # noqa: E731
        statuses = lambda: [it["Status"] for it in checks() if it["ServiceName"] == SERVICE]  # noqa: E731
        available = lambda: len(self.two.get(f"health/service/{SERVICE}?passing"))  # noqa: E731
        # The fifth failure is held for 20 s, which is twice Nomad's limit.
        for _ in range(5):
            self.wait_for("both instances", available, 2)
            for code, status in ("503", "critical"), ("200", "passing"):
                self.programs.write("status.new", code).replace(self.status)
                self.wait_for(f"a {status} check", statuses, [status])
        self.assertEqual(available(), 1)
        self.wait_for("the end of the hold", available, 2)
        (allocation,) = self.nomad("GET", "allocations")
        self.assertEqual(allocation["TaskStates"]["web"]["Restarts"], 0)
        self.stop_job()
