"""An extension server: a validating webhook for pods at /rules, and the aggregated API shop.example.com/v1."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

API = "shop.example.com/v1"
ORDER = {"apiVersion": API, "kind": "Order", "metadata": {"name": "o1", "namespace": "default"}}
RESOURCE = {"name": "orders", "singularName": "order", "namespaced": True, "kind": "Order", "verbs": ["get", "list"]}
RESPONSES: dict[str, Any] = {
    f"/apis/{API}": {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": API, "resources": [RESOURCE]},
    f"/apis/{API}/namespaces/default/orders": {"kind": "OrderList", "apiVersion": API, "items": [ORDER]},
}


def find_problem(pod: dict[str, Any]) -> str:
    """The first rule that a pod breaks, or ""."""
    images = [container["image"] for container in pod["spec"]["containers"]]
    if "team" not in pod["metadata"].get("labels", {}):
        return "the label team is missing"
    if any(":" not in image or image.endswith(":latest") for image in images):
        return "images need a fixed version"
    if not all(image.startswith("registry.example.com/") for image in images):
        return "images have to come from registry.example.com"
    return ""


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        document = RESPONSES.get(self.path.partition("?")[0])
        self._respond(200 if document else 404, document or {})

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        problem = find_problem(review["request"]["object"])
        response = {"uid": review["request"]["uid"], "allowed": not problem, "status": {"message": problem}}
        self._respond(200, {**review, "response": response})

    def _respond(self, status: int, document: dict[str, Any]) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serve_extension() -> Iterator[str]:
    """Runs the server and yields its URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
