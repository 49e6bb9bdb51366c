"""Installs the files of deploy/release, and confirms a kill with each. deploy/tests/release prepares and runs this."""

import hashlib
import json
import os
import re
import secrets
import shutil
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kubernetes_api import EXAMPLES, REPOSITORY, ROOT, ApiServer, run, wait_until
from kubernetes_pods import Pods
from release_cluster import PEER_PORT, SEEDS, Cluster, Installation
from test_chart_in_containers import start_sidecar, start_with_late_names, wait_for_members

FILES = Path(os.environ["COTERIE_RELEASE_FILES"])
VERSION = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[0]
CPUS = {"amd64": "x86_64", "arm64": "aarch64"}
MACHINES = {"amd64": "X86-64", "arm64": "AArch64"}
PROGRAMS = ["coterie", "seed", "peer"]

ARCHIVE = f"coterie-{VERSION}-linux-{{}}.tar.gz"
DEPENDENCIES = f"coterie-{VERSION}-linux-{{}}.cdx.json"
PACKAGE = f"coterie_{VERSION}-1_{{}}.deb"
IMAGE = f"coterie-{VERSION}-image-{{}}.tar.gz"
CHART = f"coterie-{VERSION}.tgz"
# The version of the C library in the name depends on the machine that has built the wheel.
WHEEL = f"coterie-{VERSION}-cp310-abi3-manylinux_*_{{}}.whl"
NODE_ARCHIVE = f"coterie-{VERSION}-node.tgz"

PYTHON_MEMBER = f"""
import socket, coterie
from pathlib import Path
address = socket.gethostbyname(socket.gethostname()) + ":{PEER_PORT}"
with coterie.join(address, seeds=Path("seeds.csv"), token=Path("join.token"), network="wan") as member:
    changes = member.changes()
    print("joined with", coterie.__file__)
    for change in changes:
        print(change)
"""

Install = Callable[[str], str]


def wheel_of(architecture: str) -> Path:
    (wheel,) = FILES.glob(WHEEL.format(CPUS[architecture]))
    return wheel


def unique_name() -> str:
    return f"coterie-release-{secrets.token_hex(4)}"


@pytest.fixture(scope="module")
def install(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Install]:
    """Gives a function that runs a script on a clean Debian system without a network, and returns the new image."""
    archive = tmp_path_factory.mktemp("system") / "system.tar"
    run("tar", "--create", "--file", archive, "--directory", os.environ["COTERIE_CLEAN_SYSTEM"], ".")
    images = [unique_name()]
    run("docker", "import", archive, images[0])
    archive.unlink()

    def run_script(script: str) -> str:
        name = unique_name()
        options = [f"--name={name}", "--network=none", f"--volume={FILES}:/release:ro", "--workdir=/release"]
        try:
            run(
                "docker", "run", *options, images[0], "sh", "-ec", f"if which cargo rustc cc; then exit 1; fi; {script}"
            )
            run("docker", "commit", name, name)
        finally:
            run("docker", "rm", "--force", name)
        images.append(name)
        return name

    yield run_script
    run("docker", "image", "rm", *reversed(images))


@pytest.fixture(scope="module")
def images() -> Iterator[dict[str, str]]:
    """Loads the image of each architecture when a test first asks for it."""

    class Loaded(dict[str, str]):
        def __missing__(self, architecture: str) -> str:
            self[architecture] = f"coterie:{VERSION}-{architecture}"
            assert self[architecture] in run("docker", "load", "--input", FILES / IMAGE.format(architecture)).stdout
            return self[architecture]

    loaded = Loaded()
    yield loaded
    for image in loaded.values():
        run("docker", "image", "rm", image)


