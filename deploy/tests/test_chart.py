"""Validates the chart and the examples against a real API server."""

import re
from posixpath import dirname

import pytest
import yaml
from kubernetes_api import CHART, EXAMPLES, PRODUCTION, REPOSITORY, ROOT, ApiServer, pod_of, wait_until
from kubernetes_manual import blocks_of

IMAGE = f"--set=image.repository={REPOSITORY}"
KEYS = {"secure": {"existingSecret": "keys"}}

VARIANTS = {
    "default": {},
    "insecure": {"secure": {"existingSecret": ""}, "insecure": True},
    "production": yaml.safe_load(PRODUCTION.read_text()),
    "single": {"replicas": 1, "disruptionBudget": {"enabled": False}},
    "every value": {
        "image": {"tag": "1234567", "pullPolicy": "Always"},
        "imagePullSecrets": [{"name": "registry"}],
        "replicas": 5,
        "clusterDomain": "example.internal",
        "ports": {"cluster": 7000, "monitor": 7001, "http": 7002},
        "bindAddress": "[::]",
        "secure": {"existingSecret": "keys"},
        "env": {"COTERIE_LEASE": "10s", "COTERIE_LOG_FILE": "/data/events.log"},
        "storage": {"size": "2Gi", "className": "fast"},
        "resources": {"limits": {"memory": "1Gi"}},
        "minReadySeconds": 0,
        "antiAffinity": "preferred",
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        "topologySpreadConstraints": [
            {
                "maxSkew": 1,
                "topologyKey": "topology.kubernetes.io/zone",
                "whenUnsatisfiable": "ScheduleAnyway",
                "labelSelector": {"matchLabels": {"app.kubernetes.io/name": "coterie"}},
            }
        ],
        "priorityClassName": "system-cluster-critical",
        "podLabels": {"team": "a", "app.kubernetes.io/name": "must not replace the selector's label"},
        "podAnnotations": {"note": "b"},
        "metrics": {"annotations": True},
    },
}


@pytest.fixture(scope="module")
def api():
    with ApiServer() as server:
        yield server


def template(api, values, release="coterie", **options):
    return api.helm("template", release, CHART, IMAGE, "-f-", input=yaml.safe_dump(KEYS | values), **options)


def render(api, values, release="coterie"):
    """Returns the chart's objects by kind."""
    return {item["kind"]: item for item in yaml.safe_load_all(template(api, values, release).stdout) if item}


def assert_rejected(result, cause):
    assert result.returncode != 0 and cause in result.stderr, result.stderr


@pytest.mark.parametrize("values", VARIANTS.values(), ids=VARIANTS)
def test_chart_passes_lint_and_admission(api, values):
    api.helm("lint", "--strict", CHART, IMAGE, "-f-", input=yaml.safe_dump(KEYS | values))
    objects = render(api, values)
    api.dry_run([*objects.values(), pod_of(objects["StatefulSet"], "coterie-0")])


@pytest.mark.parametrize("file", ["sidecar.yaml", "sidecar-secure.yaml", "restore.yaml"])
def test_example_passes_admission(api, file):
    objects = list(yaml.safe_load_all((EXAMPLES / file).read_text()))
    api.dry_run([*objects, pod_of(objects[-1], "example")])


def test_backup_jobs_keep_each_day_in_a_file_of_its_own(api):
    flags = ["--validate=strict", "--warnings-as-errors"]
    api.kubectl("apply", *flags, "-f", EXAMPLES / "backup.yaml")
    days, pods = {}, []
    for cron_job in api.get("default", "cronjobs")["items"]:
        pod = pod_of(cron_job["spec"]["jobTemplate"], cron_job["metadata"]["name"])
        api.dry_run([pod])
        file = pod["spec"]["containers"][0]["args"].pop(2)
        days[file] = cron_job["spec"]["schedule"].split()[2:]
        pods.append(pod["spec"])
    names = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"]
    weekly = {f"/backup/cluster-{name}.backup": ["*", "*", str(day)] for day, name in enumerate(names)}
    assert days == weekly | {"/backup/cluster.backup": ["*", "*", "*"]}
    assert pods == [pods[0]] * len(days)


