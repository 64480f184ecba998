"""Nodes that run processes, as root and as an unprivileged user, and pods on them.

Tests that the host cannot run are skipped with the reason.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from apiserver.nodes.runtime import ContainerConfig, Mount, Runtime, SandboxConfig
from apiserver.real_nodes.runtimes.node_network import NamespacesRejectedError, NodeNamespace
from apiserver.real_nodes.runtimes.process import ProcessRuntime
from tests.apiserver.real_nodes.runtimes.containers import (
    IMAGE,
    MACHINE,
    SharedContainerd,
    UnsupportedError,
    make_account,
)

ORDINARY_USER = 54321
"""The UID of an unprivileged user. It needs no account."""
RUNS_UNTIL_TERM = ["sh", "-c", "trap 'echo bye; exit 3' TERM; echo ready; while :; do sleep 0.05; done"]
IGNORES_TERM = ["sh", "-c", "trap '' TERM; (setsid sleep 1000 &) ; echo ready; while :; do sleep 1; done"]


def find_python(user: int) -> str:
    """Returns the interpreter of these tests. If the user cannot follow the links to it, returns their target.

    The system's Python is no alternative, because it may be too old for our code.
    """
    if user == os.getuid():
        return sys.executable
    for python in (sys.executable, os.path.realpath(sys.executable)):
        with suppress(OSError, subprocess.CalledProcessError):
            subprocess.run([python, "-c", ""], user=user, group=user, check=True)
            return python
    pytest.skip("an ordinary user cannot run the Python of these tests")


@pytest.fixture(params=["root", "ordinary user"])
def user(request: pytest.FixtureRequest) -> int:
    """The user whose permissions the node has."""
    return find_user(request.param)


def find_user(name: str) -> int:
    """Returns the UID of "root" or of an "ordinary user". Skips the test if that user is unavailable."""
    if name == "root":
        if os.getuid() != 0:
            pytest.skip("these tests do not run as root")
        return 0
    return ORDINARY_USER if os.getuid() == 0 else os.getuid()


@pytest.fixture
async def node(user: int) -> AsyncIterator[NodeNamespace]:
    async with open_node(user) as namespace:
        yield namespace


@asynccontextmanager
async def open_node(user: int) -> AsyncIterator[NodeNamespace]:
    namespace = NodeNamespace(user=user, python=find_python(user))
    try:
        await namespace.start()
    except NamespacesRejectedError as rejected:
        pytest.skip(f"the host forbids namespaces: {rejected}")
    yield namespace
    await namespace.close()


@pytest.fixture
def shared(user: int) -> Iterator[Path]:
    """A directory that the user of the node can write to."""
    # Not in the temporary directory of these tests: root owns that one, so the overlay of a rootless pod cannot copy it.
    directory = Path(tempfile.mkdtemp(prefix="kvcluster-test-", dir="/tmp"))
    directory.chmod(0o755)
    if user != os.getuid():
        os.chown(directory, user, user)
    yield directory
    shutil.rmtree(directory)


class Pods:
    """Starts pods and containers, and reads their output. Methods that take no pod use the last one."""

    image = "app:1"

    def __init__(self, runtime: Runtime, directory: Path) -> None:
        self.runtime, self.directory = runtime, directory
        self._attempts = 0
        self._changes: asyncio.Queue[str] = asyncio.Queue()
        runtime.on_change = self._changes.put_nowait

    async def open(self, name: str = "web", **config) -> str:
        """Starts a pod without containers, and returns the id of its sandbox."""
        uid = secrets.token_hex(4)
        sandbox = SandboxConfig(name, "default", uid, name, str(self.directory / name), **config)
        self.sandbox = await self.runtime.run_sandbox(sandbox)
        return self.sandbox.id

    async def start(self, *command: str, name: str = "c", **config) -> str:
        """Starts a container and returns its id."""
        self._attempts += 1
        wanted = ContainerConfig(name, self.image, f"{name}/0.log", self._attempts, command=command, **config)
        container = await self.runtime.create_container(self.sandbox.id, wanted)
        await self.runtime.start_container(container)
        return container

    async def end(self, container: str):
        """Waits until a container has exited, and returns it."""
        while True:
            (found,) = [each for each in await self.runtime.list_containers() if each.id == container]
            if found.state == "exited":
                return found
            await self.changed()

    async def changed(self) -> None:
        """Waits until a pod has changed."""
        await self._changes.get()

    def log(self, name: str = "c") -> list[str]:
        """Returns the lines of a container's log, without timestamps."""
        text = (self.directory / self.sandbox.name / name / "0.log").read_text()
        return [line.partition(" ")[2] for line in text.splitlines()]

    async def output(self, *command: str, **config) -> list[str]:
        """Runs a command in a container, and returns the lines that it prints."""
        await self.end(await self.start(*command, **config))
        return [line.removeprefix("stdout F ") for line in self.log()]

    async def ready(self, container: str, text: str = "ready", *, stream: str = "stdout", name: str = "c") -> None:
        """Waits until the log of a container contains the text."""
        attached = await self.runtime.attach(container)
        while not any(text in line for line in self.log(name)):
            assert await getattr(attached, stream).readline(), self.log(name)
        await attached.close()


