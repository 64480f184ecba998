"""Fixtures for the end-to-end tests of the API server: clusters, an etcd process, kubectl and third-party packages.

A cluster runs in the event loop of its test and listens on real sockets of 127.0.0.1. kubectl and etcd are the real
binaries.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from apiserver.cluster.kubeconfig import write_kubeconfig
from apiserver.server import Credentials
from apiserver.testing.local_backend import LocalBackend
from tests.conformance import fetch
from tests.helpers.processes import etcd_command, find_binary
from tests.helpers.waiting import WAIT_S

NO_CREDENTIALS = Credentials()
CONSTRAINTS = Path(__file__).with_name("operator_constraints.txt")


class Output(NamedTuple):
    code: int
    out: str
    err: str


class Kubectl:
    """Runs the real kubectl with a kubeconfig for `url`, and with a home directory of its own."""

    def __init__(
        self, directory: Path, url: str, binary: str = "kubectl", credentials: Credentials = NO_CREDENTIALS
    ) -> None:
        self.kubeconfig = directory / "kubeconfig"
        write_kubeconfig(self.kubeconfig, url, credentials)
        found = find_binary(binary)
        assert found, f"{binary} is not installed; `make test` installs it"
        self._binary = found
        kept = {name: os.environ[name] for name in ("PATH", "GOGC", "GOMEMLIMIT") if name in os.environ}
        self._environment = {**kept, "HOME": str(directory), "KUBECONFIG": str(self.kubeconfig)}

    async def start(self, *arguments: str, stdin: bytes | None = None) -> asyncio.subprocess.Process:
        return await asyncio.create_subprocess_exec(
            self._binary,
            *arguments,
            env=self._environment,
            stdin=asyncio.subprocess.PIPE if stdin is not None else asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )

    async def run(self, *arguments: str, stdin: str | None = None) -> Output:
        """Runs a command that may fail."""
        payload = stdin.encode() if stdin is not None else None
        process = await self.start(*arguments, stdin=payload)
        try:
            async with asyncio.timeout(WAIT_S):
                out, err = await process.communicate(payload)
        except BaseException:
            process.kill()
            await process.wait()
            raise
        assert process.returncode is not None
        return Output(process.returncode, out.decode(), err.decode())

    async def __call__(self, *arguments: str, stdin: str | None = None) -> str:
        """Runs a command that must succeed, and returns its standard output."""
        output = await self.run(*arguments, stdin=stdin)
        assert output.code == 0, f"kubectl {' '.join(arguments)}\n{output.out}\n{output.err}"
        return output.out


class Etcd:
    """A real etcd process. After kill(), start() continues with the same URL and data."""

    def __init__(self, directory: Path) -> None:
        self._command, self.url = etcd_command(directory / "etcd", "--unsafe-no-fsync")

    def start(self) -> None:
        self._process = subprocess.Popen(self._command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def __enter__(self) -> Etcd:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


@asynccontextmanager
async def local_cluster(store: str, directory: Path, **options: object) -> AsyncIterator[LocalBackend]:
    """A cluster whose store has "one" member or "three" members, or is a real "etcd"."""
    if store == "etcd":
        with Etcd(directory) as etcd:
            async with LocalBackend(etcd_servers=[etcd.url], **options) as cluster:
                yield cluster
    else:
        async with LocalBackend(members={"one": 1, "three": 3}[store], **options) as cluster:
            yield cluster


@pytest.fixture
def open_cluster(tmp_path: Path):
    """For tests that choose the store and the options: `async with open_cluster("one", nodes=1) as cluster`."""
    return lambda store, **options: local_cluster(store, tmp_path, **options)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LocalBackend]:
    async with local_cluster("etcd", tmp_path, nodes=3) as running:
        yield running


@pytest.fixture
async def kubectl(cluster: LocalBackend, tmp_path: Path) -> Kubectl:
    return Kubectl(tmp_path, cluster.url)


@pytest.fixture
def install(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[..., None]:
    """Installs packages, and puts their commands on the PATH of this test and of its pods."""

    def install(name: str, *requirements: str, constraints: Path = CONSTRAINTS, python: str = sys.executable) -> None:
        try:
            commands = fetch.install(name, requirements, constraints, python)
        except fetch.NotFetched as error:
            pytest.skip(f"{name} cannot be installed: {error}")
        monkeypatch.setenv("PATH", f"{commands}:{Path(sys.executable).parent}:{os.environ['PATH']}")
        monkeypatch.setenv("HOME", str(tmp_path))
        monkeypatch.delenv("PYTHONPATH", raising=False)

    return install
