"""Checks that etcdctl works with all endpoints. It stands for every client that uses gRPC's load balancer."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Sequence
from contextlib import suppress

from kvcluster.client import TlsConfig
from tests.simulation import Violation

RUNS = 5
"""Each run uses the endpoint that connects first. Five runs find one bad endpoint of three in 87 % of the checks."""


class Etcdctl:
    """Each check runs a command RUNS times at once, and raises Violation unless all succeed within `timeout_s`."""

    def __init__(self, binary: str, urls: Sequence[str], tls: TlsConfig, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._command = [binary, f"--endpoints={','.join(urls)}"]
        # The defaults are too short for a busy host.
        self._command += [f"--dial-timeout={timeout_s}s", f"--command-timeout={timeout_s}s"]
        if any(tls):
            self._command += [f"--cacert={tls.ca_file}", f"--cert={tls.cert_file}", f"--key={tls.key_file}"]

    async def check_put(self, key: str) -> None:
        await self._check(["put", key, "value"], "OK", "`etcdctl put` failed")

    async def check_watch(self, key: str, revision: int) -> None:
        await self._check(["watch", key, f"--rev={revision}"], "PUT", "`etcdctl watch` missed its event")

    async def check_keep_alive(self, lease: int) -> None:
        problem = "`etcdctl lease keep-alive` did not renew its lease"
        await self._check(["lease", "keep-alive", f"{lease:x}"], "keepalived", problem)

    async def _check(self, arguments: Sequence[str], expected: str, problem: str) -> None:
        async with asyncio.TaskGroup() as group:
            runs = [group.create_task(self._read_first_line(arguments)) for _ in range(RUNS)]
        if failures := sum(expected not in run.result() for run in runs):
            raise Violation(f"{problem} in {failures} of {RUNS} runs")

    async def _read_first_line(self, arguments: Sequence[str]) -> str:
        """Returns an empty string if etcdctl exits without a result, or prints none in time."""
        process = await asyncio.create_subprocess_exec(
            *self._command, *arguments, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
        assert process.stdout is not None
        try:
            line = await asyncio.wait_for(process.stdout.readline(), self._timeout_s)
            return line.decode()
        except TimeoutError:
            return ""
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.communicate()
