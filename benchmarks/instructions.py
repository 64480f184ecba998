"""Counts the instructions of writes to the API server, for this checkout and an older commit.

    python -m benchmarks.instructions COMMIT

Unlike CPU time, the counts depend little on the load of the host, so they show a difference of a few percent. They
include timers, and leave out the kernel, the garbage collector and cache misses. In some runs, one phase has about a million
more instructions for each request, probably from a timer. So run it twice, and compare the lower counts.

One process runs the store, the API server, a watcher and a minimal HTTP client, which sends
writes like those of ordinary_kubernetes.go one after another. It needs Linux and Valgrind.
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from apiserver import AsyncLocalCluster
from apiserver.features import using_features
from apiserver.objects import protobuf

WARM_UP = 10
"""The first requests of each phase, which are not counted because they import modules and fill caches."""
REQUESTS = 50
JSON = "application/json"
PODS = "/api/v1/namespaces/default/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
THINGS = "/apis/example.com/v1/things"
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "things.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"plural": "things", "kind": "Thing"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    },
}


def build_template(app: int, version: int = 1) -> dict[str, Any]:
    containers = [
        {
            "name": name,
            "image": f"example.com/{name}-{app}:{version}",
            "env": [{"name": f"SETTING_{app}_{number}", "value": str(app * number)} for number in range(8)],
            "ports": [{"name": name, "containerPort": port}],
            "resources": {"requests": {"cpu": f"{50 + app % 7 * 50}m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}},
            "readinessProbe": {"httpGet": {"path": "/ready", "port": name}},
            "livenessProbe": {"tcpSocket": {"port": name}},
            "securityContext": {"runAsNonRoot": True, "capabilities": {"drop": ["ALL"]}},
            "volumeMounts": [{"name": "config", "mountPath": "/etc/app"}, {"name": "tmp", "mountPath": "/tmp"}],
        }
        for name, port in (("app", 8000), ("proxy", 8001))
    ]
    volumes = [{"name": "config", "configMap": {"name": f"a{app}"}}, {"name": "tmp", "emptyDir": {}}]
    metadata = {"name": f"a{app}", "labels": {"app": f"a{app}", "tier": f"t{app % 50}"}}
    return {"metadata": metadata, "spec": {"containers": containers, "volumes": volumes}}


def build_request(method: str, path: str, body: Any = None, media_type: str = JSON) -> bytes:
    if media_type == protobuf.MEDIA_TYPE:
        content = protobuf.encode_object("core.v1.Pod", {"apiVersion": "v1", "kind": "Pod", **body})
    else:
        content = json.dumps(body).encode() if body else b""
    headers = f"Accept: {protobuf.MEDIA_TYPE}, {JSON}\r\nContent-Type: {media_type}\r\nContent-Length: {len(content)}"
    return f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n".encode() + content


def build_later_requests(app: int, pod: dict[str, Any]) -> Iterator[tuple[str, bytes]]:
    """Yields the title and the request of each phase after the first one, which has created `pod`."""
    name = f"a{app}"
    pod["metadata"]["labels"]["seen"] = "yes"
    yield "update a pod", build_request("PUT", f"{PODS}/{name}", pod, protobuf.MEDIA_TYPE)

    status = {"phase": "Running", "podIP": f"10.1.0.{app + 1}", "conditions": [{"type": "Ready", "status": "True"}]}
    strategic = "application/strategic-merge-patch+json"
    yield "patch the status of a pod", build_request("PATCH", f"{PODS}/{name}/status", {"status": status}, strategic)
    yield "delete a pod", build_request("DELETE", f"{PODS}/{name}")

    for version, title in enumerate(("apply a new Deployment", "apply a changed Deployment")):
        spec = {"selector": {"matchLabels": {"app": name}}, "template": build_template(app, version)}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
        path = f"{DEPLOYMENTS}/{name}?fieldManager=load"
        yield title, build_request("PATCH", path, deployment, "application/apply-patch+yaml")

    thing = {"apiVersion": "example.com/v1", "kind": "Thing", **build_template(app)}
    yield "create a custom resource", build_request("POST", THINGS, thing)
    patch = {"spec": {"replicas": 2}}
    yield "patch a custom resource", build_request("PATCH", f"{THINGS}/{name}", patch, "application/merge-patch+json")


def read_counter() -> int:
    """Returns the instructions of this process so far. A child inherits Cachegrind's counts, and writes them as it exits."""
    pid = os.fork()
    if pid == 0:
        os._exit(0)
    os.waitpid(pid, 0)
    with open(f"cachegrind.out.{pid}", "rb") as file:
        file.seek(-100, os.SEEK_END)
        return int(file.read().split(b"summary:")[1])


