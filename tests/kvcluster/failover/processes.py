"""Plays a scenario of the table on three processes of etcd, or of a server that takes the same flags.

The client is plain grpcio without retries, so a result is the status that the member sent.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import grpc

from kvcluster import pb
from tests.kvcluster.failover import table
from tests.kvcluster.failover.network import Network
from tests.kvcluster.failover.table import Call, Fault, Moment, Result, Role, Row, Scenario
from tests.ports import free_ports
from tests.processes import pause_and_wait
from tests.waiting import WAIT_S

OUR_COMMAND = (sys.executable, "-m", "kvcluster", "serve")

MAX_DELAY_S = 0.3
"""The longest stall of the host in a valid run. It is below TOLERANCE_S, and an early call still precedes any election."""

POLL_S = 0.1

EVENT_WAIT_S = 3.0
"""How long an open watch may take to deliver a write of a healthy cluster."""

CHANNEL_OPTIONS = (
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),  # a new channel must not inherit the backoff of an old one
)

CONNECTION_ERRORS = (
    "failed to connect",
    "socket closed",
    "connection reset",
    "broken pipe",
    "goaway",
    "stream removed",
)
"""Parts of the messages that grpcio makes up for a refused or closed connection."""


class DisturbedError(Exception):
    """The host was too busy to play the scenario as described, so the run says nothing about the server."""


@dataclass
class Member:
    command: list[str]
    client_port: int
    peer_port: int
    process: subprocess.Popen[bytes]

    def connect(self) -> grpc.aio.Channel:
        return grpc.aio.insecure_channel(f"127.0.0.1:{self.client_port}", CHANNEL_OPTIONS)

    async def ask(self, method: str, request: Any, timeout_s: float = WAIT_S) -> bytes:
        """Makes a call that is no row of the table, on a connection of its own."""
        async with self.connect() as channel:
            call = channel.unary_unary(f"/etcdserverpb.{method}")
            response: bytes = await call(request.SerializeToString(), timeout=timeout_s)
            return response

    async def status(self) -> pb.StatusResponse:
        return pb.StatusResponse.FromString(await self.ask("Maintenance/Status", pb.StatusRequest()))

    async def wait_until_serving(self) -> None:
        async with asyncio.timeout(WAIT_S):
            while True:
                assert self.process.poll() is None, f"this member has exited: {' '.join(self.command)}"
                with contextlib.suppress(grpc.aio.AioRpcError):
                    await self.ask("KV/Range", pb.RangeRequest(key=b"ready"))
                    return
                await asyncio.sleep(POLL_S)


def _spawn(command: list[str]) -> subprocess.Popen[bytes]:
    # Linux shares the CPU among sessions. In one session, the members of all clusters would starve together on a busy host.
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)


def _kill(member: Member) -> None:
    member.process.kill()
    member.process.wait()


class Cluster:
    """Three member processes, by their roles."""

    def __init__(self, members: dict[Role, Member], network: Network, first_status: pb.StatusResponse) -> None:
        self.members = members
        self.version = first_status.version
        self._network = network
        self._term = first_status.raftTerm

    async def check_roles(self) -> None:
        """Raises DisturbedError if there was an election since the members got their roles."""
        for member in self.members.values():
            status = await member.status()
            if not status.leader or status.raftTerm != self._term:
                raise DisturbedError("an election before the fault")

    def inject(self, scenario: Scenario) -> None:
        for role in scenario.victims:
            member = self.members[role]
            match scenario.fault:
                case Fault.KILL:
                    _kill(member)
                case Fault.FREEZE:
                    pause_and_wait(member.process.pid)
                case Fault.PARTITION:
                    self._network.isolate(member.process.pid, member.peer_port)
                case Fault.STOP:
                    member.process.terminate()

    def heal(self, scenario: Scenario) -> None:
        for role in scenario.victims:
            member = self.members[role]
            match scenario.fault:
                case Fault.KILL | Fault.STOP:
                    assert member.process.poll() is not None, f"{scenario.name}: the member has not exited"
                    member.process = _spawn(member.command)
                case Fault.FREEZE:
                    member.process.send_signal(signal.SIGCONT)
                case Fault.PARTITION:
                    self._network.heal()


@contextlib.asynccontextmanager
async def run_cluster(command: Sequence[str], fault: Fault) -> AsyncIterator[Cluster]:
    """Runs three members with default timeouts. Only for a partition does their traffic pass through proxies."""
    async with contextlib.AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        network = Network()
        stack.push_async_callback(network.close)
        client_ports, peer_ports = free_ports(3), free_ports(3)
        advertised_ports = peer_ports
        if fault is Fault.PARTITION:
            advertised_ports = free_ports(3)
            for port, peer_port in zip(advertised_ports, peer_ports, strict=True):
                await network.forward(port, peer_port)

        initial_cluster = ",".join(f"m{i}=http://127.0.0.1:{port}" for i, port in enumerate(advertised_ports))
        members = []
        for i in range(3):
            client_url = f"http://127.0.0.1:{client_ports[i]}"
            full_command = [
                *command, "--name", f"m{i}", "--data-dir", str(directory / f"m{i}"), "--unsafe-no-fsync",
                "--listen-client-urls", client_url, "--advertise-client-urls", client_url,
                "--listen-peer-urls", f"http://127.0.0.1:{peer_ports[i]}",
                "--initial-advertise-peer-urls", f"http://127.0.0.1:{advertised_ports[i]}",
                "--initial-cluster", initial_cluster,
            ]  # fmt: skip
            member = Member(full_command, client_ports[i], peer_ports[i], _spawn(full_command))
            stack.callback(_kill, member)
            members.append(member)

        for member in members:
            await member.wait_until_serving()
        statuses = [await member.status() for member in members]
        ids = [status.header.member_id for status in statuses]
        if statuses[0].leader not in ids:
            raise DisturbedError("an election before the fault")
        leader = members.pop(ids.index(statuses[0].leader))
        random.shuffle(members)
        yield Cluster({Role.LEADER: leader, Role.FOLLOWER: members[0], Role.OTHER: members[1]}, network, statuses[0])


def _normalize(code: grpc.StatusCode, message: str) -> str:
    """Replaces the messages of the client's library, which contain ports and depend on its version."""
    if code is grpc.StatusCode.UNAVAILABLE and any(part in message.lower() for part in CONNECTION_ERRORS):
        return table.CONNECTION_LOST
    return message


