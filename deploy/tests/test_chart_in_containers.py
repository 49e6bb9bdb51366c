"""Runs the chart's pods as containers, and follows docs/operate/kubernetes.md. COTERIE_PROGRAM names the program."""

import io
import json
import os
import re
import secrets
import shlex
import tarfile
from pathlib import Path

import pytest
from kubernetes_api import CHART, EXAMPLES, REPOSITORY, ROOT, ApiServer, pod_of, run, wait_until
from kubernetes_pods import Pods

PROGRAM = Path(os.environ.get("COTERIE_PROGRAM", ROOT / "target/debug/coterie")).resolve()
REMOVAL = re.compile(r".* (?:DEAD_CONFIRMED|DECLARED_DEAD|LEFT) .*")


@pytest.fixture(scope="module")
def image():
    tag = f"coterie-chart-{secrets.token_hex(4)}"
    run(ROOT / ".ci/image", tag, PROGRAM)
    yield tag
    run("docker", "image", "rm", tag)


class Manual:
    """Runs the manual's commands in a directory that looks like a checkout."""

    def __init__(self, pods, directory):
        self.pods, self.directory = pods, directory
        (directory / "deploy").symlink_to(ROOT / "deploy")
        self.unused = {}
        for section in re.split(r"^#+ ", (ROOT / "docs/operate/kubernetes.md").read_text(), flags=re.MULTILINE):
            blocks = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
            if blocks:
                self.unused[section.splitlines()[0]] = blocks

    def take(self, heading):
        """Returns the commands of a section's next block."""
        block = self.unused[heading].pop(0)
        return block.replace("\\\n", "").replace("|\n", "|").splitlines()

    def run(self, command, **options):
        api = self.pods.api
        functions = f"""
            coterie() {{ {shlex.quote(str(PROGRAM))} "$@"; }}
            helm() {{ {shlex.join(map(str, api.helm_command))} "$@"; }}
            kubectl() {{ {shlex.join(map(str, api.kubectl_command))} "$@"; }}
        """
        command = re.sub(r"^kubectl -n \S+ exec (-i )?(\S+) --", rf"docker exec \1{self.pods.prefix}-\2", command)
        environment = api.environment | {key: value for key, value in os.environ.items() if key.startswith("DOCKER_")}
        return run(
            "bash", "-euo", "pipefail", "-c", functions + command, cwd=self.directory, env=environment, **options
        )

    def follow(self, heading):
        return "".join(self.run(command).stdout for command in self.take(heading))


def start_with_late_names(pods, namespace, name):
    """Starts the seeds while none of their names resolves, and then publishes the names one by one."""
    stateful_set = pods.api.get(namespace, "statefulset", name)
    names = [f"{name}-{ordinal}" for ordinal in range(stateful_set["spec"]["replicas"])]
    seeds = [pods.start_seed(stateful_set, name) for name in names]
    for seed in seeds:
        wait_until("the startup probe", lambda seed=seed: seed.passes("startupProbe"))
    for name in names:
        assert all(seed.passes("livenessProbe") and not seed.passes("readinessProbe") for seed in seeds)
        pods.publish(name)
        wait_until(f"the start of {name}", lambda name=name: " LISTENING " in pods[name].log())
    pods.wait_until_ready(names)


def start_sidecar(pods, name):
    pod = pods.start(pod_of(pods.api.get("default", "deployment", "web"), name))
    assert not {"readinessProbe", "startupProbe"} & pod.container.keys()
    wait_until("the liveness probe", lambda: pod.passes("livenessProbe"))
    return pod


def members(pod):
    """Returns the incarnation of each member by its pod's name, as the pod's application would see them."""
    view = pod.get_locally("http://127.0.0.1:8080/v1/view")
    return {member["tags"]["name"]: member["incarnation"] for member in view["members"]}


def wait_for_members(pods, names):
    """Waits until the sidecars are ready, and their views hold exactly them. Returns that view."""
    for name in names:
        wait_until(f"the readiness of {name}", lambda name=name: pods[name].get("peer-monitor", "/ready")[0] == 200)
        wait_until(f"{names} in the view of {name}", lambda name=name: sorted(members(pods[name])) == names)
    return members(pods[names[0]])


