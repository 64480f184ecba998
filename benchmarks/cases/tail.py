"""The latency of a small write, beside one heavy request after another.

A Lease is patched every 5 ms in an open loop: a latency counts from the time when its patch was due, so a server that
stalls cannot slow its client down. The heavy neighbor runs in a thread, and its response is checked after the measurement.
"""

from __future__ import annotations

import asyncio
import gzip
import json
import math
import statistics
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from functools import partial
from http.client import HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

import aiohttp

from apiserver.client import Kubeconfig, load_kubeconfig
from apiserver.objects.protobuf import V2_MEDIA_TYPE
from benchmarks.case import Case, Figures, Row, Side
from benchmarks.control_planes import SECURE_FLAGS, ControlPlane, kubernetes, kubernetes_version, serve
from benchmarks.servers import kvcluster_server
from kvcluster.client import connect

PODS, CRDS, LEASES = 6000, 10, 200
QUICK_PODS, QUICK_CRDS = 300, 1
INTERVAL_S, QUICK_INTERVAL_S = 0.005, 0.1
"""The time between two patches. A quick run must also finish on a busy host, where 200 patches a second pile up."""
SETTLE_S = 1.0
"""The pause before each neighbor, in which a server finishes the work that the previous one has left."""
TIMEOUT_S = 120
CONCURRENT_PUTS = 100
READ_BYTES = 1024 * 1024

JSON, PROTOBUF = "application/json", "application/vnd.kubernetes.protobuf"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
MERGE_PATCH, APPLY_PATCH = "application/merge-patch+json", "application/apply-patch+yaml"
LEASES_PATH = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
PODS_PATH = "/api/v1/namespaces/default/pods"
CRD_PATH = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.g{}.example.com"
WATCH_LIST_PATH = (
    f"{PODS_PATH}?watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan"
)
END_OF_WATCH_LIST = b"k8s.io/initial-events-end"
POD_MARK = "one-in-each-pod"
"""The value of a label, which each format of a list has once for each pod."""

NEIGHBORS = {
    "quiet": "without a neighbor",
    "list-json": "a list of 6,000 pods in JSON",
    "list-protobuf": "the first list of 6,000 pods in protobuf",
    "list-table": "the first list of 6,000 pods as a Table",
    "watch-list": "a watch-list of 6,000 pods in JSON",
    "apply-crds": "ten CRDs of 400 KB are applied",
    "openapi-v2": "the first `/openapi/v2`",
    "openapi-v2-again": "`/openapi/v2` after a change of one CRD",
}
LONG_NEIGHBORS = ("list-protobuf", "list-table")
"""The neighbors whose own duration has a row, because a server could shorten the latencies at its expense."""


class Neighbor:
    """A blocking client. Like client-go, it accepts gzip."""

    def __init__(self, kubeconfig: Kubeconfig) -> None:
        self._kubeconfig = kubeconfig

    def request(self, method: str, path: str, media: str = JSON, body: bytes | None = None) -> bytes:
        """Returns the response's body, which may be compressed. A watch is read up to the end of its initial events.

        `media` is the type of `body`, or without a body the type to accept. Raises RuntimeError for an error status.
        """
        headers = {"Accept" if body is None else "Content-Type": media}
        if path != WATCH_LIST_PATH:
            headers["Accept-Encoding"] = "gzip"
        address = urlsplit(self._kubeconfig.server).netloc
        with closing(HTTPSConnection(address, timeout=TIMEOUT_S, context=self._kubeconfig.ssl_context)) as connection:
            connection.request(method, path, body, headers | authorization(self._kubeconfig))
            response = connection.getresponse()
            if response.status >= 300:
                raise RuntimeError(f"{method} {path} got status {response.status}: {response.read(300)!r}")
            if path != WATCH_LIST_PATH:
                return response.read()
            body_so_far = bytearray()
            while chunk := response.read1(READ_BYTES):
                body_so_far += chunk
                if END_OF_WATCH_LIST in body_so_far[-len(chunk) - len(END_OF_WATCH_LIST) :]:
                    break
            return bytes(body_so_far)

    def apply_crds(self, bodies: list[bytes]) -> bytes:
        for number, body in enumerate(bodies):
            self.request("PATCH", f"{CRD_PATH.format(number)}?fieldManager=tail", APPLY_PATCH, body)
        return b""

    def wait_for_crds(self, count: int) -> None:
        """Waits until the CRDs are established, before which OpenAPI leaves them out. Raises RuntimeError."""
        deadline_s = time.monotonic() + TIMEOUT_S
        for number in range(count):
            while not is_established(json.loads(decompress(self.request("GET", CRD_PATH.format(number))))):
                if time.monotonic() > deadline_s:
                    raise RuntimeError(f"the CRDs were not established within {TIMEOUT_S} s")
                time.sleep(0.2)