class Caller:
    """Makes the call of one row."""

    def __init__(self, row: Row, channel: grpc.aio.Channel) -> None:
        self.row = row
        self._channel = channel
        self._path, request = row.request()
        self._request = request.SerializeToString()
        self._stream: Any = None

    async def prepare(self, leader: grpc.aio.Channel) -> None:
        """Does what precedes the fault."""
        row = self.row
        if row.call in table.NEED_LEASE:
            request = pb.LeaseGrantRequest(ID=row.lease_id, TTL=table.LEASE_TTL_S)
            await leader.unary_unary("/etcdserverpb.Lease/LeaseGrant")(request.SerializeToString(), timeout=WAIT_S)
        if row.call in table.KEEP_ALIVES or row.moment is Moment.BEFORE:
            result = await self.call()
            if (result.code, result.message) != ("OK", ""):
                raise DisturbedError(f"{row.name} before the fault: {result}")

    async def call(self) -> Result:
        # The deadline is not sent to the member. If it were, the member's error would race with the client's.
        return await self._observe(asyncio.wait_for(self._exchange(), table.DEADLINE_S))

    async def wait_for_event(self) -> Result:
        """Waits until the watch, which is already open, receives an event or ends."""
        result = await self._observe(self._receive())
        if result.code == "OK":
            return replace(result, duration_s=0.0)
        return result

    async def _observe(self, response: Awaitable[bytes]) -> Result:
        start_s = time.monotonic()
        try:
            code, message = "OK", self._remark(await response)
        except grpc.aio.AioRpcError as error:
            code, message = error.code().name, _normalize(error.code(), error.details() or "")
        except TimeoutError:
            code, message = "DEADLINE_EXCEEDED", table.CLIENT_DEADLINE
        return Result(code, message, time.monotonic() - start_s)

    async def _exchange(self) -> bytes:
        metadata = tuple(self.row.metadata.items())
        if self.row.call not in (*table.KEEP_ALIVES, *table.WATCHES):
            response: bytes = await self._channel.unary_unary(self._path)(self._request, metadata=metadata)
            return response
        if self.row.call in table.WATCHES and self.row.moment is not Moment.BEFORE:
            # If the member rejects a stream during a separate write, grpcio replaces the status with INTERNAL.
            self._stream = self._channel.unary_stream(self._path)(self._request, metadata=metadata)
            return await self._receive()
        if self._stream is None:
            self._stream = self._channel.stream_stream(self._path)(metadata=metadata)
        # If the stream has ended, the read reports its status.
        with contextlib.suppress(asyncio.InvalidStateError, grpc.aio.AioRpcError):
            await self._stream.write(self._request)
        return await self._receive()

    async def _receive(self) -> bytes:
        response: bytes = await self._stream.read()
        assert response is not grpc.aio.EOF, f"{self.row.name}: the stream has ended with OK"
        return response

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
        self._start_s = time.monotonic()
        self.worst_delay_s = 0.0

    async def wait_until(self, at_s: float) -> None:
        due_s = self._start_s + at_s
        while (now_s := time.monotonic()) < due_s:
            step_s = min(POLL_S, due_s - now_s)
            await asyncio.sleep(step_s)
            self.worst_delay_s = max(self.worst_delay_s, time.monotonic() - now_s - step_s)


