"""A small HTTP server. On SIGTERM it finishes its current requests and exits."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PORT = 80


def serve(respond: Callable[[str, str], str | None], content_type: str = "text/plain") -> None:
    """Serves HTTP until SIGTERM. `respond` takes the method and the path, and returns the body, or None for a 404."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            try:
                content, status = respond(self.command, self.path), 200
            except OSError as error:
                content, status = f"{error}\n", 502
            body = ("not found\n" if content is None else content).encode()
            self.send_response(404 if content is None else status)
            self.send_header("Content-Type", f"{content_type}; charset=utf-8")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

    class Server(ThreadingHTTPServer):
        daemon_threads = False  # the server waits for the threads of its requests when it exits
        request_queue_size = 128

    with Server(("", PORT), Handler) as server:
        signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
        server.serve_forever(poll_interval=0.1)
