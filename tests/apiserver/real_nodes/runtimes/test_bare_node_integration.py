"""Pods as plain processes, on hosts that forbid namespaces."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from apiserver.nodes.runtime import Mount, RuntimeFailure
from apiserver.real_nodes.runtimes.node_network import BareNode, open_node
from apiserver.sandbox import kernel
from kvcluster import AsyncCluster
from kvcluster.support.files.private_dir import PrivateDir
from kvcluster.support.files.private_files import write_private_file
from tests.helpers.waiting import WAIT_S

DAEMONS = """
import os, sys, time, signal
signal.signal(signal.SIGTERM, signal.SIG_IGN)
for _ in range(5):
    if os.fork() == 0:
        os.setsid()
        if os.fork() == 0:
            time.sleep(1000)
        os._exit(0)
print("ready", flush=True)
time.sleep(1000)
"""


@pytest.fixture
async def node():
    node = BareNode()
    await node.start()
    yield node
    await node.close()


async def test_a_workload_runs_and_exits(pods):
    await pods.open()
    container = await pods.end(await pods.start("sh", "-c", "echo out; echo err >&2; exit 7"))
    assert container.exit_code == 7
    assert sorted(pods.log()) == ["stderr F err", "stdout F out"]
    with pytest.raises(RuntimeFailure, match="executable file not found"):
        await pods.start("no-such-binary")


async def test_daemons_that_ignore_term_are_killed(pods):
    """The container has exited only when no process has its output open any more."""
    await pods.open()
    container = await pods.start("python3", "-S", "-c", DAEMONS)
    await pods.ready(container)
    await pods.runtime.stop_container(container, grace_s=0.01)
    assert (await pods.end(container)).exit_code == 137


async def test_variables_contain_the_paths_of_volumes_and_the_address(pods, tmp_path):
    (tmp_path / "key").write_text("value\n")
    await pods.open()
    script = "cat $POD_ROOT/etc/config/key; echo $POD_IP $HOST; pwd"
    lines = await pods.output(
        "sh", "-c", script, mounts=[Mount(str(tmp_path), "/etc/config")], working_dir="/no/such/directory"
    )
    assert lines[:2] == ["value", f"{pods.sandbox.ip} {pods.sandbox.ip}"]
    assert lines[2].endswith("/no/such/directory")


async def test_two_pods_can_use_the_same_port(pods):
    serve = "import os, socket; s = socket.create_server((os.environ['POD_IP'], 8080)); print('ready', flush=True); s.accept()"
    for name in ("a", "b"):
        await pods.open(name)
        await pods.ready(await pods.start("python3", "-S", "-c", serve))
        _, writer = await pods.runtime.connect(pods.sandbox.id, 8080)
        writer.close()


async def test_workloads_change_only_their_volumes_and_temporary_files(pods, tmp_path):
    for name in ("home", "data", "config"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "letter").write_text("important")
    await pods.open()
    change = f"""
        for directory in {tmp_path}/home $POD_ROOT/config $POD_ROOT/data $TMPDIR; do
            echo changed > $directory/letter; echo new > $directory/new; rm -f $directory/letter; rmdir $directory
        done
        echo done > /dev/null; echo done
    """
    mounts = [Mount(str(tmp_path / "data"), "/data"), Mount(str(tmp_path / "config"), "/config", read_only=True)]
    assert (await pods.output("sh", "-c", change, mounts=mounts))[-1] == "done"
    left = sorted(
        f"{path.parent.name}/{path.name}: {path.read_text()}" for path in tmp_path.glob("*/*") if path.is_file()
    )
    assert left == ["config/letter: important", "data/new: new\n", "home/letter: important"]


async def test_links_in_volumes_lead_neither_workloads_nor_volumes_to_files_of_the_user(pods, tmp_path):
    """Containers make such symlinks while others are started."""
    (tmp_path / "home").mkdir()
    (tmp_path / "data").mkdir()
    (tmp_path / "data/link").symlink_to(tmp_path / "home")
    await pods.open()
    inside = [Mount(str(tmp_path / "data"), "/data"), Mount("/dev/null", "/data/link/new/file")]
    for mounts in ([Mount(str(tmp_path / "data"), "/part", sub_path="link")], inside):
        with pytest.raises(RuntimeFailure, match="is a symlink, which is not followed here"):
            await pods.start("touch", "/dev/null", mounts=mounts)
    assert list((tmp_path / "home").iterdir()) == []


async def test_workloads_read_private_files_only_in_volumes_without_namespaces(pods, tmp_path):
    write_private_file(tmp_path / "kubeconfig", "secret")
    (tmp_path / "link").symlink_to("kubeconfig")
    (tmp_path / "letter").write_text("readable\n")
    await pods.open()
    with PrivateDir() as private:
        for name in ("token", "given"):
            write_private_file(Path(private, name), name)
        script = (
            f"cat {private}/token {tmp_path}/kubeconfig {tmp_path}/link {tmp_path}/letter; cat $POD_ROOT/given; echo"
        )
        lines = await pods.output("sh", "-c", script, mounts=[Mount(f"{private}/given", "/given", read_only=True)])
    assert [line for line in lines if "stderr" not in line] == ["readable", "given"]


async def test_workloads_read_no_hidden_entries_of_the_home_directory_without_namespaces(pods, tmp_path, monkeypatch):
    for name in (".netrc", ".tool-versions", "letter"):
        (tmp_path / name).write_text(f"{name}\n")
    monkeypatch.setenv("HOME", str(tmp_path))
    await pods.open()
    lines = await pods.output("sh", "-c", f"cd {tmp_path}; cat .netrc .tool-versions letter 2>/dev/null")
    assert lines == [".tool-versions", "letter"]


async def test_workloads_read_no_hidden_entries_that_are_created_later_without_namespaces(pods, tmp_path, monkeypatch):
    (project := tmp_path / "home/project").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(project.parent))
    await pods.open()
    script = f"cd {project}; echo ready; until test -e done; do sleep 0.05; done; cat ../.netrc code 2>/dev/null"
    container = await pods.start("sh", "-c", script)
    await pods.ready(container)
    for name in ("../.netrc", "code", "done"):
        (project / name).write_text(f"{name}\n")
    await pods.end(container)
    assert [line.split()[-1] for line in pods.log()] == ["ready", "code"]


ASK = """
import os, socket, sys, time
for leaves in (False, True):  # the connection to a child
    asking = socket.socket(socket.AF_UNIX)
    asking.connect(sys.argv[1])
    if leaves and os.fork():
        os._exit(0)
    try:
        asking.sendall(b"GET /health HTTP/1.0\\r\\n\\r\\n")
        print(asking.recv(99)[:8].decode(), flush=True)
    except OSError:
        print("rejected", flush=True)
