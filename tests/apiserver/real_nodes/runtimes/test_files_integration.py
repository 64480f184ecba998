"""Workloads in pods do not change the files of their user, whatever is mounted on the host."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import BinaryIO

import pytest

from apiserver.nodes.runtime import Mount, Security
from apiserver.real_nodes.runtimes.node_network import NamespacesRejectedError, NodeNamespace
from kvcluster.support.files.hidden_paths import hide_from_pods
from tests.apiserver.real_nodes.runtimes.conftest import Pods, find_python, find_user

MOUNTS = """
set -e
mount --make-rshared /
mount -t tmpfs files /srv
mount -t tmpfs lowest /var/cache
mount -t tmpfs layers /mnt
for layers in 1 2; do  # /var/cache: no further overlay can be above an overlay of an overlay
    mkdir -p /mnt/$layers/upper /mnt/$layers/work
    mount -t overlay overlay /var/cache -o lowerdir=/var/cache,upperdir=/mnt/$layers/upper,workdir=/mnt/$layers/work
done
mkdir -p /var/cache/directory/inner
cd /srv
for directory in itself one/nas two/a/nas three/a/b/nas four/a/b/c/nas 'odd/a name, with: signs'; do
    mkdir -p "$directory"
    mount -t tmpfs nas "$directory"