def test_checksums_cover_every_file() -> None:
    names = [ARCHIVE, DEPENDENCIES, PACKAGE, IMAGE, CHART, NODE_ARCHIVE]
    expected = {name.format(it) for name in names for it in CPUS} | {wheel_of(it).name for it in CPUS}
    assert {file.name for file in FILES.iterdir()} == expected | {"SHA256SUMS"}
    checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=FILES, env=os.environ | {"LC_ALL": "C"})
    assert set(checked.stdout.splitlines()) == {f"{name}: OK" for name in expected}


@pytest.mark.parametrize("architecture", CPUS)
def test_files_hold_the_same_static_programs(architecture: str, images: dict[str, str], tmp_path: Path) -> None:
    run("tar", "--extract", "--file", FILES / ARCHIVE.format(architecture), "--strip-components=1", cwd=tmp_path)
    package = FILES / PACKAGE.format(architecture)
    run("dpkg-deb", "--extract", package, tmp_path / "package")
    assert run("dpkg-deb", "--field", package, "Architecture").stdout.strip() == architecture

    def digest(file: Path) -> str:
        return hashlib.sha256(file.read_bytes()).hexdigest()

    for name in PROGRAMS:
        headers = run("readelf", "--file-header", "--program-headers", "--dynamic", tmp_path / name).stdout
        assert MACHINES[architecture] in headers and "INTERP" not in headers and "NEEDED" not in headers
        assert digest(tmp_path / "package/usr/bin" / name) == digest(tmp_path / name)

    (image,) = json.loads(run("docker", "image", "inspect", images[architecture]).stdout)
    assert (image["Os"], image["Architecture"]) == ("linux", architecture)
    container = run("docker", "create", f"--platform=linux/{architecture}", images[architecture]).stdout.strip()
    try:
        run("docker", "cp", f"{container}:/coterie", tmp_path / "of-image")
    finally:
        run("docker", "rm", container)
    assert digest(tmp_path / "of-image") == digest(tmp_path / "coterie")


@pytest.mark.parametrize("architecture", CPUS)
def test_dependencies_name_the_crates_in_the_program(architecture: str) -> None:
    document = json.loads((FILES / DEPENDENCIES.format(architecture)).read_text())
    target = {"name": "coterie:target", "value": f"{CPUS[architecture]}-unknown-linux-gnu"}
    assert target in document["metadata"]["properties"]
    listed = {f"{component['name']}-{component['version']}" for component in document["components"]}
    assert {"glibc", "rust-std", "d3-force"} <= {component["name"] for component in document["components"]}

    with tarfile.open(FILES / ARCHIVE.format(architecture)) as archive:
        program = archive.extractfile(f"coterie-{VERSION}-linux-{architecture}/coterie").read()
    # The messages of panics hold the paths of source files.
    found = {crate.decode() for crate in re.findall(rb"/registry/src/[\w.-]+/([\w.+-]+)/src/", program)}
    assert any(crate.startswith("tokio-") for crate in found)
    assert found <= listed


def start_cluster(cluster: Cluster, installation: Installation, *peers: str) -> None:
    for name in SEEDS:
        cluster.start_seed(name, installation)
    for name in peers:
        cluster.start_peer(name, installation)


def confirm_kill(installation: Installation) -> None:
    with Cluster(installation) as cluster:
        start_cluster(cluster, installation, "victim", "survivor")
        cluster.confirm_kill("victim", "survivor")


def test_archive_confirms_a_kill(install: Install) -> None:
    # The nodes must resolve the seeds' names without loading this module. See deploy/static_lookups.c.
    has_module = "grep '^hosts:.*myhostname.*dns' /etc/nsswitch.conf"
    unpack = f"tar -xzf {ARCHIVE.format('amd64')} -C /tmp"
    image = install(f"{has_module}; {unpack}; install /tmp/coterie-*/coterie /usr/local/bin")
    confirm_kill(Installation(image, ("/usr/local/bin/coterie",)))


