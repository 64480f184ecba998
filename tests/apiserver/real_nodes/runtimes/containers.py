"""A containerd that all tests of a user share, because its start takes longer than the tests, and images for tests."""

from __future__ import annotations

import fcntl
import io
import os
import pwd
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from apiserver.nodes.runtime import Mount
from apiserver.real_nodes.runtimes.cri import Containerd, CriRuntime, ImageArchives
from apiserver.real_nodes.runtimes.cri.archives import write_archive, write_bare_image
from apiserver.real_nodes.runtimes.node_network import NamespacesRejectedError, NodeNamespace
from apiserver.real_nodes.runtimes.requirements import find_busybox, missing_packages
from apiserver.sandbox import kernel
from kvcluster.support.concurrency.loop_thread import LoopThread

ACCOUNT = "kvcluster-test"
IMAGE = "app:1"
APPLETS = ("sh", "cat", "env", "grep", "hostname", "httpd", "mkdir", "mkfifo", "sleep", "tar", "tty", "wget")
MACHINE = [Mount(path, path, read_only=True) for path in ("/usr/bin", "/usr/sbin", "/usr/lib", "/usr/lib64")]
"""Mounts with the host's binaries, for containers of the test image, which has none."""


class UnsupportedError(Exception):
    """The host cannot run the tests; the message is the reason."""


def make_account() -> int:
    """Returns a user with subordinate ids, which are needed for unpacking images with files of several users."""
    with open(__file__) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another worker may be creating the account
        try:
            return pwd.getpwnam(ACCOUNT).pw_uid
        except KeyError:
            subprocess.run(["useradd", "--system", "--add-subids-for-system", ACCOUNT], check=True)
            return pwd.getpwnam(ACCOUNT).pw_uid


async def _mount_below_var_lib() -> None:
    """Mounts something below /var/lib, as Docker and buildah do, where only this thread and its processes see it."""
    os.unshare(os.CLONE_NEWNS)
    kernel.mount("none", "/", flags=kernel.MS_PRIVATE | kernel.MS_REC)
    kernel.mount("/var/lib/dpkg", "/var/lib/dpkg", flags=kernel.MS_BIND)


class SharedContainerd:
    """Runs in an event loop in a thread, because each test has an event loop of its own."""

    def __init__(self, user: int, python: str, *, mount_options: str = "") -> None:
        if missing := missing_packages("cri"):
            raise UnsupportedError(f"Debian packages are not installed: {' '.join(missing)}")
        self._thread = LoopThread("containerd for tests")
        self.directory = Path(tempfile.mkdtemp(prefix="kvcluster-test-"))
        archives = ImageArchives(self.directory / "images")
        write_bare_image(self.directory / "app.tar", IMAGE)
        archives.add(self.directory / "app.tar")
        if user != os.getuid():
            for path in (self.directory, *self.directory.rglob("*")):
                os.chown(path, user, user)
        self.node = NodeNamespace(runs_images=True, user=user, python=python)
        for method in (
            "read_usage",
            "read_private_memory",
            "mount_memory",
            "resolve",
            "bind",
            "remove_dir",
        ):  # called in event loops of tests
            setattr(self.node, method, partial(self._thread.run_from_loop, getattr(self.node, method)))
        self.containerd = Containerd(self.node, self.directory, self.directory, archives, is_rootless=user != 0)
        mount_image = partial(self._thread.run_from_loop, self.containerd.mount_image)
        setattr(self.containerd, "mount_image", mount_image)  # noqa: B010
        try:
            if os.getuid() == 0:
                self._thread.run(_mount_below_var_lib)
            self._thread.run(self.node.start)
        except NamespacesRejectedError as rejected:
            self.close()
            raise UnsupportedError(f"the host forbids namespaces: {rejected}") from rejected
        try:
            if mount_options:  # those of the state directory
                script = 'mount --bind "$0" "$0" && mount -o "remount,bind,$1" "$0"'
                self._thread.run(lambda: self.node.run("sh", "-c", script, str(self.directory), mount_options))
            self._thread.run(self.containerd.start)
        except BaseException:
            self.close()
            raise

    def runtime(self, node: str) -> CriRuntime:
        """Returns a runtime for the kubelet of a node. Each sees only its own containers."""
        return self.containerd.runtime(node, self.node.address)

    async def kill(self) -> None:
        """Kills containerd. Returns when it has been restarted."""
        is_running = f"ctr --address {self.containerd.socket} version"
        script = f"kill -9 $(busybox pidof containerd); until {is_running}; do sleep 0.1; done 2>/dev/null"
        await self._thread.run_from_loop(self.node.run, "sh", "-c", script)

    def close(self) -> None:
        if self.node.is_running:
            self._thread.run(lambda: self.node.run("rm", "-rf", str(self.directory / "root")))
            self._thread.run(self.node.close)
            self._thread.run(self.containerd.close)
        self._thread.stop()
        shutil.rmtree(self.directory, ignore_errors=True)


def write_busybox(file: Path, name: str, command: Sequence[str] = ()) -> None:
    """Writes an image that contains busybox, and links for the commands that the tests use."""
    layer, busybox = io.BytesIO(), find_busybox()
    assert busybox is not None
    with tarfile.open(fileobj=layer, mode="w") as files:
        files.add(busybox, "bin/busybox")
        for applet in APPLETS:
            link = tarfile.TarInfo(f"bin/{applet}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            files.addfile(link)
    write_archive(file, name, layer.getvalue(), command)