def settings_of_init(file):
    """Returns the variables in a file of `coterie init`. A container gets ADDRESS as an argument instead."""
    text = (ROOT / "cli/src/init/files" / file).read_text().replace("{any_host}", "0.0.0.0")
    settings = dict(line.split("=", 1) for line in text.splitlines() if line and not line.startswith("#"))
    del settings["ADDRESS"]
    return settings


def settings_of(container):
    return {it["name"]: it.get("value") for it in container["env"] if it["name"].startswith("COTERIE_")}


def differences(of_init, of_pod):
    """Returns both values of each variable that differs. None stands for a variable that is not set."""
    pairs = {name: (of_init.get(name), of_pod.get(name)) for name in of_init | of_pod}
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


def test_production_seeds_have_the_settings_of_init(api):
    pod = pod_of(render(api, VARIANTS["production"])["StatefulSet"], "coterie-0")
    of_init = settings_of_init("seed.env")
    assert differences(of_init, settings_of(pod["spec"]["containers"][0])) == {
        # Only the path or the port differs. A bare port binds 127.0.0.1.
        "COTERIE_CONFIG": ("/etc/coterie/seeds.csv", "/etc/coterie/list/config.csv"),
        "COTERIE_HTTP": ("8011", "127.0.0.1:8080"),
        # These fit the seed into its container.
        "COTERIE_DATA_DIR": (None, "/data/seed"),
        "COTERIE_KEY_FILE": (None, "/etc/coterie/seed.key"),
        "COTERIE_LISTEN": (None, "0.0.0.0:5011"),
        "COTERIE_LOG_FILE": (None, "none"),
        "COTERIE_SEED": (None, "$(POD_NAME).coterie.default.svc.cluster.local:5011"),
    }
    annotations = pod["metadata"]["annotations"]
    assert annotations["prometheus.io/scrape"] == "true"
    assert of_init["COTERIE_HTTP_MONITOR"] == f"0.0.0.0:{annotations['prometheus.io/port']}"


def test_secure_sidecar_has_the_settings_of_init():
    deployment = yaml.safe_load((EXAMPLES / "sidecar-secure.yaml").read_text())
    (peer,) = deployment["spec"]["template"]["spec"]["initContainers"]
    assert differences(settings_of_init("peer.env"), settings_of(peer)) == {
        # Only the path, the port or the source of the values differs.
        "COTERIE_CONFIG": ("/etc/coterie/seeds.csv", "/etc/coterie/config.csv"),
        "COTERIE_HTTP_MONITOR": ("0.0.0.0:9012", "0.0.0.0:9011"),
        "COTERIE_TAG": ("name=@NAME@,zone=@ZONE@", "name=$(POD_NAME),zone=$(POD_ZONE),role=web"),
        # These fit the peer into a pod.
        "COTERIE_LOG_FILE": (None, "none"),
    }


def test_production_values_keep_one_seed_in_each_zone():
    with ApiServer() as api:
        for node in ["a1", "a2", "b1"]:
            api.add_node(node, zone=node[0])
        api.start_scheduler()
        stateful_set = render(api, VARIANTS["production"])["StatefulSet"]
        for number in range(3):
            pod = pod_of(stateful_set, f"coterie-{number}")
            pod["spec"]["volumes"] = [{"name": it["name"], "emptyDir": {}} for it in pod["spec"]["volumes"]]
            api.kubectl("create", "-f-", input=yaml.safe_dump(pod))

        def pods():
            return api.request("GET", "/api/v1/pods")[1]["items"]

        def zones():
            return sorted(pod["spec"]["nodeName"][0] for pod in pods() if "nodeName" in pod["spec"])

        wait_until("the scheduler's decisions", lambda: all(pod["status"].get("conditions") for pod in pods()))
        assert zones() == ["a", "b"]
        api.add_node("c1", zone="c")
        wait_until("a seed in each zone", lambda: zones() == ["a", "b", "c"])