class Probe:
    """Patches Leases in turn, and collects the `figures`."""

    def __init__(self, session: aiohttp.ClientSession, interval_s: float) -> None:
        self.figures: Figures = {}
        self._session = session
        self._interval_s = interval_s
        self._patches = 0

    async def create_leases(self) -> None:
        """Creates all Leases at once, which opens a connection for each. No later patch waits for a TLS handshake."""

        async def create(number: int) -> None:
            async with self._session.post(LEASES_PATH, json={"metadata": {"name": f"l{number}"}}) as response:
                await response.read()

        await asyncio.gather(*(create(number) for number in range(LEASES)))

    async def beside(self, name: str, neighbor: Callable[[], bytes]) -> bytes:
        """Measures the patches that are due while `neighbor` runs. Returns its result, decompressed."""
        await asyncio.sleep(SETTLE_S)
        began_s = time.monotonic()
        patches: list[asyncio.Task[float]] = []
        async with asyncio.TaskGroup() as group:
            running = group.create_task(asyncio.to_thread(neighbor))
            while not running.done():
                due_s = began_s + len(patches) * self._interval_s
                await asyncio.sleep(due_s - time.monotonic())
                patches.append(group.create_task(self._patch(due_s)))
            self.figures[f"{name} s"] = time.monotonic() - began_s

        latencies_ms = sorted(patch.result() * 1000 for patch in patches)
        self.figures[f"{name} p50"] = statistics.median(latencies_ms)
        self.figures[f"{name} p99"] = latencies_ms[math.ceil(0.99 * len(latencies_ms)) - 1]
        self.figures[f"{name} max"] = latencies_ms[-1]
        return decompress(running.result())

    async def _patch(self, due_s: float) -> float:
        """Changes the next Lease, and returns the seconds since `due_s`."""
        self._patches += 1
        path = f"{LEASES_PATH}/l{self._patches % LEASES}"
        body = json.dumps({"spec": {"leaseTransitions": self._patches}})
        async with self._session.patch(path, data=body, headers={"Content-Type": MERGE_PATCH}) as response:
            await response.read()
        return time.monotonic() - due_s


def decompress(body: bytes) -> bytes:
    return gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body


def is_established(crd: dict[str, Any]) -> bool:
    conditions = crd["status"].get("conditions") or []
    return any(each["type"] == "Established" and each["status"] == "True" for each in conditions)


def authorization(kubeconfig: Kubeconfig) -> dict[str, str]:
    return {"Authorization": f"Bearer {kubeconfig.token}"} if kubeconfig.token else {}


def build_pod(name: str) -> bytes:
    """Returns a pod of two containers with variables, probes and volumes."""
    containers = []
    for port, container in enumerate(("app", "proxy"), start=8000):
        containers.append(
            {
                "name": container,
                "image": f"example.com/{container}:1",
                "env": [{"name": f"SETTING_{number}", "value": f"{name}-{number}"} for number in range(8)],
                "ports": [{"name": container, "containerPort": port}],
                "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
                "readinessProbe": {"httpGet": {"path": "/ready", "port": container}},
                "securityContext": {"capabilities": {"drop": ["ALL"]}},
                "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],
            }
        )
    spec = {"nodeName": "node", "containers": containers, "volumes": [{"name": "tmp", "emptyDir": {}}]}
    return json.dumps({"metadata": {"name": name, "labels": {"app": name, "mark": POD_MARK}}, "spec": spec}).encode()


def build_status() -> bytes:
    """Returns the patch that makes a pod of `build_pod` run."""
    running = {"image": "x", "imageID": f"x@sha256:{'0' * 64}", "ready": True, "restartCount": 0}
    running["state"] = {"running": {"startedAt": "2026-01-01T00:00:00Z"}}
    status = {
        "phase": "Running",
        "podIP": "10.1.0.1",
        "conditions": [{"type": "Ready", "status": "True"}],
        "containerStatuses": [{"name": name, **running} for name in ("app", "proxy")],
    }
    return json.dumps({"status": status}).encode()


def build_crd(number: int, description: str) -> bytes:
    """Returns a CRD of about 400 KB and 1,500 fields, like that of an operator that embeds pod templates."""

    def build_object(depth: int) -> dict[str, Any]:
        fields = {}
        for position, letter in enumerate("ABCDEF"):
            if depth == 0:
                field: dict[str, Any] = {"type": ("string", "integer", "boolean")[position % 3]}
            elif position % 2 == 0:
                field = build_object(depth - 1)
            else:
                field = {"type": "array", "items": build_object(depth - 1)}
            fields[f"field{number}{letter}"] = {"description": "Says what this field is for. " * 7, **field}
        return {"type": "object", "properties": fields}

    group = f"g{number}.example.com"
    schema = {"type": "object", "description": description, "properties": {"spec": build_object(3)}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": "things", "kind": "Thing"}
    crd = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"things.{group}"},
        "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": [version]},
    }
    return json.dumps(crd).encode()


