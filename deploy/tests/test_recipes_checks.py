"""Runs script checks in the sandbox of the packaged unit."""

import json

from processes import wait_until
from recipes_host import IP, Host


def test_scripts_see_the_memory_and_the_processes_of_other_users(tmp_path):
    scripts = [["grep", "MemAvailable", "/proc/meminfo"], ["pgrep", "-u", "root", "-x", "systemd"]]
    web = {"name": "web", "port": 8000, "checks": [{"args": it, "interval": "1s"} for it in scripts]}
    with Host(tmp_path) as host:
        host.start_seed()
        host.run(f"""
            systemd-sysusers /root/deploy/systemd/coterie.sysusers
            cp deploy/systemd/coterie-peer.service /etc/systemd/system/
            install -D -m 644 config.csv /etc/coterie/seeds.csv
            cd /etc/coterie
            mkdir services
            echo '{json.dumps({"service": web})}' >services/web.json
            cp ~/deploy/systemd/peer.env .
            echo ADDRESS={IP}:6001 >>peer.env
            echo COTERIE_SERVICES_DIR=/etc/coterie/services >>peer.env
            echo COTERIE_ENABLE_SCRIPT_CHECKS=true >>peer.env
            systemctl start coterie-peer
        """)
        wait_until("the checks to pass", lambda: host.available() == {f"{IP}:8000"})
