"""Runs the pods of an API server as Docker containers, in place of a kubelet and CoreDNS.

Each pod has one container of the Coterie image, and gets an address that no earlier pod had. Mounts have the owners,
modes and links that a kubelet gives them, which needs root. A container that exits stays down. To save time, the
readiness probe has its initial delay only for a seed with an empty volume, which gets its vote meanwhile.
"""

import base64
import http.client
import ipaddress
import json
import os
import re
import secrets
import shutil
import socketserver
import struct
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from kubernetes_api import REPOSITORY, run
from kubernetes_kubelet import Kubelet

CLUSTER_DOMAIN = "cluster.local"
ZONE_LABEL = "topology.kubernetes.io/zone"
# A restarted pod's name keeps its old address for this long, as in a DNS cache.
STALE_SECONDS = 3


class NameServer(socketserver.BaseRequestHandler):
    """Answers A queries from `server.names`, and forwards nothing."""

    def handle(self):
        query, connection = self.request
        labels, end = [], 12
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode())
            end += 1 + length
        # The entries of a name are in the order of the times from which they are valid.
        entries = self.server.names.get(".".join(labels), [])
        addresses = [address for valid_from, address in entries if valid_from <= time.monotonic()]
        answer = b""
        if addresses and query[end + 1 : end + 3] == b"\0\1":
            answer = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + ipaddress.ip_address(addresses[-1]).packed
        no_error, no_such_name = 0x8580, 0x8583
        header = struct.pack("!5H", no_error if addresses else no_such_name, 1, bool(answer), 0, 0)
        connection.sendto(query[:2] + header + query[12 : end + 5] + answer, self.client_address)


@dataclass
class Pod:
    manifest: dict
    container: dict
    docker_name: str
    address: str
    probed_from: float = 0
    ready_until: float = 0
    # The directory on the host of each emptyDir volume, by the volume's name.
    empty_directories: dict = field(default_factory=dict)

    def get(self, port_name, path):
        """Returns the status and the body of an HTTP request from outside the pod, or (None, "")."""
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == port_name)
        connection = http.client.HTTPConnection(self.address, port, timeout=5)
        try:
            connection.request("GET", path, headers={"User-Agent": "kube-probe/1.34"})
            response = connection.getresponse()
            return response.status, response.read().decode()
        except OSError:
            return None, ""
        finally:
            connection.close()

    def passes(self, probe):
        request = self.container[probe]["httpGet"]
        return self.get(request["port"], request["path"])[0] == 200

    def is_ready(self):
        """Probes the pod. As under a kubelet, a ready pod stays ready during a short failure, such as an election."""
        probe = self.container["readinessProbe"]
        if time.monotonic() >= self.probed_from and self.passes("readinessProbe"):
            self.ready_until = time.monotonic() + probe["periodSeconds"] * probe["failureThreshold"]
        return time.monotonic() < self.ready_until

    def get_locally(self, url, token):
        """Returns the JSON at `url`, as another container of the pod would get it."""
        curl = ["curl", "--silent", "--fail", "--noproxy", "*", "--header", f"Coterie-Token: {token}", url]
        return json.loads(run("nsenter", "--net", "--target", self.state()["Pid"], *curl).stdout)

    def resolve_locally(self, name, port):
        """Returns the last address in the answer to an A query, as another container of the pod would get it."""
        labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
        query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, 1, 1)
        client = (
            "import socket; udp = socket.socket(type=socket.SOCK_DGRAM); udp.settimeout(30);"
            f"udp.sendto({query!r}, ('127.0.0.1', {port})); print(socket.inet_ntoa(udp.recv(512)[-4:]))"
        )
        return run("nsenter", "--net", "--target", self.state()["Pid"], sys.executable, "-c", client).stdout.strip()

    def get_from_socket(self, path):
        """Returns the JSON at `path` of the peer's socket, as another user with the pod's fsGroup would get it."""
        group = self.manifest["spec"]["securityContext"]["fsGroup"]
        user = ["setpriv", "--reuid=1000", "--regid=1000", f"--groups={group}"]
        curl = ["curl", "--silent", "--fail", "--noproxy", "*", "--unix-socket", "peer.sock", f"http://localhost{path}"]
        return json.loads(run(*user, *curl, cwd=self.empty_directories["peer-socket"]).stdout)

    def state(self):
        return json.loads(run("docker", "inspect", "--format", "{{json .State}}", self.docker_name).stdout)

    def log(self):
        result = run("docker", "logs", self.docker_name)
        return result.stdout + result.stderr

    def voters(self):
        """Returns a seed's count of available and of all voters, or None if it does not answer."""
        found = re.search(r"^(\d+) of (\d+) voters", self.coterie("status", check=False).stdout, re.MULTILINE)
        return found and (int(found[1]), int(found[2]))

    def coterie(self, *arguments, **options):
        return run("docker", "exec", "-i", self.docker_name, "/coterie", *arguments, **options)