async def create_pods(neighbor: Neighbor, store: str, count: int) -> None:
    """Creates one pod through the API, and copies it in the store. So the API server has encoded none of the copies."""
    first = "pod00000"  # all names have one length, which keeps a value in protobuf valid
    neighbor.request("POST", "/api/v1/namespaces/default/serviceaccounts", JSON, b'{"metadata":{"name":"default"}}')
    neighbor.request("POST", PODS_PATH, JSON, build_pod(first))
    neighbor.request("PATCH", f"{PODS_PATH}/{first}/status", MERGE_PATCH, build_status())
    async with await connect(f"http://{store}") as client:
        stored = (await client.get(f"/registry/pods/default/{first}".encode())).kv
        assert stored is not None
        names = [f"pod{number:05}".encode() for number in range(1, count)]
        for start in range(0, len(names), CONCURRENT_PUTS):
            async with asyncio.TaskGroup() as group:
                for name in names[start : start + CONCURRENT_PUTS]:
                    value = stored.value.replace(first.encode(), name)
                    group.create_task(client.put(b"/registry/pods/default/" + name, value))
    neighbor.request("GET", f"{PODS_PATH}?limit=1")  # waits for the watch cache


def expect(body: bytes, mark: str, count: int) -> None:
    found = body.count(mark.encode())
    if found != count:
        raise RuntimeError(f"a response has {mark!r} {found} times instead of {count}")


async def run_neighbors(plane: ControlPlane, pods: int, crds: int, interval_s: float) -> Figures:
    kubeconfig = load_kubeconfig(plane.kubeconfig)
    assert kubeconfig.ssl_context is not None
    neighbor = Neighbor(kubeconfig)
    await create_pods(neighbor, plane.store, pods)

    def idle() -> bytes:
        time.sleep(1)
        return b""

    connector = aiohttp.TCPConnector(ssl=kubeconfig.ssl_context, limit=LEASES, keepalive_timeout=TIMEOUT_S)
    async with aiohttp.ClientSession(
        kubeconfig.server, connector=connector, headers=authorization(kubeconfig), raise_for_status=True
    ) as session:
        probe = Probe(session, interval_s)
        await probe.create_leases()
        await probe.beside("quiet", idle)

        for name, path, media in (
            ("list-json", PODS_PATH, JSON),
            ("list-protobuf", PODS_PATH, PROTOBUF),
            ("list-table", PODS_PATH, TABLE),
            ("watch-list", WATCH_LIST_PATH, JSON),
        ):
            expect(await probe.beside(name, partial(neighbor.request, "GET", path, media)), POD_MARK, pods)

        bodies = [build_crd(number, "first release") for number in range(crds)]
        await probe.beside("apply-crds", partial(neighbor.apply_crds, bodies))
        get_openapi = partial(neighbor.request, "GET", "/openapi/v2", V2_MEDIA_TYPE)
        neighbor.wait_for_crds(crds)
        await asyncio.sleep(SETTLE_S)  # kube-apiserver looks for changes of its documents once a second
        expect(await probe.beside("openapi-v2", get_openapi), "first release", crds)
        neighbor.apply_crds([build_crd(0, "second release")])
        await asyncio.sleep(SETTLE_S)
        expect(await probe.beside("openapi-v2-again", get_openapi), "second release", 1)
    return probe.figures


def start_control_plane(side: Side, *flags: str) -> AbstractContextManager[ControlPlane]:
    """Starts an API server. Both have our store, so that only the API servers differ."""
    if side.packages is None:
        return kubernetes("--feature-gates=WatchList=true", *flags, only_api=True, start_store=kvcluster_server)
    return serve(*SECURE_FLAGS, *flags, packages=side.packages)


def measure(side: Side) -> Figures:
    with start_control_plane(side) as plane:
        if side.is_quick:
            return asyncio.run(run_neighbors(plane, QUICK_PODS, QUICK_CRDS, QUICK_INTERVAL_S))
        return asyncio.run(run_neighbors(plane, PODS, CRDS, INTERVAL_S))


def list_rows() -> list[Row]:
    rows = []
    for name, title in NEIGHBORS.items():
        rows.append(Row(f"{name} p50", f"p50 of a write: {title}", "ms"))
        rows.append(Row(f"{name} p99", f"p99 of a write: {title}", "ms"))
    rows.append(Row("openapi-v2-again max", f"maximum of a write: {NEIGHBORS['openapi-v2-again']}", "ms"))
    for name in LONG_NEIGHBORS:
        rows.append(Row(f"{name} s", f"duration beside the writes: {NEIGHBORS[name]}", "s"))
    return rows


CASE = Case(
    "tail",
    "How long does a small write wait beside a heavy request?",
    measure,
    lambda: f"Kubernetes {kubernetes_version()} on kvcluster's store",
    rows=list_rows(),
)