def test_teams_pass_admission_in_their_own_namespaces(api):
    deployments = list(yaml.safe_load_all((EXAMPLES / "teams.yaml").read_text()))
    assert [it["metadata"]["namespace"] for it in deployments] == ["team-a", "team-b"]
    for deployment in deployments:
        api.kubectl("create", "namespace", deployment["metadata"]["namespace"])
        api.dry_run([deployment, pod_of(deployment, "example")])


@pytest.mark.parametrize("file", ["sidecar.yaml", "sidecar-secure.yaml", "teams.yaml"])
def test_application_shares_only_the_socket_of_its_peer(file):
    for deployment in yaml.safe_load_all((EXAMPLES / file).read_text()):
        spec = deployment["spec"]["template"]["spec"]
        (application,), (peer,) = spec["containers"], spec["initContainers"]
        variables = {it["name"]: it.get("value") for it in peer["env"]}
        mounts = {it["mountPath"]: it for it in peer["volumeMounts"]}
        socket, state = (mounts[dirname(variables[name])] for name in ["COTERIE_SOCKET", "COTERIE_STATE_DIR"])
        assert socket != state and application["volumeMounts"] == [socket | {"readOnly": True}]
        assert all({"name": it["name"], "emptyDir": {}} in spec["volumes"] for it in [socket, state])


def test_server_rejects_a_wrong_field(api):
    stateful_set = render(api, {})["StatefulSet"]
    stateful_set["spec"]["podManagementPolicies"] = "Parallel"
    assert_rejected(api.dry_run([stateful_set], check=False), 'unknown field "spec.podManagementPolicies"')
    # The schema of the values leaves this object to the server.
    stateful_set = render(api, {"securityContext": {"readOnlyRoot": True}})["StatefulSet"]
    assert_rejected(api.dry_run([stateful_set], check=False), "securityContext.readOnlyRoot")


def test_server_rejects_a_pod_that_is_not_restricted(api):
    stateful_set = render(api, {"securityContext": {"allowPrivilegeEscalation": True}})["StatefulSet"]
    assert_rejected(api.dry_run([stateful_set], check=False), 'would violate PodSecurity "restricted')
    assert_rejected(api.dry_run([pod_of(stateful_set, "coterie-0")], check=False), 'violates PodSecurity "restricted')


@pytest.mark.parametrize(
    ("values", "cause"),
    [
        ({"replica": 5}, "replica"),
        ({"replicas": 0}, "/replicas"),
        ({"replicas": 65}, "/replicas"),
        ({"secure": {"secret": "keys"}}, "/secure"),
        ({"ports": {"cluster": 80}}, "/ports/cluster"),
        ({"ports": {"http": 9011}}, "are equal"),
        ({"antiAffinity": "soft"}, "/antiAffinity"),
        ({"env": {"COTERIE_TAG": ["a=b"]}}, "/env/COTERIE_TAG"),
    ],
)
def test_wrong_value_is_rejected(api, values, cause):
    assert_rejected(template(api, values, check=False), cause)


def test_variables_may_be_numbers_and_booleans(api):
    values = KEYS | {"env": {"A": 1798280000000000, "B": 0.5, "C": False, "D": 'a "b" <c>'}}
    printed = api.helm("template", CHART, IMAGE, "--set=env.E=0,env.F=true", "-f-", input=yaml.safe_dump(values)).stdout
    (stateful_set,) = [item for item in yaml.safe_load_all(printed) if item["kind"] == "StatefulSet"]
    variables = {it["name"]: it.get("value") for it in stateful_set["spec"]["template"]["spec"]["containers"][0]["env"]}
    assert [variables[name] for name in "ABCDEF"] == ["1798280000000000", "0.5", "false", 'a "b" <c>', "0", "true"]