def test_debian_package_confirms_a_kill(install: Install) -> None:
    image = install(f"apt-get install --yes ./{PACKAGE.format('amd64')}; id coterie")
    with Cluster(Installation(image, ("coterie",))) as cluster:
        # A node's first argument is `seed` or `peer`, so this runs the programs of those names.
        start_cluster(cluster, Installation(image), "victim")
        cluster.start_peer("survivor", cluster.operator)
        cluster.confirm_kill("victim", "survivor")


def test_image_confirms_a_kill(images: dict[str, str]) -> None:
    confirm_kill(Installation(images["amd64"], options=("--read-only",)))


def test_wheel_confirms_a_kill(install: Install, images: dict[str, str]) -> None:
    for architecture in CPUS:
        with zipfile.ZipFile(wheel_of(architecture)) as wheel:
            names = {Path(name).name for name in wheel.namelist()}
        assert {"LICENSE", "LICENSE-APACHE", "LICENSE-LIBRARIES", "py.typed"} <= names
    pip = f"/venv/bin/pip install --no-index ./{wheel_of('amd64').name}"
    python = Installation(install(f"python3 -m venv /venv; {pip}"), ("/venv/bin/python", "-u"))
    with Cluster(Installation(images["amd64"])) as cluster:
        start_cluster(cluster, cluster.operator, "peer")
        for name in ["victim", "survivor"]:
            cluster.start(name, python, "-c", PYTHON_MEMBER, port=PEER_PORT)
            cluster.wait_for_line(name, "joined with /venv/")
        cluster.wait_for_members("peer", "victim", "survivor")
        cluster.kill("victim")
        cluster.wait_for_line("peer", f" DEAD_CONFIRMED dead={cluster.addresses['victim']} ")
        cluster.wait_for_line("survivor", f"{cluster.addresses['victim']} died")
        cluster.wait_for_members("peer", "survivor")


def test_chart_confirms_a_kill(images: dict[str, str]) -> None:
    with ApiServer(with_controllers=True) as api, Pods(api, images["amd64"]) as pods:
        values = f"--set=image.repository={REPOSITORY},insecure=true"
        api.helm("install", "coterie", FILES / CHART, "-n", "coterie", "--create-namespace", values)
        start_with_late_names(pods)
        assert pods["coterie-0"].container["image"] == f"{REPOSITORY}:{VERSION}"
        api.kubectl("apply", "-n", "default", "-f", EXAMPLES / "sidecar.yaml")
        survivor, victim = (start_sidecar(pods, name) for name in ["web-0", "web-1"])
        wait_for_members(pods, ["web-0", "web-1"])
        run("docker", "kill", victim.docker_name)
        wait_until("the death", lambda: f" DEAD_CONFIRMED dead={victim.address}:6001 " in survivor.log())
        wait_for_members(pods, ["web-0"])


def test_arm64_and_amd64_confirm_kills_in_one_cluster(images: dict[str, str]) -> None:
    emulator = Path(shutil.which("qemu-aarch64-static")).resolve()
    options = ("--platform=linux/arm64", f"--volume={emulator}:/qemu:ro", "--entrypoint=/qemu")
    arm, amd = Installation(images["arm64"], ("/coterie",), options), Installation(images["amd64"])
    # The arm64 program creates the keys and the token, and lists the members.
    with Cluster(arm) as cluster:
        for name, installation in zip(SEEDS, [amd, arm, arm], strict=True):
            cluster.start_seed(name, installation)
        for name, installation in [("amd1", amd), ("arm1", arm), ("amd2", amd), ("arm2", arm)]:
            cluster.start_peer(name, installation)

        # Without this seed, every quorum has both architectures.
        cluster.kill("seed3")
        cluster.confirm_kill("arm1", "amd1", "amd2", "arm2")

        cluster.restart("seed3")
        wait_until("three voters", lambda: "3 of 3 voters" in cluster.operate("status", "--token-file=join.token"))
        # Without this one, the leader runs on arm64.
        cluster.kill("seed1")
        cluster.confirm_kill("amd1", "amd2", "arm2")