def wait_for_voters(pods, count):
    wait_until(f"{count} voters", lambda: f"{count} of {count} voters" in pods["coterie-0"].coterie("status").stdout)


def assert_restart_removes_nobody(pods, peers):
    """Performs a pending rolling update. A later join shows that every peer still follows the seeds."""
    before = wait_for_members(pods, peers)
    assert pods.roll_out("coterie", "coterie") == ["coterie-2", "coterie-1", "coterie-0"]
    late = f"web-{len(peers)}"
    start_sidecar(pods, late)
    peers.append(late)
    assert before.items() < wait_for_members(pods, peers).items()
    assert REMOVAL.findall(pods.logs()) == []


def test_insecure_cluster_survives_new_addresses(image):
    with ApiServer() as api, Pods(api, image) as pods:
        release = ["coterie", CHART, "-n", "coterie", f"--set=image.repository={REPOSITORY}"]
        api.helm("install", *release, "--create-namespace", "--set=metrics.annotations=true,env.COTERIE_LEASE=10s")
        api.kubectl("apply", "-n", "default", "-f", EXAMPLES / "sidecar.yaml")
        peers = ["web-0", "web-1", "web-2"]
        for name in peers:
            start_sidecar(pods, name)
        start_with_late_names(pods, "coterie", "coterie")
        seed = pods["coterie-0"]
        status, metrics = seed.get("monitor", seed.manifest["metadata"]["annotations"]["prometheus.io/path"])
        assert status == 200 and "coterie_build_info" in metrics
        assert "ICMP is unavailable" not in seed.log()

        api.kubectl("rollout", "restart", "-n", "coterie", "statefulset/coterie")
        assert_restart_removes_nobody(pods, peers)

        # All seeds return at new addresses. The sidecars stay alive meanwhile.
        before = wait_for_members(pods, peers)
        for name in pods.seeds("coterie"):
            assert pods.stop(name) == 0
        assert all(pods[name].passes("livenessProbe") for name in peers)
        pods.roll_out("coterie", "coterie")
        assert wait_for_members(pods, peers) == before
        assert REMOVAL.findall(pods.logs()) == []

        # A deleted pod leaves, and a killed one is declared dead.
        deleted, killed = pods["web-3"], pods["web-2"]
        assert pods.stop("web-3") == 0
        run("docker", "kill", killed.docker_name)
        wait_for_members(pods, ["web-0", "web-1"])
        log = pods["web-0"].log()
        assert f" LEFT peer={deleted.address}:6001 " in log and f" DEAD_CONFIRMED dead={killed.address}:6001 " in log
        assert len(REMOVAL.findall(log)) == 2


def test_secure_cluster_follows_the_manual(image, tmp_path):
    with ApiServer() as api, Pods(api, image) as pods:
        manual = Manual(pods, tmp_path)
        manual.follow("Create the keys")
        assert "The cluster is secure" in manual.follow("Install the seeds")
        start_with_late_names(pods, "coterie", "coterie")
        assert_container_holds_only_its_own_key(pods["coterie-1"], tmp_path / "keys")
        assert pods["coterie-0"].get("monitor", "/metrics")[0] == 200
        assert pods["coterie-0"].get("monitor", "/v1/view")[0] == 404

        manual.follow("Add a peer to an application")
        peers = ["web-0", "web-1", "web-2"]
        for name in peers:
            start_sidecar(pods, name)
        wait_for_members(pods, peers)

        new_tag, rollout_status, raise_version = manual.take("Upgrade")
        manual.run(new_tag)
        assert "rollout status" in rollout_status
        assert_restart_removes_nobody(pods, peers)
        manual.run(raise_version)

        wait_for_voters(pods, 3)
        printed = manual.follow("Run operator commands")
        assert f"{pods['web-0'].address}:6001" in printed and "cluster.backup is intact" in printed

        add_seed = manual.take("Add a seed")
        change_the_seeds(manual, pods, peers, add_seed)
        rotate_a_key(manual, pods)
        revoke_a_member(manual, pods, peers)
        restore_the_backup(manual, pods, peers, add_seed)
        assert not any(manual.unused.values()), manual.unused

        revoked = manual.run(
            "kubectl -n coterie exec -i coterie-0 -- /coterie revoke --token /dev/stdin < join.token", check=False
        )
        assert "1 more of the seeds" in revoked.stderr
        manual.run("kubectl -n coterie exec -i coterie-1 -- /coterie revoke --token /dev/stdin < join.token")