@pytest.mark.parametrize("page", ["kubernetes.md", "systemd.md"])
def test_pasted_blocks_stop_at_a_failure(page):
    blocks = [block for blocks in blocks_of(page).values() for block in blocks]
    assert len(blocks) > 5
    for block in blocks:
        lines = [line for line in block.replace("\\\n", "").splitlines() if not line.startswith("#")]
        # The first command of a revocation is expected to fail.
        if len(lines) > 1 and " revoke " not in block:
            assert [*lines[:2], lines[-1]] == ["(", "  set -e", ")"], block


def test_keys_are_required_unless_the_values_opt_out(api):
    for values in [[], ["--set=insecure=false"]]:
        result = api.helm("template", "coterie", CHART, IMAGE, *values, check=False)
        assert_rejected(result, "set secure.existingSecret, or set insecure=true")

    def settings(values):
        (seed,) = render(api, values)["StatefulSet"]["spec"]["template"]["spec"]["containers"]
        return [settings_of(seed).get(f"COTERIE_{name}") for name in ["LEASE", "CHANGES_FROM", "INSECURE"]]

    assert settings({}) == settings({"insecure": True}) == ["10s", "anywhere", None]
    assert settings(VARIANTS["insecure"]) == ["10s", None, "true"]
    assert settings({"env": {"COTERIE_LEASE": "", "COTERIE_CHANGES_FROM": "host"}}) == ["", "host", None]


def test_image_is_required(api):
    result = api.helm("template", "coterie", CHART, "--set=insecure=true", check=False)
    assert_rejected(result, "image.repository is empty")


def test_release_name_must_fit_a_host_name(api):
    api.dry_run(render(api, {}, "a" * 44).values())
    for release in ["a" * 45, "a.b", "1a"]:
        assert_rejected(template(api, {}, release, check=False), "choose another release name")


def test_selectors_match_the_seeds(api):
    objects = render(api, VARIANTS["every value"] | {"metrics": {"podMonitor": {"enabled": True}}})
    pod = pod_of(objects["StatefulSet"], "coterie-0")
    (rule,) = pod["spec"]["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    selectors = [objects[kind]["spec"]["selector"]["matchLabels"] for kind in ["PodMonitor", "PodDisruptionBudget"]]
    selectors += [objects["Service"]["spec"]["selector"], rule["podAffinityTerm"]["labelSelector"]["matchLabels"]]
    for selector in selectors:
        assert selector and selector.items() <= pod["metadata"]["labels"].items()
    (endpoint,) = objects["PodMonitor"]["spec"]["podMetricsEndpoints"]
    assert {"name": endpoint["port"], "containerPort": 7001} in pod["spec"]["containers"][0]["ports"]


def test_upgrade_that_contradicts_the_log_is_rejected(api):
    notes = api.helm("install", "changed", CHART, IMAGE, "--set=insecure=true").stdout
    assert "COTERIE_SEEDS=changed-coterie-0.changed-coterie.default.svc.cluster.local:5011," in notes

    def upgrade(values, **options):
        return api.helm("upgrade", "changed", CHART, "--reset-then-reuse-values", "--set", values, **options)

    for values, cause in [
        ("replicas=4", "run seed-add or seed-remove first"),
        ("replicas=2,confirmReplicas=3", "run seed-add or seed-remove first"),
        ("ports.cluster=5012", "cannot change"),
        ("clusterDomain=example.internal", "cannot change"),
        ("secure.existingSecret=keys", "the cluster is insecure"),
    ]:
        assert_rejected(upgrade(values, check=False), cause)
    upgrade("replicas=4,confirmReplicas=4")
    assert api.get("default", "statefulset", "changed-coterie")["spec"]["replicas"] == 4
    assert_rejected(upgrade("replicas=3", check=False), "from 4 to 3")


def test_image_tags_are_the_version_of_the_program():
    version = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1]
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == version
    for file in EXAMPLES.iterdir():
        assert f"image: {REPOSITORY}:{version}\n" in file.read_text(), file
