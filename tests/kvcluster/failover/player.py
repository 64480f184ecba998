"""Plays a scenario of the table on a cluster of any kind: processes.py and virtual.py each have one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any, Protocol

from kvcluster import pb
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.failover import table
from tests.kvcluster.failover.table import Call, Moment, Result, Role, Row, Scenario

MAX_DELAY_S = 0.3
"""The longest stall of the host in a valid run. It is below TOLERANCE_S, and an early call still precedes any election."""

POLL_S = 0.1

EVENT_WAIT_S = 3.0
"""How long an open watch may take to deliver a write of a healthy cluster."""


class DisturbedError(Exception):
    """The host was too busy to play the scenario as described, so the run says nothing about the server."""


class StatusError(Exception):
    """A call has ended with a gRPC status other than OK. `code` is the name of the code, such as UNAVAILABLE."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message


class Stream(Protocol):
    async def write(self, request: bytes) -> None:
        """Sends a request. It does nothing if the stream has ended."""

    async def read(self) -> bytes:
        """Returns the next response. Raises StatusError."""


class Connection(Protocol):
    """A gRPC connection to one member, without retries."""

    async def call(self, path: str, request: bytes, metadata: Mapping[str, str]) -> bytes:
        """Makes a call with one request, and returns its first response. Raises StatusError."""

    def open_stream(self, path: str, metadata: Mapping[str, str]) -> Stream: ...


class Cluster(Protocol):
    """Three members that have their roles."""

    def connect(self, role: Role) -> contextlib.AbstractAsyncContextManager[Connection]: ...

    async def inject(self, scenario: Scenario) -> None:
        """Begins the fault. Raises DisturbedError if there was an election since the members got their roles."""

    async def heal(self, scenario: Scenario) -> None: ...


async def ask(cluster: Cluster, role: Role, method: str, request: Any) -> bytes:
    """Makes a call that is no row of the table, on a connection of its own."""
    async with asyncio.timeout(WAIT_S), cluster.connect(role) as connection:
        return await connection.call(f"/etcdserverpb.{method}", request.SerializeToString(), {})


async def wait_until_serving(cluster: Cluster) -> None:
    """Returns when each member has served a linearizable read."""
    async with asyncio.timeout(WAIT_S):
        for role in Role:
            while True:
                with contextlib.suppress(StatusError):
                    await ask(cluster, role, "KV/Range", pb.RangeRequest(key=b"ready"))
                    break
                await asyncio.sleep(POLL_S)


def _now_s() -> float:
    return asyncio.get_running_loop().time()


class Caller:
    """Makes the call of one row."""

    def __init__(self, row: Row, connection: Connection) -> None:
        self.row = row
        self._connection = connection
        self._path, request = row.request()
        self._request = request.SerializeToString()
        self._stream: Stream | None = None

    async def prepare(self, leader: Connection) -> None:
        """Does what precedes the fault."""
        row = self.row
        if row.call in table.NEED_LEASE:
            request = pb.LeaseGrantRequest(ID=row.lease_id, TTL=table.LEASE_TTL_S)
            await leader.call("/etcdserverpb.Lease/LeaseGrant", request.SerializeToString(), {})
        if row.call in table.KEEP_ALIVES or row.moment is Moment.BEFORE:
            self._stream = self._connection.open_stream(self._path, row.metadata)
            result = await self.call()
            if (result.code, result.message) != ("OK", ""):
                raise DisturbedError(f"{row.name} before the fault: {result}")

    async def call(self, deadline_s: float = table.DEADLINE_S) -> Result:
        # The deadline is not sent to the member. If it were, the member's error would race with the client's.
        return await self._observe(asyncio.wait_for(self._exchange(), deadline_s))

    async def wait_for_event(self) -> Result:
        """Waits until the watch, which is already open, receives an event or ends."""
        assert self._stream is not None
        result = await self._observe(self._stream.read())
        if result.code == "OK":
            return replace(result, duration_s=0.0)
        return result

    async def _observe(self, response: Awaitable[bytes]) -> Result:
        start_s = _now_s()
        try:
            code, message = "OK", self._remark(await response)
        except StatusError as error:
            code, message = error.code, error.message
        except TimeoutError:
            code, message = "DEADLINE_EXCEEDED", table.CLIENT_DEADLINE
        return Result(code, message, _now_s() - start_s)

    async def _exchange(self) -> bytes:
        if self._stream is None:
            return await self._connection.call(self._path, self._request, self.row.metadata)
        await self._stream.write(self._request)
        return await self._stream.read()

    def _remark(self, response: bytes) -> str:
        """Returns the message of a result whose status is OK."""
        if self.row.call in table.KEEP_ALIVES and pb.LeaseKeepAliveResponse.FromString(response).TTL <= 0:
            return table.NO_LEASE
        if self.row.call is Call.TIME_TO_LIVE and pb.LeaseTimeToLiveResponse.FromString(response).TTL <= 0:
            return table.NO_LEASE
        if self.row.call in table.WATCHES:
            watch = pb.WatchResponse.FromString(response)
            if watch.canceled:
                return f"(canceled: {watch.cancel_reason})"
        return ""


