"""Runs the real etcdctl with clusters of one and of three member processes.

`make test` finds or installs etcdctl 3.5 or newer. If the system has another one, such as Debian's 3.4, the tests run with both.
All tests share the clusters, so each uses its own prefix.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from kvcluster import ProcessCluster
from tests.helpers.processes import find_bundled, run_process
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.etcdctl.sides import environment

_numbers = itertools.count()


def find_etcdctls() -> dict[str, str]:
    """Returns the paths of etcdctl: "bundled" is the one of the test environment, "system" another one if there is one."""
    found = {
        "bundled": find_bundled("etcdctl"),
        "system": shutil.which("etcdctl", path="/usr/local/bin:/usr/bin:/bin"),
    }
    return {label: path for label, path in found.items() if path}


class Output(NamedTuple):
    code: int
    out: str
    err: str

    @property
    def lines(self) -> list[str]:
        return self.out.splitlines()


class Etcdctl:
    """Runs an etcdctl with the given endpoints."""

    def __init__(self, binary: str, endpoints: list[str], home: Path) -> None:
        self.endpoints = endpoints
        self._command = [binary, "--endpoints", ",".join(endpoints), "--command-timeout", f"{WAIT_S}s"]
        self._environment = {**environment(), "HOME": str(home)}

    @property
    def is_old(self) -> bool:
        """Whether it is version 3.4, which lacks some flags."""
        return "etcdctl version: 3.4" in self.try_("version").out

    def try_(self, *arguments: str, stdin: str = "") -> Output:
        """Runs a command to its end, even if it fails."""
        run = subprocess.run(
            [*self._command, *arguments],
            env=self._environment, input=stdin, capture_output=True, text=True, timeout=WAIT_S, check=False,
        )  # fmt: skip
        return Output(run.returncode, run.stdout, run.stderr)

    def __call__(self, *arguments: str, stdin: str = "") -> list[str]:
        """Runs a command that must succeed, and returns its lines."""
        output = self.try_(*arguments, stdin=stdin)
        assert output.code == 0, f"etcdctl {' '.join(arguments)}\n{output.out}\n{output.err}"
        return output.lines

    def json(self, *arguments: str) -> Any:
        return json.loads("\n".join(self(*arguments, "-w", "json")))

    @contextmanager
    def running(self, *arguments: str) -> Iterator[Iterator[str]]:
        """Runs a command in the background, and returns an iterator of its lines."""
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with run_process([*self._command[:3], *arguments], env=self._environment, text=True, **pipes) as process:
            yield (line.rstrip("\n") for line in process.stdout)


@pytest.fixture(scope="session")
def processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[int], ProcessCluster]]:
    """`processes(3)` returns a running cluster of three member processes, which all tests share."""
    running: dict[int, ProcessCluster] = {}

    def start(members: int) -> ProcessCluster:
        if members not in running:
            directory = tmp_path_factory.mktemp(f"members-{members}") / "state"
            cluster = running[members] = ProcessCluster(members=members, base_port=0, state_dir=directory)
            asyncio.run(cluster.start())
        return running[members]

    yield start
    for cluster in running.values():
        asyncio.run(cluster.stop())


ALWAYS = [("bundled", 3), ("system", 1)]
"""Each etcdctl and each size of a cluster once. `make slow` runs the other combinations."""


@pytest.fixture(
    params=[
        pytest.param((label, members), marks=[] if (label, members) in ALWAYS else pytest.mark.slow)
        for label in find_etcdctls()
        for members in (1, 3)
    ],
    ids=lambda param: f"{param[0]}-{param[1]}",
)
def etcdctl(request: pytest.FixtureRequest, processes: Callable[[int], ProcessCluster], tmp_path: Path) -> Etcdctl:
    label, members = request.param
    return Etcdctl(find_etcdctls()[label], processes(members).client_urls, tmp_path)


@pytest.fixture
def prefix() -> str:
    return f"etcdctl-{next(_numbers)}/"