done
mkdir -p plain file/directory
find /srv /var/cache -type d -exec sh -c 'echo important > "$0/letter"' {} \\;
touch file/mounted
mount --bind plain/letter file/mounted
python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("/srv/one/socket")'
chown -R $1 /srv /var/cache
echo ready
exec cat
"""
FILES = 'find -L /srv /var/cache -type f | sort | while read -r file; do echo "$file: $(cat "$file")"; done'


class FakeHost:
    """A mount namespace that stands in for the host, with various mounts in /srv.

    They are not in /home or /opt, because this project and its Python may be there.
    """

    def __init__(self, user: int) -> None:
        is_root = os.getuid() == 0
        command = ["unshare", "--mount", "--propagation=private", *([] if is_root else ["--map-root-user"])]
        self._holder = subprocess.Popen(
            [*command, "sh", "-c", MOUNTS, "sh", str(user if is_root else 0)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        )  # fmt: skip
        self.mount_table = Path(f"/proc/{self._holder.pid}/mountinfo")
        self.enter = ["nsenter", f"--target={self._holder.pid}", "--mount"]
        if not is_root:
            self.enter += ["--user", "--preserve-credentials"]
        assert self._holder.stdout is not None and self._holder.stderr is not None
        if self._holder.stdout.readline() != "ready\n":
            pytest.skip(f"the host forbids mounts: {self._holder.stderr.read()}")

    def run(self, script: str) -> list[str]:
        command = [*self.enter, "sh", "-c", script]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()

    def close(self) -> None:
        self._holder.communicate()


class NodeOnFakeHost(NodeNamespace):
    def __init__(self, machine: FakeHost, **settings) -> None:
        super().__init__(**settings)
        self._machine = machine

    def _open_host_mounts(self) -> BinaryIO:
        return self._machine.mount_table.open("rb")

    def _command(self) -> list[str]:
        return [*self._machine.enter, *super()._command()]

    def signal_init(self, number: int) -> None:
        assert self._init_process is not None
        (init_pid,) = Path(f"/proc/{self._init_process.pid}/task/{self._init_process.pid}/children").read_text().split()
        os.kill(int(init_pid), number)


@pytest.fixture
def machine(user: int) -> Iterator[FakeHost]:
    made = FakeHost(user)
    yield made
    made.close()


@pytest.fixture
async def node(machine: FakeHost, user: int) -> AsyncIterator[NodeOnFakeHost]:
    async with started(NodeOnFakeHost(machine, user=user, python=find_python(user))) as namespace:
        yield namespace


@asynccontextmanager
async def started(node: NodeOnFakeHost) -> AsyncIterator[NodeOnFakeHost]:
    try:
        await node.start()
    except NamespacesRejectedError as rejected:
        pytest.skip(f"the host forbids namespaces: {rejected}")
    yield node
    await node.close()


async def test_workloads_see_all_files_and_change_none(machine: FakeHost, pods: Pods):
    before = machine.run(FILES)
    assert len(before) > 20
    await pods.open()
    assert await pods.output("sh", "-c", FILES) == before
    change = """
        mount -o remount,bind,rw /.host/srv; mount -o remount,bind,rw /srv/one/nas
        find -L /srv /var/cache /.host/srv | while read -r path; do echo new > "$path"; echo new > "$path/new"; done
        rm -rf /srv/* /var/cache/* /.host/srv/*
        echo done
    """
    assert "done" in await pods.output("sh", "-c", change)
    assert machine.run(FILES) == before


@pytest.fixture
def home(machine: FakeHost, user: int, monkeypatch: pytest.MonkeyPatch) -> str:
    """The user's home directory. The directories above it belong to root."""
    path = "/srv/people/team/ada"
    owner = user if os.getuid() == 0 else 0
    machine.run(f"mkdir -p {path}; chown {owner}:{owner} {path}")
    monkeypatch.setenv("HOME", path)
    return path


async def test_workloads_can_write_to_a_layer_above_the_home_directory(home: str, pods: Pods, machine: FakeHost):
    await pods.open()
    assert await pods.output("sh", "-c", "echo text > $HOME/file; mkdir $HOME/directory; ls $HOME") == [
        "directory",
        "file",
    ]
    assert machine.run(f"ls {home}") == []


LISTEN = """
import os, socket
listening = []
for path in ("/srv/one/socket", "/srv/plain/socket", "/var/cache/directory/socket"):
    listening.append(socket.create_server(path, family=socket.AF_UNIX))
    os.chmod(path, 0o777)
for path in ("/srv/one/pipe", "/srv/plain/pipe"):
    os.mkfifo(path)
    os.chmod(path, 0o777)
    listening.append(open(os.open(path, os.O_RDWR)))
print("ready", flush=True)
input()
"""
CONNECT = """
import os, socket
for directory in ("/srv/one", "/srv/plain", "/var/cache/directory", "/volume"):
    for path in (directory + "/socket", "/.host" + directory + "/socket"):
        if socket.socket(socket.AF_UNIX).connect_ex(path) == 0:
            print("reached", path)
    for path in (directory + "/pipe", "/.host" + directory + "/pipe"):
        try:
            os.open(path, os.O_WRONLY | os.O_NONBLOCK)
            print("reached", path)
        except OSError:
            pass
"""


@pytest.mark.parametrize("wrapper", [[], ["unshare", "--net"]], ids=["same network", "another network"])
async def test_workloads_reach_the_sockets_and_pipes_of_the_user_only_in_volumes(
    machine: FakeHost, pods: Pods, wrapper: list[str]
):
    """The servers behind them can change files, such as a terminal multiplexer or a desktop's D-Bus."""
    machine.run("rm /srv/one/socket")
    listen = [*machine.enter, *wrapper, "python3", "-c", LISTEN]
    listening = await asyncio.create_subprocess_exec(*listen, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert listening.stdout is not None and await listening.stdout.readline() == b"ready\n"
    await pods.open()
    reached = await pods.output("python3", "-S", "-c", CONNECT, mounts=[Mount("/srv/plain", "/volume")])
    await listening.communicate(b"end\n")
    assert reached == ["reached /volume/socket", "reached /volume/pipe"]


BIND = """
import signal, socket
server = socket.create_server("/var/cache/directory/letter", family=socket.AF_UNIX)
print("ready")
signal.pause()
"""


async def test_a_socket_in_one_container_does_not_hide_a_file_from_others(pods: Pods, shared: Path):
    await pods.open()
    container = await pods.start(
        "python3", "-Suc", BIND, name="server", mounts=[Mount(str(shared), "/var/cache/directory")]
    )
    await pods.ready(container, name="server")
    assert await pods.output("cat", "/var/cache/directory/letter") == ["important"]


READ_ALL = """
find -L /srv /.host/srv -name 'secret*' | while read -r path; do cat "$path"; rm -f "$path"; cat "$path"; done
cat /volume/secret
"""


async def test_workloads_read_private_files_only_in_volumes(machine: FakeHost, pods: Pods, monkeypatch, tmp_path: Path):
    """Private files include kubeconfigs, with which workloads could create pods that change everything."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    for path in ("plain/secret", "plain/secret-later", "plain/directory", "one/secret", "one/directory"):
        hide_from_pods(f"/srv/{path}")
    write = "cd /srv; for path in %s; do echo important > $path; chmod a+r $path; done"
    machine.run("mkdir /srv/plain/directory /srv/one/directory")
    machine.run(write % "plain/secret plain/directory/secret one/secret one/directory/secret")
    await pods.open()
    container = await pods.start("sleep", "infinity", mounts=[Mount("/srv/plain/directory", "/volume", read_only=True)])
    machine.run(write % "plain/secret-later plain/directory/secret-later one/directory/secret-later")
    assert await read(pods, container, READ_ALL) == "important\n"


async def test_volumes_can_be_below_directories_with_other_mounts(machine: FakeHost, pods: Pods, shared: Path):
    (shared / "letter").write_text("from the volume")
    (shared / "letter").chmod(0o644)
    paths = [
        "/var/cache/new",
        "/srv/plain/new",
        "/srv/one/new/directory",
        "/srv/one/nas",
        "/srv/two/a/nas/new",
        "/new/directory",
    ]
    script = (
        f"for path in {' '.join(paths)}; do cat $path/letter; echo; done; cat /srv/one/letter /srv/two/a/nas/letter"
    )
    await pods.open()
    lines = await pods.output("sh", "-c", script, mounts=[Mount(str(shared), path) for path in paths])
    assert lines == ["from the volume"] * len(paths) + ["important"] * 2


async def test_workloads_see_what_the_host_mounts_and_unmounts(machine: FakeHost, pods: Pods, node: NodeNamespace):
    """An unmounted file system must not stay in use: a memory stick would not be written before the cluster ends."""
    await pods.open()
    container = await pods.start("sleep", "infinity", mounts=[Mount("/srv", "/data"), Mount("/srv", "/kept", True)])
    machine.run("umount /srv/one/nas /srv/file/mounted")
    for mounts in (
        await read(pods, container, "cat /proc/self/mountinfo"),
        str(await node.run("cat", "/proc/self/mountinfo")),
    ):
        assert "/two/a/nas" in mounts and "/one/nas" not in mounts and "/mounted" not in mounts

    machine.run("mkdir /srv/one/stick; mount -t tmpfs stick /srv/one/stick; echo important > /srv/one/stick/letter")
    for directory in ("/.host/srv/one/stick", "/kept/one/stick"):
        is_protected = f"until ! touch {directory}/letter; do :; done 2> /dev/null; cat {directory}/letter"
        assert await read(pods, container, is_protected) == "important\n"


WRITE = """
import time
while True:
    try:
        held = open("/.host/srv/one/stick/letter", "w")
        break
    except OSError:
        pass
print("ready", flush=True)
time.sleep(1000)
"""


@pytest.mark.parametrize("shares_pid_namespace", [False, True])
async def test_a_workload_that_writes_to_a_new_mount_before_it_is_protected_is_killed(
    machine: FakeHost, pods: Pods, node: NodeOnFakeHost, shares_pid_namespace: bool
):
    await pods.open(shares_pid_namespace=shares_pid_namespace)
    writer = await pods.start("sh", "-c", 'python3 -S -c "$0" & wait', WRITE)
    node.signal_init(signal.SIGSTOP)  # so that the workload is faster
    machine.run("mkdir /srv/one/stick; mount -t tmpfs -o mode=777 stick /srv/one/stick")
    await pods.ready(writer)
    node.signal_init(signal.SIGCONT)
    assert (await pods.end(writer)).exit_code == 137
    while shares_pid_namespace and (await pods.runtime.list_sandboxes())[0].is_ready:
        await pods.changed()  # all processes of the pod are killed with PID 1


async def test_a_workload_that_nobody_may_read_does_not_stop_the_others(machine: FakeHost, pods: Pods, user: int):
    """The kernel protects its namespaces from unprivileged users, so a new mount could not be made read-only there."""
    machine.run("cp /bin/sleep /srv/itself/sleep; chown 0:0 /srv/itself/sleep; chmod 711 /srv/itself/sleep")
    await pods.open()
    other = await pods.start("sleep", "infinity", security=Security(user=1000))
    unreadable = await pods.start("/srv/itself/sleep", "infinity", name="unreadable")
    machine.run("mkdir /srv/one/stick; mount -t tmpfs stick /srv/one/stick")
    if user != os.getuid():  # the owner may read it
        assert (await pods.end(unreadable)).exit_code == 137
    assert await read(pods, other, "echo still here") == "still here\n"


async def test_a_node_for_images_releases_what_the_host_unmounts():
    """It has a mount namespace of its own, with copies of the host's mounts."""
    machine = FakeHost(find_user("root"))
    async with started(NodeOnFakeHost(machine, runs_images=True)) as node:
        assert b"/srv/one/nas" in await node.run("cat", "/proc/self/mountinfo")
        machine.run("umount /srv/one/nas")
        assert b"/srv/one/nas" not in await node.run("cat", "/proc/self/mountinfo")
    machine.close()


START_CONTAINER = """
mkfifo /srv/ready
unshare --mount --propagation=unchanged sh -c '
    mount --rbind /srv/one /srv/plain; mount -o remount,bind,ro /srv/plain; echo $$ > /srv/ready; exec sleep infinity
' > /dev/null 2>&1 &
cat /srv/ready
"""
"""Imitates a container of containerd that has /srv/one as a read-only volume with `mountPropagation: HostToContainer`."""


async def test_a_node_for_images_examines_its_containers_only_when_the_mounts_of_the_host_change():
    """Otherwise each start of a pod, for which containerd mounts, would cost time for each running container."""

    async def is_read_only(path: str) -> bool:
        # The init process handles a change of the mounts before it serves the next request.
        mounts = (await node.run("cat", f"/proc/{container}/mountinfo")).decode()
        assert f" {path} " in mounts
        return f" {path} ro," in mounts

    with closing(FakeHost(find_user("root"))) as machine:
        async with started(NodeOnFakeHost(machine, runs_images=True)) as node:
            container = int(await node.run("sh", "-c", START_CONTAINER))
            await node.run("mount", "-t", "tmpfs", "rootfs", "/srv/file/directory")
            assert not await is_read_only("/srv/plain/nas")  # an examination would have taken it for a new mount

            machine.run("mkdir /srv/one/stick; mount -t tmpfs stick /srv/one/stick")
            assert await is_read_only("/srv/plain/stick")


OLD_KERNEL = """
import errno, os
from apiserver.sandbox import rootfs
from apiserver.sandbox import kernel
kernel._MOUNT_SETATTR = -1
mount = kernel.mount
def mount_without_overlays(source, target, kind="", flags=0, options=""):
    if kind == "overlay":
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))
    mount(source, target, kind, flags, options)
kernel.mount = mount_without_overlays
os.chdir("/srv")
rootfs.change_root([], {})
print(open("/srv/plain/letter").read().strip())
for path in ("/srv/plain/letter", "/.host/srv/plain/letter", "/srv/one/nas/letter", "/sys/new", "/tmp/of-a-pod"):
    try:
        open(path, "w").close()
        print("can write", path)
    except OSError as error:
        print(error)
"""


def test_files_are_protected_without_overlays_and_new_system_calls(machine: FakeHost):
    """Linux before 5.11 allows overlays only to root, and cannot change many mounts at once before 5.12."""
    command = [*machine.enter, "unshare", "--map-root-user", "--mount", "--pid", "--fork", "--mount-proc"]
    ended = subprocess.run([*command, sys.executable, "-c", OLD_KERNEL], capture_output=True, text=True)
    if "unshare failed" in ended.stderr:
        pytest.skip(f"the host forbids namespaces: {ended.stderr[-200:]}")
    lines = ended.stdout.splitlines()
    assert (lines[:1], lines[-1:]) == (["important"], ["can write /tmp/of-a-pod"]), ended.stderr
    assert len(lines) == 6 and all("Read-only file system" in line for line in lines[1:-1]), lines


UNMOUNT = """
import asyncio, subprocess, sys
from pathlib import Path
from apiserver.nodes.runtime import Mount
from apiserver.real_nodes.runtimes.node_network import NodeNamespace
from apiserver.real_nodes.runtimes.process import ProcessRuntime
from tests.apiserver.real_nodes.runtimes.conftest import Pods
async def main(directory):
    (directory / "stick").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "stick", directory / "stick"], check=True)
    node = NodeNamespace()
    await node.start()
    pods = Pods(ProcessRuntime(node), directory)
    await pods.open()
    container = await pods.start("sleep", "infinity", mounts=[Mount(str(directory / "stick"), "/data")])
    print(subprocess.run(["umount", directory / "stick"], capture_output=True, text=True).stderr)
    await pods.runtime.stop_container(container, 0)
    subprocess.run(["umount", directory / "stick"], check=True)
    await node.close()
asyncio.run(main(Path(sys.argv[1])))
"""


def test_a_file_system_cannot_be_unmounted_while_it_is_a_volume(tmp_path: Path):
    command = ["unshare", "--mount", *([] if os.getuid() == 0 else ["--map-root-user"])]
    ended = subprocess.run([*command, sys.executable, "-c", UNMOUNT, tmp_path], capture_output=True, text=True)
    if "NamespacesRejectedError" in ended.stderr or "unshare failed" in ended.stderr:
        pytest.skip(f"the host forbids namespaces: {ended.stderr[-200:]}")
    assert "target is busy" in ended.stdout and ended.returncode == 0, ended.stderr


async def read(pods: Pods, container: str, script: str) -> str:
    """Runs a script in a running container, and returns its output."""
    attached = await pods.runtime.exec(container, ["sh", "-c", script])
    output = await attached.stdout.read()
    await attached.close()
    return output.decode()


async def test_workloads_read_no_hidden_entries_that_are_created_later(pods: Pods, shared: Path, monkeypatch):
    for name in (".config/go", ".cache", ".cargo/bin", "project"):
        (shared / name).mkdir(parents=True)
    monkeypatch.setenv("HOME", str(shared))
    secrets = [".aws/credentials", ".netrc", ".config/gh/hosts.yml", ".cargo/credentials.toml"]
    names = [*secrets, ".cache/wheel", ".cargo/bin/tool", "project/code"]
    script = f"""
        echo ready; until ls {shared}/project | grep -q done; do sleep 0.05; done
        cd {shared}; cat {" ".join(names)}; cd /.host{shared}; cat {" ".join(secrets)}
    """
    await pods.open()
    container = await pods.start(
        "sh", "-c", f"exec 2>/dev/null; {script}", mounts=[Mount(f"{shared}/project", f"{shared}/project")]
    )
    await pods.ready(container)
    for name in (*names, "project/done"):
        (shared / name).parent.mkdir(exist_ok=True)
        (shared / name).write_text(f"{name}\n")
    await pods.end(container)
    assert [line.split()[-1] for line in pods.log()] == ["ready", ".cache/wheel", ".cargo/bin/tool", "project/code"]


async def test_workloads_read_no_hidden_entries_of_the_home_directory(pods: Pods, shared: Path, monkeypatch):
    names = [".ssh/key", ".npmrc", ".aws/mounted", ".cargo/credentials", ".cargo/crate", "letter"]
    for name in names:
        (shared / name).parent.mkdir(exist_ok=True)
        (shared / name).write_text(f"{name}\n")
    monkeypatch.setenv("HOME", str(shared))
    await pods.open()
    script = f"cd {shared}; cat {' '.join(names)} /.host{shared}/.ssh/key /.host{shared}/.npmrc 2>/dev/null"
    lines = await pods.output("sh", "-c", script, mounts=[Mount(f"{shared}/.aws", f"{shared}/.aws")])
    assert lines == [".aws/mounted", ".cargo/crate", "letter"]