"""


async def test_workloads_cannot_use_the_unix_sockets_of_a_cluster(pods, tmp_path):
    """Access to the store gives control of the whole cluster."""
    async with AsyncCluster(members=1) as store:
        url = await store.listen(path=str(tmp_path / "store.sock"))
        command = ["python3", "-S", "-c", ASK, url.removeprefix("unix://")]
        own = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        assert (await own.communicate())[0].startswith(b"HTTP/1")
        await pods.open()
        assert set(await pods.output(*command)) <= {"rejected", ""}


async def test_a_volume_that_cannot_hide_a_directory_of_the_user_is_rejected(pods, tmp_path):
    """Otherwise, the workload would write to the user's directory instead."""
    for name in ("project/node_modules", "empty"):
        (tmp_path / name).mkdir(parents=True)
    volumes = [Mount(str(tmp_path / "project"), "/app"), Mount(str(tmp_path / "empty"), "/app/node_modules")]
    await pods.open()
    with pytest.raises(RuntimeFailure, match="a volume cannot hide a directory of another one: /app/node_modules"):
        await pods.start("sh", "-c", "echo new > $POD_ROOT/app/node_modules/new", mounts=volumes[::-1])
    assert await pods.output("cat", "/dev/null", mounts=volumes[:1]) == []


async def test_temporary_files_are_deleted_with_their_container(pods):
    """A container that fails again and again would fill the disk."""
    await pods.open()
    (directory,) = await pods.output("sh", "-c", "echo text > $TMPDIR/file; echo $POD_ROOT")
    assert not os.access(directory, os.F_OK)


async def test_workloads_reach_no_terminals_and_devices_of_the_user(pods):
    terminal, of_user = os.openpty()
    await pods.open()
    reach = f"echo typed > {os.ttyname(of_user)}; mknod $TMPDIR/disk b 7 0; ls $TMPDIR; echo done"
    assert [line for line in await pods.output("sh", "-c", reach) if "stderr" not in line] == ["done"]
    os.set_blocking(terminal, False)
    with pytest.raises(BlockingIOError):
        os.read(terminal, 99)
    os.close(terminal)
    os.close(of_user)


async def test_a_workload_can_open_its_own_terminal(pods):
    await pods.open()
    assert await pods.output("sh", "-c", "echo hello > $(tty); echo there > /dev/tty", tty=True) == ["hello", "there"]


@pytest.mark.skipif(not kernel.can_restrict_signals(), reason="needs Linux 6.12 with Landlock")
async def test_workloads_kill_only_their_own_processes(pods):
    other = await asyncio.create_subprocess_exec("cat", stdin=asyncio.subprocess.PIPE)
    await pods.open()
    end = f"sleep 1000 & kill $! && wait $!; echo $?; kill -9 {other.pid} || echo rejected"
    assert [line for line in await pods.output("sh", "-c", end) if "stderr" not in line] == ["143", "rejected"]
    await other.communicate(b"")
    assert other.returncode == 0


