"""The health of the control plane: whether the API server responds, and which members of the store are down.

Without a quorum, a request for objects hangs until the server's timeout of a minute. The requests of this module need no
quorum, so the commands and the dashboard send them first.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

from apiserver.client import Client, Object
from apiserver.diagnosis.changes import query_server
from apiserver.errors import ServerUnreachableError, StatusError
from kvcluster.timing.timeouts import response_timeout

RESPONSE_TIMEOUT_S = 1.0
"""After this time without a response, the API server counts as unresponsive. It may be paused, or only overloaded."""
MEMBERS_TIMEOUT_S = 5.0
"""How long an API server that responds may take to query the members of its store."""
UNRESPONSIVE = "the API server does not respond"


class Health(NamedTuple):
    """The state of the control plane at one moment.

    Attributes:
        store: The response of GET /kvcluster/members (cluster/control.py); {} if the server does not report it.
        outage: Why no object can be read or written; "" if they can.
        has_responded: Whether the API server has responded.
    """

    store: Object
    outage: str = ""
    has_responded: bool = True

    @property
    def down_members(self) -> list[str]:
        """A line for each member that is down, such as "store member m0 is paused"."""
        return [f"store member {each}" for each in self.store.get("down", ())]

    @property
    def problems(self) -> list[str]:
        """A line for the outage, or else for each member that is down; then one for each alarm."""
        return [*([self.outage] if self.outage else self.down_members), *self.store.get("alarms", ())]


async def fetch_health(client: Client) -> Health:
    """Asks the API server about its store, without a timeout. Raises StatusError or ServerUnreachableError."""
    store = await query_server(client, "/kvcluster/members")
    if not store.get("lostQuorum"):
        return Health(store)
    return Health(store, f"the store has {store['lostQuorum']}: {', '.join(store['down'])}")


async def check_health(client: Client, timeout_s: float = RESPONSE_TIMEOUT_S) -> Health:
    """Like `fetch_health`, but a failure is reported as an outage. The API server has `timeout_s` to respond."""
    try:
        async with response_timeout(timeout_s):
            await _ping(client)
    except TimeoutError:
        return Health({}, UNRESPONSIVE, has_responded=False)
    except ServerUnreachableError as error:
        return _describe_unreachable(error)
    try:
        async with response_timeout(MEMBERS_TIMEOUT_S):
            return await fetch_health(client)
    except TimeoutError:
        return Health({}, "the API server gets no response from the store")
    except ServerUnreachableError as error:
        return _describe_unreachable(error)
    except StatusError as error:
        return Health({}, f"the API server cannot query the store: {error.message}" if error.code >= 500 else "")


async def find_outage(client: Client) -> str:
    """Returns which members are down if the store has no quorum; "" if it has one, or if that is unknown."""
    with suppress(StatusError, ServerUnreachableError, TimeoutError):
        async with response_timeout(MEMBERS_TIMEOUT_S):
            return (await fetch_health(client)).outage
    return ""


@asynccontextmanager
async def outage_timeout(client: Client, subject: str, timeout_s: float) -> AsyncIterator[None]:
    """Cancels the block if the store has no quorum after `timeout_s`. The TimeoutError names the down members."""
    outage = ""

    async def expire_on_outage() -> None:
        nonlocal outage
        await asyncio.sleep(timeout_s)
        while not outage:
            await asyncio.sleep(RESPONSE_TIMEOUT_S)
            outage = await find_outage(client)
        limit.reschedule(0.0)

    try:
        async with asyncio.timeout(None) as limit:
            watchdog = asyncio.create_task(expire_on_outage())
            try:
                yield
            finally:
                watchdog.cancel()
    except TimeoutError:
        if not limit.expired():
            raise
        raise TimeoutError(f"{subject} could not be read within {timeout_s:g} s: {outage}") from None


async def _ping(client: Client) -> None:
    """Waits for any response of the API server, to a request that does not involve the store."""
    with suppress(StatusError):
        await client.raw("/version")


def _describe_unreachable(error: ServerUnreachableError) -> Health:
    return Health({}, f"the API server is unreachable: {error}", has_responded=False)
