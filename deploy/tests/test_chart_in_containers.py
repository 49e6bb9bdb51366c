"""Runs the chart's pods as containers under the real controllers, and follows docs/operate/kubernetes.md."""

import io
import re
import secrets
import shlex
import signal
import tarfile

import pytest
from kubernetes_api import CHART, EXAMPLES, REPOSITORY, ROOT, ApiServer, pod_of, run, wait_until
from kubernetes_manual import PROGRAM, Manual
from kubernetes_pods import ZONE_LABEL, Pods

SEEDS = ["coterie-0", "coterie-1", "coterie-2"]
REMOVAL = re.compile(r".* (?:DEAD_CONFIRMED|DECLARED_DEAD|LEFT) .*")


@pytest.fixture(scope="module")
def image():
    tag = f"coterie-chart-{secrets.token_hex(4)}"
    run(ROOT / "deploy/tests/image", tag, PROGRAM)
    yield tag
    run("docker", "image", "rm", tag)


def test_image_holds_the_notices(image):
    container = run("docker", "create", image).stdout.strip()
    try:
        archive = run("docker", "cp", f"{container}:/usr/share", "-", text=False).stdout
    finally:
        run("docker", "rm", container)
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        notices = tar.extractfile("share/doc/coterie/copyright").read().decode()
        assert "curve25519-dalek" in notices
        licences = set(re.findall(r"/usr/(share/common-licenses/\S*\w)", notices))
        assert len(licences) >= 2
        for licence in licences:
            assert b"END OF TERMS" in tar.extractfile(licence).read()


def test_static_program_loads_no_lookup_module(image, tmp_path):
    """The program of the Dockerfile is static. A dynamic one, as in COTERIE_TESTED_PROGRAM, must load the module."""
    (tmp_path / "nsswitch.conf").write_text("hosts: files myhostname dns\n")
    module = tmp_path / "libnss_myhostname.so.2"
    source = "__attribute__((constructor)) static void crash(void) { __builtin_trap(); }"
    run("cc", "-shared", "-fPIC", "-nostdlib", "-o", module, "-x", "c", "-", input=source)
    options = ["--rm", "--network=none", "--dns=127.0.0.1", "--env=LD_LIBRARY_PATH=/etc"]
    for file in tmp_path.iterdir():
        file.chmod(0o644)
        options.append(f"--volume={file}:/etc/{file.name}:ro")
    status = run("docker", "run", *options, image, "status", "--seeds=seed.invalid:5011", check=False)
    if "INTERP" in run("readelf", "--program-headers", PROGRAM).stdout:
        assert status.returncode - 128 in (signal.SIGILL, signal.SIGTRAP), status
    else:
        assert status.returncode == 1 and "seed.invalid" in status.stdout + status.stderr, status


def start_with_late_names(pods):
    """Waits for the seeds while none of their names resolves, and then publishes the names one by one."""
    wait_until("the seeds' pods", lambda: all(name in pods.running for name in SEEDS))
    seeds = [pods[name] for name in SEEDS]
    for seed in seeds:
        wait_until("the startup probe", lambda seed=seed: seed.passes("startupProbe"))
    for name in SEEDS:
        assert all(seed.passes("livenessProbe") and not seed.passes("readinessProbe") for seed in seeds)
        pods.publish(name)
        wait_until(f"the start of {name}", lambda name=name: " LISTENING " in pods[name].log())
    pods.publishes_names = True
    pods.api.wait_for_rollout("coterie")


def start_sidecar(pods, name, zone=None, lease=None):
    manifest = pod_of(pods.api.get("default", "deployment", "web"), name)
    if zone:
        manifest["metadata"]["labels"][ZONE_LABEL] = zone
    if lease:
        manifest["spec"]["initContainers"][0]["env"].append({"name": "COTERIE_LEASE", "value": lease})
    pod = pods.start(manifest)
    assert not {"readinessProbe", "startupProbe"} & pod.container.keys()
    wait_until("the liveness probe", lambda: pod.passes("livenessProbe"))
    return pod


def members(pod):
    """Returns the incarnation of each member by its pod's name, as the pod's application would see them."""
    view = pod.get_from_socket("/v1/view")
    return {member["tags"]["name"]: member["incarnation"] for member in view["members"]}


def wait_for_members(pods, names):
    """Waits until the sidecars are ready, and their views hold exactly them. Returns that view."""
    for name in names:
        wait_until(f"the readiness of {name}", lambda name=name: pods[name].get("peer-monitor", "/ready")[0] == 200)
        wait_until(f"{names} in the view of {name}", lambda name=name: sorted(members(pods[name])) == names)
    return members(pods[names[0]])


