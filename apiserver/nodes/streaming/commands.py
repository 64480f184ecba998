"""Serves exec and attach, which connect a client to the standard streams of a process.

    stream      direction    content
    stdin       ─►           input of the process
    resize      ─►           sizes of the client's terminal, as JSON: {"Width": 80, "Height": 24}
    stdout      ◄─           standard output; if the process has a terminal, also standard error
    stderr      ◄─           standard error
    error       ◄─           a Status at the end: how the process exited, or why it could not start

The client chooses streams by the query parameters input, output, error and tty.
Upstream: k8s.io/kubelet/pkg/cri/streaming/remotecommand.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

from aiohttp import web

from apiserver.nodes.runtime import AttachedStreams, RuntimeFailure
from apiserver.nodes.streaming.channels import V5, ChannelSession
from apiserver.nodes.streaming.spdy_streams import SpdySession
from apiserver.nodes.streaming.streams import Stream, run_while_reading
from apiserver.objects import api
from apiserver.protocols.upgrading import choose_protocol, reject_protocol, upgrade_to_spdy
from apiserver.protocols.web_sockets import upgrade_to_websocket
from kvcluster.support.concurrency.tasks import Nursery, race, run_all
from kvcluster.support.timing import unpatched

CHANNELS = ("stdin", "stdout", "stderr", "error", "resize")
"""The streams in a WebSocket, in the order of their numbers."""
SOCKET_PROTOCOLS = (V5, "v4.channel.k8s.io", "v4.base64.channel.k8s.io", "channel.k8s.io", "base64.channel.k8s.io", "")
SPDY_PROTOCOLS = ("v4.channel.k8s.io",)
OPEN_S = 30.0
"""How long the server waits for the client to open its streams.

It is upstream's DefaultStreamCreationTimeout; then the session ends.
"""
READ_BYTES = 32 * 1024
"""The buffer size of Go's io.Copy, with which the kubelet forwards output."""
DROP_S = 0.01
"""The delay after each discarded chunk of output.

Without it, a command that writes forever would hog this process. With READ_BYTES, such a command is throttled to 3
MB/s.
"""

Start = Callable[[], Awaitable[AttachedStreams]]


async def serve_command(request: web.BaseRequest, start: Start) -> web.StreamResponse:
    """Serves an exec request: calls `start` once the client is connected, and sends the exit code.

    If the client disconnects, the command gets the input that has arrived and keeps running. Its output is discarded.
    """
    return await _serve(request, start, request.query.getall("command", []))


async def serve_attached(request: web.BaseRequest, start: Start) -> web.StreamResponse:
    """Serves an attach request for a running process. Input that arrived before a disconnect is still delivered."""
    return await _serve(request, start, None)


def is_stream_request(request: web.BaseRequest) -> bool:
    """Returns whether an exec or attach request asks for an upgrade and for a stream. A kubelet rejects any other."""
    is_upgrade = request.headers.get("Upgrade", "").lower() in ("websocket", "spdy/3.1")
    return is_upgrade and bool(_requested_streams(request.query) - {"error", "resize"})


async def _serve(request: web.BaseRequest, start: Start, command: list[str] | None) -> web.StreamResponse:
    """Serves exec for a `command`, and attach for None."""
    wanted = _requested_streams(request.query)
    if not wanted - {"error", "resize"}:
        return web.Response(status=400, text="you must specify at least 1 of stdin, stdout, stderr")
    match request.headers.get("Upgrade", "").lower():
        case "websocket":
            if (protocol := choose_protocol(request, SOCKET_PROTOCOLS)) is None:
                return reject_protocol(request, SOCKET_PROTOCOLS)
            socket = await upgrade_to_websocket(request, protocol)
            channels = ChannelSession(socket, protocol, len(CHANNELS))
            await channels.send_ready(min(CHANNELS.index(name) for name in wanted & {"stdout", "stderr", "error"}))
            streams = {name: stream for name, stream in zip(CHANNELS, channels.streams, strict=True) if name in wanted}
            encode = encode_status if protocol.startswith("v") else encode_message
            await run_while_reading(channels, _connect(streams, start, encode, command))
            await socket.close()
            return socket.response
        case "spdy/3.1":
            if (protocol := choose_protocol(request, SPDY_PROTOCOLS)) is None:
                return reject_protocol(request, SPDY_PROTOCOLS)
            connection = await upgrade_to_spdy(request, protocol)
            session = SpdySession(connection)
            await run_while_reading(session, _accept_and_connect_streams(wanted, session, start, command))
            await connection.close_gracefully()
            return connection.response
    return web.Response(status=400, text="the client has to upgrade the connection to a WebSocket or to SPDY/3.1")


