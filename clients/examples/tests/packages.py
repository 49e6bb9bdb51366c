"""Installs the Go and Node packages outside the checkout as their READMEs say, and builds programs with them."""

import os
import re
import shutil
from pathlib import Path

from processes import ROOT, run

HERE = Path(__file__).parent
LANGUAGES = ("Go", "Node")


def readme_blocks(language, kind):
    text = (ROOT / "clients" / language.lower() / "README.md").read_text()
    return re.findall(rf"```{kind}\n(.*?)```", text, re.DOTALL)


def install_go(directory):
    """Returns the commands of the worker, and of the README's leader and sharded worker."""
    repository, project = directory / "coterie.git", directory / "go"
    shutil.copytree(ROOT / "clients/go", repository / "clients/go")
    git = ("git", "-C", repository, "-c", "user.name=test", "-c", "user.email=test@example.com")
    for words in (("init", "--quiet"), ("add", "."), ("commit", "--quiet", "--message", "Copy the package")):
        run(*git, *words)
    # Git maps the example's URL to that repository, and may use no network.
    settings = ["[protocol]", "allow = never", '[protocol "file"]', "allow = always", f'[url "file://{repository}"]']
    settings += [f"insteadOf = https://example.com/coterie{suffix}" for suffix in ("", ".git")]
    (directory / "gitconfig").write_text("\n".join(settings))
    environment = os.environ | {
        "PATH": f"{ROOT}/target/go/bin:{os.environ['PATH']}",
        "GIT_CONFIG_GLOBAL": str(directory / "gitconfig"),
        "GOPROXY": "off",
        "GOTOOLCHAIN": "local",
        "GOFLAGS": "-modcacherw",
        "GOMODCACHE": str(directory / "modules"),
        "GOCACHE": str(ROOT / "target/go-cache"),
        "CGO_ENABLED": "1",
        "CC": "gcc",
    }
    leader, shards = readme_blocks("Go", "go")
    sources = {
        "worker": (HERE / "package_worker.go").read_text(),
        "leader": leader,
        "shards": leader[: leader.index("func main")] + shards,
    }
    for name, source in sources.items():
        (project / name).mkdir(parents=True)
        (project / name / "main.go").write_text(source)
    [install] = readme_blocks("Go", "sh")
    script = f'go mod init application\n{install}go vet ./...\n[ -z "$(gofmt -l .)" ]\ngo build -race -o bin/ ./...'
    run("sh", "-exc", script, cwd=project, env=environment, timeout=600)
    return {name: [project / "bin" / name] for name in sources}


def install_node(directory):
    project = directory / "node"
    project.mkdir()
    run(ROOT / "deploy/node-archive", project)
    (project / "package.json").write_text("{}")
    [install] = readme_blocks("Node", "sh")
    settings = {
        "npm_config_offline": "true",
        "npm_config_update_notifier": "false",
        "npm_config_cache": str(directory / "npm"),
    }
    run("sh", "-ec", install, cwd=project, env=os.environ | settings)
    sources = dict(zip(("leader", "shards"), readme_blocks("Node", "js"), strict=True))
    sources["worker"] = (HERE / "package_worker.mjs").read_text()
    for name, source in sources.items():
        (project / f"{name}.mjs").write_text(source)
    return {name: ["node", project / f"{name}.mjs"] for name in sources}


def install(directory):
    return {"Go": install_go(directory), "Node": install_node(directory)}