def wait_for_voters(pods, count):
    wait_until(f"{count} voters", lambda: pods["coterie-0"].voters() == (count, count))


def assert_restarts_kept_the_quorum(pods, names):
    """Checks the seeds that were stopped since the last call."""
    stopped, pods.stopped_seeds = pods.stopped_seeds, []
    assert [name for name, *_ in stopped] == names
    for name, available, voters, status in stopped:
        assert available - 1 > voters / 2 and status == 0, f"{name} in {stopped}"


def assert_restart_removes_nobody(pods, peers, restart):
    """Performs a rolling update. A later join shows that every peer still follows the seeds."""
    before = wait_for_members(pods, peers)
    restart()
    pods.api.wait_for_rollout("coterie")
    assert_restarts_kept_the_quorum(pods, SEEDS[::-1])
    late = f"web-{len(peers)}"
    start_sidecar(pods, late)
    peers.append(late)
    assert before.items() < wait_for_members(pods, peers).items()
    assert REMOVAL.findall(pods.logs()) == []


def test_insecure_cluster_survives_new_addresses(image):
    with ApiServer(with_controllers=True) as api, Pods(api, image) as pods:
        release = ["coterie", CHART, "-n", "coterie", f"--set=image.repository={REPOSITORY}"]
        api.helm("install", *release, "--create-namespace", "--set=metrics.annotations=true,insecure=true")
        api.kubectl("apply", "-n", "default", "-f", EXAMPLES / "sidecar.yaml")
        peers = ["web-0", "web-1", "web-2"]
        for name in peers:
            start_sidecar(pods, name, lease="10s" if name == "web-0" else None)
        start_with_late_names(pods)
        seed = pods["coterie-0"]
        status, metrics = seed.get("monitor", seed.manifest["metadata"]["annotations"]["prometheus.io/path"])
        assert status == 200 and "coterie_build_info" in metrics
        assert "ICMP is unavailable" not in seed.log()

        restart = ["rollout", "restart", "-n", "coterie", "statefulset/coterie"]
        assert_restart_removes_nobody(pods, peers, lambda: api.kubectl(*restart))

        # All seeds return at new addresses. The sidecars stay alive meanwhile.
        before = wait_for_members(pods, peers)
        old = [pods[name] for name in SEEDS]
        run("docker", "stop", "--time=30", *[seed.docker_name for seed in old])
        assert [seed.state()["ExitCode"] for seed in old] == [0, 0, 0]
        assert all(pods[name].passes("livenessProbe") for name in peers)
        api.delete_pods("coterie", *SEEDS)
        wait_until("the new pods", lambda: all(name in pods.running for name in SEEDS))
        assert not {seed.address for seed in old} & {pods[name].address for name in SEEDS}
        api.wait_for_rollout("coterie")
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

        restart_a_killed_sidecar(pods, ["web-0", "web-1"])


def restart_a_killed_sidecar(pods, peers):
    """The new container finds its predecessor's socket and state in the pod's volumes."""
    before, pod = wait_for_members(pods, peers), pods[peers[0]]
    # The seeds would remove a sidecar that is no holder before its successor could prove anything.
    assert re.search(rf"(?m)^{pod.address}:6001 .* lease=10s", pods["coterie-0"].coterie("members").stdout)
    run("docker", "kill", pod.docker_name)
    run("docker", "start", pod.docker_name)
    proof = re.compile(rf" EXIT_PROVED peer={pod.address}:6001 incarnation={before[peers[0]]} .*its successor")
    wait_until("the proof of the sidecar's exit", lambda: proof.search(pods.logs()))
    after = wait_for_members(pods, peers)
    assert after[peers[0]] > before[peers[0]]
    assert {it["incarnation"] for it in pod.get_from_socket("/v1/view")["members"]} == set(after.values())


