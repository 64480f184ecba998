"""Sends the request of a probe or a lifecycle hook to a port of a pod, for real nodes and for the process of `run_operator`.

    httpGet     succeeds with a status from 200 to 399. Redirects are not followed
    tcpSocket   succeeds if the port accepts connections
    grpc        succeeds if the health service returns SERVING (grpc.health.v1)

Upstream: pkg/probe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from apiserver.client import AnyObject
from apiserver.features import current_features
from apiserver.nodes.pods import PROBE_ERROR, ActionFailure, find_port
from apiserver.nodes.reports.pod_conditions import format_os_error
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.objects import api
from apiserver.protocols.requesting import InvalidResponseError, send_request
from kvcluster.support.security.trust import build_client_context
from kvcluster.wire import ClientConnection, Outcome, codes

SERVING = b"\x08\x01"
TIMED_OUT = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"


class ProbeTarget(NamedTuple):
    """The container that gets the request.

    Attributes:
        connect: Takes a port and a host, which is "" for the pod's own address. It raises OSError.
        address: The pod's IP address.
        container: The container, which names the ports.
    """

    connect: Callable[[int, str], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]
    address: str
    container: api.Container


async def send_probe(
    target: ProbeTarget, handler: AnyObject, timeout_s: float, *, is_hook: bool = False
) -> ActionFailure | None:
    """Runs an httpGet, tcpSocket or grpc handler. Returns the failure, or None if it succeeds.

    A `timeout_s` of 0 disables the timeout. For hooks, any HTTP status is a success.
    """
    try:
        async with asyncio.timeout(timeout_s or None):
            if "httpGet" in handler:
                failure = await _get(target, handler["httpGet"])
                return None if is_hook else failure
            if "grpc" in handler:
                return await _check_grpc_health(target, handler["grpc"])
            tcp = handler["tcpSocket"]
            _, writer = await target.connect(find_port(target.container, tcp), tcp.get("host") or "")
            writer.close()
            return None
    except TimeoutError:
        return ActionFailure("", f"{_destination(target, handler)}: {TIMED_OUT}")
    except OSError as error:
        cause = format_os_error(error)
        _, _, address = _destination(target, handler).rpartition("//")
        dial = f"dial tcp {address.partition('/')[0]}: connect: {cause}"
        return ActionFailure("", f"{_destination(target, handler)}: {dial}" if "httpGet" in handler else dial)
    except (RuntimeFailure, ValueError) as error:
        return ActionFailure(PROBE_ERROR, str(error))


async def _get(target: ProbeTarget, http: api.HTTPGetAction) -> ActionFailure | None:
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
    reader, writer = await target.connect(port, host)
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


async def _check_grpc_health(target: ProbeTarget, grpc: api.GRPCAction) -> ActionFailure | None:
    """Calls Health.Check. Field 1 of the request is the service's name, field 1 of the response its status."""
    from google.protobuf.wrappers_pb2 import StringValue  # noqa: PLC0415 - protobuf is slow to load

    request = StringValue(value=grpc.get("service") or "").SerializeToString()  # wire-compatible with the request
    reader, writer = await target.connect(grpc["port"], "")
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


def _destination(target: ProbeTarget, handler: AnyObject) -> str:
    """Returns the destination of a request, formatted as at the beginning of Go's error messages."""
    kind = next(kind for kind in ("httpGet", "tcpSocket", "grpc") if kind in handler)
    action = handler[kind]
    address = f"{action.get('host') or target.address}:{find_port(target.container, action)}"
    if kind != "httpGet":
        return address
    return f'Get "{(action.get("scheme") or "HTTP").lower()}://{address}{_path(action)}"'


def _path(http: api.HTTPGetAction) -> str:
    return "/" + (http.get("path") or "").removeprefix("/")