class Pods(Kubelet):
    """The pods run inside a `with` block. If the block fails, their logs are printed."""

    def __init__(self, api, image):
        super().__init__(api)
        self.image = image
        # While this is false, the names of new seeds do not resolve.
        self.publishes_names = False
        # For each seed that was deleted while it ran: its name, its count of available and all voters, its exit status.
        self.stopped_seeds = []
        self.prefix = f"coterie-pods-{secrets.token_hex(4)}"
        self.running = {}
        self.ended_logs = []
        self.claim_directories = {}

    def __enter__(self):
        with ExitStack() as on_failure:
            on_failure.push(self)
            self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
            self._create_network()
            self.push(self._remove_containers)
            on_failure.pop_all()
        return super().__enter__()

    def _create_network(self):
        # Docker assigns a given address only in a given subnet. The first network finds a free subnet.
        run("docker", "network", "create", "--internal", self.prefix)
        subnet = json.loads(run("docker", "network", "inspect", self.prefix).stdout)[0]["IPAM"]["Config"][0]["Subnet"]
        run("docker", "network", "rm", self.prefix)
        self.addresses = map(str, ipaddress.ip_network(subnet).hosts())
        self.gateway = next(self.addresses)
        run("docker", "network", "create", "--internal", "--subnet", subnet, "--gateway", self.gateway, self.prefix)
        self.callback(run, "docker", "network", "rm", self.prefix)
        self.dns = self.enter_context(socketserver.UDPServer((self.gateway, 53), NameServer))
        self.dns.names = {}
        threading.Thread(target=self.dns.serve_forever, daemon=True).start()
        self.callback(self.dns.shutdown)

    def _remove_containers(self, error, *_):
        for name, pod in self.running.items():
            if error:
                print(f"--- {name} at {pod.address}", *pod.log().splitlines()[-25:], sep="\n")
            run("docker", "rm", "--force", "--volumes", pod.docker_name)

    def __getitem__(self, name):
        with self.lock:
            return self.running[name]

    def logs(self):
        """Returns the output of every pod that has run."""
        with self.lock:
            return "".join(self.ended_logs + [pod.log() for pod in self.running.values()])

    def start(self, manifest):
        """Starts a pod that no controller manages, after the API server has admitted it and filled in its defaults."""
        admitted = json.loads(self.api.dry_run([manifest]).stdout)
        with self.lock:
            return self._start_container(admitted)

    def _start_container(self, manifest):
        name, namespace, spec = manifest["metadata"]["name"], manifest["metadata"]["namespace"], manifest["spec"]
        containers = spec.get("initContainers", []) + spec["containers"]
        (container,) = [container for container in containers if container["image"].startswith(f"{REPOSITORY}:")]
        address = next(self.addresses)
        directory = self.directory / address
        directory.mkdir()

        variables = {}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda reference: variables[reference[1]], text)

        fields = {"metadata.name": name, "status.podIP": address}
        # A kubelet gives the variable of a missing label an empty value.
        fields[f"metadata.labels['{ZONE_LABEL}']"] = manifest["metadata"].get("labels", {}).get(ZONE_LABEL, "")
        for variable in container.get("env", []):
            path = variable.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            variables[variable["name"]] = fields[path] if path else expand(variable.get("value", ""))

        security = spec["securityContext"] | container["securityContext"]
        assert security["readOnlyRootFilesystem"] and not security["allowPrivilegeEscalation"]
        options = ["--read-only", "--security-opt=no-new-privileges", f"--group-add={security['fsGroup']}"]
        options += [f"--user={security['runAsUser']}:{security['runAsGroup']}"]
        options += [f"--cap-drop={capability}" for capability in security["capabilities"]["drop"]]
        options += [f"--env={variable}={value}" for variable, value in variables.items()]
        # Docker lets every group send ICMP, but not every runtime of Kubernetes does.
        sysctls = {"net.ipv4.ping_group_range": "1 0"}
        sysctls |= {sysctl["name"]: sysctl["value"] for sysctl in security.get("sysctls", [])}
        options += [f"--sysctl={sysctl}={value}" for sysctl, value in sysctls.items()]
        options += [f"--volume={directory}/resolv.conf:/etc/resolv.conf:ro"]
        search = f"{namespace}.svc.{CLUSTER_DOMAIN} svc.{CLUSTER_DOMAIN} {CLUSTER_DOMAIN}"
        (directory / "resolv.conf").write_text(f"nameserver {self.gateway}\nsearch {search}\noptions ndots:5\n")
        volumes = {volume["name"]: volume for volume in spec.get("volumes", [])}
        empty_directories = {}
        for mount in container.get("volumeMounts", []):
            volume = volumes[mount["name"]]
            if "secret" in volume:
                source = self._secret(namespace, volume["secret"], directory / volume["name"], security["fsGroup"])
            elif "emptyDir" in volume:
                source = empty_directories[volume["name"]] = directory / volume["name"]
                source.mkdir()
                os.chown(source, 0, security["fsGroup"])
                source.chmod(0o2777)
            else:
                source = self.claim(namespace, volume["persistentVolumeClaim"]["claimName"], security["fsGroup"])
            source = (source / expand(mount.get("subPathExpr", ""))).resolve(strict=True)
            options += [f"--volume={source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"]

        pod = Pod(manifest, container, f"{self.prefix}-{name}", address, empty_directories=empty_directories)
        options += [f"--name={pod.docker_name}", f"--hostname={name}", f"--network={self.prefix}", f"--ip={address}"]
        run("docker", "create", "--pull=never", *options, self.image, *map(expand, container["args"]))
        self.running[name] = pod
        run("docker", "start", pod.docker_name)
        return pod

    def _secret(self, namespace, volume, directory, group):
        data = self.api.get(namespace, "secret", volume["secretName"])["data"]
        files = directory / "..2026_01_01"
        files.mkdir(parents=True)
        (directory / "..data").symlink_to(files.name)
        for item in volume.get("items") or [{"key": key, "path": key} for key in data]:
            file = files / item["path"]
            file.write_bytes(base64.b64decode(data[item["key"]]))
            os.chown(file, 0, group)
            file.chmod(volume["defaultMode"] | 0o440)
            (directory / item["path"]).symlink_to(f"..data/{item['path']}")
        os.chown(directory, 0, group)
        directory.chmod(0o3777)
        return directory

    def claim(self, namespace, name, group):
        """Returns the directory of a claim. A claim that was deleted and created again gets an empty one."""
        directory = self.directory / self.api.get(namespace, "pvc", name)["metadata"]["uid"]
        (directory / "lost+found").mkdir(parents=True, exist_ok=True)
        self.claim_directories[name] = directory
        os.chown(directory, 0, group)
        # With fsGroup, a kubelet may give the group access to every existing file.
        run("chmod", "-R", "g+rwX", directory)
        directory.chmod(0o2775)
        return directory

    def erase_claim(self, name):
        shutil.rmtree(self.claim_directories[name] / "seed")

    def stop(self, name):
        """Deletes a pod with SIGTERM, and returns its exit status."""
        with self.lock:
            pod = self.running.pop(name)
            run("docker", "stop", "--time=30", pod.docker_name)
            status = pod.state()["ExitCode"]
            self.ended_logs.append(pod.log())
            run("docker", "rm", "--volumes", pod.docker_name)
        return status

    def publish(self, name, delay=0):
        """Makes a pod's name resolve after `delay` seconds, if a headless Service would publish an unready pod."""
        manifest = self[name].manifest
        namespace, subdomain = manifest["metadata"]["namespace"], manifest["spec"]["subdomain"]
        service = self.api.get(namespace, "service", subdomain)["spec"]
        assert service["clusterIP"] == "None" and service["publishNotReadyAddresses"]
        assert service["selector"].items() <= manifest["metadata"]["labels"].items()
        entries = self.dns.names.setdefault(f"{name}.{subdomain}.{namespace}.svc.{CLUSTER_DOMAIN}", [])
        entries.append((time.monotonic() + delay, self[name].address))

    def start_pod(self, pod):
        known_directories = set(self.claim_directories.values())
        started, name = self._start_container(pod), pod["metadata"]["name"]
        if "subdomain" not in pod["spec"]:
            return
        if self.claim_directories[f"data-{name}"] not in known_directories:
            started.probed_from = time.monotonic() + started.container["readinessProbe"]["initialDelaySeconds"]
        if self.publishes_names:
            self.publish(name, STALE_SECONDS)

    def stop_pod(self, pod):
        name = pod["metadata"]["name"]
        voters = self[name].voters()
        status = self.stop(name)
        if voters:
            self.stopped_seeds.append((name, *voters, status))

    def probe_pod(self, pod):
        running = self[pod["metadata"]["name"]]
        if pod["spec"]["restartPolicy"] != "Never":
            return "Running", running.is_ready()
        state = running.state()
        return "Running" if state["Running"] else "Failed" if state["ExitCode"] else "Succeeded", False
