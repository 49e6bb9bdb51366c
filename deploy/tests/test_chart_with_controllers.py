"""Restarts and restores simulated seeds under the real controllers of Kubernetes."""

import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kubernetes_api import CHART, GUARD, REPOSITORY, ROOT, ApiServer, run, wait_until
from kubernetes_kubelet import SimulatedPods
from kubernetes_manual import Manual

CONTROLLER = "system:serviceaccount:kube-system:statefulset-controller"
NAMESPACES = (f"test-{number}" for number in itertools.count())
KEYLESS = f"image.repository={REPOSITORY},minReadySeconds=0"
VALUES = f"{KEYLESS},insecure=true"
ALL_RESTARTED = ["coterie-2", "coterie-1", "coterie-0"]
# The default timeout of `kubectl wait`, and a margin.
SLOW_RESTORE_SECONDS = 35


@pytest.fixture(scope="module")
def pods():
    with ApiServer(with_controllers=True) as api, SimulatedPods(api) as pods:
        api.kubectl("apply", "--validate=strict", "--warnings-as-errors", "-f", GUARD)
        yield pods


class Release:
    """Three seeds in a namespace of their own."""

    def __init__(self, pods, values=VALUES, chart=CHART, namespace=None):
        self.pods, self.api, self.namespace = pods, pods.api, namespace or next(NAMESPACES)
        self.helm("install", "coterie", chart, "--create-namespace", "--set", values)

    def helm(self, *arguments, **options):
        return self.api.helm(*arguments, "-n", self.namespace, **options)

    def kubectl(self, *arguments, **options):
        return self.api.kubectl(*arguments, "-n", self.namespace, **options)

    def upgrade(self, values, **options):
        return self.helm("upgrade", "coterie", CHART, "--reset-then-reuse-values", "--set", values, **options)

    def settle(self):
        self.api.wait_for_rollout(self.namespace)
        return self

    def wait_for_ready(self, count):
        def has_count():
            return self.api.stateful_set(self.namespace)["status"].get("readyReplicas", 0) == count

        wait_until(f"{count} ready seeds", has_count)

    def take_down(self, name):
        self.pods.down.add((self.namespace, name))
        self.wait_for_ready(2)

    def bring_up(self, name):
        self.pods.down.remove((self.namespace, name))

    def stopped(self):
        return [name for (namespace, name), _ in self.pods.stops if namespace == self.namespace]

    def assert_one_down_at_a_time(self):
        for (namespace, name), ready in self.pods.stops:
            if namespace == self.namespace:
                assert len([key for key in ready if key[0] == namespace]) >= 2, f"{name} stopped beside {ready}"

    def wait_for_guard(self):
        """Waits until the server has loaded the guard. Another seed than the last must be down."""
        delete = ["delete", "pod", "coterie-2", "--dry-run=server", f"--as={CONTROLLER}"]
        wait_until("the guard", lambda: "another seed is not ready" in self.kubectl(*delete, check=False).stderr)

    def wait_for_denial(self, name):
        def is_denied():
            assert name not in self.stopped()
            events = self.api.request("GET", f"/api/v1/namespaces/{self.namespace}/events")[1]["items"]
            messages = [event["message"] for event in events if event["reason"] == "FailedDelete"]
            return any(f"Pod {name} " in message and "another seed is not ready" in message for message in messages)

        wait_until(f"the denial to stop {name}", is_denied)

    def evict(self, name):
        """Makes the request of `kubectl drain`, and returns the HTTP status."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return self.api.request("POST", f"/api/v1/namespaces/{self.namespace}/pods/{name}/eviction", eviction)[0]

    def wait_for_budget(self, healthy):
        def has_counted():
            return self.api.get(self.namespace, "pdb", "coterie")["status"]["currentHealthy"] == healthy

        wait_until(f"{healthy} healthy pods in the budget", has_counted)


def apply_template(release):
    objects = release.helm("template", "coterie", CHART, "--set", f"{VALUES},image.tag=new").stdout
    release.kubectl("apply", "-f-", input=objects)


RESTARTS = {
    "rollout restart": lambda release: release.kubectl("rollout", "restart", "statefulset/coterie"),
    "template and apply": apply_template,
    "forced upgrade": lambda release: release.upgrade("image.tag=new,forceRevision=2"),
}


def test_controller_alone_stops_a_second_seed():
    with ApiServer(with_controllers=True) as api, SimulatedPods(api) as pods:
        release = Release(pods).settle()
        release.take_down("coterie-0")
        RESTARTS["rollout restart"](release)
        wait_until("a restart", release.stopped)
        assert pods.stops[0] == ((release.namespace, "coterie-2"), {(release.namespace, "coterie-1")})


@pytest.mark.parametrize("restart", RESTARTS.values(), ids=RESTARTS)
def test_update_waits_for_a_seed_that_is_down(pods, restart):
    release = Release(pods).settle()
    release.take_down("coterie-0")
    release.wait_for_guard()
    restart(release)
    release.wait_for_denial("coterie-2")
    release.bring_up("coterie-0")
    assert release.settle().stopped() == ALL_RESTARTED
    release.assert_one_down_at_a_time()


def test_rollback_waits_for_a_seed_that_is_down(pods):
    release = Release(pods).settle()
    release.upgrade("image.tag=new")
    release.settle().take_down("coterie-1")
    release.wait_for_guard()
    pods.stops.clear()
    release.helm("rollback", "coterie")
    release.wait_for_denial("coterie-2")
    release.bring_up("coterie-1")
    assert release.settle().stopped() == ALL_RESTARTED
    release.assert_one_down_at_a_time()


def test_update_pauses_when_a_seed_fails_during_it(pods):
    release = Release(pods).settle()
    release.take_down("coterie-2")
    release.upgrade("image.tag=new")
    wait_until("the first restart", release.stopped)
    pods.down.add((release.namespace, "coterie-0"))
    release.wait_for_ready(1)
    release.bring_up("coterie-2")
    release.wait_for_denial("coterie-1")
    release.bring_up("coterie-0")
    assert release.settle().stopped() == ALL_RESTARTED
    release.assert_one_down_at_a_time()


def test_guard_holds_up_nothing_else(pods):
    release = Release(pods).settle()
    release.take_down("coterie-0")
    release.wait_for_guard()
    release.kubectl("delete", "pod", "coterie-2", "--dry-run=server")

    release.helm("install", "coterie-b", CHART, "--set", VALUES)
    for command in ["status", "restart", "status"]:
        release.kubectl("rollout", command, "statefulset/coterie-b")
    assert release.stopped() == ["coterie-b-2", "coterie-b-1", "coterie-b-0"]

    # The controller replaces a pod that its node has evicted.
    with pods.lock:
        pod = f"/api/v1/namespaces/{release.namespace}/pods/coterie-1"
        assert pods.api.request("PATCH", f"{pod}/status", {"status": {"phase": "Failed"}})[0] == 200

        def is_replaced():
            status, found = pods.api.request("GET", pod)
            return status == 200 and found["status"]["phase"] == "Pending"

        wait_until("the new pod", is_replaced)

    release.kubectl("scale", "statefulset/coterie", "--replicas=2")
    wait_until("the end of the last seed", lambda: "coterie-2" in release.stopped())
    release.kubectl("delete", "namespace", release.namespace)


@pytest.mark.parametrize(
    ("down", "values"),
    [
        ("coterie-0", "image.tag=new"),
        ("coterie-1", "image.tag=new"),
        ("coterie-2", "replicas=4,confirmReplicas=4"),
        ("coterie-0", "replicas=2,confirmReplicas=2"),
    ],
)
def test_upgrade_is_rejected_while_a_seed_is_down(pods, down, values):
    release = Release(pods).settle()
    release.take_down(down)
    assert f"seed {down} is not ready" in release.upgrade(values, check=False).stderr
    assert pods.api.stateful_set(release.namespace)["metadata"]["generation"] == 1


def test_forced_upgrade_repairs_the_seed_that_is_down(pods):
    release = Release(pods).settle()
    release.take_down("coterie-0")
    release.wait_for_guard()
    assert "forceRevision=2" in release.upgrade("image.tag=new", check=False).stderr
    release.upgrade("image.tag=new,forceRevision=2")
    release.wait_for_denial("coterie-2")
    # Helm reuses the value, but it does not force another upgrade.
    assert "forceRevision=3" in release.upgrade("image.tag=newer", check=False).stderr
    pods.api.delete_pods(release.namespace, "coterie-0")
    release.bring_up("coterie-0")
    assert release.settle().stopped() == ["coterie-0", "coterie-2", "coterie-1"]
    release.assert_one_down_at_a_time()


def test_wrong_image_can_be_corrected(pods):
    release = Release(pods, f"{VALUES},image.tag=broken")
    last = (release.namespace, "coterie-2")
    wait_until("the last pod", lambda: last in pods.start_times)
    release.upgrade("image.tag=first")
    wait_until("the first restart", release.stopped)
    pods.api.delete_pods(release.namespace, "coterie-0", "coterie-1")
    release.settle()
    pods.stops.clear()

    started = pods.start_times[last]
    release.upgrade("image.tag=broken")
    wait_until("the broken pod", lambda: pods.start_times[last] > started)
    release.wait_for_ready(2)
    release.upgrade("image.tag=second")
    assert release.settle().stopped() == ["coterie-2", *ALL_RESTARTED]
    release.assert_one_down_at_a_time()


def test_drain_waits_for_a_seed_that_is_down(pods):
    release = Release(pods).settle()
    release.wait_for_budget(3)
    release.take_down("coterie-0")
    release.wait_for_budget(2)
    assert release.evict("coterie-2") == 429
    assert release.evict("coterie-0") == 201


def test_drain_pauses_after_each_seed(pods):
    pause = 10
    release = Release(pods, f"{VALUES},minReadySeconds={pause}").settle()
    release.wait_for_budget(3)
    before = time.monotonic()
    assert release.evict("coterie-0") == 201
    wait_until("the second eviction", lambda: release.evict("coterie-1") == 201)
    assert time.monotonic() - before >= pause


@pytest.mark.parametrize("reuse", ["--reset-then-reuse-values", "--reuse-values"])
def test_chart_of_5f91e979_is_upgraded(pods, tmp_path, reuse):
    run("git", "-C", ROOT, "archive", "--output", tmp_path / "chart.tar", "5f91e979", "deploy/helm/coterie")
    run("tar", "-xf", "chart.tar", cwd=tmp_path)
    release = Release(pods, KEYLESS, chart=tmp_path / "deploy/helm/coterie").settle()
    upgrade = ["upgrade", "coterie", CHART, reuse, "--set=image.tag=new"]
    assert "set insecure=true" in release.helm(*upgrade, check=False).stderr
    upgrade.append("--set=insecure=true")
    release.take_down("coterie-0")
    release.wait_for_guard()
    assert "seed coterie-0 is not ready" in release.helm(*upgrade, check=False).stderr
    release.bring_up("coterie-0")
    release.wait_for_ready(3)
    release.helm(*upgrade)
    assert release.settle().stopped() == ALL_RESTARTED
    release.assert_one_down_at_a_time()


def test_restore_installs_no_seed_before_the_job_completes(pods, tmp_path):
    api, manual = pods.api, Manual(pods.api, tmp_path)
    Release(pods, namespace="coterie").settle()
    block = manual.take("Restore a backup")
    backup = tmp_path / "cluster.backup"

    def assert_changes_nothing(block):
        claims = api.get("coterie", "pvc")["items"]
        assert manual.run(block, check=False).returncode != 0
        assert api.stateful_set("coterie") and api.get("coterie", "pvc")["items"] == claims

    backup.write_text("damaged")
    assert_changes_nothing(block)
    # The remaining cases need no real backup.
    block = f"coterie() {{ true; }}\n{block}"
    too_large_for_a_secret = os.urandom(2**20 + 1)
    backup.write_bytes(too_large_for_a_secret)
    assert_changes_nothing(block)

    backup.write_text("small")
    pods.job_phase = "Failed"
    assert "timed out" in manual.run(block.replace("--timeout=10m", "--timeout=3s"), check=False).stderr
    assert api.stateful_set("coterie") is None

    pods.job_phase = "Running"
    failed_job = api.get("coterie", "job", "coterie-restore")["metadata"]["uid"]

    def has_new_job():
        status, job = api.request("GET", "/apis/batch/v1/namespaces/coterie/jobs/coterie-restore")
        return status == 200 and job["metadata"]["uid"] != failed_job

    with ThreadPoolExecutor() as pool:
        restore = pool.submit(manual.run, block)
        wait_until("the second job", has_new_job)
        time.sleep(SLOW_RESTORE_SECONDS)
        assert not restore.done() and api.stateful_set("coterie") is None
        pods.job_phase = "Succeeded"
        restore.result()
    assert api.stateful_set("coterie")["spec"]["replicas"] == 1