def test_secure_cluster_follows_the_manual(image, tmp_path):
    with ApiServer(with_controllers=True) as api, Pods(api, image) as pods:
        manual = Manual(api, tmp_path, pods.prefix)
        manual.follow("Create the keys")
        manual.follow("Install the restart guard")
        assert "The cluster is secure" in manual.follow("Install the seeds")
        start_with_late_names(pods)
        assert_container_holds_only_its_own_key(pods["coterie-1"], tmp_path / "keys")
        assert pods["coterie-0"].get("monitor", "/metrics")[0] == 200
        assert pods["coterie-0"].get("monitor", "/v1/view")[0] == 404

        manual.follow("Add a peer to an application")
        peers = ["web-0", "web-1", "web-2"]
        zones = {"web-0": "a", "web-1": "b", "web-2": ""}
        for name in peers:
            start_sidecar(pods, name, zones[name])
        wait_for_members(pods, peers)
        view = pods["web-0"].get_from_socket("/v1/view")
        assert {it["tags"]["name"]: it["tags"]["zone"] for it in view["members"]} == zones
        assert pods["web-0"].resolve_locally("web-1.member.coterie", 8600) == pods["web-1"].address

        work_as_an_operator(manual, pods)
        upgrade_with_a_seed_down(manual, pods, peers)

        wait_for_voters(pods, 3)
        (tmp_path / "cluster.backup").write_text("earlier")
        printed = manual.follow("Run operator commands")
        assert [file.read_text() for file in tmp_path.glob("cluster.backup.*")] == ["earlier"]
        assert f"{pods['web-0'].address}:6001" in printed and "cluster.backup.new is intact" in printed

        change_the_seeds(manual, pods, peers)
        rotate_a_key(manual, pods)
        revoke_a_member(manual, pods, peers)
        back_up_every_night(manual, pods)
        restore_the_backup(manual, pods, peers)
        add_two_teams(manual, pods)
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


def work_as_an_operator(manual, pods):
    seed, member = pods["coterie-0"], f"{pods['web-0'].address}:6001"
    manual.follow("Give an operator access")
    assert " alice " in seed.coterie("tokens").stdout
    assert (manual.directory / "alice/operator.token").stat().st_mode & 0o777 == 0o600

    # A forwarded port ends at 127.0.0.1 in the pod's network namespace, so the laptop's commands run there.
    assert manual.take("Work from a laptop") == "kubectl -n coterie port-forward coterie-0 5011 8080\n"
    token = (manual.directory / "alice/operator.token").read_text().strip()
    assert len(seed.get_locally("http://127.0.0.1:8080/v1/view", token)["members"]) == 3
    program = shlex.join(["nsenter", "--net", "--target", str(seed.state()["Pid"]), str(PROGRAM)])
    on_laptop = f'coterie() {{ {program} "$@"; }}\n' + manual.take("Work from a laptop")
    printed = manual.run(on_laptop).stdout
    assert member in printed and "longest lease 10s" in printed

    drain = manual.take("Work from a laptop").replace("10.0.0.7:6001", member)
    assert f"{member} is draining" in manual.run(drain).stdout
    wait_until("the operator's name", lambda: "requested by alice" in seed.coterie("explain", "--since=1h").stdout)
    manual.run(drain.replace(member, f"{member} --undo"))

    first, second = manual.take("End an operator's access").splitlines()
    assert "1 more of the seeds" in manual.run(first, check=False).stderr
    manual.run(second)
    wait_until("the end of the access", lambda: "revoked" in manual.run(on_laptop, check=False).stderr)


def upgrade_with_a_seed_down(manual, pods, peers):
    # The installation names no tag, so another one makes the upgrade restart the seeds.
    upgrade = re.sub(r"image\.tag=\S+", "image.tag=new", manual.take("Upgrade"))
    api, down = pods.api, pods["coterie-1"]

    def restart():
        run("docker", "kill", down.docker_name)
        wait_until("the failed probe", lambda: not down.is_ready())
        wait_until("two ready seeds", lambda: api.stateful_set("coterie")["status"].get("readyReplicas") == 2)
        rejected = manual.run(upgrade, check=False)
        assert rejected.returncode != 0 and "seed coterie-1 is not ready" in rejected.stderr

        api.kubectl("rollout", "restart", "-n", "coterie", "statefulset/coterie")
        wait_until("the guard", lambda: "FailedDelete" in api.kubectl("get", "events", "-n", "coterie").stdout)
        pods["coterie-0"].coterie("status", "--require-leader")
        run("docker", "start", down.docker_name)

    assert_restart_removes_nobody(pods, peers, restart)
    assert_restart_removes_nobody(pods, peers, lambda: manual.run(upgrade))


