"""The health of the control plane: whether the API server responds, and which members and components are down.

Without a quorum, a request for objects hangs until the server's timeout of a minute. The requests of this module need no
quorum, so the commands and the dashboard send them first.

A timeout alone does not prove an outage, because the host may be overloaded. Such an outage is only suspected: it is
shown at once, but a command fails only if it is confirmed or lasts for a grace period.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple, TypedDict, cast

from apiserver.client import Client, Object
from apiserver.diagnosis.changes import query_server
from apiserver.errors import ServerUnreachableError, StatusError
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.timeouts import response_timeout

RESPONSE_TIMEOUT_S = 1.0
"""After this time without a response, the API server counts as unresponsive. It may be paused, or only overloaded."""
MEMBERS_TIMEOUT_S = 5.0
"""How long an API server that responds may take to query the members of its store.

It must leave the server time to give up on a paused member. After it, the store counts as unresponsive.
"""
GRACE_S = 10.0
"""How long a suspected outage may last before it counts.

It allows for several elections at etcd's default timeout of a second, and is how long a command takes to fail.
"""
RETRY_S = 0.1
"""The interval between checks of a suspected outage: etcd's default heartbeat interval, so a new leader is seen at
once.
"""
NO_LEADER = "the store has no leader"


class StoreReport(TypedDict, total=False):
    """The fields of the response to GET /kvcluster/members that concern health. cluster/control.py describes them."""

    members: list[Object]
    alarms: list[str]
    down: list[str]
    downComponents: list[str]
    lostQuorum: str
    mayBeSlow: bool


class Health(NamedTuple):
    """The state of the control plane at one moment.

    Attributes:
        store: The response of GET /kvcluster/members (cluster/control.py); {} if the server does not report it.
        outage: Why no object can be read or written; "" if they can.
        has_responded: Whether the API server has responded.
        is_timeout: Whether the outage is only inferred from a missing response, which overload would also explain.
    """

    store: StoreReport
    outage: str = ""
    has_responded: bool = True
    is_timeout: bool = False

    @property
    def down_members(self) -> list[str]:
        """A line for each member that is down, such as "store member m0 is paused"."""
        return [f"store member {description}" for description in self.store.get("down", ())]

    @property
    def suspicion(self) -> str:
        """What may be an outage, but may also be overload or a leader election; "" if the state is certain."""
        if self.outage:
            return self.outage if self.is_timeout or self.store.get("mayBeSlow") else ""
        roles = {member["role"] for member in self.store.get("members", ())}
        return NO_LEADER if "no leader" in roles and not roles & {"leader", "follower", "unknown"} else ""

    @property
    def problems(self) -> list[str]:
        """A line for the outage, or else for each member that is down; then one for each stopped component and each alarm."""
        of_store = [self.outage] if self.outage else self.down_members
        return [*of_store, *self.store.get("downComponents", ()), *self.store.get("alarms", ())]


UNRESPONSIVE = Health({}, "the API server does not respond", has_responded=False, is_timeout=True)
STORE_UNRESPONSIVE = Health({}, "the API server gets no response from the store", is_timeout=True)


async def fetch_health(client: Client) -> Health:
    """Asks the API server about its store, and confirms a suspicion. Raises StatusError or ServerUnreachableError."""
    return await confirm_health(client, await _query_store(client, RESPONSE_TIMEOUT_S), GRACE_S)


async def read_unless_down[Result](client: Client, read: Callable[[Health], Awaitable[Result]]) -> Result | Health:
    """Returns the result of `read`, or the health if there is an outage before or during the call.

    One check is not enough: a leader that has just been cut off looks healthy, but answers no read.
    """
    health = await fetch_health(client)
    if health.outage:
        return health

    async def expire_on_outage() -> None:
        nonlocal health
        while not health.outage:
            await unpatched.sleep(RESPONSE_TIMEOUT_S)
            health = await confirm_health(client, await check_health(client), GRACE_S)
        limit.reschedule(0.0)

    try:
        async with asyncio.timeout(None) as limit, Nursery() as nursery:
            nursery.start(expire_on_outage(), "check for an outage", is_daemon=True)
            result = await read(health)
    except TimeoutError:
        if not limit.expired():
            raise
        return health
    return result


async def confirm_health(client: Client, health: Health, grace_s: float) -> Health:
    """Checks again until the state is certain. A suspicion that lasts for `grace_s` becomes the outage."""
    with suppress(TimeoutError):
        async with response_timeout(grace_s):
            while health.suspicion:
                await unpatched.sleep(RETRY_S)
                health = await check_health(client, grace_s)
    if health.store.get("lostQuorum"):
        return health._replace(outage=_describe_lost_quorum(health.store, is_certain=True))
    return health._replace(outage=health.outage or health.suspicion)


async def check_health(client: Client, timeout_s: float = RESPONSE_TIMEOUT_S) -> Health:
    """Checks once, and reports a failure as an outage. The API server has `timeout_s` to respond."""
    try:
        async with response_timeout(timeout_s):
            await _ping(client)
    except TimeoutError:
        return UNRESPONSIVE
    except ServerUnreachableError as error:
        return _describe_unreachable(error)
    try:
        async with response_timeout(MEMBERS_TIMEOUT_S):
            return await _query_store(client, timeout_s)
    except TimeoutError:
        return STORE_UNRESPONSIVE
    except ServerUnreachableError as error:
        return _describe_unreachable(error)
    except StatusError as error:
        return Health({}, f"the API server cannot query the store: {error.message}" if error.code >= 500 else "")


async def find_outage(client: Client) -> str:
    """Returns which members are down if the store has no quorum; "" if it has one, or if that is unknown."""
    with suppress(StatusError, ServerUnreachableError, TimeoutError):
        async with response_timeout(MEMBERS_TIMEOUT_S):
            return (await _query_store(client, MEMBERS_TIMEOUT_S)).outage
    return ""


async def _query_store(client: Client, timeout_s: float) -> Health:
    """Asks for the store's members. If this server or this user has no such endpoint, /readyz gets `timeout_s`."""
    store = cast(StoreReport, await query_server(client, "/kvcluster/members"))
    if store.get("lostQuorum"):
        return Health(store, _describe_lost_quorum(store, is_certain=not store.get("mayBeSlow")))
    if store:
        return Health(store)
    try:
        async with response_timeout(timeout_s):
            response = await client.transport.request("GET", "/readyz")
    except TimeoutError:
        return STORE_UNRESPONSIVE
    return STORE_UNRESPONSIVE if b"[-]etcd failed" in response.body else Health({})


async def _ping(client: Client) -> None:
    """Waits for any response of the API server, to a request that does not involve the store."""
    with suppress(StatusError):
        await client.raw("/version")


def _describe_lost_quorum(store: StoreReport, *, is_certain: bool) -> str:
    return f"the store {'has' if is_certain else 'may have'} {store['lostQuorum']}: {', '.join(store['down'])}"


def _describe_unreachable(error: ServerUnreachableError) -> Health:
    return Health({}, f"the API server is unreachable: {error}", has_responded=False)
