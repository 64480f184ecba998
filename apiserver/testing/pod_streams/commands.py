"""`kube.exec`: the client's side of nodes/streaming/channels.py."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from subprocess import CompletedProcess

import orjson
from aiohttp import ClientWebSocketResponse, WSMsgType

from apiserver.client import Object
from apiserver.client.responses import build_status_error
from apiserver.errors import ServerUnreachableError
from apiserver.objects.kinds.core.default_container import find_default_container
from apiserver.testing.backend import Backend
from apiserver.testing.pod_streams.sockets import connecting
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.virtual_time.wait_limits import WaitLimit

PROTOCOL = "v5.channel.k8s.io"
"""It is the first that can end the input."""
STDIN, STDOUT, STDERR, RESULT, CLOSE = 0, 1, 2, 3, 255
CHUNK_BYTES = 32 * 1024


async def execute(
    backend: Backend,
    reference: str,
    command: Sequence[str | os.PathLike[str]],
    *,
    container: str,
    namespace: str,
    input: str | None,
    timeout_s: float,
) -> CompletedProcess[str]:
    """See `KubeCluster.exec`."""
    if not isinstance(command, list | tuple) or not command:
        raise TypeError(f'command {command!r}: expected an executable and its arguments, such as ["sh", "-c", "date"]')
    arguments = [os.fspath(argument) for argument in command]
    _, pod = await backend.objects.find_running_pod(reference, namespace)
    query = [("command", argument) for argument in arguments]
    query += [("container", container or find_default_container(pod)), ("stdout", "true"), ("stderr", "true")]
    if input is not None:
        query.append(("stdin", "true"))

    received = {STDOUT: bytearray(), STDERR: bytearray(), RESULT: bytearray()}
    limit = WaitLimit(timeout_s)
    try:
        # Input that is left over makes kube-apiserver reset the connection, right after the result.
        opening = connecting(backend.endpoint, pod, "exec", [PROTOCOL], query, is_duplex=input is not None)
        async with limit.enforce(), opening as socket:
            await _communicate(socket, input, received)
    except TimeoutError:
        name = pod["metadata"]["name"]
        raise TimeoutError(f"{arguments[0]} has not exited in pod/{name} after {limit.describe()}") from None
    stdout, stderr = (received[channel].decode(errors="replace") for channel in (STDOUT, STDERR))
    return CompletedProcess(arguments, _read_exit_code(bytes(received[RESULT]), pod), stdout, stderr)


async def _communicate(socket: ClientWebSocketResponse, input: str | None, received: dict[int, bytearray]) -> None:
    async with Nursery() as nursery:
        if input is not None:
            nursery.start(_send_input(socket, input.encode()), "input of an exec", is_daemon=True)
        async for message in socket:
            if message.type is WSMsgType.BINARY and message.data and message.data[0] in received:
                received[message.data[0]] += message.data[1:]


async def _send_input(socket: ClientWebSocketResponse, data: bytes) -> None:
    with suppress(ConnectionError):  # the command has exited without reading all of it
        for start in range(0, len(data), CHUNK_BYTES):
            await socket.send_bytes(bytes([STDIN]) + data[start : start + CHUNK_BYTES])
        await socket.send_bytes(bytes([CLOSE, STDIN]))


def _read_exit_code(result: bytes, pod: Object) -> int:
    """Raises StatusError if the command has not started, and ServerUnreachableError if there is no result."""
    if not result:
        raise ServerUnreachableError(f"the connection to pod/{pod['metadata']['name']} broke before the command exited")
    status = orjson.loads(result)
    if status.get("status") == "Success":
        return 0
    for cause in (status.get("details") or {}).get("causes") or ():
        if cause.get("reason") == "ExitCode":
            return int(cause["message"])
    raise build_status_error(status.get("code") or 500, {"kind": "Status", "apiVersion": "v1", **status}, result)
