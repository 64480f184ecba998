"""The HTTP health checks /health, /livez and /readyz, for load balancers and probes.

    /health    true or false, with a reason; the query selects the checks
    /livez     fails if restarting the member would help     serializable_read
    /readyz    fails if clients should use other members     data_corruption, serializable_read, linearizable_read, non_learner

Each check also has a path of its own (/readyz/linearizable_read), and can be excluded (?exclude=linearizable_read).

Upstream: server/etcdserver/api/etcdhttp/health.go.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence

from kvcluster import pb
from kvcluster.errors import EtcdError, NoLeaderError, RequestTimeoutError, StoppedError
from kvcluster.server.driver import Driver
from kvcluster.server.http.plain_http import PLAIN_TEXT, Request, Response, error_response

HEALTH_TIMEOUT_S = 5.0
"""After it, the check fails. It allows for an election, and ends before the request timeout (7 s by default)."""
CORRUPT = 2

Check = Callable[[], Awaitable[str]]
"""A health check, which returns the reason for a failure, or ""."""


class HealthChecks:
    """The health checks of one member."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._checks: dict[str, Check] = {
            "data_corruption": self._data_corruption,
            "serializable_read": self._serializable_read,
            "linearizable_read": self._linearizable_read,
            "non_learner": self._non_learner,
        }
        self._probes = {"/livez": ("serializable_read",), "/readyz": tuple(self._checks)}

    def handles(self, path: str) -> bool:
        probe, _, check = path[1:].partition("/")
        return path == "/health" or (f"/{probe}" in self._probes and (not check or check in self._probes[f"/{probe}"]))

    async def handle(self, request: Request) -> Response:
        excluded = request.query_values("exclude")
        if request.path == "/health":
            response = await self._serve_health(request.query_values("serializable")[:1] == ["true"], excluded)
            if response.status == 200:
                self._driver.health_successes += 1
            else:
                self._driver.health_failures += 1
            return response
        probe, _, check = request.path[1:].partition("/")
        names = (check,) if check else self._probes[f"/{probe}"]
        return await self._serve_probe(names, excluded, bool(request.query_values("verbose")))

    async def _serve_health(self, serializable: bool, excluded: Sequence[str]) -> Response:
        """Serves /health. `excluded` lists the alarms to ignore (`?exclude=NOSPACE`)."""
        for kind, _ in self._driver.member.applier.state.alarms:
            name = pb.AlarmType(kind).name
            if name not in excluded:
                return _health_response(f"ALARM {name}")
        if problem := self._driver.member.disk_problem:
            return _health_response(f"DISK {problem}")
        error = None if serializable else await self._find_read_error()
        if error is None:
            error = await self.wait_for_storage()
        if error is None:
            return _HEALTHY
        return _health_response("RAFT NO LEADER" if isinstance(error, NoLeaderError) else f"RANGE ERROR:{error}")

    async def _serve_probe(self, names: Sequence[str], excluded: Sequence[str], is_verbose: bool) -> Response:
        if error := await self.wait_for_storage():
            return error_response(503, str(error))
        lines = []
        has_failed = False
        for name in names:
            if name in excluded:
                continue
            reason = await self._checks[name]()
            has_failed = has_failed or bool(reason)
            lines.append(f"[-]{name} failed: {reason}\n" if reason else f"[+]{name} ok\n")
        if has_failed:
            return error_response(503, "".join(lines).removesuffix("\n"))
        details = "".join(lines) if is_verbose else ""
        return Response(200, PLAIN_TEXT, f"{details}ok\n".encode())

    async def wait_for_storage(self) -> EtcdError | None:
        """Waits without a timeout, as etcd's checks do during a defragmentation. Returns an error if the member stops first."""
        try:
            await self._driver.wait_for_storage()
        except StoppedError as error:
            return error
        return None

    async def _find_read_error(self) -> EtcdError | None:
        """Performs a linearizable read, as etcd's own health check does. Returns its error, or None."""
        member = self._driver.member
        if not member.leader:
            return NoLeaderError()
        done: asyncio.Future[EtcdError | None] = asyncio.get_running_loop().create_future()
        member.read_barrier(lambda error: None if done.done() else done.set_result(error))
        self._driver.wake()
        try:
            # During a stall, the read fails with the request timeout, as etcd's does.
            async with asyncio.timeout(None if member.is_storage_stalled else HEALTH_TIMEOUT_S):
                return await done
        except TimeoutError:
            return RequestTimeoutError()

    async def _linearizable_read(self) -> str:
        error = await self._find_read_error()
        return "" if error is None else str(error)

    async def _serializable_read(self) -> str:
        """Reads the local store, which succeeds as long as the member responds."""
        self._driver.member.applier.get(b"a")
        return ""

    async def _data_corruption(self) -> str:
        alarms = self._driver.member.applier.state.alarms
        return "alarm activated: CORRUPT" if any(kind == CORRUPT for kind, _ in alarms) else ""

    async def _non_learner(self) -> str:
        member = self._driver.member
        return "not supported for learner" if member.is_learner else ""


def _health_response(reason: str) -> Response:
    text = json.dumps({"health": "false" if reason else "true", "reason": reason}, separators=(",", ":"))
    return Response(503 if reason else 200, PLAIN_TEXT, text.encode())


_HEALTHY = _health_response("")