CHANGE_OTHERS = """
import ctypes, os, resource, subprocess, sys, threading
machine, other = os.uname().machine, int(sys.argv[1])
set_io_priority, add_key = (251, 248) if machine == "x86_64" else (30, 217)
call = ctypes.CDLL(None, use_errno=True).syscall
def try_call(number, *arguments):
    if call(number, *arguments) < 0:
        raise OSError(ctypes.get_errno(), "")
own = subprocess.Popen(["sleep", "1000"])
for process in (other, own.pid, threading.get_native_id(), 0):
    for change in (
        lambda: resource.prlimit(process, resource.RLIMIT_CORE, (0, 0)),
        lambda: os.setpriority(os.PRIO_PROCESS, process, 19),
        lambda: os.setpriority(os.PRIO_PGRP, process and os.getpgid(process), 19),
        lambda: os.sched_setaffinity(process, {0}),
        lambda: os.sched_setscheduler(process, os.SCHED_BATCH, os.sched_param(0)),
        lambda: os.sched_setparam(process, os.sched_param(0)),
        lambda: try_call(set_io_priority, 1, process, 3 << 13),
    ):
        try:
            change()
            print("changed", end=" ")
        except PermissionError:
            print("rejected", end=" ")
    print()
for change in (
    lambda: os.setpriority(os.PRIO_USER, 0, 19),
    lambda: try_call(set_io_priority, 3, 0, 3 << 13),
    lambda: try_call(add_key, b"user", b"name", b"text", 4, -4),
):
    try:
        change()
    except PermissionError:
        print("rejected")
own.kill()
"""


async def test_workloads_change_the_limits_and_priorities_only_of_their_own_processes(pods):
    """A CPU time limit would kill any other process of the user."""
    other = await asyncio.create_subprocess_exec("cat", stdin=asyncio.subprocess.PIPE)
    await pods.open()
    lines = await pods.output("python3", "-S", "-c", CHANGE_OTHERS, str(other.pid))
    await other.communicate(b"")
    each = 7
    assert [line.split() for line in lines] == [["rejected"] * each, *[["changed"] * each] * 3, *[["rejected"]] * 3]


HANDLED_BY_ANOTHER = """
import asyncio, threading
from apiserver.sandbox.seccomp import handle_notifications, install_notify_filter
from apiserver.real_nodes.runtimes.node_network import BareNode, ProcessSpec, StdioFds
async def main():
    node = BareNode()
    await node.start()
    try:
        await node.start_process(ProcessSpec(["true"], {}), StdioFds(0, 1, 2))
    except OSError as error:
        print(error.strerror)
    await node.close()
calls = install_notify_filter()
threading.Thread(target=handle_notifications, args=(calls, lambda process: True), daemon=True).start()
asyncio.run(main())
"""


def test_no_workload_runs_that_could_change_others():
    """The kernel allows only one seccomp listener, which here belongs to the container in which the node runs."""
    ended = subprocess.run([sys.executable, "-c", HANDLED_BY_ANOTHER], capture_output=True, text=True, timeout=WAIT_S)
    assert "cannot isolate it from other processes: Device or resource busy" in ended.stdout, ended.stderr


async def test_exec_has_the_variables_of_the_container(pods):
    await pods.open()
    container = await pods.start("sleep", "1000", env=[("COLOR", "red")])
    attached = await pods.runtime.exec(container, ["sh", "-c", "echo $COLOR $POD_IP; exit 3"])
    assert await attached.stdout.read() == f"red {pods.sandbox.ip}\n".encode()
    assert await attached.wait() == 3
    assert container in await pods.runtime.stats()
    await attached.close()


async def test_a_command_is_killed_with_its_container(pods):
    await pods.open()
    container = await pods.start("sleep", "1000")
    attached = await pods.runtime.exec(container, ["sleep", "1000"])
    await pods.runtime.stop_container(container, grace_s=0)
    assert await attached.wait() == 137
    await attached.close()


async def test_plain_processes_are_used_where_namespaces_are_rejected(tmp_path, monkeypatch):
    unshare = tmp_path / "unshare"
    unshare.write_text("#!/bin/sh\necho 'unshare: unshare failed: Operation not permitted' >&2; exit 1\n")
    unshare.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    node = await open_node()
    assert node.limitations.startswith(
        "Pods run as plain processes (unshare: unshare failed: Operation not permitted): "
    )
    await node.close()


async def test_addresses_of_removed_pods_are_reused(node):
    first, second = await node.add_pod("first", ""), await node.add_pod("second", "")
    await node.remove_pod("second")
    addresses = []
    for _ in range(2**16):
        addresses.append(await node.add_pod("other", ""))
        await node.remove_pod("other")
    assert second in addresses and first not in addresses


@pytest.mark.skipif(not kernel.can_restrict_writing(), reason="the host forbids Landlock")
async def test_a_workload_cannot_read_the_token_of_a_host_that_is_a_pod(pods, tmp_path, monkeypatch):
    token = tmp_path / "account" / "token"
    token.parent.mkdir()
    token.write_text("dummy\n")
    monkeypatch.setattr("apiserver.sandbox.host_token.TOKEN_FILE", str(token))
    monkeypatch.setattr(f"{BareNode.__module__}.ACCOUNT_DIR", str(token.parent))
    await pods.open()
    assert await pods.output("sh", "-c", f"cat {token} 2>/dev/null || echo denied") == ["denied"]
