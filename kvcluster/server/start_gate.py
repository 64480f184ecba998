"""Keeps clients waiting from a member's start until it is ready for the first time.

    holding ──open──▶ open      the clients that wait are served; no later client waits
       └─────close──▶ closed    the member stops without having served a client

An HTTP/2 connection gets no SETTINGS while the gate holds (connections.py). So a gRPC client with several endpoints never picks
this member, and a watch survives the restart of a whole cluster: clientv3 would close it for good after "no leader".

etcd responds to nothing while it waits. Here, probes and metrics respond over HTTP/1.1, so that an operator can see the member.

Upstream: the wait for ReadyNotify in server/embed/serve.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class StartGate:
    """Whether a member serves its client ports. It is open unless whoever starts the member calls `hold` (transitions.py).

    Attributes:
        on_open: Callbacks that run when the gate opens after `hold`.
    """

    def __init__(self) -> None:
        self.is_open = True
        self.on_open: list[Callable[[], object]] = []
        self._is_decided = asyncio.Event()
        self._is_decided.set()

    def hold(self) -> None:
        """Makes clients wait. Call it before the member has a client port."""
        self.is_open = False
        self._is_decided.clear()

    def open(self) -> None:
        """Lets all clients pass from now on, unless the gate is closed."""
        if not self._is_decided.is_set():
            self.is_open = True
            self._is_decided.set()
            while self.on_open:
                self.on_open.pop()()

    def close(self) -> None:
        """Ends all waits, because the member stops. An open gate stays open."""
        self._is_decided.set()

    async def wait(self) -> bool:
        """Waits while the gate holds. Returns whether it is open."""
        await self._is_decided.wait()
        return self.is_open
