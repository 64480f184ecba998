"""What all rounds share: the host of their servers, their relays, their deadlines, and the proof that a fault acted."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from enum import Enum
from pathlib import Path
from typing import Any, Protocol

from kvcluster.client import TlsConfig
from kvcluster.support.concurrency.tasks import cancel_tasks
from tests.connections.plan import Component, Disturb
from tests.connections.relay import Injection, Relay
from tests.histories.faults import wait_until
from tests.simulation import Violation

Kill = Callable[[], Awaitable[None]]
"""Stops a server at once."""


class Limit(Enum):
    """The seconds that something may take."""

    QUORUM = 15
    """A member gives up a silent link or handshake after 5 s. The rest is for a dial and for elections."""
    STORE_CLIENT = 35
    """A client's keepalive takes up to 20 s, and then it needs a quorum."""
    COMPONENT = 75
    """A component notices a silent connection within 60 s. The rest is for its backoff and its work."""
    EVIDENCE = 90
    """A fault may find no live connection until a client has recovered from the previous one."""
    START = 120
    """Many processes may start at once."""


class Host(Protocol):
    """Runs servers, whose files are in `directory`. A start may return before the server listens."""

    directory: Path
    etcdctl: str | None
    """The path of etcdctl, or None if the servers do not run in real time."""

    def has_dialed(self, name: str, source_port: int) -> bool:
        """Returns whether the connection from this port belongs to the member with this name."""

    async def start_member(self, name: str, flags: Sequence[str]) -> Kill: ...

    async def start_api_server(self, port: int, store_urls: Sequence[str], store_tls: TlsConfig) -> Kill: ...

    async def start_component(self, component: Component, kubeconfig: Path) -> Kill: ...


class Round:
    """The resources and the measurements of one round.

    Attributes:
        stack: Releases the resources at the end of the round.
        hits: How often each injected fault acted.
        acknowledged: The number of acknowledged writes that were found again.
        tolerated: The failures of clients that a real etcd causes too.
        longest_s: The longest time that was needed, by its limit.
    """

    def __init__(self, host: Host, stack: AsyncExitStack) -> None:
        self.host = host
        self.stack = stack
        self.hits: list[int] = []
        self.acknowledged = 0
        self.tolerated: list[str] = []
        self.longest_s: dict[Limit, float] = {}
        self._relays: dict[str, Relay] = {}
        self._last_fault_s = 0.0

    def __str__(self) -> str:
        parts = [f"hits {self.hits}", f"{self.acknowledged} writes kept"]
        for limit in (Limit.QUORUM, Limit.STORE_CLIENT, Limit.COMPONENT):
            if limit in self.longest_s:
                parts.append(f"{limit.name.lower()} {self.longest_s[limit]:.1f} s")
        parts += [f"tolerated: {problem}" for problem in self.tolerated]
        return ", ".join(parts)

    async def add_relay(self, name: str) -> Relay:
        relay = self._relays[name] = Relay()
        self.stack.push_async_callback(relay.close)
        await relay.start()
        return relay

    def start_task(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs `work` until the end of the round. If it fails, the round raises that error at its end."""
        task = asyncio.create_task(work)

        async def stop() -> None:
            if task.done():
                task.result()
            await cancel_tasks([task])

        self.stack.push_async_callback(stop)

    def restart_deadlines(self) -> None:
        """Records the beginning or the end of a fault, or of a start. All limits count from the last such moment."""
        self._last_fault_s = asyncio.get_running_loop().time()

    @asynccontextmanager
    async def within(self, limit: Limit, problem: str) -> AsyncIterator[None]:
        """Raises a Violation with `problem` if the block has not finished when the limit has passed."""
        try:
            async with asyncio.timeout_at(self._last_fault_s + limit.value):
                yield
        except TimeoutError:
            raise Violation(f"{problem} within {limit.value} s") from None
        needed_s = asyncio.get_running_loop().time() - self._last_fault_s
        self.longest_s[limit] = max(needed_s, self.longest_s.get(limit, 0.0))

    async def disturb(self, step: Disturb) -> None:
        with ExitStack() as stack:
            injections = [stack.enter_context(self._relays[name].inject(step.fault)) for name in step.relays]
            await self.hold(injections, step.duration_s)

    async def hold(self, injections: Sequence[Injection], duration_s: float) -> None:
        """Waits until each injection has acted, and then for `duration_s`. Raises Violation if one does not act."""
        self.restart_deadlines()
        async with self.within(Limit.EVIDENCE, f"no evidence: the {injections[0].fault} hit no live connection"):
            await wait_until(lambda: all(injection.hits for injection in injections))
        await asyncio.sleep(duration_s)
        self.hits += [injection.hits for injection in injections]
        self.restart_deadlines()
