"""Measures the startup time of a new cluster, for kvcluster and etcd, with one and with three members.

    python -m benchmarks.startup [PAIRS]

The measurement stops when every member has served a linearizable read, so it includes the election. Each member gets a new
request every POLL_S until it responds. The Python modules are precompiled, like those of an installed package.

etcd spends most of the time waiting for its election, for a random time between 0.1 and 1 s. Therefore RUNS times as
many pairs are measured as requested.
"""

from __future__ import annotations

import compileall
import platform
import socket
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from benchmarks.pairs import write
from benchmarks.servers import etcd_binary, etcd_name, member_flags, memory_dir, stop
from kvcluster import pb
from kvcluster.wire import ClientConnection, Outcome

RUNS = 3
TIMEOUT_S = 30.0
POLL_S = 0.002
NAMES = ("startup", "startup_3")
READ = pb.RangeRequest(key=b"x").SerializeToString()


def is_ready(port: int) -> bool:
    """Whether the member serves a linearizable read now."""
    outcomes: list[Outcome] = []
    connection = ClientConnection()
    connection.call_unary("/etcdserverpb.KV/Range", READ, outcomes.append)
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S) as sock:
            while not outcomes:
                if output := connection.take_output():
                    sock.sendall(b"".join(output))
                data = sock.recv(65536)
                if not data:
                    return False
                connection.receive(data)
    except OSError:
        return False
    return outcomes[0].ok


def start_ms(commands: list[list[str]], ports: list[int]) -> float:
    """Starts the processes, and returns the milliseconds until all respond."""
    started = time.perf_counter()
    processes = [
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for command in commands
    ]
    try:
        for port in ports:
            while not is_ready(port):
                if time.perf_counter() - started > TIMEOUT_S:
                    raise RuntimeError(f"no response within {TIMEOUT_S:.0f} s")
                time.sleep(POLL_S)
        return (time.perf_counter() - started) * 1e3
    finally:
        stop(processes)


def start_kvcluster(members: int) -> float:
    ports, flags = member_flags(members)
    return start_ms([[sys.executable, "-m", "kvcluster", "serve", *each] for each in flags], ports)


def start_etcd(members: int) -> float:
    ports, flags = member_flags(members)
    with memory_dir() as directory:
        commands = [
            [
                etcd_binary(),
                "--data-dir",
                str(directory / str(number)),
                "--unsafe-no-fsync",
                "--log-level",
                "error",
                *each,
            ]
            for number, each in enumerate(flags)
        ]
        return start_ms(commands, ports)


def _measure(name: str, members: int, pairs: int) -> dict[str, Any]:
    rows = [(start_kvcluster(members), start_etcd(members)) for _ in range(pairs)]
    ours, etcd = (round(statistics.median(row[n] for row in rows)) for n in (0, 1))
    ratio = statistics.median(row[0] / row[1] for row in rows)
    title = f"startup time, {members} member{'s' if members > 1 else ''}"
    summary = {
        "work": name, "title": title, "unit": "ms", "python": platform.python_version(), "pairs": pairs,
        "compared_with": etcd_name(), "ours": ours, "etcd": etcd, "ratio": ratio,
        "ratios": [round(a / b, 3) for a, b in rows],
    }  # fmt: skip
    write(name, summary)
    print(f"{title}: ours {ours} ms, {etcd_name()} {etcd} ms, ratio {ratio:.2f}", flush=True)
    return summary


def main(pairs: int = 5) -> list[dict[str, Any]]:
    compileall.compile_dir(Path(pb.__file__).parent.parent, quiet=1)
    return [_measure(name, members, RUNS * pairs) for name, members in zip(NAMES, (1, 3), strict=True)]


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]))