async def run_workload() -> dict[str, float]:
    """Returns the instructions of one request of each phase. It must run under Cachegrind."""
    async with AsyncLocalCluster(nodes=0, scheduler=None, seed=1, controllers=None) as cluster:
        await cluster.objects.apply(
            [CRD, {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}]
        )
        url = urlsplit(cluster.url)
        reader, writer = await asyncio.open_connection(url.hostname, url.port)
        events, watch = await asyncio.open_connection(url.hostname, url.port)
        watch.write(build_request("GET", f"{PODS}?watch=true"))
        assert (await events.readline()).startswith(b"HTTP/1.1 200")
        watch.transport.set_protocol(asyncio.Protocol())  # discards the events, because a growing buffer is copied

        async def send(requests: list[bytes]) -> None:
            for request in requests:
                writer.write(request)
                head = (await reader.readuntil(b"\r\n\r\n")).lower()
                body = await reader.readexactly(int(head.split(b"content-length:")[1].split()[0]))
                assert head.startswith(b"http/1.1 20"), body

        async def count(requests: list[bytes]) -> float:
            await send(requests[:WARM_UP])
            before = read_counter()
            await send(requests[WARM_UP:])
            return (read_counter() - before) / REQUESTS

        with using_features(cluster.api_server.registry.features):  # protobuf messages depend on the version
            apps = range(WARM_UP + REQUESTS)
            creations = [build_request("POST", PODS, build_template(app), protobuf.MEDIA_TYPE) for app in apps]
            counts = {"create a pod": await count(creations)}
            client = cluster.client()
            later = [dict(build_later_requests(app, await client.get("pods", f"a{app}", "default"))) for app in apps]
        for title in later[0]:
            counts[title] = await count([requests[title] for requests in later])
        writer.close()
        watch.close()
    return counts


def measure(packages: Path, directory: str) -> dict[str, float]:
    subprocess.run([sys.executable, "-m", "compileall", "-q", "apiserver", "kvcluster"], cwd=packages, check=True)
    valgrind = ["valgrind", "--tool=cachegrind", "--cache-sim=no", "--log-file=valgrind.log"]
    command = [*valgrind, sys.executable, "-P", __file__, "--workload"]
    environment = {**os.environ, "PYTHONPATH": str(packages), "PYTHONHASHSEED": "0"}
    return dict(json.loads(subprocess.check_output(command, cwd=directory, env=environment)))


def main(commit: str) -> None:
    from benchmarks.resets import ROOT, find_packages  # noqa: PLC0415 - the workload runs without this package

    with tempfile.TemporaryDirectory() as directory:
        now = measure(ROOT, directory)
        before = measure(find_packages(commit, Path(directory, "before")), directory)
    print("| write | million instructions: now / before | ratio |\n|---|---|---|")
    for title in now:
        print(f"| {title} | {now[title] / 1e6:.2f} / {before[title] / 1e6:.2f} | {now[title] / before[title]:.3f} |")


if __name__ == "__main__":
    if sys.argv[1] == "--workload":
        gc.disable()  # a full collection would fall into a different phase on each side
        print(json.dumps(asyncio.run(run_workload())))
    else:
        main(sys.argv[1])
