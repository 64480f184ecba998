"""An error after the headers of a stream never becomes a second response."""

import asyncio
from types import SimpleNamespace

from aiohttp import web

from apiserver.nodes.reports.log_query import RejectedError
from apiserver.nodes.streaming import KubeletServer, send_text


async def read_raw_log(send_log) -> bytes:
    kubelet = KubeletServer(SimpleNamespace(send_log=send_log), lambda namespace, name: name)
    async with await asyncio.get_running_loop().create_server(kubelet.connect, "127.0.0.1", 0) as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        writer.write(b"GET /containerLogs/default/web/main HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n")
        received = await reader.read()
        writer.close()
        await kubelet.stop()
    return received


async def test_the_error_of_a_log_ends_its_text():
    async def read():
        yield b"hello\n"
        raise RejectedError(400, "the log is gone")

    received = await read_raw_log(lambda request, *_: send_text(request, read()))
    assert received.count(b"HTTP/1.1") == 1 and received.endswith(b"the log is gone\r\n0\r\n\r\n")


async def test_any_other_late_error_breaks_the_connection():
    async def send_log(request, *_):
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b"hello\n")
        raise RejectedError(500, "too late")

    received = await read_raw_log(send_log)
    assert received.count(b"HTTP/1.1") == 1 and received.endswith(b"hello\n\r\n")