class Timeline:
    """The time since the fault. It also notes how late this process was woken, as a measure of how busy the host is."""

    def __init__(self) -> None:
        self._start_s = _now_s()
        self.worst_delay_s = 0.0

    async def wait_until(self, at_s: float) -> None:
        due_s = self._start_s + at_s
        while (now_s := _now_s()) < due_s:
            step_s = min(POLL_S, due_s - now_s)
            await asyncio.sleep(step_s)
            self.worst_delay_s = max(self.worst_delay_s, _now_s() - now_s - step_s)


async def play(cluster: Cluster, scenario: Scenario, rows: Sequence[Row], random: Random) -> dict[Row, Result]:
    """Plays rows of a scenario on a new cluster, in the steps that table.py describes.

    Raises:
        DisturbedError: The leader changed before the fault, or the host has stalled for more than MAX_DELAY_S during it.
    """
    async with contextlib.AsyncExitStack() as stack:
        connections = {role: await stack.enter_async_context(cluster.connect(role)) for role in Role}
        callers: dict[Moment, list[Caller]] = {moment: [] for moment in Moment}
        for row in rows:
            caller = Caller(row, connections[row.member])
            await caller.prepare(connections[Role.LEADER])
            callers[row.moment].append(caller)
        for connection in connections.values():  # grpcio connects with the first call
            await connection.call("/etcdserverpb.Maintenance/Status", b"", {})

        # etcd looks once a second whether it has a leader. The fault must not always fall into the same part of that second.
        await asyncio.sleep(random.random())
        await cluster.inject(scenario)
        timeline = Timeline()
        calls: dict[Row, asyncio.Task[Result]] = {}
        stack.push_async_callback(_cancel, calls)
        watches = {caller.row: asyncio.create_task(caller.wait_for_event()) for caller in callers[Moment.BEFORE]}
        stack.push_async_callback(_cancel, watches)
        for moment, at_s in ((Moment.EARLY, scenario.early_s), (Moment.LATE, scenario.late_s)):
            await timeline.wait_until(at_s)
            calls |= {caller.row: asyncio.create_task(caller.call()) for caller in callers[moment]}
        await timeline.wait_until(scenario.heal_s)
        if timeline.worst_delay_s > MAX_DELAY_S:
            raise DisturbedError(f"the host has stalled for {timeline.worst_delay_s:.1f} s")
        await cluster.heal(scenario)
        await asyncio.gather(*calls.values())

        await wait_until_serving(cluster)
        calls |= {caller.row: asyncio.create_task(caller.call()) for caller in callers[Moment.AFTER]}
        results = {row: await call for row, call in calls.items()}

        for row in watches:
            await ask(cluster, Role.FOLLOWER, "KV/Put", pb.PutRequest(key=row.key))
        for row, watch in watches.items():
            try:
                results[row] = await asyncio.wait_for(watch, EVENT_WAIT_S)
            except TimeoutError:
                results[row] = Result("OK", table.NO_EVENT, 0.0)

        keys, lease_ids = await _read_state(cluster)
        return {row: replace(results[row], applied=row.was_applied(keys, lease_ids)) for row in rows}


async def _cancel(tasks: dict[Row, asyncio.Task[Result]]) -> None:
    for task in tasks.values():
        task.cancel()
    await asyncio.gather(*tasks.values(), return_exceptions=True)


async def _read_state(cluster: Cluster) -> tuple[list[bytes], list[int]]:
    """Returns all keys and the IDs of all leases. The list of leases is local, so the linearizable read comes first."""
    keys = pb.RangeResponse.FromString(
        await ask(cluster, Role.FOLLOWER, "KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0"))
    )
    leases = pb.LeaseLeasesResponse.FromString(
        await ask(cluster, Role.FOLLOWER, "Lease/LeaseLeases", pb.LeaseLeasesRequest())
    )
    return [pair.key for pair in keys.kvs], [lease.ID for lease in leases.leases]
