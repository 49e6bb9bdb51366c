"""Runs the examples at a peer's Unix socket, where they declare that their work ends with their process."""

import pytest
from cluster import BUILT, EXAMPLES, Cluster
from processes import wait_until
from store import Store

COMMANDS = {
    "leader.go": [BUILT / "leader"],
    "leader.mjs": ["node", EXAMPLES / "leader.mjs"],
    "shards.mjs": ["node", EXAMPLES / "shards.mjs"],
}

every_example = pytest.mark.parametrize("name", COMMANDS)


@every_example
def test_peer_proves_the_exit_of_a_killed_example(tmp_path, name):
    # The clients get no token, because the socket needs none.
    with Cluster(tmp_path, has_leases=True, token="secret", lease="60s") as cluster:
        peer, _ = cluster.start_peer("--socket", "peer.sock")
        store = Store(cluster)
        command = [*COMMANDS[name], "peer.sock", store.address]
        first = cluster.start("client", *command)
        token = wait_until("the first writes", store.settled).token
        second = cluster.start("client", *command)
        second.wait_for_output("^waiting")
        first.kill()
        peer.wait_for_output("HTTP_CANDIDATE_ENDED.* exit=proved")
        assert int(second.wait_for_output(r"^stored with token (\d+)")[1]) > token
        store.check(has_leases=True)

        peer.skip_output()
        second.child.terminate()
        assert peer.wait_for_output(r"HTTP_CANDIDATE_ENDED.* reason=(\w+)\s")[1] == "withdrawn"


@every_example
def test_example_waits_for_a_missing_socket(tmp_path, name):
    with Cluster(tmp_path, has_leases=False) as cluster:
        client = cluster.start("client", *COMMANDS[name], tmp_path / "peer.sock", Store(cluster).address)
        client.wait_for_output(r"peer\.sock")
        cluster.start_peer("--socket", "peer.sock")
        client.wait_for_output("^stored with token")