def assert_container_holds_only_its_own_key(pod, keys):
    archive = run("docker", "cp", f"{pod.docker_name}:/etc/coterie", "-", text=False).stdout
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        files = {tar.extractfile(file).read(): file for file in tar if file.isfile()}
    (key,) = [key for key in keys.glob("*.key") if key.read_bytes() in files]
    assert key.name.startswith(f"seed_{pod.manifest['metadata']['name']}.")
    mounted = files[key.read_bytes()]
    assert (mounted.uid, mounted.gid, mounted.mode & 0o777) == (0, 65532, 0o440)


def change_the_seeds(manual, pods, peers, add_seed):
    before = wait_for_members(pods, peers)
    for command in add_seed:
        manual.run(command)
    pods.roll_out("coterie", "coterie")
    wait_for_voters(pods, 4)
    manual.follow("Remove a seed")
    pods.roll_out("coterie", "coterie")
    wait_for_voters(pods, 3)

    pods.stop("coterie-2")
    pods.erase_claim("data-coterie-2")
    emptied = pods.start_seed(pods.api.get("coterie", "statefulset", "coterie"), "coterie-2")
    pods.publish("coterie-2")
    wait_until("the exit of the emptied seed", lambda: not emptied.state()["Running"])
    assert "seed-replace" in emptied.log()
    # The manual deletes the pod, so the server must have one.
    pods.api.kubectl("create", "-f-", input=json.dumps(emptied.manifest))
    manual.follow("Replace a lost volume")
    pods.stop("coterie-2")
    pods.roll_out("coterie", "coterie")
    wait_for_voters(pods, 3)
    assert wait_for_members(pods, peers) == before
    assert REMOVAL.findall(pods.logs()) == []


def rotate_a_key(manual, pods):
    pods.api.kubectl("create", "-f-", input=json.dumps(pods["coterie-1"].manifest))
    manual.follow("Rotate a key")
    pods.stop("coterie-1")
    pods.roll_out("coterie", "coterie")
    wait_until("the new key", lambda: " SEED_KEY " in pods["coterie-0"].log())


def revoke_a_member(manual, pods, peers):
    name = peers.pop()
    first, second = [
        command.replace("10.0.0.7", pods[name].address) for command in manual.take("Run operator commands")
    ]
    assert "1 more of the seeds" in manual.run(first, check=False).stderr
    manual.run(second)
    wait_for_members(pods, peers)
    # The token still admits the pod's replacement.
    pods.stop(name)
    start_sidecar(pods, name)
    peers.append(name)
    wait_for_members(pods, peers)


def restore_the_backup(manual, pods, peers, add_seed):
    before = wait_for_members(pods, peers)
    for command in manual.take("Restore a backup"):
        if " wait " in command:
            job = pods.start(pod_of(pods.api.get("coterie", "job", "coterie-restore"), "restore"))
            assert run("docker", "wait", job.docker_name).stdout == "0\n"
        else:
            manual.run(command)
        if command.startswith("helm uninstall"):
            for name in pods.seeds("coterie"):
                pods.stop(name)
    pods.roll_out("coterie", "coterie")
    for name in peers:
        wait_until(f"the rejoin of {name}", lambda name=name: " CLUSTER_CHANGED " in pods[name].log())
    assert min(wait_for_members(pods, peers).values()) > max(before.values())
    for ordinal in [1, 2]:
        for command in add_seed[-2:]:
            manual.run(command.replace("coterie-3", f"coterie-{ordinal}").replace("=4", f"={ordinal + 1}"))
        pods.roll_out("coterie", "coterie")
        wait_for_voters(pods, ordinal + 1)
    wait_for_members(pods, peers)
