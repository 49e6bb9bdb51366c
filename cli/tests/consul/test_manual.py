"""Runs the commands of the section "Try it" in docs/integrate/from-consul.md, on free ports."""

import re
import shlex
import unittest
from pathlib import Path

from processes import PROGRAM
from programs import HOST, Programs, request, wait_for

PAGE = Path(__file__).parents[3] / "docs/integrate/from-consul.md"


class Manual(unittest.TestCase):
    def test_first_steps_find_the_service(self):
        programs = self.enterContext(Programs())
        ports = {port: str(programs.port()) for port in ("5001", "6001", "8500", "8600")}
        section = PAGE.read_text().split("## Try it")[1].split("\n## ")[0].replace("\\\n", "")
        section = re.sub("|".join(ports), lambda port: ports[port[0]], section)
        blocks = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
        seed, peer, register, catalog, curl, dig = (shlex.split(line) for line in "".join(blocks).splitlines())
        for node in (seed, peer):
            programs.start(node[1], PROGRAM, *node[1:])
        wait_for("the peer", lambda: len(request(int(ports["8500"]), "GET", "/v1/catalog/nodes").json()), 1)

        agent = f"-http-addr={HOST}:{ports['8500']}"
        programs.run(*register, agent)
        self.assertEqual(programs.run(*catalog, agent).split(), ["web", "blue"])
        self.assertIn('"Port": 8000', programs.run(*curl))
        wait_for("the SRV record", lambda: programs.run(*dig), "1 1 8000 127-0-0-1.addr.consul.\n")
