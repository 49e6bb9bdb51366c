"""Stands in for the scheduler and a kubelet, for the pods that the real controllers create."""

import threading
import time
from contextlib import ExitStack


class Kubelet(ExitStack):
    """Follows the server's pods inside a `with` block. A subclass decides what running a pod means."""

    def __init__(self, api):
        super().__init__()
        self.api = api
        self.started = set()
        self.error = None
        # The loop holds this lock while it starts, stops or probes pods.
        self.lock = threading.RLock()

    def start_pod(self, pod):
        raise NotImplementedError

    def stop_pod(self, pod):
        raise NotImplementedError

    def probe_pod(self, pod):
        """Returns the pod's phase, and whether it is ready."""
        raise NotImplementedError

    def __enter__(self):
        stopping = threading.Event()
        thread = threading.Thread(target=self._follow, args=[stopping])
        thread.start()
        self.callback(self._raise_error)
        self.callback(thread.join)
        self.callback(stopping.set)
        return self

    def _raise_error(self):
        if self.error:
            raise self.error

    def _follow(self, stopping):
        try:
            while not stopping.wait(0.3):
                for pod in self.api.request("GET", "/api/v1/pods")[1]["items"]:
                    with self.lock:
                        self._sync(pod)
        except Exception as error:
            self.error = error

    def _sync(self, pod):
        name, namespace, uid = (pod["metadata"][key] for key in ["name", "namespace", "uid"])
        path = f"/api/v1/namespaces/{namespace}/pods/{name}"
        if "deletionTimestamp" in pod["metadata"]:
            if uid in self.started:
                self.stop_pod(pod)
                self.started.remove(uid)
            self._write("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
        elif "nodeName" not in pod["spec"]:
            if self._has_claims(pod):
                self._write("POST", f"{path}/binding", {"metadata": {"name": name}, "target": {"name": "node"}})
        else:
            if uid not in self.started:
                self.start_pod(pod)
                self.started.add(uid)
            phase, is_ready = self.probe_pod(pod)
            status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
            old = [(it["type"], it["status"]) for it in pod["status"].get("conditions", [])]
            if (pod["status"]["phase"], old) != (phase, [("Ready", str(is_ready))]):
                status["conditions"][0]["lastTransitionTime"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
                self._write("PATCH", f"{path}/status", {"status": status})

    def _has_claims(self, pod):
        path = f"/api/v1/namespaces/{pod['metadata']['namespace']}/persistentvolumeclaims"
        claims = [claim["metadata"] for claim in self.api.request("GET", path)[1]["items"]]
        usable = {claim["name"] for claim in claims if "deletionTimestamp" not in claim}
        wanted = filter(None, (volume.get("persistentVolumeClaim") for volume in pod["spec"]["volumes"]))
        return all(claim["claimName"] in usable for claim in wanted)

    def _write(self, method, path, body):
        status, answer = self.api.request(method, path, body)
        # A controller may have deleted the pod meanwhile, or its namespace may be terminating.
        assert status < 300 or status in (404, 409) or "being terminated" in answer["message"], answer


class SimulatedPods(Kubelet):
    """Runs nothing. A seed is ready after its probe's initial delay, unless it is down or has the tag `broken`."""

    def __init__(self, api):
        super().__init__(api)
        # The keys of these collections are pairs of a namespace and a pod's name.
        self.down, self.ready, self.start_times = set(), set(), {}
        # For each stopped pod: its key, and the keys of the other pods that were ready.
        self.stops = []
        self.job_phase = "Running"

    def start_pod(self, pod):
        self.start_times[key_of(pod)] = time.monotonic()

    def stop_pod(self, pod):
        self.ready.discard(key_of(pod))
        self.stops.append((key_of(pod), set(self.ready)))

    def probe_pod(self, pod):
        if pod["spec"]["restartPolicy"] == "Never":
            return self.job_phase, False
        key, (container,) = key_of(pod), pod["spec"]["containers"]
        is_due = time.monotonic() - self.start_times[key] >= container["readinessProbe"].get("initialDelaySeconds", 0)
        is_ready = is_due and key not in self.down and not container["image"].endswith(":broken")
        (self.ready.add if is_ready else self.ready.discard)(key)
        return "Running", is_ready


def key_of(pod):
    return pod["metadata"]["namespace"], pod["metadata"]["name"]
