"""The user's code beside a cluster: callees and a client that need real time, and controllers that poll, tick or loop.

Each callee, and the client, has a Job of its own, its *guard*. The guard's pods cannot run before that code has acted. So if the
clock outruns the code, the guard fails with DeadlineExceeded. A guard runs two pods in turn, so that the second one needs the
code in the middle of an `advance`.
"""

from __future__ import annotations

import asyncio
import json
import socket
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from tempfile import TemporaryDirectory
from time import sleep
from typing import Any
from urllib.parse import urlsplit

from apiserver import LocalCluster
from apiserver.controllers import ObjectController
from apiserver.scheduler import SUCCESS, SchedulerConfig
from tests.helpers.builders import Object
from tests.helpers.waiting import WAIT_S
from tests.virtual_time.plan import Code, Plan
from tests.virtual_time.workloads import job

GUARDED = (Code.WEBHOOK, Code.CONTROLLER, Code.PLUGIN, Code.CLIENT)
POLLED_JOB = "polled"
POLLED_KEYS = 6
"""One more than a controller has workers, so that the keys take turns."""
PODS = "/api/v1/namespaces/default/pods"
UNGATE = {"spec": {"schedulingGates": None}}
POD_WEBHOOK = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "slow"},
    "webhooks": [
        {
            "name": "slow.example.com",
            "clientConfig": {"service": {"namespace": "hooks", "name": "slow"}},
            "rules": [
                {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE", "UPDATE"]}
            ],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "timeoutSeconds": 30,
        }
    ],
}


def name_guard(code: Code) -> str:
    return f"guard-{code.value}"


def build_guard(code: Code, deadline_s: int) -> Object:
    guard = job(name_guard(code), "sleep 2", completions=2, activeDeadlineSeconds=deadline_s)
    if code in (Code.CONTROLLER, Code.CLIENT):
        guard["spec"]["template"]["spec"]["schedulingGates"] = [{"name": "example.com/gate"}]
    return guard


def build_secret(name: str) -> Object:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}}


# ---- code that runs inside the cluster ----


class UserController(ObjectController):
    resource = "secrets"

    def __init__(self, context: Any) -> None:
        super().__init__(context)
        self.client = context.client


class Poller(UserController):
    """Requeues its keys at once until a Job has succeeded, which needs the clock."""

    async def reconcile_object(self, key: str, secret: Any) -> None:
        if not secret["metadata"]["name"].startswith("poll"):
            return
        polled = await self.client.get("batch/v1/jobs", POLLED_JOB, "default")
        if not polled["status"].get("succeeded"):
            await asyncio.sleep(0.002)
            self.queue.add(key)


class Ticker(UserController):
    """Always has a deadline that is as near as a brief step."""

    async def reconcile_object(self, key: str, secret: Any) -> None:
        if secret["metadata"]["name"] == "tick":
            self.reconcile_after(key, 1)


class Looper(UserController):
    """Reacts to its own writes forever."""

    async def reconcile_object(self, key: str, secret: Any) -> None:
        if secret["metadata"]["name"] == "loop":
            await asyncio.sleep(0.01)
            await self.client.patch("secrets", "loop", {"stringData": {"nonce": str(uuid.uuid4())}}, "default")


def build_cluster_options(plan: Plan) -> dict[str, Any]:
    """Returns the arguments of LocalCluster that install the plan's controllers and plugins."""

    class GateOpener(UserController):
        resource = "pods"

        async def reconcile_object(self, key: str, pod: Any) -> None:
            name = pod["metadata"]["name"]
            if name.startswith(name_guard(Code.CONTROLLER)) and pod["spec"].get("schedulingGates"):
                await asyncio.to_thread(sleep, plan.latency_s)
                await self.client.patch("pods", name, UNGATE, "default")

    class SlowBinder:
        name = "SlowBinder"

        async def pre_bind(self, state: Any, pod: Any, node_name: str) -> Any:
            await asyncio.sleep(plan.latency_s)
            return SUCCESS

    classes = {Code.CONTROLLER: GateOpener, Code.POLLER: Poller, Code.TICKER: Ticker, Code.LOOP: Looper}
    options: dict[str, Any] = {"controllers": ["*", *(classes[code] for code in plan.code if code in classes)]}
    if Code.PLUGIN in plan.code:
        options["scheduler"] = SchedulerConfig(plugins=[SlowBinder])
    return options


# ---- code that talks to the cluster over sockets ----


@contextmanager
def serving_webhook(kube: LocalCluster, latency_s: float) -> Iterator[None]:
    """Serves a webhook that allows each creation and each change of a pod, so also the writes of the outside client."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            sleep(latency_s)
            body = json.dumps({**review, "response": {"uid": review["request"]["uid"], "allowed": True}}).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def handle(self) -> None:
            with suppress(OSError):  # a cluster that stops resets its connections
                super().handle()

        def log_message(self, format: str, *args: Any) -> None:
            pass

    with (
        TemporaryDirectory() as cert_dir,
        ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server,
        ThreadPoolExecutor(1) as thread,
    ):
        context = kube.install_webhooks(POD_WEBHOOK, cert_dir, port=server.server_port).ssl_context()
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        serving = thread.submit(server.serve_forever, poll_interval=0.01)
        try:
            yield
        finally:
            server.shutdown()
            serving.result()


@contextmanager
def running_client(kube: LocalCluster, latency_s: float) -> Iterator[None]:
    """Runs an outside client that watches the pods of its guard, and removes their scheduling gates."""
    address = urlsplit(kube.url).netloc

    def open_gates(watch: HTTPResponse) -> None:
        for line in watch:
            event = json.loads(line)
            if event["type"] != "ADDED":
                continue
            sleep(latency_s)
            with closing(HTTPConnection(address, timeout=WAIT_S)) as connection:
                path = f"{PODS}/{event['object']['metadata']['name']}"
                connection.request("PATCH", path, json.dumps(UNGATE), {"Content-Type": "application/merge-patch+json"})
                connection.getresponse().read()

    with closing(HTTPConnection(address)) as watching, ThreadPoolExecutor(1) as thread:
        watching.request("GET", f"{PODS}?watch=true&labelSelector=job-name%3D{name_guard(Code.CLIENT)}")
        watch_socket = watching.sock
        client = thread.submit(open_gates, watching.getresponse())
        try:
            yield
        finally:
            with suppress(OSError):  # the server may have ended the watch
                watch_socket.shutdown(socket.SHUT_RDWR)
            with suppress(HTTPException, ConnectionError):  # the shutdown cuts the response short
                client.result()
