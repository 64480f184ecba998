"""Serves the page that shows a cluster, to the people at this machine: docs/decisions/0034-the-page-has-its-own-server.md."""

from __future__ import annotations

import asyncio
from typing import Any

from apiserver.client import Client
from apiserver.cluster.secret_address import HOST, SecretAddress
from kvcluster.process.listening import BACKLOG

SHUTDOWN_S = 0.2


class DashboardServer:
    """Runs between `start` and `stop`; `async with` calls both. url: of the page; empty before `start`.

    client: its permissions are those of the page. namespace: the only one whose objects are shown; None for all.
    """

    def __init__(self, client: Client, namespace: str | None = None) -> None:
        self._client = client
        self._namespace = namespace
        self._address = SecretAddress("that `apiserver up` or `apiserver page` has printed")
        self._listener: asyncio.Server | None = None
        self._web: Any = None  # aiohttp.web.Server
        self.url = ""

    async def start(self) -> None:
        self._listener = await asyncio.get_running_loop().create_server(self._connect, HOST, 0, backlog=BACKLOG)
        self.url = f"{self._address.url(self._listener.sockets[0].getsockname()[1])}/"

    async def stop(self) -> None:
        """Safe to call twice."""
        if self._listener is not None:
            self._listener.close()
        if self._web is not None:
            await self._web.shutdown(SHUTDOWN_S)

    async def __aenter__(self) -> DashboardServer:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    def _connect(self) -> asyncio.BaseProtocol:
        """The protocol object of a new connection. aiohttp is loaded then, because that takes longer than starting a cluster."""
        if self._web is None:
            from aiohttp import web

            from apiserver.dashboard.handlers import Answers

            answers = Answers(self._client, self._namespace, self._address)
            self._web = web.Server(answers.handle, access_log=None, handler_cancellation=True)
        protocol: asyncio.BaseProtocol = self._web()
        return protocol
