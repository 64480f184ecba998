"""Measures pod startup latency and per-pod overhead on real nodes: `python -m benchmarks.nodes`

Prints a table with these rows:

    first response of a new cluster     from the start of the cluster until one of three replicas serves HTTP
    50 pods are ready                   from the creation of a Deployment with 50 replicas until all are ready
    memory overhead per pod             kernel memory for its network and its files
    idle kubelets with 50 pods          share of a core for three kubelets and their API requests
    throughput lost through a Service   compared with a direct connection from pod to pod

Run it on an idle host: the pods share the CPUs with everything else, and memory is measured host-wide. Import time is
not included.
"""

from __future__ import annotations

import asyncio
import time
from statistics import median

from apiserver.client import Client, Object, is_ready, resource_name, wait_for
from apiserver.testing.aio import LocalBackend

SERVE = """
import socket
server = socket.create_server(("", 80))
while True:
    connection, _ = server.accept()
    connection.recv(65536)
    connection.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\nhello")
    connection.close()
"""
RECEIVE = """
import socket, threading
def read(connection, buffer=bytearray(1 << 20)):
    while connection.recv_into(buffer):
        pass
server = socket.create_server(("", 80))
while True:
    threading.Thread(target=read, args=[server.accept()[0]]).start()
"""
TURNS = 40
SEND = f"""
import socket, sys, time
connections = [socket.create_connection((host, 80)) for host in sys.argv[1:]]
data = bytes(1 << 20)
for turn in range({TURNS}):
    for connection in connections:
        sent, started = 0, time.perf_counter()
        while time.perf_counter() - started < 0.25:
            connection.sendall(data)
            sent += 1
        print(sent / (time.perf_counter() - started))
"""
"""A script that sends data over both connections alternately, so that other load on the host affects both alike."""
SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: receiver}
spec: {selector: {app: receiver}, ports: [{port: 80}]}
"""
MANY = 50
TIMEOUT_S = 60.0
SETTLE_S = 5.0
IDLE_S = 30.0
"""The duration of the idle measurement. It includes some node lease renewals, which happen every ten seconds."""
DEPLOYMENTS = resource_name("apps/v1/deployments")


def _container(*command: str) -> Object:
    return {"name": "c", "image": "python", "command": ["python3", "-I", "-S", "-c", *command]}


def _deployment(name: str, replicas: int) -> Object:
    labels = {"app": name}
    container = {
        **_container(SERVE),
        "startupProbe": {"httpGet": {"port": 80}, "periodSeconds": 1, "failureThreshold": 30},
    }
    spec = {"terminationGracePeriodSeconds": 0, "containers": [container]}
    return {
        "metadata": {"name": name, "namespace": "default"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }


def _pod(name: str, *command: str, **fields: Object) -> Object:
    """Returns a pod with one container, to which `fields` are added."""
    container = {**_container(*command), **fields}
    spec = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


async def _wait_ready(client: Client, count: int) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        await wait_for(client, "pods", lambda pods: sum(map(is_ready, pods)) >= count, "default")


def _kernel_kb() -> int:
    with open("/proc/meminfo") as file:
        known = {line.partition(":")[0]: int(line.split()[1]) for line in file}
    return sum(known[name] for name in ("Slab", "KernelStack", "PageTables", "Percpu", "Shmem"))


async def _measure_idle() -> float:
    """Returns the share of a core that this process needs, after everything has started."""
    await asyncio.sleep(SETTLE_S)
    busy_s = time.process_time()
    await asyncio.sleep(IDLE_S)
    return (time.process_time() - busy_s) / IDLE_S


async def _measure_service(cluster: LocalBackend) -> float:
    """Returns the share of pod-to-pod throughput that a Service costs, as the median of alternating measurements."""
    await cluster.objects.apply(SERVICE)
    await cluster.objects.apply(_pod("receiver", RECEIVE, startupProbe={"tcpSocket": {"port": 80}, "periodSeconds": 1}))
    receiver = await cluster.objects.wait("pod/receiver", "Ready")
    await cluster.objects.apply(_pod("sender", SEND, receiver["status"]["podIP"], "receiver"))
    await cluster.objects.wait("pod/sender", "Succeeded")
    speeds = [float(line) async for line in cluster.client().logs("sender", "default")]
    return 1 - median(through / direct for direct, through in zip(speeds[::2], speeds[1::2], strict=True))


def _print_row(work: str, measured: str) -> None:
    print(f"| {work:34} | {measured:>8} |")


async def main() -> None:
    async with LocalBackend(nodes=1, runtime="process"):
        pass  # loads the modules
    async with LocalBackend(nodes=0):
        without_nodes = await _measure_idle()
    _print_row("real nodes", "measured")
    _print_row("-" * 34, "-" * 8)
    started = time.perf_counter()
    async with LocalBackend(nodes=3, runtime="process") as cluster:
        client = cluster.client()
        await client.create(DEPLOYMENTS, _deployment("few", 3))
        await _wait_ready(client, 1)
        _print_row("first response of a new cluster", f"{time.perf_counter() - started:.2f} s")
        await _wait_ready(client, 3)
        before_kb, started = _kernel_kb(), time.perf_counter()
        await client.create(DEPLOYMENTS, _deployment("many", MANY))
        await _wait_ready(client, 3 + MANY)
        _print_row(f"{MANY} pods are ready", f"{time.perf_counter() - started:.1f} s")
        each_mb = (_kernel_kb() - before_kb) / MANY / 1024
        _print_row("memory overhead per pod", f"{each_mb:.1f} MB")
        idle = await _measure_idle()
        _print_row(f"idle kubelets with {MANY} pods", f"{idle - without_nodes:.1%}")
        _print_row("the rest of the idle cluster", f"{without_nodes:.1%}")
    async with LocalBackend(nodes=1, runtime="process") as cluster:
        _print_row("throughput lost through a Service", f"{await _measure_service(cluster):.1%}")


if __name__ == "__main__":
    asyncio.run(main())
