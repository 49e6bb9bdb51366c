"""HTTP requests over a socket that the caller has connected."""

import http.client
import json
import socket
from typing import Any

REQUEST_ERRORS = (OSError, http.client.HTTPException, ValueError)


def send(
    connected: socket.socket, method: str, path: str, body: object = None, secret: str | None = None
) -> http.client.HTTPResponse:
    """Returns the response once its head has arrived. Raises `ConnectionError` unless the status is a success."""
    connection = http.client.HTTPConnection("localhost")
    connection.sock = connected
    headers = {"Authorization": f"Bearer {secret}"} if secret else {}
    if body is not None:
        headers["Content-Type"] = "application/json"
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    response = connection.getresponse()
    if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
        with response:
            raise ConnectionError(f"{method} {path} got status {response.status}: {response.read().decode()}")
    return response


def request(connected: socket.socket, method: str, path: str, body: object = None, secret: str | None = None) -> Any:
    """Returns the response's JSON, or its text if it has another type. Closes the socket."""
    with connected, send(connected, method, path, body, secret) as response:
        text = response.read().decode()
        return json.loads(text) if text and "json" in response.getheader("Content-Type", "") else text
