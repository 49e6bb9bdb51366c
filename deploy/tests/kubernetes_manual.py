"""Runs the command blocks of docs/operate/kubernetes.md."""

import os
import re
import shlex

from kubernetes_api import LONG_SECONDS, ROOT, run
from processes import PROGRAM


def blocks_of(page):
    """Returns the `sh` blocks of a page in docs/operate, by heading."""
    sections = re.split(r"^##+ ", (ROOT / "docs/operate" / page).read_text(), flags=re.MULTILINE)
    return {section.splitlines()[0]: re.findall(r"```sh\n(.*?)```", section, re.DOTALL) for section in sections}


class Manual:
    """Runs blocks in a directory that looks like a checkout. `kubectl exec` reaches the container PREFIX-POD."""

    def __init__(self, api, directory, prefix=None):
        self.api, self.directory, self.prefix = api, directory, prefix
        (directory / "deploy").symlink_to(ROOT / "deploy")
        self.unused = blocks_of("kubernetes.md")

    def take(self, heading):
        """Returns a section's next block."""
        return self.unused[heading].pop(0)

    def run(self, block, **options):
        """Runs a block as if it were pasted, in a shell that continues after a failure."""
        functions = f"""
            coterie() {{ {shlex.quote(str(PROGRAM))} "$@"; }}
            helm() {{ {shlex.join(map(str, self.api.helm_command))} "$@"; }}
            kubectl() {{ {shlex.join(map(str, self.api.kubectl_command))} "$@"; }}
        """
        if self.prefix:
            block = re.sub(r"kubectl -n \S+ exec (-i )?(\S+) --", rf"docker exec \1{self.prefix}-\2", block)
        environment = self.api.environment | {key: it for key, it in os.environ.items() if key.startswith("DOCKER_")}
        options |= {"cwd": self.directory, "env": environment, "timeout": LONG_SECONDS}
        return run("bash", "-c", functions + block, **options)

    def follow(self, heading):
        return self.run(self.take(heading)).stdout
