"""Serves admission webhooks and health probes, where controller-runtime does by default."""

from __future__ import annotations

import json
import ssl
from base64 import b64encode
from collections.abc import Callable, Mapping
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from tempfile import gettempdir
from threading import Thread

from api import Object

WEBHOOK_PORT = 9443

Webhook = Callable[[Object], list[Object]]
"""Returns a JSON Patch for an object, or raises ValueError to deny the request."""


class _Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    webhooks: Mapping[str, Webhook] = {}


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        self._respond({"status": "ok"})

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        response = {"uid": request["uid"], "allowed": True}
        try:
            if patch := self.server.webhooks[self.path.partition("?")[0]](request["object"]):
                response |= {"patchType": "JSONPatch", "patch": b64encode(json.dumps(patch).encode()).decode()}
        except ValueError as error:
            response |= {"allowed": False, "status": {"code": 403, "message": str(error)}}
        self._respond(review | {"response": response})

    def _respond(self, content: Object) -> None:
        body = json.dumps(content).encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def serve_webhooks(webhooks: Mapping[str, Webhook]) -> None:
    """Serves each webhook at its path, in the background."""
    directory = Path(gettempdir(), "k8s-webhook-server", "serving-certs")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "tls.crt", directory / "tls.key")
    server = _Server(("", WEBHOOK_PORT), _Handler)
    server.webhooks = webhooks
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    Thread(target=server.serve_forever, daemon=True).start()


def serve_probes(address: str) -> None:
    """Responds to each GET at an address such as ":8081", in the background."""
    host, _, port = address.rpartition(":")
    Thread(target=_Server((host, int(port)), _Handler).serve_forever, daemon=True).start()
