"""A member that prints each broadcast: `member.py ADDRESS [NAME PORT ELECTION]`. It runs until its stdin closes.

With the optional arguments it has a `name` tag, campaigns, and registers the service `web`.
"""

import os
import sys
import threading
from pathlib import Path

import coterie


def print_messages(messages):
    for message in messages:
        print(message.content)


def campaign(election):
    while True:
        election.campaign().lost()


def run(address, name=None, port=None, election=None):
    seeds = Path("config.csv").read_text().splitlines()
    token = Path("join.token").read_text().strip()
    options = {"tags": {"name": name}, "failure_timeout": 4} if name else {}
    member = coterie.join(address, seeds=seeds, token=token, **options)
    threading.Thread(target=print_messages, args=[member.messages()], daemon=True).start()
    if name:
        member.register(coterie.ServiceInstance("web", int(port)), timeout=None)
        campaign(member.election(election))


threading.Thread(target=run, args=sys.argv[1:], daemon=True).start()
sys.stdin.read()
os._exit(0)
