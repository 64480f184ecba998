"""Checks that locks exclude each other and make progress, while leaders are killed and clients are closed.

    python -m tests.kvcluster.failover.locks [--kills 30] [--etcd PATH]

Each lock has a holder and a contender that waits behind it. The contender must not enter while the holder is inside its block,
and must enter within PROGRESS_S after that block has ended. The TTL is much longer, so an expiry cannot explain a pass.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

from kvcluster import LeaseLost, Namespaced, connect
from kvcluster.support.errors import STORE_ERRORS
from tests.kvcluster.failover import processes
from tests.kvcluster.failover.table import SCENARIOS, Fault, Role
from tests.simulation import Violation

PROGRESS_S = 15
"""An election, a request that times out at a follower (7 s), and a retry fit into it."""
TTL_S = 600
RELEASE_INTERVAL_S = 0.001
"""The blocks end this far apart, so that the kill meets revocations at each of their steps."""

KILL_LEADER = next(
    scenario for scenario in SCENARIOS if scenario.fault is Fault.KILL and tuple(scenario.victims) == (Role.LEADER,)
)

_numbers = itertools.count()


class Handover:
    """One lock, its holder, and the contender behind it."""

    def __init__(self) -> None:
        self.name = b"locks/%d" % next(_numbers)
        self.may_leave = asyncio.Event()
        self.has_entered = asyncio.Event()
        self._is_inside = False

    async def hold(self, client: Any) -> None:
        async with client.lock(self.name, ttl_s=TTL_S):
            self._is_inside = True
            self.has_entered.set()
            try:
                await self.may_leave.wait()
            except asyncio.CancelledError:
                await asyncio.sleep(0.2)  # a holder that cleans up still needs its lock
                raise
            finally:
                self._is_inside = False

    async def contend(self, client: Any) -> None:
        await self.has_entered.wait()
        while True:
            with suppress(*STORE_ERRORS):  # a request may fail during a failover
                async with client.lock(self.name, ttl_s=TTL_S):
                    if self._is_inside:
                        raise Violation(f"{self.name!r} has two holders")
                    return

    async def wait_queued(self, client: Any) -> None:
        while len((await client.range(prefix=self.name + b"/")).kvs) < 2:  # noqa: ASYNC110 - it asks the store
            await asyncio.sleep(0.01)


@asynccontextmanager
async def expect_progress(urls: list[str], handovers: list[Handover], moment: str) -> AsyncIterator[None]:
    """Queues a contender behind each holder. After the block, which ends the holders, all contenders must get their locks."""
    async with connect(urls) as client:
        contenders = [asyncio.create_task(handover.contend(client)) for handover in handovers]
        try:
            for handover in handovers:
                await handover.wait_queued(client)
            yield
            done, waiting = await asyncio.wait(contenders, timeout=PROGRESS_S)
            for contender in done:
                contender.result()
            if waiting:
                raise Violation(f"{len(waiting)} locks are still held {PROGRESS_S} s after {moment}")
        finally:
            for contender in contenders:
                contender.cancel()
            await asyncio.gather(*contenders, return_exceptions=True)


async def check_kill(cluster: Any, urls: list[str], locks: int) -> None:
    """Kills the leader while blocks are ending. `urls` are the endpoints in the order in which the clients try them."""
    handovers = [Handover() for _ in range(locks)]

    async with connect(urls) as client:
        revoke, revocations = client.revoke, itertools.count()

        async def revoke_beside_a_kill(lease: int) -> None:
            """At least this one request goes to a follower that still believes in its leader."""
            if next(revocations) == locks // 4:
                await cluster.inject(KILL_LEADER)
            await revoke(lease)

        client.revoke = revoke_beside_a_kill
        holders = asyncio.gather(*(handover.hold(client) for handover in handovers), return_exceptions=True)
        async with expect_progress(urls, handovers, "the kill of the leader"):
            for handover in handovers:
                handover.may_leave.set()
                await asyncio.sleep(RELEASE_INTERVAL_S)
        if errors := [error for error in await holders if error is not None]:
            raise Violation(f"{len(errors)} holders have failed, the first with {errors[0]!r}")


async def _close_with_an_open_block(client: Any, holder: asyncio.Task[None], handover: Handover) -> None:
    await client.close()


async def _close_after_an_unawaited_cancel(client: Any, holder: asyncio.Task[None], handover: Handover) -> None:
    holder.cancel()
    await client.close()


async def _close_during_the_revocation(client: Any, holder: asyncio.Task[None], handover: Handover) -> None:
    handover.may_leave.set()
    await asyncio.sleep(0)
    await client.close()


async def _close_after_ctrl_c(client: Any, holder: asyncio.Task[None], handover: Handover) -> None:
    """`asyncio.run` cancels the main task, and `gather` raises as soon as one of its children has ended."""

    async def main() -> None:
        async with client:
            await asyncio.gather(holder, asyncio.Event().wait())

    main_task = asyncio.create_task(main())
    await asyncio.sleep(0)
    main_task.cancel()
    await asyncio.wait([main_task])


async def _close_in_a_task_that_is_cancelled(client: Any, holder: asyncio.Task[None], handover: Handover) -> None:
    closing = asyncio.create_task(client.close())
    await asyncio.sleep(0)
    closing.cancel()
    await asyncio.wait([closing])


async def _close_twice_at_once(client: Any, holder: asyncio.Task[None], handover: Handover) -> None:
    await asyncio.gather(client.close(), client.close())


Closing = Callable[[Any, asyncio.Task[None], Handover], Awaitable[None]]
WAYS_OF_CLOSING: dict[str, Closing] = {
    "with an open block": _close_with_an_open_block,
    "after an unawaited cancel": _close_after_an_unawaited_cancel,
    "during the revocation": _close_during_the_revocation,
    "after Ctrl-C": _close_after_ctrl_c,
    "in a task that is cancelled": _close_in_a_task_that_is_cancelled,
    "twice at once": _close_twice_at_once,
}


async def check_close(urls: list[str], way: str) -> None:
    """Closes the holder's client in one of the WAYS_OF_CLOSING. The holder uses a namespace, which must not hide its lock."""
    handover = Handover()
    client = await connect(urls)
    namespace = Namespaced(client, b"locks/")

    class InNamespace:
        def lock(self, name: bytes, **options: Any) -> Any:
            return namespace.lock(name.removeprefix(b"locks/"), **options)

    holder = asyncio.create_task(handover.hold(InNamespace()))
    async with expect_progress(urls, [handover], f"a close {way}"):
        await WAYS_OF_CLOSING[way](client, holder, handover)
    with suppress(LeaseLost, asyncio.CancelledError):
        await holder


