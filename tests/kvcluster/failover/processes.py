"""The player's cluster as three processes of etcd, or of a server that takes the same flags.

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
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc

from kvcluster import pb
from tests.helpers.ports import free_ports
from tests.helpers.processes import pause_and_wait
from tests.kvcluster.failover import table
from tests.kvcluster.failover.network import Network
from tests.kvcluster.failover.player import DisturbedError, StatusError, ask, wait_until_serving
from tests.kvcluster.failover.table import Fault, Role, Scenario

OUR_COMMAND = (sys.executable, "-m", "kvcluster", "serve")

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


class GrpcioStream:
    def __init__(self, call: Any) -> None:
        self._call = call

    async def write(self, request: bytes) -> None:
        # If the stream has ended, the read reports its status.
        with contextlib.suppress(asyncio.InvalidStateError, grpc.aio.AioRpcError):
            await self._call.write(request)

    async def read(self) -> bytes:
        try:
            response: bytes = await self._call.read()
        except grpc.aio.AioRpcError as error:
            raise StatusError(error.code().name, _normalize(error.code(), error.details() or "")) from None
        assert response is not grpc.aio.EOF, "the stream has ended with OK"
        return response


def _normalize(code: grpc.StatusCode, message: str) -> str:
    """Replaces the messages of the client's library, which contain ports and depend on its version."""
    if code is grpc.StatusCode.UNAVAILABLE and any(part in message.lower() for part in CONNECTION_ERRORS):
        return table.CONNECTION_LOST
    return message


class GrpcioConnection:
    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._channel = channel

    async def call(self, path: str, request: bytes, metadata: Mapping[str, str]) -> bytes:
        call = self._channel.unary_stream(path)(request, metadata=tuple(metadata.items()))
        try:
            return await GrpcioStream(call).read()
        finally:
            call.cancel()

    def open_stream(self, path: str, metadata: Mapping[str, str]) -> GrpcioStream:
        return GrpcioStream(self._channel.stream_stream(path)(metadata=tuple(metadata.items())))


@dataclass
class Member:
    command: list[str]
    client_port: int
    peer_port: int
    process: subprocess.Popen[bytes]


def _spawn(command: list[str]) -> subprocess.Popen[bytes]:
    # Linux shares the CPU among sessions. In one session, the members of all clusters would starve together on a busy host.
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)


def _kill(member: Member) -> None:
    member.process.kill()
    member.process.wait()


class Cluster:
    """Three member processes, by their roles."""

    def __init__(self, members: Sequence[Member], network: Network) -> None:
        self.members = dict(zip(Role, members, strict=True))
        """The roles are arbitrary until `assign_roles`."""
        self.version = ""
        self._network = network
        self._term = 0

    @contextlib.asynccontextmanager
    async def connect(self, role: Role) -> AsyncIterator[GrpcioConnection]:
        member = self.members[role]
        assert member.process.poll() is None, f"this member has exited: {' '.join(member.command)}"
        async with grpc.aio.insecure_channel(f"127.0.0.1:{member.client_port}", CHANNEL_OPTIONS) as channel:
            yield GrpcioConnection(channel)

    async def _fetch_statuses(self) -> list[pb.StatusResponse]:
        responses = [await ask(self, role, "Maintenance/Status", pb.StatusRequest()) for role in Role]
        return [pb.StatusResponse.FromString(response) for response in responses]

    async def assign_roles(self) -> None:
        await wait_until_serving(self)
        statuses = await self._fetch_statuses()
        ids = [status.header.member_id for status in statuses]
        if statuses[0].leader not in ids:
            raise DisturbedError("an election before the fault")
        followers = list(self.members.values())
        leader = followers.pop(ids.index(statuses[0].leader))
        random.shuffle(followers)
        self.members = dict(zip(Role, [leader, *followers], strict=True))
        self.version = statuses[0].version
        self._term = statuses[0].raftTerm

    async def inject(self, scenario: Scenario) -> None:
        for status in await self._fetch_statuses():
            if not status.leader or status.raftTerm != self._term:
                raise DisturbedError("an election before the fault")
        for role in scenario.victims:
            member = self.members[role]
            match scenario.fault:
                case Fault.KILL:
                    _kill(member)
                case Fault.FREEZE:
                    pause_and_wait(member.process.pid)
                case Fault.PARTITION:
                    self._network.cut((member.process.pid, member.peer_port))
                case Fault.STOP:
                    member.process.terminate()

    @contextlib.asynccontextmanager
    async def cutting_link(self, a: Role, b: Role) -> AsyncIterator[None]:
        self._network.cut(*((self.members[role].process.pid, self.members[role].peer_port) for role in (a, b)))
        yield
        self._network.heal()

    async def heal(self, scenario: Scenario) -> None:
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

        cluster = Cluster(members, network)
        await cluster.assign_roles()
        yield cluster
