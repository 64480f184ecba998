"""A transport between a client and its server. Subclasses change requests or responses."""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.client import LineStream, Transport, TransportResponse

Pairs = Iterable[tuple[str, str]]


class PassingTransport:
    """Passes everything on to another transport."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        return await self._transport.request(method, path, query=query, headers=headers, body=body)

    async def stream(self, method: str, path: str, *, query: Pairs = (), headers: Pairs = ()) -> LineStream:
        return await self._transport.stream(method, path, query=query, headers=headers)

    async def close(self) -> None:
        await self._transport.close()


class WithoutAccept(PassingTransport):
    """Drops the header Accept, so that the server responds like an old one, without aggregated discovery."""

    async def request(
        self, method: str, path: str, *, query: Pairs = (), headers: Pairs = (), body: bytes = b""
    ) -> TransportResponse:
        headers = [(name, value) for name, value in headers if name.lower() != "accept"]
        return await super().request(method, path, query=query, headers=headers, body=body)