async def play(
    cluster: Cluster, scenario: Scenario, rows: Sequence[Row], max_delay_s: float = MAX_DELAY_S
) -> dict[Row, Result]:
    """Plays rows of a scenario on a new cluster, in the steps that table.py describes.

    Raises:
        DisturbedError: The leader changed before the fault, or the host has stalled for more than `max_delay_s` during it.
    """
    async with contextlib.AsyncExitStack() as stack:
        channels = {role: await stack.enter_async_context(member.connect()) for role, member in cluster.members.items()}
        callers: dict[Moment, list[Caller]] = {moment: [] for moment in Moment}
        for row in rows:
            caller = Caller(row, channels[row.member])
            await caller.prepare(channels[Role.LEADER])
            callers[row.moment].append(caller)
        for channel in channels.values():
            await channel.channel_ready()

        # etcd looks once a second whether it has a leader. The fault must not always fall into the same part of that second.
        await asyncio.sleep(random.random())
        await cluster.check_roles()

        cluster.inject(scenario)
        timeline = Timeline()
        calls: dict[Row, asyncio.Task[Result]] = {}
        stack.push_async_callback(_cancel, calls)
        watches = {caller.row: asyncio.create_task(caller.wait_for_event()) for caller in callers[Moment.BEFORE]}
        stack.push_async_callback(_cancel, watches)
        for moment, at_s in ((Moment.EARLY, scenario.early_s), (Moment.LATE, scenario.late_s)):
            await timeline.wait_until(at_s)
            calls |= {caller.row: asyncio.create_task(caller.call()) for caller in callers[moment]}
        await timeline.wait_until(scenario.heal_s)
        if timeline.worst_delay_s > max_delay_s:
            raise DisturbedError(f"the host has stalled for {timeline.worst_delay_s:.1f} s")
        cluster.heal(scenario)
        await asyncio.gather(*calls.values())

        for member in cluster.members.values():
            await member.wait_until_serving()
        calls |= {caller.row: asyncio.create_task(caller.call()) for caller in callers[Moment.AFTER]}
        results = {row: await call for row, call in calls.items()}

        witness = cluster.members[Role.FOLLOWER]
        for row in watches:
            await witness.ask("KV/Put", pb.PutRequest(key=row.key))
        for row, watch in watches.items():
            try:
                results[row] = await asyncio.wait_for(watch, EVENT_WAIT_S)
            except TimeoutError:
                results[row] = Result("OK", table.NO_EVENT, 0.0)

        keys, lease_ids = await _read_state(witness)
        return {row: replace(results[row], applied=row.was_applied(keys, lease_ids)) for row in rows}


async def _cancel(tasks: dict[Row, asyncio.Task[Result]]) -> None:
    for task in tasks.values():
        task.cancel()
    await asyncio.gather(*tasks.values(), return_exceptions=True)


async def _read_state(member: Member) -> tuple[list[bytes], list[int]]:
    """Returns all keys and the IDs of all leases. The list of leases is local, so the linearizable read comes first."""
    keys = pb.RangeResponse.FromString(await member.ask("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0")))
    leases = pb.LeaseLeasesResponse.FromString(await member.ask("Lease/LeaseLeases", pb.LeaseLeasesRequest()))
    return [pair.key for pair in keys.kvs], [lease.ID for lease in leases.leases]
