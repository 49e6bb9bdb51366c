"""Runs `install_qemu` of .ci/parts.sh on packages with the layouts of several Debian releases. apt-get is a mock."""

import shutil
from pathlib import Path

import pytest
from processes import run

ROOT = Path(__file__).resolve().parents[2]
STATIC = "#!/bin/sh\necho emulates\n"
DYNAMIC = Path(shutil.which("false"))
LINK = "link"

# The file qemu-aarch64 of the package qemu-user, and the file qemu-aarch64-static of the package qemu-user-static.
LAYOUTS = {"Debian 12": (DYNAMIC, STATIC), "Debian 13": (STATIC, LINK), "no qemu-user-static": (STATIC, None)}


def build_package(directory, name, program, content):
    tree = directory / name
    (tree / "DEBIAN").mkdir(parents=True)
    (tree / "DEBIAN").chmod(0o755)
    fields = f"Package: {name}\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: a model\n"
    (tree / "DEBIAN/control").write_text(fields)
    file = tree / "usr/bin" / program
    file.parent.mkdir(parents=True)
    if content == LINK:
        file.symlink_to("qemu-aarch64")
    else:
        file.write_bytes(content.read_bytes() if content == DYNAMIC else content.encode())
        file.chmod(0o755)
    run("dpkg-deb", "--build", tree, directory / f"{name}_1.deb")


def install_and_emulate(directory, layout, **options):
    build_package(directory, "qemu-user", "qemu-aarch64", layout[0])
    if layout[1]:
        build_package(directory, "qemu-user-static", "qemu-aarch64-static", layout[1])
    script = """
        . "$0/.ci/lib.sh"
        . "$0/.ci/parts.sh"
        packages=$PWD
        as_root() { true; }
        apt-get() { for name in "${@:3}"; do cp "$packages/${name}_1.deb" .; done; }
        install_qemu
        qemu-aarch64-static
    """
    return run("bash", "-euo", "pipefail", "-c", script, ROOT, cwd=directory, **options)


@pytest.mark.parametrize("layout", LAYOUTS.values(), ids=LAYOUTS)
def test_emulator_runs(layout, tmp_path):
    assert install_and_emulate(tmp_path, layout).stdout == "emulates\n"


def test_dangling_link_is_replaced(tmp_path):
    programs = tmp_path / "target/qemu/usr/bin"
    programs.mkdir(parents=True)
    (programs / "qemu-aarch64-static").symlink_to("qemu-aarch64")
    assert install_and_emulate(tmp_path, LAYOUTS["Debian 13"]).stdout == "emulates\n"


def test_broken_emulator_fails_the_installation(tmp_path):
    result = install_and_emulate(tmp_path, ("#!/bin/sh\nexit 1\n", LINK), check=False)
    assert result.returncode == 1 and "qemu-aarch64-static does not run" in result.stderr
