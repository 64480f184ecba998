"""PipelineSwitch: passes requests to the current API server, which another one may replace.

a request that arrived before `suspend`     stays with the old server, which aborts it, even if its body is late
a write between `suspend` and `resume`      gets 503, because its client has seen only the old objects
a read between them                         waits for the new server: clients relist when their watches end
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from apiserver.errors import service_unavailable
from apiserver.server.http.filters.in_flight import READ_ONLY_METHODS
from apiserver.server.http.pipeline import Pipeline
from apiserver.server.http.requests import Request
from apiserver.server.http.responses import Response, error_response
from apiserver.server.registry import Registry


class PipelineSwitch:
    """Has the part of a Pipeline's interface that transports use. `pipeline` is that of the newest server."""

    def __init__(self, pipeline: Pipeline) -> None:
        self.pipeline = pipeline
        self.handle: Callable[[Request], Awaitable[Response]] = pipeline.handle
        """Serves a request. It is an attribute, so that the switch costs no call."""
        self._resumed: asyncio.Event | None = None  # exists while the server is being replaced

    def suspend(self) -> None:
        """Keeps new requests from the current server, until `resume`."""
        self._resumed = self._resumed or asyncio.Event()
        self.handle = self._handle_suspended

    def resume(self, pipeline: Pipeline) -> None:
        """Passes the waiting requests and all further ones to this pipeline."""
        self.pipeline, self.handle = pipeline, pipeline.handle
        if self._resumed is not None:
            self._resumed.set()
            self._resumed = None

    @property
    def registry(self) -> Registry:
        return self.pipeline.registry

    async def _handle_suspended(self, request: Request) -> Response:
        if request.method not in READ_ONLY_METHODS:
            return error_response(service_unavailable("the cluster is being reset"), request.headers.get("accept", ""))
        while self._resumed is not None:
            await self._resumed.wait()
        return await self.pipeline.handle(request)
