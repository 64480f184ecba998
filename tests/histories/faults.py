"""The faults, and what they need of a control plane. Each fault returns only once it has had its effect."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import Enum
from random import Random
from typing import NamedTuple, Protocol

import kvcluster
from apiserver.client import Transport
from kvcluster.support.errors import KvClusterError
from tests.histories.leftovers import IP_ADDRESSES, NODE_PORTS
from tests.histories.proxy import Proxy, Trap
from tests.histories.recorder import PREFIXES

POLL_S = 0.1
STATUS_TIMEOUT_S = 1.0
OUTAGES_S = (0.5, 2.0, 8.0)
"""How long a component stays down: less than an election timeout, more, and more than the 7 s of a request to the store."""
TRAPPED_PREFIXES = (*PREFIXES.values(),) * 6 + (IP_ADDRESSES, NODE_PORTS, "/registry/") * 2
"""The writes that one round of lost responses or late writes hits. Most are those of clients, since half of them fail anyway."""


class Fault(Enum):
    KILL_LEADER = "kill the leader"
    KILL_FOLLOWER = "kill a follower"
    KILL_API_SERVER = "kill an API server"
    FREEZE_LEADER = "freeze the leader"
    FREEZE_FOLLOWER = "freeze a follower"
    FREEZE_API_SERVER = "freeze an API server"
    LOSE_RESPONSES = "lose responses"
    DELAY_WRITES = "delay writes"
    DISTURB_RETRIES = "disturb the retries of writes"


class Component(Protocol):
    """A member or an API server."""

    async def kill(self) -> None: ...

    async def start(self) -> None: ...

    async def pause(self) -> None: ...

    async def resume(self) -> None: ...


class ControlPlane(NamedTuple):
    """Three members, and API servers with controllers.

    Attributes:
        store_urls: The URL of each member, without a proxy.
        transports: The way to each API server, which stays valid across restarts.
        proxies: The proxy of each API server.
        beat_s: The time between two requests of a client.
        repair_s: The time within which it must have removed what failed writes have left behind.
        may_leak: See `check_history`.
    """

    members: Sequence[Component]
    store_urls: Sequence[str]
    servers: Sequence[Component]
    transports: Sequence[Transport]
    proxies: Sequence[Proxy]
    beat_s: float
    repair_s: float
    may_leak: bool = False


async def wait_until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110 - a poll keeps the clients and the proxies unaware of who waits
        await asyncio.sleep(POLL_S)


async def find_leader(store_urls: Sequence[str]) -> int:
    """Waits until all of these members follow one of them, and returns the position of its URL."""
    while True:
        with suppress(KvClusterError, OSError, TimeoutError):
            statuses = []
            for url in store_urls:
                async with await kvcluster.connect(url, timeout_s=STATUS_TIMEOUT_S) as client:
                    statuses.append(await client.status())
            for position, candidate in enumerate(statuses):
                if all(status.leader == candidate.member_id for status in statuses):
                    return position
        await asyncio.sleep(POLL_S)


async def inject(fault: Fault, plane: ControlPlane, random: Random) -> None:
    """Injects a fault, and heals it. It waits without a limit, for example for an election."""
    leader = await find_leader(plane.store_urls)
    followers = [member for number, member in enumerate(plane.members) if number != leader]
    follower_urls = [url for number, url in enumerate(plane.store_urls) if number != leader]

    match fault:
        case Fault.KILL_LEADER | Fault.FREEZE_LEADER:
            victim = plane.members[leader]
        case Fault.KILL_FOLLOWER | Fault.FREEZE_FOLLOWER:
            victim = random.choice(followers)
        case Fault.KILL_API_SERVER | Fault.FREEZE_API_SERVER:
            victim = random.choice(plane.servers)
        case Fault.LOSE_RESPONSES | Fault.DELAY_WRITES:
            for prefix in random.sample(TRAPPED_PREFIXES, len(TRAPPED_PREFIXES)):
                await _spring(Trap(prefix, is_late=fault is Fault.DELAY_WRITES), plane.proxies)
            return
        case Fault.DISTURB_RETRIES:
            await _disturb_retries(plane.proxies)
            return

    if fault in (Fault.KILL_LEADER, Fault.KILL_FOLLOWER, Fault.KILL_API_SERVER):
        take_down, bring_back = victim.kill, victim.start
    else:
        take_down, bring_back = victim.pause, victim.resume
    await take_down()
    if victim is plane.members[leader]:
        await find_leader(follower_urls)
    await asyncio.sleep(random.choice(OUTAGES_S))
    if fault is Fault.KILL_API_SERVER:
        await bring_back()  # a server may fail to start if one of its first writes fails
        return
    # A second fault hits the first write of the recovery, such as one that waited for the victim.
    trap = Trap("/registry/", is_late=random.random() < 0.5)
    await asyncio.gather(_spring(trap, plane.proxies), bring_back())


async def _disturb_retries(proxies: Sequence[Proxy]) -> None:
    """Keeps writes from being sent, so that the servers retry them. Then the responses to some retries are lost."""
    for proxy in proxies:
        proxy.has_route = False
        await proxy.disconnect()
    await asyncio.sleep(max(OUTAGES_S))
    for proxy in proxies:
        proxy.has_route = True
    for prefix in PREFIXES.values():
        await _spring(Trap(prefix, is_late=False), proxies)


async def _spring(trap: Trap, proxies: Sequence[Proxy]) -> None:
    for proxy in proxies:
        proxy.trap = trap
    await wait_until(lambda: trap.has_sprung)
