"""The dashboard's HTTP server, on localhost.

It is a client of the API server, as `apiserver watch` and `apiserver top` are, and streams events to the browser, which only
renders them. If the API server served the dashboard, the rules about the states of pods would exist twice, in Python and in
JavaScript. The dashboard would also share its origin with everything that the API server proxies from pods.
"""

from __future__ import annotations

import asyncio
from typing import Any

from apiserver.client import Client
from apiserver.protocols.capability_url import HOST, CapabilityUrl
from kvcluster.support.sockets.listening import BACKLOG, listen_tcp
from kvcluster.support.sockets.owner_filter import OwnerFilter
from kvcluster.support.sockets.rejection import Denial

DENIAL = Denial(
    '{"message":"the dashboard serves only the user who started it; '
    'start your own with `apiserver dashboard --kubeconfig FILE`"}'
)
"""The secret alone is not enough: every user of the host can read it in the command line of a browser that opens the URL."""
SHUTDOWN_S = 0.2
"""How long a stop waits for requests.

Event streams never finish by themselves, so a longer wait would only delay the exit.
"""


class DashboardServer:
    """Serves the dashboard between `start` and `stop`; `async with` calls both.

    Args:
        client: The dashboard has this client's permissions.
        namespace: The only namespace to show; None means all.

    Attributes:
        url: The dashboard's capability URL; empty before `start`.
    """

    def __init__(self, client: Client, namespace: str | None = None) -> None:
        self._client = client
        self._namespace = namespace
        self._address = CapabilityUrl("that `apiserver up` or `apiserver dashboard` printed")
        self._listener: asyncio.Server | None = None
        self._web: Any = None  # aiohttp.web.Server
        self.url = ""

    async def start(self) -> None:
        listening = listen_tcp(HOST, 0)
        self._listener = await asyncio.get_running_loop().create_server(
            lambda: OwnerFilter(self._connect, DENIAL, listening), sock=listening, backlog=BACKLOG
        )
        self.url = f"{self._address.url(self._listener.sockets[0].getsockname()[1])}/"

    async def stop(self) -> None:
        """Stops the server. Idempotent."""
        if self._listener is not None:
            self._listener.close()
        if self._web is not None:
            self._web.pre_shutdown()  # otherwise aiohttp waits for the next request of each idle connection
            await self._web.shutdown(SHUTDOWN_S)

    async def __aenter__(self) -> DashboardServer:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    def _connect(self) -> asyncio.BaseProtocol:
        """Returns the protocol for a new connection.

        aiohttp is imported lazily, because importing it takes longer than starting a cluster.
        """
        if self._web is None:
            from apiserver.dashboard.handlers import DashboardHandler  # noqa: PLC0415 - aiohttp is slow to load
            from kvcluster.support.security.http_logs import AiohttpServer  # noqa: PLC0415 - aiohttp is slow to load

            handler = DashboardHandler(self._client, self._namespace, self._address)
            self._web = AiohttpServer(handler.handle, handler_cancellation=True)
        protocol: asyncio.BaseProtocol = self._web()
        return protocol
