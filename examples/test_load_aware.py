"""Tests of the scheduler plugin in load_aware.py, with a metrics service in a thread."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from load_aware import LoadAware

from apiserver import LocalCluster
from apiserver.scheduler import SchedulerConfig, WeightedPlugin


class MetricsService(HTTPServer):
    loads: dict[str, float] | None = None
    """With None, the service fails."""
    requests = 0


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.server.requests += 1
        self.send_response(503 if self.server.loads is None else 200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(self.server.loads).encode())


@pytest.fixture
def service() -> Iterator[MetricsService]:
    with MetricsService(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def place(kube, name: str) -> str:
    spec = {"containers": [{"name": "main", "image": "app:1"}]}
    kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    kube.settle()
    return kube.get(f"pod/{name}")["spec"].get("nodeName", "")


def test_pods_follow_the_load_and_outlast_an_outage(service):
    plugin = LoadAware(f"http://127.0.0.1:{service.server_port}/loads", timeout_s=60)
    with LocalCluster(nodes=2, time="manual", scheduler=SchedulerConfig(plugins=[WeightedPlugin(plugin, 10)])) as kube:
        service.loads = {"node-0": 0.9, "node-1": 0.1}
        assert [place(kube, "a"), place(kube, "b"), service.requests] == ["node-1", "node-1", 1]

        service.loads = {"node-0": 0.2, "node-1": 0.8}
        kube.advance(20)
        assert place(kube, "c") == "node-0"

        service.loads = {"node-0": float("nan"), "node-1": 0.1}
        kube.advance(20)
        assert place(kube, "unmeasured") == "node-1"

        service.loads = None
        kube.advance(20)
        assert place(kube, "d")
