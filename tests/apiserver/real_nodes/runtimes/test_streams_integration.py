"""Terminals and pipes of processes, with the event loops of asyncio and uvloop."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys

import pytest
import uvloop

from apiserver.nodes.runtime import PortMapping, RuntimeFailure
from apiserver.nodes.stdio import ParentStdio
from apiserver.protocols.descriptors import DescriptorTransport
from apiserver.real_nodes.runtimes.node_network import BareNode, HostPorts
from apiserver.real_nodes.runtimes.node_network.namespace import finish_start
from apiserver.real_nodes.runtimes.process.container_log import ContainerLog
from apiserver.sandbox.terminal import send_terminal
from tests.helpers.processes import run_process


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_workloads_can_use_a_terminal(new_loop):
    async def talk() -> None:
        ends = ParentStdio(terminal=True, stdin=True)
        child = await ends.open()
        readers = ends.attach()
        terminal = send_terminal(child.stdin)
        ends.receive_terminal()
        os.write(terminal, b"name?\n")
        assert await readers.stdout.readline() == b"name?\r\n"
        await ends.write(b"kim\n")
        assert os.read(terminal, 99) == b"kim\n"
        os.close(terminal)
        assert await readers.stdout.read() == b"kim\r\n"  # the terminal has echoed the input
        ends.close()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(talk())


async def test_pipes_are_not_read_with_the_transport_of_the_event_loop(monkeypatch):
    """That of uvloop closes a pipe twice, and so can close a file that another thread has opened in between."""
    monkeypatch.setattr(asyncio.get_running_loop(), "connect_read_pipe", None)
    ends = ParentStdio(terminal=False, stdin=False)
    for descriptor in await ends.open():
        os.close(descriptor)
    await ends.wait_closed()
    error_pipe, writer = os.pipe()
    os.close(writer)
    await finish_start(None, error_pipe)


async def test_a_transport_does_not_close_its_descriptor_again_after_eof(monkeypatch):
    pipe, writer = os.pipe()
    os.close(writer)
    reader = asyncio.StreamReader()
    transport = DescriptorTransport(pipe, asyncio.StreamReaderProtocol(reader))
    assert await reader.read() == b""
    closed = []
    with monkeypatch.context() as patch:
        patch.setattr(os, "close", closed.append)
        transport.resume_reading()
        transport.close()
    assert pipe not in closed


async def test_a_workload_that_is_killed_before_it_has_its_terminal_stops_nothing():
    """This happens to a `kubectl exec -it` command if its container exits at that moment."""
    ends = ParentStdio(terminal=True, stdin=True)
    await ends.open()
    with pytest.raises(ProcessLookupError):
        ends.receive_terminal()
    ends.close()


SHOW_FILES = """
import asyncio, fcntl, os, sys, termios, uvloop
from apiserver.real_nodes.runtimes.node_network import {node}, ProcessSpec, StdioFds
async def main():
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    node = {node}()
    await node.start()
    await node.add_pod("a", "a")
    script = "echo /proc/self/fd/*; (: < /dev/tty) 2> /dev/null && echo can open the terminal"
    null, output = os.open(os.devnull, os.O_RDWR), os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
    spec = ProcessSpec(["sh", "-c", script], dict(os.environ), volumes=[])
    await (await node.start_process(spec, StdioFds(null, output, null), pod="a")).exited
    await node.close()
uvloop.run(main())
"""


@pytest.mark.parametrize("node", ["NodeNamespace", "BareNode"])
def test_workloads_do_not_inherit_the_terminal_of_the_cluster(node, tmp_path):
    """The event loop uvloop passes copies of the standard streams to child processes."""
    end, terminal = os.openpty()
    command = [sys.executable, "-c", SHOW_FILES.format(node=node), str(tmp_path / "files")]
    with run_process(command, stdin=terminal, stdout=terminal, stderr=subprocess.PIPE, start_new_session=True) as owner:
        errors = owner.stderr.read().decode()
    if "NamespacesRejectedError" in errors:
        pytest.skip(f"the host forbids namespaces: {errors[-200:]}")
    os.close(terminal)
    os.close(end)
    files = (tmp_path / "files").read_text()
    assert files == "/proc/self/fd/0 /proc/self/fd/1 /proc/self/fd/2 /proc/self/fd/3\n", errors  # 3: the list itself


async def test_writing_waits_for_the_reader_and_fails_when_it_has_exited():
    ends = ParentStdio(terminal=False, stdin=True)
    child = await ends.open()
    writing = asyncio.create_task(ends.write(bytes(1_000_000)))
    await asyncio.sleep(0)
    os.read(child.stdin, 1000)
    assert not writing.done()
    for descriptor in child:
        os.close(descriptor)
    with pytest.raises(BrokenPipeError):
        await writing
    ends.close()


def test_a_closed_log_is_complete_and_ignores_later_output(tmp_path):
    log = ContainerLog(str(tmp_path / "log"))
    log.write(b"stdout", b"one\ntwo")
    log.close()
    with open(tmp_path / "other", "wb") as other:  # gets the number of the closed file
        log.write(b"stdout", b"three\n")
        log.end(b"stdout")
        assert os.fstat(other.fileno()).st_size == 0
    assert [line.split(" ", 1)[1] for line in (tmp_path / "log").read_text().splitlines()] == [
        "stdout F one",
        "stdout P two",
    ]


def test_lines_that_are_written_together_get_their_own_timestamps(tmp_path):
    log = ContainerLog(str(tmp_path / "log"))
    log.write(b"stdout", b"line\n" * 200)
    log.close()
    assert len({line.split()[0] for line in (tmp_path / "log").read_text().splitlines()}) == 200


def test_host_ports_need_an_address_not_a_name():
    with pytest.raises(RuntimeFailure, match="host port 80: 'a.example' does not appear to be"):
        HostPorts([PortMapping(80, 80, host_ip="a.example")], BareNode(), "127.0.0.1")
