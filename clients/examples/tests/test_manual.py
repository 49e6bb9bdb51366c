"""Runs every `curl` command of the manual's page for any language, in the page's order."""

import json
import re

import processes
from cluster import Cluster
from processes import ROOT, wait_until


def test_curl_commands_do_what_the_page_says(tmp_path):
    page = (ROOT / "docs/integrate/any-language.md").read_text()
    commands = re.findall(r"```sh\n(curl .*?)\n```", page, re.DOTALL)
    with Cluster(tmp_path) as cluster:
        url = f"http://127.0.0.1:{cluster.start_peer()[1]}"
        commands = [command.replace("localhost:8080", url) + " --noproxy '*' --fail-with-body" for command in commands]
        campaign, renew, end, find_leader, join, release, find_owner, register, report, find, deregister = commands

        def run(command, **variables):
            return json.loads(processes.run("sh", "-c", command, env=variables).stdout or "null")

        def start(command):
            stream = cluster.start("curl", "sh", "-c", f"exec {command}")
            return stream, line(stream, "waiting")["candidate"]

        def line(stream, event):
            return json.loads(stream.wait_for_output(f'^{{"event":"{event}".*}}$')[0])

        first, candidate = start(campaign)
        token = line(first, "leading")["token"]
        second, _ = start(campaign)
        assert 0 < run(renew, ID=candidate)["valid_ms"] <= 60_000
        run(end, ID=candidate)
        assert run(find_leader)["election"] == "writer"
        assert line(second, "leading")["token"] > token

        first, candidate = start(join)
        line(first, "leading")
        second, _ = start(join)
        released = line(first, "release")
        run(release, ID=candidate, LINE=json.dumps(released))
        granted = line(second, "leading")
        assert granted["shard"] == released["shard"] and granted["token"] > released["token"]
        assert run(find_owner)["owners"][0]["owner"]

        run(register)
        assert run(find)["instances"] == []
        run(report)
        assert wait_until("the instance", lambda: run(find)["instances"])[0]["address"] == "127.0.0.1:8000"
        run(deregister)
        wait_until("the instance's removal", lambda: run(find)["instances"] == [])
