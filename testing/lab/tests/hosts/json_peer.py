"""A member that speaks only the basic JSON protocol. It sends one message, and prints the origin of those that it gets.

Usage: json_peer.py OWN_IP:PORT SEED_IP:PORT
"""

import hashlib
import json
import socket
import sys
import threading
from typing import Any


def address(text: str) -> tuple[str, int]:
    ip, port = text.split(":")
    return ip, int(port)


IP, PORT = address(sys.argv[1])


def send(connection: socket.socket, kind: str, **fields: object) -> None:
    payload = json.dumps({"type": kind, **fields}).encode()
    connection.sendall(len(payload).to_bytes(4, "big") + payload)


def serve(connection: socket.socket) -> None:
    with connection, connection.makefile("rb") as stream:
        while header := stream.read(4):
            handle(connection, json.loads(stream.read(int.from_bytes(header, "big"))))


def handle(connection: socket.socket, message: dict[str, Any]) -> None:
    if message["type"] == "PING":
        send(connection, "PONG", from_ip=IP, from_port=PORT)
    elif message["type"] == "GOSSIP":
        print("GOSSIP from", message["origin_ip"], flush=True)
    elif message["type"] == "REGISTER_RESPONSE":
        print(message, flush=True)
        for member in message["peer_list"]:
            link = socket.create_connection((member["ip"], member["port"]))
            send(link, "HELLO", ip=IP, port=PORT)
            digest = hashlib.sha256(b"hello").hexdigest()
            send(link, "GOSSIP", content="hello", hash=digest, origin_ip=IP, origin_port=PORT)
            threading.Thread(target=serve, args=[link]).start()


def main() -> None:
    listener = socket.create_server((IP, PORT))
    seed = socket.create_connection(address(sys.argv[2]))
    send(seed, "REGISTER_REQUEST", ip=IP, port=PORT)
    threading.Thread(target=serve, args=[seed]).start()
    while True:
        threading.Thread(target=serve, args=[listener.accept()[0]]).start()


if __name__ == "__main__":
    main()