async def run(command: tuple[str, ...], kills: int) -> None:
    """Runs all checks on three processes. Raises Violation."""
    async with processes.run_cluster(command, Fault.KILL) as cluster:

        def list_urls() -> list[str]:
            """The leader comes last, because only a follower loses a request without telling the client at once."""
            return [f"http://127.0.0.1:{cluster.members[role].client_port}" for role in reversed(Role)]

        for way in WAYS_OF_CLOSING:
            await check_close(list_urls(), way)
            print(f"close {way}: passed", flush=True)
        for number in range(1, kills + 1):
            await check_kill(cluster, list_urls(), locks=100)
            print(f"kill {number}: passed", flush=True)
            await cluster.heal(KILL_LEADER)
            await cluster.assign_roles()
        print(f"no violation on version {cluster.version}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.kvcluster.failover.locks", description=__doc__)
    parser.add_argument("--kills", type=int, default=30, help="how often the leader is killed (default: 30)")
    parser.add_argument("--etcd", metavar="PATH", help="run this etcd instead of `kvcluster serve`")
    arguments = parser.parse_args()
    try:
        asyncio.run(run((arguments.etcd,) if arguments.etcd else processes.OUR_COMMAND, arguments.kills))
    except Violation as violation:
        print(f"violation: {violation}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
