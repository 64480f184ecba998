"""The dashboard's HTTP handlers.

GET  …/                   index.html and the other static files
GET  …/events             the event stream, as JSON lines, until the client disconnects (events.py)
GET  …/details?key=KEY    the detail view of an object or component (details.py)
GET  …/log?key=KEY        follows the log of a pod; &container=NAME selects another container than the default,
                          and &previous=true its run before the last restart
GET  …/query?text=TEXT    the parsed text of the search field (queries.py), or {error}
POST …/act                {"key": KEY, "label": LABEL, "uid": UID}: runs an action from the detail view

The two streams are also served as WebSockets, with a text message for each line, and a binary message for an error. The
page uses that form, because a browser opens only six HTTP connections to a server, for all of its tabs together.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from importlib.resources import files
from mimetypes import guess_type

from aiohttp import web

from apiserver.client import Client, discover, split_key
from apiserver.dashboard.actions import run_action
from apiserver.dashboard.details import describe, explain_stopped_node
from apiserver.dashboard.events import stream_events
from apiserver.dashboard.queries import parse_query
from apiserver.dashboard.states import read_circumstances
from apiserver.diagnosis.changes import query_server
from apiserver.errors import ServerUnreachableError, StatusError, no_such_resource, service_unavailable
from apiserver.objects.kinds.core.default_container import find_default_container
from apiserver.objects.meta import decode_json, encode
from apiserver.protocols.capability_url import CapabilityUrl
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.timing import unpatched

USER_AGENT = "dashboard/kvcluster"
"""The author of the actions in the page, as the timeline and `apiserver history` name it."""
LOG_LINES = 501
"""The past lines that a log starts with: about ten screens, and one line by which log.js knows that there are more."""
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cache-Control": "no-cache",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


class DashboardHandler:
    """Routes the dashboard's requests. `client` and `namespace` are those of DashboardServer."""

    def __init__(self, client: Client, namespace: str | None, address: CapabilityUrl) -> None:
        self._client = client
        self._namespace = namespace
        self._address = address

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        try:
            path = self._address.authenticate(request.path, request.url.host, request.remote)
            key = request.query.get("key", "")
            match request.method, path:
                case "GET", ["events"]:
                    return await _stream(request, self._encode_events())
                case "GET", ["log"]:
                    container, is_previous = request.query.get("container", ""), "previous" in request.query
                    return await _stream(request, self._read_log(key, container, is_previous))
                case "GET", ["query"]:
                    return _json_response(await self._parse_query(request.query.get("text", "")))
                case "GET", ["details"]:
                    return _json_response(await describe(self._client, key, self._namespace))
                case "POST", ["act"] if request.content_type == "application/json":  # prevents CSRF
                    body = decode_json(await request.read()).obj
                    key, label, uid = (str(body.get(field, "")) for field in ("key", "label", "uid"))
                    return _json_response(await run_action(self._client.with_user_agent(USER_AGENT), key, label, uid))
                case "GET", []:
                    return web.Response(status=308, headers={"Location": f"{request.path}/"})
                case "GET", _:
                    return _read_file(path)
            raise no_such_resource()
        except StatusError as error:
            return _json_response({"message": error.message}, error.code)
        except ServerUnreachableError as error:
            return _json_response({"message": str(error)}, 502)

    async def _encode_events(self) -> AsyncGenerator[bytes]:
        try:
            async with aclosing(stream_events(self._client, self._namespace)) as events:
                async for message in events:
                    yield encode(message)
        except StatusError as error:
            if error.code != 403 or self._namespace is not None:
                raise
            hint = "If you may read only one namespace, start the dashboard with --namespace NAME."
            raise StatusError(403, "Forbidden", f"{error.message}. {hint}", {}) from error

    async def _parse_query(self, text: str) -> object:
        discovery = await discover(self._client)
        try:
            return parse_query(text, discovery)
        except StatusError as error:  # ordinary while the user is typing
            return {"error": error.message}

    async def _read_log(self, key: str, container: str, is_previous: bool) -> AsyncGenerator[bytes]:
        namespace, name = split_key(key.partition("/")[2])
        pod = await self._client.get("pods", name, namespace)
        circumstances = read_circumstances(await query_server(self._client, "/kvcluster/members"), unpatched.time())
        if stop := explain_stopped_node("Pod", pod, circumstances):
            raise service_unavailable(stop)
        container = container or find_default_container(pod)
        lines = self._client.logs(
            name, namespace, container=container, follow=not is_previous, previous=is_previous, tail=LOG_LINES
        )
        async with aclosing(lines):
            async for line in lines:
                yield line.encode()


async def _stream(request: web.BaseRequest, lines: AsyncGenerator[bytes]) -> web.StreamResponse:
    """Streams lines until they end or the client disconnects. An error before the first line becomes the response."""
    if web.WebSocketResponse().can_prepare(request).ok:
        return await _stream_to_socket(request, lines)
    response = web.StreamResponse(headers={**HEADERS, "Content-Type": "text/plain; charset=utf-8"})
    async with aclosing(lines):
        first = await anext(lines, None)
        await response.prepare(request)
        if first is not None:
            await response.write(first + b"\n")
            try:
                async for line in lines:
                    await response.write(line + b"\n")
            except (
                StatusError,
                ServerUnreachableError,
            ):  # too late for another response, so the client sees a broken one
                if request.transport is not None:
                    request.transport.abort()
    return response


async def _stream_to_socket(request: web.BaseRequest, lines: AsyncGenerator[bytes]) -> web.StreamResponse:
    if request.headers.get("Origin") != f"http://{request.host}":  # browsers let every site open a WebSocket
        raise StatusError(403, "Forbidden", "the request comes from another site", {})
    socket = web.WebSocketResponse(compress=False)
    await socket.prepare(request)

    async def send() -> None:
        with suppress(ConnectionError):  # the tab was closed
            try:
                async with aclosing(lines):
                    async for line in lines:
                        await socket.send_str(line.decode())
            except StatusError as error:
                await socket.send_bytes(error.message.encode())
            except ServerUnreachableError as error:
                await socket.send_bytes(str(error).encode())
            await socket.close()

    async with Nursery() as nursery:
        nursery.start(send(), "dashboard stream", is_daemon=True)
        async for _ in socket:  # ends when either side closes the socket
            pass
    return socket


def _json_response(result: object, status: int = 200) -> web.Response:
    return web.Response(status=status, headers=HEADERS, body=encode(result), content_type="application/json")


def _read_file(path: list[str]) -> web.Response:
    name = "/".join(path) or "index.html"
    file = files("apiserver.dashboard").joinpath("static")
    for segment in name.split("/"):
        if segment in ("", ".", ".."):
            raise no_such_resource()
        file = file.joinpath(segment)
    if not file.is_file():
        raise no_such_resource()
    media = guess_type(name)[0] or "text/plain"
    return web.Response(headers={**HEADERS, "Content-Type": f"{media}; charset=utf-8"}, body=file.read_bytes())
