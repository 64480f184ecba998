"""The network between two processes of the pod rule `run`, and from the test to them, beside the same on real nodes.

The figures are wall times in the client, because a test waits for them. Each is the median of several rounds.
"""

from __future__ import annotations

import json
import subprocess

from benchmarks.case import ROOT, Case, Figures, Row, Side
from benchmarks.servers import python_with

SERVER = """
import socket
server = socket.create_server(("", 8080), backlog=512)
while True:
    with server.accept()[0] as connection:
        while data := connection.recv(1 << 20):
            if data.endswith(b"?"):
                connection.sendall(b"!")
"""
CLIENT = """
import json, socket, statistics, sys, time

def measure_ms(rounds, host, message):
    times_ms = []
    for _ in range(rounds):
        began_s = time.perf_counter()
        with socket.create_connection((host, 80)) as connection:
            connection.sendall(message)
            assert connection.recv(1) == b"!"
        times_ms.append((time.perf_counter() - began_s) * 1e3)
    return statistics.median(times_ms)

while True:  # the Service gets its endpoint a moment after the pod is ready
    try:
        measure_ms(1, "web", b"?")
        break
    except OSError:
        time.sleep(0.1)
address, connections, transfers = socket.gethostbyname("web"), int(sys.argv[1]), int(sys.argv[2])
print(json.dumps({
    "address": measure_ms(connections, address, b"?"),
    "name": measure_ms(connections, "web", b"?"),
    "transfer": measure_ms(transfers, address, bytes(200 << 20) + b"?"),
}))
"""
TEST = """
import json, socket, statistics, sys, time
from apiserver import LocalCluster

runtime, server, client, *sizes = sys.argv[1:]
connections, transfers = map(int, sizes)

def measure_ms(rounds, operation, *arguments):
    times_ms = []
    for _ in range(rounds):
        began_s = time.perf_counter()
        operation(*arguments)
        times_ms.append((time.perf_counter() - began_s) * 1e3)
    return statistics.median(times_ms)

def send(port, message):
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(message)
        assert connection.recv(1) == b"!"

def read_by_exec(size):
    assert len(kube.exec("pod/web", ["head", "-c", str(size), "/dev/zero"]).stdout) == size

def start(kube, name, arguments, restart_policy, **fields):
    command = [sys.executable, "-I", "-S", "-c", *arguments]
    if runtime == "simulated":
        kube.pods(name=name).run(command, timeout_s=600)
    spec = {"restartPolicy": restart_policy, "containers": [{"name": "main", "image": "app", "command": command, **fields}]}
    kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec})

with LocalCluster(runtime=runtime) as kube:
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}
    kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec})
    start(kube, "web", [server], "Always")
    start(kube, "client", [client, *sizes], "Never")
    kube.wait("pod/client", "Succeeded", timeout_s=600)
    figures = json.loads(kube.logs("pod/client"))
    if hasattr(kube, "port_forward"):  # the commit of `--before` may lack these methods
        with kube.port_forward("service/web", 80) as port:
            figures["forward"] = measure_ms(connections // 10 + 1, send, port, b"?")
            figures["forward-large"] = measure_ms(transfers, send, port, bytes(20 << 20) + b"?")
        figures["exec"] = measure_ms(2 * transfers, read_by_exec, 1)
        figures["exec-large"] = measure_ms(transfers, read_by_exec, 5 << 20)
    print(json.dumps(figures))
"""


def measure(side: Side) -> Figures:
    runtime = "process" if side.packages is None else "simulated"
    sizes = ["1", "1"] if side.is_quick else ["500", "5"]
    command = [*python_with(side.packages or ROOT), "-c", TEST, runtime, SERVER, CLIENT, *sizes]
    figures: Figures = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    return figures


CASE = Case(
    "network",
    "How fast is the network between the processes of the rule `run`?",
    measure,
    lambda: "real nodes",
    rows=[
        Row("address", "a connection between two processes, to the address of a Service", "ms"),
        Row("name", "a connection between two processes, to the name of a Service", "ms"),
        Row("transfer", "200 MiB between two processes", "ms"),
        Row("forward", "a connection from the test to a process, by `kube.port_forward`", "ms"),
        Row("forward-large", "20 MiB from the test to a process, by `kube.port_forward`", "ms"),
        Row("exec", "`kube.exec` beside a process, with one byte of output", "ms"),
        Row("exec-large", "`kube.exec` beside a process, with 5 MiB of output", "ms"),
    ],
    is_peer_ours=True,
)
