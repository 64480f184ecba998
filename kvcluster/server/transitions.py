"""What happens to the calls of clients at a member's start and stop, for `MemberServer` and for in-process clusters."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from kvcluster.errors import EtcdError, StoppedError
from kvcluster.server.driver import Driver

if TYPE_CHECKING:
    from kvcluster.rpc import RpcServices

LEAVE_QUEUES_S = 0.4
"""How long a stopping member waits until the keys of its waiters are deleted. A key that is left ends with its lease.

With LEADER_TRANSFER_S (driver.py) and SHUTDOWN_GRACE_S (listener.py), it must fit into the two seconds of an exit.
"""


def hold_clients_until_ready(driver: Driver) -> None:
    """Makes the clients of a starting member wait at its gate. Call it before the member has a client port."""
    driver.gate.hold()
    driver.tasks.start(_open_when_ready(driver), "start gate")


async def _open_when_ready(driver: Driver) -> None:
    """Opens the gate when the member is ready for the first time. Closes it after a stop or a cancellation.

    A member whose disk is full may never get ready. Its gate opens too, because only a client can ask it to free space.
    """
    try:
        with suppress(StoppedError):
            is_ready = False
            while not is_ready and not driver.member.disk_problem:
                is_ready = await _try_to_catch_up(driver)
            driver.gate.open()
            driver.wake()
    finally:
        driver.gate.close()


async def _try_to_catch_up(driver: Driver) -> bool:
    """Waits for a leader. Returns whether the member then applied all that was committed. Raises StoppedError.

    etcd catches up by publishing its URLs through the log at each start. Our members publish only changes, so they need a read.
    """
    member = driver.member
    await driver.until(lambda: bool(member.disk_problem or (member.leader and member.is_published)))
    if not driver.is_running:
        raise StoppedError
    if member.disk_problem:
        return False

    results: list[EtcdError | None] = []
    member.read_barrier(results.append)
    driver.wake()
    await driver.until(lambda: bool(results or member.disk_problem))
    if results == [None] and member.leader:
        return True

    # A read can be rejected at once, so an immediate retry could block the event loop.
    failed_tick = member.now_tick
    await driver.until(lambda: member.now_tick > failed_tick)
    return False


async def dismiss_waiters(driver: Driver, services: RpcServices) -> None:
    """Fails the Lock and Campaign calls that wait, and deletes their keys. Takes at most LEAVE_QUEUES_S.

    Otherwise, all later waiters would queue behind these keys until their leases expire. Call it before the transfer of the
    leadership, during which a leader drops writes.
    """
    services.recipes.dismiss_waiters()
    driver.wake()
    with suppress(TimeoutError, StoppedError):
        async with asyncio.timeout(LEAVE_QUEUES_S):
            await driver.until(lambda: not services.recipes.leaving_count)
