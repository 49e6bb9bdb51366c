"""A member of team a: `member.py IP NAME`. It runs until its stdin closes.

For each number on stdin, it moves its instance to that port, tries to register another team's service,
and reports in its tags.
"""

import sys
import time
from pathlib import Path

import coterie

ip, name = sys.argv[1:]
token_file = Path("team-a.token")
token = token_file.read_text().strip() if token_file.exists() else None
with coterie.join(f"{ip}:0", seeds=Path("config.csv"), token=token, failure_timeout=4) as member:
    first_id = member.id()
    for line in sys.stdin:
        member.register(coterie.ServiceInstance(name, int(line)), timeout=None)
        try:
            member.register(coterie.ServiceInstance("b-web", int(line)), timeout=None)
            other_team = "accepted"
        except coterie.RejectedError as error:
            other_team = str(error)
        while not member.is_active():
            time.sleep(0.05)
        assert member.id() == first_id
        member.set_tags({"name": name, "port": line.strip(), "other_team": other_team}, timeout=None)
