"""A web server that answers with its name."""

import sys

from programs import HOST, request, wait_for

# Answers /health with the status in the file argv[3], and every other path with the name argv[2].
# It listens at the address argv[4], or at 127.0.0.1.
BACKEND = """
import http.server, pathlib, sys

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = f'backend_info{{name="{sys.argv[2]}"}} 1\\n' if self.path == "/metrics" else sys.argv[2]
        self.send_response(int(pathlib.Path(sys.argv[3]).read_text()) if self.path == "/health" else 200)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        self.wfile.write(body.encode())

host = sys.argv[4] if len(sys.argv) > 4 else "127.0.0.1"
http.server.ThreadingHTTPServer((host, int(sys.argv[1])), Handler).serve_forever()
"""


class Backend:
    def __init__(self, programs, name, host=HOST):
        self.name, self.port, self.programs = name, programs.port(host), programs
        self.set_health_status(200)
        self.process = programs.start(name, sys.executable, "-c", BACKEND, self.port, name, f"{name}.status", host)
        wait_for(f"backend {name}", lambda: request(self.port, "GET", "/", host=host).text, name)

    def set_health_status(self, status):
        draft = self.programs.write(f"{self.name}.new", status)
        draft.replace(draft.with_suffix(".status"))
