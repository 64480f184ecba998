"""Answers the questions of the page that shows a cluster.

GET  …/                   the page, and its files
GET  …/story              what happens, as lines of JSON, until the page is closed (events.py)
GET  …/details?key=KEY    everything about an object or part (details.py)
GET  …/log?key=KEY        the log of a pod, as long as it runs
POST …/act                {"key": KEY, "label": LABEL}: does what the details have offered
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from importlib.resources import files
from mimetypes import guess_type

from aiohttp import web

from apiserver.client import Client, split_key
from apiserver.cluster.secret_address import SecretAddress
from apiserver.dashboard.actions import act
from apiserver.dashboard.details import describe
from apiserver.dashboard.events import tell_story
from apiserver.errors import ServerUnreachableError, StatusError, no_such_resource
from apiserver.objects.meta import decode_json, encode

LOG_LINES = 500
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cache-Control": "no-cache",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


class Answers:
    """Parameters: see DashboardServer."""

    def __init__(self, client: Client, namespace: str | None, address: SecretAddress) -> None:
        self._client = client
        self._namespace = namespace
        self._address = address

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        try:
            path = self._address.open(request.path, request.url.host, request.remote)
            key = request.query.get("key", "")
            match request.method, path:
                case "GET", ["story"]:
                    return await _stream(request, self._tell())
                case "GET", ["log"]:
                    return await _stream(request, self._read_log(key))
                case "GET", ["details"]:
                    return _answer(await describe(self._client, key))
                case "POST", ["act"] if request.content_type == "application/json":  # which other sites cannot send
                    asked = decode_json(await request.read()).obj
                    return _answer(await act(self._client, str(asked.get("key")), str(asked.get("label"))))
                case "GET", []:
                    return web.Response(status=308, headers={"Location": f"{request.path}/"})
                case "GET", _:
                    return _read_file(path)
            raise no_such_resource()
        except StatusError as error:
            return _answer({"message": error.message}, error.code)
        except ServerUnreachableError as error:
            return _answer({"message": str(error)}, 502)

    async def _tell(self) -> AsyncGenerator[bytes, None]:
        async with aclosing(tell_story(self._client, self._namespace)) as story:
            async for message in story:
                yield encode(message)

    async def _read_log(self, key: str) -> AsyncGenerator[bytes, None]:
        namespace, name = split_key(key.partition("/")[2])
        pod = await self._client.get("pods", name, namespace)
        container = pod["spec"]["containers"][0]["name"]
        lines = self._client.logs(name, namespace, container=container, follow=True, tail=LOG_LINES)
        async with aclosing(lines):
            async for line in lines:
                yield line.encode()


async def _stream(request: web.BaseRequest, lines: AsyncGenerator[bytes, None]) -> web.StreamResponse:
    """Sends lines until they or the client end. An error before the first line becomes the answer."""
    response = web.StreamResponse(headers={**HEADERS, "Content-Type": "text/plain; charset=utf-8"})
    async with aclosing(lines):
        first = await anext(lines, None)
        await response.prepare(request)
        if first is not None:
            await response.write(first + b"\n")
            async for line in lines:
                await response.write(line + b"\n")
    return response


def _answer(result: object, status: int = 200) -> web.Response:
    return web.Response(status=status, headers=HEADERS, body=encode(result), content_type="application/json")


def _read_file(path: list[str]) -> web.Response:
    name = "/".join(path) or "index.html"
    found = files("apiserver.dashboard").joinpath("static")
    for part in name.split("/"):
        if part in ("", ".", ".."):
            raise no_such_resource()
        found = found.joinpath(part)
    if not found.is_file():
        raise no_such_resource()
    media = guess_type(name)[0] or "text/plain"
    return web.Response(headers={**HEADERS, "Content-Type": f"{media}; charset=utf-8"}, body=found.read_bytes())