def _requested_streams(query: Mapping[str, str]) -> set[str]:
    requested = {name for name in ("input", "output", "error", "tty") if query.get(name) in ("1", "true")}
    names = {"input": "stdin", "output": "stdout", "error": "stderr", "tty": "resize"}
    return {names[name] for name in requested if (name, "tty" in requested) != ("error", True)} | {"error"}


async def _accept_and_connect_streams(
    wanted: set[str], session: SpdySession, start: Start, command: list[str] | None
) -> None:
    """Waits until the client has opened its streams, and connects them to the process."""
    streams: dict[str, Stream] = {}
    async with asyncio.timeout(OPEN_S):
        while not wanted <= set(streams):
            if (stream := await session.accept()) is None:
                return
            streams[stream.headers.get("streamtype", "")] = stream
    await _connect(streams, start, encode_status, command)


async def _connect(
    streams: Mapping[str, Stream], start: Start, encode: Callable[[api.Status], bytes], command: list[str] | None
) -> None:
    """Connects the streams to the process. `encode` serializes the result for the client."""
    status: api.Status = {"metadata": {}, "status": "Success"}
    try:
        process = await start()
        try:
            code = await _copy(streams, process, stops_on_disconnect=command is None)
        finally:
            await process.close()
        if code and command is not None:
            status = _exit_status(command, code)
    except RuntimeFailure as failure:
        action = "attaching to" if command is None else "executing command in"
        status = _error_status(f"error {action} container: {failure.message}")
    await streams["error"].write(encode(status))
    for stream in streams.values():
        await stream.close()


async def _copy(streams: Mapping[str, Stream], process: AttachedStreams, *, stops_on_disconnect: bool) -> int:
    """Copies the streams until the process exits or the attachment ends, and returns the exit code.

    With `stops_on_disconnect`, it also returns 0 once the client has disconnected and its input is delivered.
    """
    inputs = [("stdin", _write_input), ("resize", _resize)]

    async def feed_until_disconnect() -> int:
        with suppress(OSError, RuntimeFailure):  # the process is gone, and its result says why
            await run_all(*(feed(streams[name], process) for name, feed in inputs if name in streams))
        if not stops_on_disconnect:
            await asyncio.Future()
        await streams["error"].disconnected.wait()
        return 0

    return await race(_read_outputs(streams, process), feed_until_disconnect(), expected=(RuntimeFailure,))


async def _write_input(stream: Stream, process: AttachedStreams) -> None:
    try:
        async for data in stream:
            await process.write(data)
    except ConnectionError:
        async for _ in stream:  # The process has closed its stdin.
            pass
    process.close_stdin()  # This ends an attachment, so it is needed even if the process has closed its stdin.


async def _resize(stream: Stream, process: AttachedStreams) -> None:
    async for data in stream:
        try:
            size = json.loads(data)
            process.resize(int(size["Width"]), int(size["Height"]))
        except ValueError, LookupError, TypeError, OverflowError, RecursionError:
            continue  # the terminal keeps its size


async def _read_outputs(streams: Mapping[str, Stream], process: AttachedStreams) -> int:
    """Sends all output, and then returns the exit code."""
    async with Nursery() as nursery:
        for name, output in (("stdout", process.stdout), ("stderr", process.stderr)):
            if output is not None:
                nursery.start(_read_output(output, streams.get(name)), f"{name} of a command")
    return await process.wait()


async def _read_output(output: asyncio.StreamReader, stream: Stream | None) -> None:
    """Sends output to the client. Drops it if `stream` is None, and after the client has disconnected."""
    while data := await output.read(READ_BYTES):
        if stream is None or stream.disconnected.is_set():
            await unpatched.sleep(DROP_S)
        else:
            await stream.write(data)


# The result -----------------------------------------------------------------------------------------------------------


def encode_status(status: api.Status) -> bytes:
    return json.dumps(status).encode()


def encode_message(status: api.Status) -> bytes:
    """Encodes a status for clients of the older protocols, which get only the error message."""
    return str(status.get("message", "")).encode()


def _error_status(cause: str) -> api.Status:
    return {
        "metadata": {},
        "status": "Failure",
        "reason": "InternalError",
        "message": f"Internal error occurred: {cause}",
        "details": {"causes": [{"message": cause}]},
        "code": 500,
    }


def _exit_status(command: list[str], code: int) -> api.Status:
    """The message has the words of containerd."""
    cause = f"error executing command [{' '.join(command)}], exit code {code}"
    return {
        "metadata": {},
        "status": "Failure",
        "reason": "NonZeroExitCode",
        "message": f"command terminated with non-zero exit code: {cause}",
        "details": {"causes": [{"reason": "ExitCode", "message": str(code)}]},
    }
