"""Adds the last log line of a crashed container to its problem.

The line comes from the pod's `log` subresource, so the statuses that kubelets write stay as in Kubernetes. One log is read
for each problem, however many pods it affects. If a log cannot be read in time, the problem is reported without it.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Sequence
from contextlib import aclosing
from typing import NamedTuple

from apiserver.client import Client
from apiserver.diagnosis.crashes import Crash, is_simulated
from apiserver.diagnosis.kinds import (
    KubeObject,
)
from apiserver.diagnosis.verdicts import Problem
from apiserver.errors import ORDINARY_ERRORS, ServerUnreachableError, StatusError
from apiserver.nodes.simulated.annotations import FROM_NODE
from kvcluster.support.concurrency.tasks import Tasks, run_all
from kvcluster.support.terminal import sanitize_line
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.timeouts import response_timeout

READ_TIMEOUT_S = 2.0
"""The timeout for one log.

Its kubelet may be paused. A person waits this long for a report; after it, the problem is shown without a line.
"""
LOAD_BUDGET_S = 2.0
"""After this time, `load` starts no more reads. The next call continues with the rest."""
MAX_LOGS = 200
"""The maximum number of logs to read and cache.

Further problems get no line. Each log is a request, and nobody reads as many problems one by one.
"""
MAX_CONCURRENT_READS = 4
"""Few, because each read occupies the API server and a kubelet of a cluster in trouble. The others wait."""
TAIL_LINES = 5
"""The number of lines to request, because a log may end with blank lines."""
MAX_LINE_CHARS = 200
"""A longer log line is truncated: about two lines of a terminal."""
_COLOR = re.compile(r"\x1b\[[0-9;]*m")
_LOG_UNAVAILABLE = "unable to retrieve container logs for "
"""What a kubelet sends instead of the log of a container that it has removed."""


class _LastLine(NamedTuple):
    """The last log line of a crash; "" if there is none."""

    crash: Crash
    line: str


class CrashLogs:
    """Reads and caches last log lines. Each run of a container is read once."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._lines: dict[tuple[str, str], _LastLine] = {}  # by pod UID and container name

    async def load(self, problems: Iterable[Problem]) -> bool:
        """Reads the logs that these problems need, and evicts all others. Returns whether any log was read."""
        needed = {
            _key_of(*logged_crash): logged_crash
            for problem in problems
            if (logged_crash := _find_logged_crash(problem))
        }
        needed = dict(list(needed.items())[:MAX_LOGS])
        self._lines = {key: known for key, known in self._lines.items() if key in needed}
        missing = [(pod, crash) for pod, crash in needed.values() if not self._is_loaded(pod, crash)]
        pending, deadline_s = iter(missing), unpatched.monotonic() + LOAD_BUDGET_S

        async def read_pending() -> None:
            while unpatched.monotonic() < deadline_s and (logged_crash := next(pending, None)):
                pod, crash = logged_crash
                self._lines[_key_of(pod, crash)] = _LastLine(crash, await _read_last_line(self._client, pod, crash))

        await run_all(
            *(read_pending() for _ in range(min(len(missing), MAX_CONCURRENT_READS))), expected=ORDINARY_ERRORS
        )
        return bool(missing)

    def annotate(self, problems: Iterable[Problem]) -> list[Problem]:
        """Adds the cached lines to the problems. Until a new crash is loaded, the previous crash's line is used."""
        return [self._annotate(problem) for problem in problems]

    def _annotate(self, problem: Problem) -> Problem:
        logged_crash = _find_logged_crash(problem)
        known = self._lines.get(_key_of(*logged_crash)) if logged_crash else None
        if known is None or not known.line:
            return problem
        obstacle = problem.obstacle._replace(
            explanation=f"{problem.obstacle.explanation}; last log line: {known.line}",
            detail=f"{problem.detail}: {known.line}",
        )
        return problem._replace(obstacle=obstacle)

    def _is_loaded(self, pod: KubeObject, crash: Crash) -> bool:
        known = self._lines.get(_key_of(pod, crash))
        return known is not None and known.crash.terminated == crash.terminated


class BackgroundCrashLogs:
    """CrashLogs for a live view, which never waits for a log. Call `close` at the end."""

    def __init__(self, client: Client) -> None:
        self._logs = CrashLogs(client)
        self._tasks = Tasks(on_failure=lambda error: None, expected=ORDINARY_ERRORS)  # `has_new_lines` raises it
        self._loading: asyncio.Task[bool] | None = None

    @property
    def has_new_lines(self) -> bool:
        """Whether logs have been read since the last call of `annotate`."""
        return self._loading is not None and self._loading.done() and self._loading.result()

    def annotate(self, problems: Sequence[Problem]) -> list[Problem]:
        """Adds the cached lines to the problems, and starts to read the missing ones."""
        if self._loading is None or self._loading.done():
            self._loading = self._tasks.start(self._logs.load(problems), "logs of crashed containers")
        return self._logs.annotate(problems)

    def close(self) -> None:
        self._tasks.cancel()


async def add_log_lines(client: Client, problems: Sequence[Problem]) -> list[Problem]:
    """Returns the problems with the last log lines of their crashed containers."""
    logs = CrashLogs(client)
    await logs.load(problems)
    return logs.annotate(problems)


def _key_of(pod: KubeObject, crash: Crash) -> tuple[str, str]:
    return pod["metadata"]["uid"], crash.container


def _find_logged_crash(problem: Problem) -> tuple[KubeObject, Crash] | None:
    """Returns the pod and the crash that a problem reports, if that container has run."""
    crash = problem.obstacle.crash
    return (problem.obstacle.source, crash) if crash is not None and crash.has_started else None


async def _read_last_line(client: Client, pod: KubeObject, crash: Crash) -> str:
    """Returns the last line that is not blank, shortened and sanitized; "" if the log cannot be read."""
    name, namespace, last = pod["metadata"]["name"], pod["metadata"]["namespace"], ""
    lines = client.logs(name, namespace, container=crash.container, previous=crash.is_previous, tail=TAIL_LINES)
    try:
        async with response_timeout(READ_TIMEOUT_S), aclosing(lines):
            async for line in lines:
                last = " ".join(_COLOR.sub("", line).split()) or last
    except StatusError, ServerUnreachableError, TimeoutError:
        return ""
    is_from_simulation = last == f"{crash.container} started" or last.startswith(FROM_NODE)
    if last.startswith(_LOG_UNAVAILABLE) or (is_simulated(crash.terminated) and is_from_simulation):
        return ""  # the node wrote this line, not the container
    return sanitize_line(last if len(last) <= MAX_LINE_CHARS else f"{last[:MAX_LINE_CHARS]}…")
