"""Runs probes and lifecycle hooks: a command in the container, or a request to a port of its pod.

    httpGet     succeeds with a status from 200 to 399. Redirects are not followed
    tcpSocket   succeeds if the port accepts connections
    grpc        succeeds if the health service returns SERVING (grpc.health.v1)
    exec        succeeds with exit code 0. `$(NAME)` is expanded in a probe, but not in a hook

Upstream: pkg/probe and pkg/kubelet/prober.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from apiserver.client import AnyObject, TimerClock
from apiserver.features import current_features
from apiserver.nodes.pods import (
    MAX_EXPANSION,
    PROBE_ERROR,
    ActionFailure,
    SizeLimit,
    describe_timeout,
    expand_words,
    find_port,
    variables_for_probes,
)
from apiserver.nodes.reports.pod_conditions import format_os_error
from apiserver.nodes.runtime import Runtime, RuntimeFailure
from apiserver.objects import api
from apiserver.protocols.requesting import InvalidResponseError, send_request
from kvcluster.support.concurrency.tasks import run_all
from kvcluster.support.security.trust import build_client_context
from kvcluster.wire import ClientConnection, Outcome, codes

MAX_OUTPUT = 10 * 1024
"""The output of a probe or hook that is kept: the kubelet's maxReadLength. The rest is dropped."""
SERVING = b"\x08\x01"
TIMED_OUT = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"


class HandlerTarget(NamedTuple):
    """The container that a handler runs for: its pod's `address`, its runtime `id`, and a `clock` for sleep actions."""

    runtime: Runtime
    sandbox_id: str
    address: str
    id: str
    container: api.Container
    clock: TimerClock
    max_expansion: int = MAX_EXPANSION
    """The characters that references to variables may add to the command of a probe."""


async def run_handler(
    target: HandlerTarget, handler: AnyObject, timeout_s: float, *, is_hook: bool = False
) -> ActionFailure | None:
    """Runs a handler. Returns the failure, or None if it succeeds.

    A `timeout_s` of 0 disables the timeout. For hooks, any HTTP status is a success.
    """
    if "sleep" in handler:
        return await _sleep(target.clock, (handler["sleep"] or {}).get("seconds") or 0, timeout_s)
    try:
        async with asyncio.timeout(timeout_s or None):
            if "exec" in handler:
                command = handler["exec"].get("command") or ()
                if not is_hook:
                    limit = SizeLimit(target.max_expansion)
                    command = expand_words(command, variables_for_probes(target.container), limit)
                return await _run_command(target, command)
            if "httpGet" in handler:
                failure = await _get(target, handler["httpGet"])
                return None if is_hook else failure
            if "grpc" in handler:
                return await _check_grpc_health(target, handler["grpc"])
            tcp = handler["tcpSocket"]
            _, writer = await target.runtime.connect(
                target.sandbox_id, find_port(target.container, tcp), tcp.get("host") or ""
            )
            writer.close()
            return None
    except TimeoutError:
        if "exec" in handler:
            return ActionFailure("", describe_timeout(handler["exec"].get("command") or (), timeout_s))
        return ActionFailure("", f"{_destination(target, handler)}: {TIMED_OUT}")
    except OSError as error:
        cause = format_os_error(error)
        _, _, address = _destination(target, handler).rpartition("//")
        dial = f"dial tcp {address.partition('/')[0]}: connect: {cause}"
        return ActionFailure("", f"{_destination(target, handler)}: {dial}" if "httpGet" in handler else dial)
    except (RuntimeFailure, ValueError) as error:
        return ActionFailure(PROBE_ERROR, str(error))


async def _sleep(clock: TimerClock, seconds: float, timeout_s: float) -> ActionFailure | None:
    is_too_long = 0 < timeout_s < seconds
    await clock.sleep(timeout_s if is_too_long else seconds)
    return ActionFailure("", "the sleep action exceeds the timeout of the hook") if is_too_long else None


async def _run_command(target: HandlerTarget, command: Sequence[str]) -> ActionFailure | None:
    running = await target.runtime.exec(target.id, command)
    try:
        streams = [running.stdout] + ([running.stderr] if running.stderr is not None else [])
        outputs = await run_all(*map(_read_limited, streams))
        exit_code = await running.wait()
    finally:
        await running.close()
    return ActionFailure("", b"".join(outputs).decode("utf-8", "replace")) if exit_code else None


async def _read_limited(stream: asyncio.StreamReader) -> bytes:
    """Returns the first MAX_OUTPUT bytes of the output. The rest is drained, so that the command does not block."""
    kept = b""
    while chunk := await stream.read(MAX_OUTPUT):
        kept += chunk[: MAX_OUTPUT - len(kept)]
    return kept


async def _get(target: HandlerTarget, http: api.HTTPGetAction) -> ActionFailure | None:
    port, host = find_port(target.container, http), http.get("host") or ""
    headers = {
        "Host": f"{host or target.address}:{port}",
        "User-Agent": f"kube-probe/{current_features().version}",
        "Accept": "*/*",
        "Connection": "close",
    }
    for header in http.get("httpHeaders") or ():
        headers = {name: value for name, value in headers.items() if name.lower() != header["name"].lower()}
        headers[header["name"]] = header.get("value") or ""
    reader, writer = await target.runtime.connect(target.sandbox_id, port, host)
    try:
        if (http.get("scheme") or "HTTP").upper() == "HTTPS":
            await writer.start_tls(build_client_context(verifies=False))
        code = (await send_request((reader, writer), "GET", _path(http), headers.items())).status
    except InvalidResponseError as error:
        destination = _destination(target, {"httpGet": http})
        return ActionFailure("", f'{destination}: malformed HTTP response "{error.first_line}"')
    finally:
        writer.close()
    return None if 200 <= code < 400 else ActionFailure("", f"HTTP probe failed with statuscode: {code}")


async def _check_grpc_health(target: HandlerTarget, grpc: api.GRPCAction) -> ActionFailure | None:
    """Calls Health.Check. Field 1 of the request is the service's name, field 1 of the response its status."""
    from google.protobuf.wrappers_pb2 import StringValue  # noqa: PLC0415 - protobuf is slow to load

    request = StringValue(value=grpc.get("service") or "").SerializeToString()  # wire-compatible with the request
    reader, writer = await target.runtime.connect(target.sandbox_id, grpc["port"])
    response: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
    connection = ClientConnection(authority=f"{target.address}:{grpc['port']}")
    try:
        connection.call_unary("/grpc.health.v1.Health/Check", request, response.set_result)
        while not response.done():
            writer.write(b"".join(connection.take_output()))
            data = await reader.read(65536)
            if data:
                connection.receive(data)
            else:
                connection.connection_lost()
    finally:
        writer.close()
    outcome = response.result()
    if outcome.code == codes.OK:
        return (
            None
            if outcome.payload == SERVING
            else ActionFailure("", 'service unhealthy (responded with "NOT_SERVING")')
        )
    return ActionFailure("", f"error: health rpc probe failed: {outcome.details}")


def _destination(target: HandlerTarget, handler: AnyObject) -> str:
    """Returns the destination of a request, formatted as at the beginning of Go's error messages."""
    kind = next(kind for kind in ("httpGet", "tcpSocket", "grpc") if kind in handler)
    action = handler[kind]
    address = f"{action.get('host') or target.address}:{find_port(target.container, action)}"
    if kind != "httpGet":
        return address
    return f'Get "{(action.get("scheme") or "HTTP").lower()}://{address}{_path(action)}"'


def _path(http: api.HTTPGetAction) -> str:
    return "/" + (http.get("path") or "").removeprefix("/")
