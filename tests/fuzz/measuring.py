"""Measures how an attack on a server affects its other clients.

While the attack runs, another client sends small requests, one after the other. The results are its longest wait for a
response, and the server's memory after the attack.

    async with group.start() as target:
        outcome = await measure(target, attack)

An attack is a function that gets the Target. It runs in a thread, so it uses blocking sockets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import NamedTuple

MAX_WAIT_S = 1.0
"""How long the other client may wait for one response."""
MAX_GROWTH_MB = 64
"""How much more memory the server may use after the attack. Python's allocator does not return all of it to the system."""
PAUSE_S = 0.01
"""The pause of the other client between two requests."""
TEST_PAUSE_S = 0.1
"""The same in tests, which do not measure the time."""
TEST_TIMEOUT_S = 30.0
"""The limit for one request in tests. It is long, because they only check that the server does not hang."""
SETTLE_S = 30.0
"""How long the server may take to free memory."""


class Target(NamedTuple):
    """A server process. request: sends one small request of the other client, and raises if it fails."""

    host: str
    port: int
    pid: int
    request: Callable[[], Awaitable[object]]


Attack = Callable[[Target], object]


class Group(NamedTuple):
    """Attacks on one kind of server. start: a context manager that runs a new server."""

    name: str
    start: Callable[[], AbstractAsyncContextManager[Target]]
    attacks: Mapping[str, Attack]


class Outcome(NamedTuple):
    """requests: how many the other client has sent. peak_mb: the most memory after any of them."""

    requests: int
    longest_wait_s: float
    before_mb: float
    peak_mb: float
    after_mb: float

    @property
    def is_harmless(self) -> bool:
        return self.longest_wait_s <= MAX_WAIT_S and self.after_mb <= self.before_mb + MAX_GROWTH_MB


def memory_mb(pid: int) -> float:
    """The resident memory of a process on Linux. Raises OSError if it has ended."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0]) / 1024


async def measure(target: Target, attack: Attack, pause_s: float = PAUSE_S, growth_mb: int = MAX_GROWTH_MB) -> Outcome:
    """Runs an attack once, and waits until the memory has grown by at most `growth_mb`. Raises the errors of both clients."""
    loop = asyncio.get_running_loop()
    for _ in range(20):
        await target.request()
    before_mb = peak_mb = memory_mb(target.pid)
    requests, longest_wait_s = 0, 0.0
    running = asyncio.ensure_future(asyncio.to_thread(attack, target))
    is_last = False
    while not is_last:
        is_last = running.done()  # one more request after the attack: the server may still have work from it
        begin_s = loop.time()
        await target.request()
        longest_wait_s = max(longest_wait_s, loop.time() - begin_s)
        peak_mb = max(peak_mb, memory_mb(target.pid))
        requests += 1
        await asyncio.sleep(pause_s)
    await running
    deadline_s = loop.time() + SETTLE_S
    after_mb = memory_mb(target.pid)
    while after_mb > before_mb + growth_mb and loop.time() < deadline_s:
        await target.request()
        after_mb = memory_mb(target.pid)
    return Outcome(requests, longest_wait_s, before_mb, peak_mb, after_mb)


async def withstand(target: Target, attack: Attack) -> None:
    """For tests: the server must respond to every request of the other client, and free its memory."""

    async def request() -> None:
        async with asyncio.timeout(TEST_TIMEOUT_S):
            await target.request()

    outcome = await measure(target._replace(request=request), attack, TEST_PAUSE_S, 2 * MAX_GROWTH_MB)
    assert outcome.requests > 1, "the other client could not send requests during the attack"
    growth_mb = outcome.after_mb - outcome.before_mb
    assert growth_mb <= 2 * MAX_GROWTH_MB, f"the server uses {growth_mb:.0f} MB more after the attack"
