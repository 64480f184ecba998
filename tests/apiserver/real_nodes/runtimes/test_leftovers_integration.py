"""All processes of a node exit with the process that has started it, even if that is killed."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

import pytest

from tests.helpers.processes import run_process

OWNER = """
import asyncio, signal
from apiserver.real_nodes.runtimes.node_network import {node}, ProcessSpec, StdioFds
signal.signal(signal.SIGHUP, signal.SIG_DFL)  # nohup, which may run these tests, makes all processes ignore it
async def main():
    node = {node}()
    await node.start()
    await node.add_pod("a", "a")
    command = ["sh", "-c", "trap '' TERM HUP INT; (setsid sleep 1000 &) ; echo ready; while :; do sleep 1; done"]
    await node.start_process(ProcessSpec(command, {{}}, volumes=[]), StdioFds(0, 1, 2), pod="a")
    await asyncio.Event().wait()
asyncio.run(main())
"""


@pytest.mark.parametrize("node", ["NodeNamespace", "BareNode"])
@pytest.mark.parametrize("end", ["kill -9", "its terminal is closed"])
def test_workloads_stop_with_their_node(node: str, end: str):
    """All processes have inherited a pipe, which reaches EOF when none of them is left."""
    command = [sys.executable, "-c", OWNER.format(node=node)]
    with run_process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True) as owner:
        if owner.stdout.readline() != b"ready\n":
            rejection = owner.stderr.read().decode()
            assert "NamespacesRejectedError" in rejection, rejection
            pytest.skip(f"the host forbids namespaces: {rejection[-200:]}")
        if end == "kill -9":
            os.kill(owner.pid, signal.SIGKILL)
        else:
            os.killpg(owner.pid, signal.SIGHUP)
        assert owner.stdout.read() == b""