@pytest.fixture
async def pods(node, tmp_path):
    runtime = ProcessRuntime(node)
    yield Pods(runtime, tmp_path)
    await runtime.close()


class CriPods(Pods):
    """Pods of a CRI runtime. Their image has no binaries, so containers mount those of the host."""

    async def open(self, name: str = "web", **config) -> str:
        found = await self.runtime.find_image(IMAGE)
        assert found is not None
        self.image = found.id
        return await super().open(name, **config)

    async def start(self, *command: str, name: str = "c", mounts: Sequence[Mount] = (), **config) -> str:
        return await super().start(*command, name=name, mounts=[*MACHINE, *mounts], **config)

    async def ready(self, container: str, text: str = "ready", *, stream: str = "stdout", name: str = "c") -> None:
        """Only reads the log, because the runtime may attach after the text was printed."""
        while not any(text in line for line in self.log(name)):
            assert await self.runtime.list_containers()


_shared: dict[int, SharedContainerd | UnsupportedError] = {}


@pytest.fixture(scope="session")
def containerds() -> Iterator[Callable[[int], SharedContainerd]]:
    """`containerds(user)` returns the containerd of a user, and starts it if no test has done so."""

    def get(user: int) -> SharedContainerd:
        user = make_account() if user == ORDINARY_USER else user
        if user not in _shared:
            try:
                _shared[user] = SharedContainerd(user, find_python(user))
            except UnsupportedError as reason:
                _shared[user] = reason
        if isinstance(found := _shared[user], UnsupportedError):
            pytest.skip(str(found))
        return found

    yield get
    for shared in _shared.values():
        if isinstance(shared, SharedContainerd):
            shared.close()


ALWAYS = [("process", "ordinary user"), ("cri", "root")]
"""The variants that cover each runtime and each user once. `make slow` runs the other combinations."""


@pytest.fixture(
    params=[
        pytest.param(
            (runtime, user),
            id=f"{runtime}, {user}",
            marks=[] if (runtime, user) in ALWAYS else pytest.mark.slow,
        )
        for runtime in ("process", "cri")
        for user in ("root", "ordinary user")
    ]
)
def variant(request: pytest.FixtureRequest) -> tuple[str, int]:
    """A runtime, and the user whose permissions it has."""
    runtime, user = request.param
    return runtime, find_user(user)


@pytest.fixture
async def pods_of_variant(variant, user, containerds, shared, tmp_path) -> AsyncIterator[Pods]:
    """Pods of the runtime in `variant`. The test module has to set `user` to the user in it."""
    if variant[0] == "process":
        async with open_node(user) as node:
            process = ProcessRuntime(node)
            yield Pods(process, tmp_path)
            await process.close()
        return
    containerd = containerds(user)
    runtime = containerd.runtime(f"node-{shared.name}")
    await runtime.open()
    logs = shared / "logs"
    logs.mkdir(mode=0o777)
    logs.chmod(0o777)
    yield CriPods(runtime, logs)
    for sandbox in await runtime.list_sandboxes():
        await runtime.remove_sandbox(sandbox.id)
    await runtime.close()
