"""The transport for clients in the same process: streams of lines."""

from __future__ import annotations

from collections.abc import AsyncIterator

from apiserver.server.assembly.in_process import InProcessStream
from apiserver.server.http import Response, StreamSink
from apiserver.server.storage import EncodedLines


class Log:
    """The log of a container. A kubelet sends it in chunks that split lines."""

    async def initial(self) -> AsyncIterator[EncodedLines]:
        for piece in (b"first li", b"ne\n\nthi"):
            yield EncodedLines(0, piece, 1)

    def attach(self, sink: StreamSink) -> None:
        sink.deliver(EncodedLines(0, b"rd\n", 1))
        sink.finish()

    def close(self) -> None:
        pass


async def test_streams_yield_complete_lines():
    stream = InProcessStream(Response(200, {}, stream=Log()))
    assert [line async for line in stream] == [b"first line", b"", b"third"]
