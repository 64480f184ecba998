"""The runtime for host processes: what it does beyond what all runtimes do (test_every_integration.py)."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from contextlib import AsyncExitStack

import pytest

from apiserver.nodes.runtime import ContainerConfig, Limits, Mount, PortMapping, RuntimeFailure, Security
from apiserver.real_nodes.runtimes.process import ProcessRuntime
from apiserver.real_nodes.runtimes.process.entrypoints import KnownImage
from tests.apiserver.real_nodes.runtimes.conftest import IGNORES_TERM, RUNS_UNTIL_TERM, Pods
from tests.apiserver.real_nodes.runtimes.test_every_integration import SEND_NAME
from tests.helpers.clocks import ManualClock
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S


async def test_volumes_in_memory_are_removed_with_their_directory_and_hide_nothing_from_other_pods(
    pods, node, user, shared
):
    """Other mounts of the host would make the files beside them read-only."""
    (shared / "cache").mkdir()
    await node.mount_memory(str(shared / "cache"), "size=1m")
    (shared / "file").write_text("old")
    os.chown(shared / "file", user, user)
    await pods.open()
    assert await pods.output("sh", "-c", f"echo new > {shared}/file; cat {shared}/file") == ["new"]
    assert (shared / "file").read_text() == "old"
    shutil.rmtree(shared / "cache")
    assert str(shared).encode() not in await node.run("cat", "/proc/self/mountinfo")


async def test_a_read_only_root_leaves_volumes_writable(pods, shared):
    (shared / "data").mkdir()
    (shared / "data").chmod(0o777)
    await pods.open()
    files = "/new /usr/new /tmp/new /run/new /data/new /data/a/new /dev/shm/new"
    mounts = [Mount(str(shared / "data"), "/data"), Mount(str(shared / "data"), "/data/a")]
    script = f"for f in {files}; do (echo x > $f) 2>/dev/null && echo $f; done; ls -a / | grep '[.].'"
    lines = await pods.output("sh", "-c", script, mounts=mounts, security=Security(has_read_only_root=True))
    assert lines[:3] == ["/data/new", "/data/a/new", "/dev/shm/new"]
    assert ".layers" not in lines


async def test_root_can_give_files_to_any_user(pods, user):
    """`tar` does this for `kubectl cp`. Rootless pods have a single user, who remains the owner."""
    await pods.open()
    script = """
        cd /tmp; echo text > file; mkdir copy
        tar --create --owner=:7 --group=:8 file | tar --extract --directory=copy
        stat --format '%u %g' copy/file; chown 9 copy/file; chgrp 10 copy; stat --format '%u %g' copy/file copy
        chown 9 missing 2>/dev/null || echo rejected
    """
    owners = ["7 8", "9 8", "0 10"] if user == 0 else ["0 0"] * 3
    assert await pods.output("sh", "-c", script) == [*owners, "rejected"], "there were errors"
    rejected = await pods.output("sh", "-c", "cd /tmp; touch file; chown 9 file || echo no", security=Security(user=5))
    assert rejected[-1] == "no"


async def test_pods_of_several_nodes_can_use_the_same_host_port(node, tmp_path):
    """The pods of a DaemonSet do this. On the host, the port leads to the first one."""
    (port,) = free_ports(1)
    async with AsyncExitStack() as stack:
        places = []
        for name in ("first", "second"):
            address = await stack.enter_async_context(node.node_address())
            pods = Pods(ProcessRuntime(node, address), tmp_path)
            stack.push_async_callback(pods.runtime.close)
            await pods.open(name, ports=[PortMapping(80, port)])
            await pods.ready(await pods.start("python3", "-S", "-c", SEND_NAME))
            places.append(await node.connect(address, port))
        places.append(await asyncio.open_connection("127.0.0.1", port))
        assert [await reader.read() for reader, _ in places] == [b"first", b"second", b"first"]
        for _, writer in places:
            writer.close()


async def test_containers_can_share_their_processes(pods, node):
    sandbox = await pods.open(shares_pid_namespace=True)
    await pods.end(await pods.start("sh", "-c", "echo first", name="first"))
    await pods.ready(await pods.start("sh", "-c", "echo ready; exec tail -f /dev/null"))
    await pods.end(await pods.start("sh", "-c", "cat /proc/[0-9]*/comm", name="other"))
    assert {"stdout F sleep", "stdout F tail"} <= set(pods.log("other"))
    await pods.runtime.remove_sandbox(sandbox)
    assert await node.read_usage() == {}


async def test_a_pod_without_its_first_process_is_removed(pods, node, monkeypatch):
    async def reject(*_, **__):
        raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    monkeypatch.setattr(node, "start_process", reject)
    with pytest.raises(RuntimeFailure, match="pause process"):
        await pods.open(shares_pid_namespace=True)
    assert await pods.runtime.list_sandboxes() == []


async def test_memory_that_processes_share_is_counted_once(pods, node):
    await pods.open()
    fork = "import os; x = b'1' * (64 << 20); [os.fork() or os.read(0, 1) for _ in '123']; print('ready', flush=True); input()"
    await pods.ready(await pods.start("python3", "-S", "-c", fork, stdin=True))
    ((pid, (_, used_bytes)),) = (await node.read_usage()).items()
    assert 64 << 20 < await node.read_private_memory(pid) < 128 << 20 < used_bytes


async def test_files_that_a_container_writes_count_as_its_memory(pods):
    """They are in memory. In Kubernetes, too, such file systems count for the limit of the container that writes."""
    await pods.open()
    write = "dd if=/dev/zero of=%s bs=1M count=%d 2> /dev/null; echo ready; exec sleep infinity"
    limits = Limits(memory_bytes=32 << 20)
    small = await pods.start("sh", "-c", write % ("/tmp/of-a-pod", 8), name="small", limits=limits)
    large = [
        await pods.start("sh", "-c", write % (f"/{directory}/new", 64), name=directory, limits=limits)
        for directory in ("usr", "run", "dev/shm")
    ]
    assert [(await pods.end(container)).reason for container in large] == ["OOMKilled"] * 3
    assert 8 << 20 < (await pods.runtime.stats())[small].memory_bytes < 32 << 20


async def test_a_pod_can_use_the_network_of_the_node(pods):
    await pods.open(host_network=True)
    assert pods.sandbox.ip == ""
    assert "pods0" in " ".join(await pods.output("ls", "/proc/sys/net/ipv4/conf"))


async def test_an_image_is_only_a_name(pods):
    await pods.open()
    assert await pods.runtime.pull_image("registry.test:5000/shop/web:1") == "registry.test:5000/shop/web:1"
    pause = ContainerConfig("pause", "registry.k8s.io/pause:3.9", "pause/0.log")
    container = await pods.runtime.create_container(pods.sandbox.id, pause)
    await pods.runtime.start_container(container)
    sleeps = "until grep -q sleep /proc/[0-9]*/comm; do :; done"  # the kernel drops signals that come earlier
    await (await pods.runtime.exec(container, ["sh", "-c", sleeps])).wait()
    await pods.runtime.stop_container(container, WAIT_S)
    assert (await pods.end(container)).exit_code == 0  # it has not waited to be killed
    with pytest.raises(RuntimeFailure, match="no command specified") as failure:
        await pods.runtime.create_container(pods.sandbox.id, pause._replace(image="registry.test:5000/shop/web:1"))
    assert failure.value.reason == "CreateContainerError"


async def test_containers_have_the_time_of_the_cluster(node, tmp_path):
    """Otherwise nothing would wait for its back-off after a test has moved the time."""
    clock = ManualClock(5000.0)
    runtime = ProcessRuntime(node, clock=clock)
    pods = Pods(runtime, tmp_path)
    await pods.open()
    ended = await pods.end(await pods.start("true"))
    assert (pods.sandbox.created_s, ended.started_s, ended.finished_s) == (5000.0, 5000.0, 5000.0)
    await runtime.close()


async def test_the_error_for_a_missing_binary_names_its_image(node, tmp_path):
    runtime = ProcessRuntime(node, images={"db": KnownImage(["no-such-db", "--fast"])})
    pods = Pods(runtime, tmp_path)
    pods.image = "db:16"
    await pods.open()
    with pytest.raises(RuntimeFailure, match='"no-such-db": .*the image "db:16" is only a name: install its binary'):
        await pods.start()
    await runtime.close()


@pytest.mark.skipif(shutil.which("nginx") is None, reason="nginx-light is not installed")
async def test_nginx_runs_without_configuration(pods, shared):
    """`kubectl run web --image=nginx`, and with a page from a volume."""
    (shared / "index.html").write_text("a page of its own")
    (shared / "index.html").chmod(0o644)
    for name, mounts in (("a", []), ("b", [Mount(str(shared), "/usr/share/nginx/html", read_only=True)])):
        await pods.open(name)
        nginx = ContainerConfig("web", "docker.io/library/nginx:1.27", "web/0.log", mounts=mounts)
        container = await pods.runtime.create_container(pods.sandbox.id, nginx)
        await pods.runtime.start_container(container)
        await pods.ready(container, "start worker process", stream="stderr", name="web")
        reader, writer = await pods.runtime.connect(pods.sandbox.id, 80)
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        page = await reader.read()
        assert (b"a page of its own" if mounts else b"Welcome to nginx!") in page
        writer.close()
        await pods.ready(container, '"GET / HTTP/1.0" 200', name="web")
        assert not [line for line in pods.log("web") if "emerg" in line]


async def test_a_container_can_be_removed_while_it_starts(pods, node):
    for turns in range(5):
        sandbox = await pods.open(f"pod-{turns}")
        starting = asyncio.create_task(pods.start(*IGNORES_TERM))
        for _ in range(turns):
            await node.read_usage()  # returns when the node has run the earlier requests
        starting.cancel()
        await pods.runtime.remove_sandbox(sandbox)
    assert await node.read_usage() == {}


async def test_containers_stop_with_their_node(pods, node):
    await pods.open()
    container = await pods.start(*RUNS_UNTIL_TERM)
    await node.close()
    assert (await pods.end(container)).exit_code == 137
    assert await pods.runtime.problems() and not (await pods.runtime.list_sandboxes())[0].is_ready


async def test_several_clients_can_attach_to_one_container(pods):
    await pods.open()
    container = await pods.start("cat", stdin=True, stdin_once=True)
    first, second = await pods.runtime.attach(container), await pods.runtime.attach(container)
    await first.write(b"hello\n")
    assert [await each.stdout.readline() for each in (first, second)] == [b"hello\n", b"hello\n"]
    await first.close()
    assert await second.stdout.read() == b"" and await second.wait() == 0
    assert pods.log() == ["stdout F hello"]


async def test_a_command_is_killed_if_its_caller_is_cancelled_while_it_starts(pods, node, monkeypatch):
    """A probe has a timeout, also for the start of its command."""
    await pods.open()
    container = await pods.start(*RUNS_UNTIL_TERM)
    start, started = node.start_process, asyncio.get_running_loop().create_future()

    async def start_for_nobody(*arguments, **named):
        running = await start(*arguments, **named)
        calling.cancel()
        started.set_result(running)
        return running

    monkeypatch.setattr(node, "start_process", start_for_nobody)
    calling = asyncio.create_task(pods.runtime.exec(container, ["sleep", "1000"]))
    with pytest.raises(asyncio.CancelledError):
        await calling
    assert await (await started).exited == 137
