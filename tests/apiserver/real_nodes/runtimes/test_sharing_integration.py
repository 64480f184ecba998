"""What pods share with their user besides files: the rows of the table in docs/security.md that have no test elsewhere."""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import os
import socket
from pathlib import Path

import pytest

from apiserver.real_nodes.runtimes.node_network import BareNode
from tests.apiserver.real_nodes.runtimes.conftest import open_node

REACH = """
import ctypes, fcntl, os, socket, sys, time
directory, key, name, port, process = sys.argv[1:]
def connect(family, address):
    socket.socket(family).connect(address)
def trace():
    if ctypes.CDLL(None).ptrace(16, int(process), None, None) < 0:  # PTRACE_ATTACH
        raise OSError
def find_memory():
    if ctypes.CDLL(None).shmget(int(key), 0, 0) < 0:
        raise OSError
for what, reach in {
    "the time": lambda: time.clock_settime(time.CLOCK_REALTIME, time.time()),
    "the name of the machine": lambda: socket.sethostname(socket.gethostname()),
    "a named pipe": lambda: os.write(os.open(directory + "/pipe", os.O_WRONLY | os.O_NONBLOCK), b"typed"),
    "an abstract socket": lambda: connect(socket.AF_UNIX, chr(0) + name),
    "a port of 127.0.0.1": lambda: connect(socket.AF_INET, ("127.0.0.1", int(port))),
    "System V memory": find_memory,
    "variables of another process": lambda: open(f"/proc/{process}/environ").read(),
    "memory of another process": lambda: open(f"/proc/{process}/mem", "r+b"),
    "another process, as its debugger": trace,
}.items():
    try:
        reach()
        print(what)
    except OSError:
        pass
lock = open(directory + "/file")
fcntl.flock(lock, fcntl.LOCK_EX)
print("ready", flush=True)
time.sleep(1000)
"""
NOT_PROTECTED = {"with namespaces": [], "without": ["a port of 127.0.0.1", "System V memory", "a lock"]}
"""The expected results, from docs/security.md."""


@pytest.fixture(params=NOT_PROTECTED)
def kind(request):
    return request.param


@pytest.fixture
async def node(kind):
    if kind == "with namespaces":
        async with open_node(os.getuid()) as namespace:
            yield namespace
    else:
        bare = BareNode()
        await bare.start()
        yield bare
        await bare.close()


@pytest.fixture
def memory():
    """The key of System V shared memory."""
    libc, key = ctypes.CDLL(None), os.getpid()
    memory = libc.shmget(key, 4096, 0o1600)
    yield key
    libc.shmctl(memory, 0, None)


@pytest.fixture
def file(tmp_path: Path):
    """An open file, beside a pipe that has a reader."""
    os.mkfifo(tmp_path / "pipe")
    with open(os.open(tmp_path / "pipe", os.O_RDWR)), open(tmp_path / "file", "w") as file:
        yield file


async def test_workloads_reach_only_what_the_documentation_names(pods, kind, memory, file, tmp_path: Path):
    name = f"kvcluster-test-{os.getpid()}"
    other = await asyncio.create_subprocess_exec("cat", stdin=asyncio.subprocess.PIPE)
    with socket.socket(socket.AF_UNIX) as abstract, socket.create_server(("127.0.0.1", 0)) as server:
        abstract.bind("\0" + name)
        abstract.listen()
        await pods.open()
        arguments = tmp_path, memory, name, server.getsockname()[1], other.pid
        await pods.ready(await pods.start("python3", "-S", "-c", REACH, *map(str, arguments)))
        reached = [line.removeprefix("stdout F ") for line in pods.log()][:-1]
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            reached.append("a lock")
    await other.communicate(b"")
    assert reached == NOT_PROTECTED[kind]