def change_the_seeds(manual, pods, peers):
    before = wait_for_members(pods, peers)
    manual.follow("Add a seed")
    wait_for_voters(pods, 4)
    assert_restarts_kept_the_quorum(pods, SEEDS[::-1])
    token = pods["coterie-3"].coterie("token", "--read-only", "--name=kept").stdout
    manual.follow("Remove a seed")
    wait_for_voters(pods, 3)
    assert_restarts_kept_the_quorum(pods, SEEDS[::-1])
    # The sidecar has no seed's key, so only the token of the removed seed can allow this read.
    assert "web-0" in pods["web-0"].coterie("members", "--token-file=/dev/stdin", input=token).stdout

    emptied = pods["coterie-2"]
    run("docker", "stop", "--time=30", emptied.docker_name)
    pods.erase_claim("data-coterie-2")
    run("docker", "start", emptied.docker_name)
    wait_until("the exit of the emptied seed", lambda: not emptied.state()["Running"])
    assert "seed-replace" in emptied.log()
    manual.follow("Replace a lost volume")
    pods.api.wait_for_rollout("coterie")
    wait_for_voters(pods, 3)
    assert wait_for_members(pods, peers) == before
    assert REMOVAL.findall(pods.logs()) == []


def rotate_a_key(manual, pods):
    manual.follow("Rotate a key")
    wait_until("the new key", lambda: " SEED_KEY " in pods["coterie-0"].log())
    pods.api.wait_for_rollout("coterie")
    assert_restarts_kept_the_quorum(pods, ["coterie-1"])


def revoke_a_member(manual, pods, peers):
    name = peers.pop()
    first, second = manual.take("Run operator commands").replace("10.0.0.7", pods[name].address).splitlines()
    assert "1 more of the seeds" in manual.run(first, check=False).stderr
    manual.run(second)
    wait_for_members(pods, peers)
    # The token still admits the pod's replacement.
    pods.stop(name)
    start_sidecar(pods, name)
    peers.append(name)
    wait_for_members(pods, peers)


def back_up_every_night(manual, pods):
    manual.follow("Back up every night")
    assert "token nightly" in manual.run("kubectl -n coterie exec coterie-0 -- /coterie explain --since 1h").stdout
    for job, day in [("monday", "mon"), ("tuesday", "tue"), ("next-monday", "mon")]:
        pods.api.kubectl("create", "job", "-n", "coterie", job, f"--from=cronjob/coterie-backup-{day}")
        pods.api.kubectl("wait", "-n", "coterie", f"job/{job}", "--for=condition=complete", "--timeout=100s")
    files = sorted(file for file in pods.claim_directories["coterie-backups"].iterdir() if file.is_file())
    assert [file.name for file in files] == ["cluster-Mon.backup", "cluster-Tue.backup", "cluster.backup"]
    for file in files:
        run(PROGRAM, "backup", "verify", file)


def restore_the_backup(manual, pods, peers):
    before = wait_for_members(pods, peers)
    manual.follow("Restore a backup")
    pods.stopped_seeds.clear()
    for name in peers:
        wait_until(f"the rejoin of {name}", lambda name=name: " CLUSTER_CHANGED " in pods[name].log())
    assert min(wait_for_members(pods, peers).values()) > max(before.values())
    manual.follow("Restore a backup")
    wait_for_voters(pods, 3)
    assert_restarts_kept_the_quorum(pods, ["coterie-0"])
    wait_for_members(pods, peers)


def add_two_teams(manual, pods):
    """Starts a pod of each team. That of team b also claims the service of team a."""
    manual.follow("Give each team its own token")
    shop = pods.start(pod_of(pods.api.get("team-a", "deployment", "shop"), "shop-0"))
    manifest = pod_of(pods.api.get("team-b", "deployment", "billing"), "billing-0")
    variables = {it["name"]: it for it in manifest["spec"]["initContainers"][0]["env"]}
    variables["COTERIE_SERVICE"]["value"] += ",shop:8001"
    variables["COTERIE_HEALTH_CHECK"]["value"] = "billing=tcp"
    billing = pods.start(manifest)

    refusal = "the token does not allow service shop; it allows billing"
    wait_until("the refusal", lambda: refusal in billing.log())

    def instances():
        lines = pods["coterie-0"].coterie("services").stdout.splitlines()[1:]
        return [line.split()[:2] for line in lines]

    expected = [["billing", f"{billing.address}:8000"], ["shop", f"{shop.address}:8000"]]
    wait_until(f"the instances {expected}", lambda: instances() == expected)
    for team, pod, other in [("a", shop, billing), ("b", billing, shop)]:
        listed = pods["coterie-0"].coterie("members", f"--tag=team={team}").stdout
        assert f"{pod.address}:6001" in listed and f"{other.address}:6001" not in listed
