"""The members of a round. Peers and clients reach each member through relays, and the checks reach it directly."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from kvcluster.client import RemoteClient, TlsConfig, connect
from kvcluster.support.errors import KvClusterError
from tests.connections.plan import Certificates
from tests.connections.relay import Relay
from tests.connections.rounds import Kill, Limit, Round
from tests.histories.faults import POLL_S

CALL_ERRORS = (KvClusterError, OSError, TimeoutError)
CHECK_TIMEOUT_S = 1.0
"""A write that was forwarded into a dead link gets no response. A check must not spend its limit waiting for one."""


class Member:
    """A member with a data directory, which can restart with other URLs."""

    def __init__(
        self, round: Round, name: str, peer: Relay, client: Relay, scheme: str, certificates: Certificates
    ) -> None:
        self.name = name
        self.peer = peer
        self.client = client
        self.scheme = scheme
        self.client_tls = TlsConfig()
        self.flags = [f"--name={name}", f"--data-dir={round.host.directory / name}", "--unsafe-no-fsync"]
        """The flags that are the same at each start."""
        self._client_scheme = "http"
        self._round = round
        self._kill: Kill | None = None
        if certificates is Certificates.MUTUAL:
            self._use_mutual_tls()
        elif certificates is Certificates.AUTO or (certificates is Certificates.FIRST_MEMBER and name == "m0"):
            self.flags.append("--peer-auto-tls")
        round.stack.push_async_callback(self.kill)

    def _use_mutual_tls(self) -> None:
        files = self._round.host.directory
        for prefix in ("", "peer-"):
            self.flags += [
                f"--{prefix}cert-file={files}/server.crt",
                f"--{prefix}key-file={files}/server.key",
                f"--{prefix}trusted-ca-file={files}/ca.crt",
            ]
        self.flags += [f"--peer-client-cert-file={files}/admin.crt", f"--peer-client-key-file={files}/admin.key"]
        self.client_tls = TlsConfig(f"{files}/ca.crt", f"{files}/admin.crt", f"{files}/admin.key")
        self._client_scheme = "https"

    @property
    def is_running(self) -> bool:
        return self._kill is not None

    @property
    def peer_url(self) -> str:
        return f"{self.scheme}://127.0.0.1:{self.peer.port}"

    @property
    def client_url(self) -> str:
        return f"{self._client_scheme}://127.0.0.1:{self.client.port}"

    @property
    def _direct_url(self) -> str:
        return f"{self._client_scheme}://127.0.0.1:{self.client.target_port}"

    async def start(self, cluster: Sequence[Member]) -> None:
        """Returns when the member listens for peers, so that a slow start does not count as a slow recovery."""
        flags = [
            *self.flags,
            f"--listen-client-urls={self._direct_url}",
            f"--advertise-client-urls={self.client_url}",
            f"--listen-peer-urls={self.scheme}://127.0.0.1:{self.peer.target_port}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            "--initial-cluster=" + ",".join(f"{member.name}={member.peer_url}" for member in cluster),
        ]
        self._round.restart_deadlines()
        async with self._round.within(Limit.START, f"{self.name} did not start"):
            self._kill = await self._round.host.start_member(self.name, flags)
            _, writer = await retry(lambda: asyncio.open_connection("127.0.0.1", self.peer.target_port))
            writer.close()
        self._round.restart_deadlines()

    async def kill(self) -> None:
        if self._kill is not None:
            await self._kill()
            self._kill = None
            self._round.restart_deadlines()

    async def call[T](self, request: Callable[[RemoteClient], Awaitable[T]]) -> T:
        """Retries a request until it succeeds, each time on a new connection that passes no relay."""

        async def attempt() -> T:
            async with await connect(self._direct_url, timeout_s=CHECK_TIMEOUT_S, tls=self.client_tls) as client:
                return await request(client)

        return await retry(attempt)


async def retry[T](attempt: Callable[[], Awaitable[T]]) -> T:
    while True:
        with suppress(*CALL_ERRORS):
            return await attempt()
        await asyncio.sleep(POLL_S)
