"""Sends requests to one server, and replaces what a server chooses freely by symbols.

A symbol such as "<uid 3.0>" names a value by the request whose response first had it. Later requests can contain the symbol, and
each server gets its own value back. So the responses of two servers are equal only if they keep and change these values at the
same points: a write without effect must keep its resourceVersion, and an update must keep an allocated address.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections import Counter
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

import yaml

from apiserver.client import Object, Transport
from tests.apiserver.differential.kinds.layout import Layout, read_layout
from tests.helpers.waiting import WAIT_S

JSON = "application/json"
MERGE_PATCH = "application/merge-patch+json"
GENERATED_PREFIX = "generated-"

_POLL_S = 0.02
_LONG_AGO = "2020-01-01T00:00:00Z"
DYNAMIC_PORT = r"3(?!00[0-7]\d|008[0-5])[0-2]\d{3}"
_CHOSEN = re.compile(
    r"""(?P<uid>(?!123e4567)[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12})
    | (?P<name>(?:generated-|kube-api-access-)[a-z0-9]{5})
    | (?P<ip>10\.96\.[1-9]\d*\.\d+ | fd00:96::[0-9a-f]{3,4})
    | (?P<credential>X509SHA256=[0-9a-f]{64} | eyJhbGci[\w.-]+)
    | (?<=odePort":)(?P<port>PORT)\b
    | (?<="resourceVersion":")(?P<version>(?![01]")\d+)
    | (?<="continue":")(?P<token>[\w=-]+)""".replace("PORT", DYNAMIC_PORT),
    re.VERBOSE,
)
"""Scenarios use other values: UIDs that start with 123e4567, the static ranges of Services, and the resourceVersion 1."""
_SYMBOL = re.compile(r'"<port [^<>]*>"|<(?:uid|name|ip|credential|version|token|time) [^<>]*>')
_SERVER_TIME = re.compile(r"20(2[5-9]|[3-9]\d)-\d\d-\d\dT[\d:.]+Z")
"""The times in requests are before 2025."""
_AGE = re.compile(r"\b(\d+[smhdy]){1,2}\b")
_WARNING = re.compile(r'299 - "((?:[^"\\]|\\.)*)"')


class Request(NamedTuple):
    """A request, independent of a server. `url` has the path and the query, and `note` says what the generator has changed.

    `is_in_new_second` says that the reference server wrote a later time into managedFields than for the earlier requests.
    The replay then advances our clock: an apply without a change is stored if its new time reorders managedFields.
    """

    method: str
    url: str
    body: Any = None
    content_type: str = JSON
    accept: str = JSON
    note: str = ""
    is_in_new_second: bool = False

    @property
    def is_watch(self) -> bool:
        return "watch=" in self.url or "/watch/" in self.url

    @property
    def may_write(self) -> bool:
        return self.method != "GET" and (
            set(re.findall("dryRun=[^&]*", self.url)) != {"dryRun=All"} or self._has_delete_options
        )

    @property
    def may_create(self) -> bool:
        """Whether the request can create an object. With any value of `dryRun`, it is a dry run or is rejected."""
        return self.method in ("POST", "PUT", "PATCH") and "dryRun" not in self.url

    @property
    def _has_delete_options(self) -> bool:
        """Whether the body replaces the query, and asks for no dry run itself."""
        return self.method == "DELETE" and self.body is not None and self.body.get("dryRun") != ["All"]


class Response(NamedTuple):
    """A response. The body of a watch is {"events": [...]}, and that of an unknown media type is empty.

    The keys of `body` are sorted. `layout` has what that loses (layout.py).
    """

    code: int
    body: Object
    warnings: list[str]
    content_type: str
    layout: Layout = {}

    @property
    def is_accepted(self) -> bool:
        return self.code < HTTPStatus.MULTIPLE_CHOICES


class Session:
    """The requests of one scenario to one server.

    Attributes:
        last_write_time: The latest time of the server in the managedFields of a response, or "" before the first one.
    """

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self.last_write_time = ""
        self._symbols: dict[str, str] = {}
        self._values: dict[str, str] = {}
        self._sent = 0
        self._held = ""  # the stored object, as last seen
        self._created: list[str] = []

    async def send(self, requests: list[Request]) -> list[Response]:
        """Sends requests at the same time. Only watches, which last a second, are sent together."""
        replies = await asyncio.gather(*map(self._call, requests))
        responses = [self._read(request, reply) for request, reply in zip(requests, replies, strict=True)]
        if has_controller(requests[0].url) and requests[0].may_create:
            await self._wait_for_controller(requests[0])
        if "/services" in requests[0].url and requests[0].may_write:
            await self._wait_for_cache(responses[0].body)
        return responses

    async def _wait_for_cache(self, service: Object) -> None:
        """Waits until the watch cache has a Service. An update of a stale one makes kube-apiserver leak node ports."""
        if service.get("kind") == "Service" and (version := service["metadata"].get("resourceVersion")):
            path = "/api/v1/namespaces/{namespace}/services/{name}".format_map(service["metadata"])
            await self._call(Request("GET", f"{path}?resourceVersion={version}"))

    async def _wait_for_controller(self, request: Request) -> None:
        """Waits until the server's own controller has written the status of a new CRD or APIService.

        The name comes from the request, because the response to a create can be protobuf, a Table, or the error 406.
        """
        path = request.url.partition("?")[0]
        if request.method == "POST":
            path += "/" + request.body["metadata"]["name"]
        if path not in self._created:
            self._created.append(path)
        async with asyncio.timeout(WAIT_S):
            while not _is_settled(json.loads((await self._call(Request("GET", path))).body)):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_S)

    async def close(self) -> None:
        """Deletes what the scenario has created."""
        for path in reversed(self._created):
            await self._call(Request("DELETE", f"{path}?gracePeriodSeconds=0"))
            await self._call(Request("PATCH", path, {"metadata": {"finalizers": None}}, MERGE_PATCH))

    async def _call(self, request: Request) -> Any:
        path, _, query = request.url.partition("?")
        pairs = [(name, self._resolve(value)) for name, value in parse_qsl(query, keep_blank_values=True)]
        body = b"" if request.body is None else self._resolve(json.dumps(request.body, ensure_ascii=False)).encode()
        headers = [("Content-Type", request.content_type), ("Accept", request.accept), ("User-Agent", "generator")]
        return await self._transport.request(request.method, path, query=pairs, headers=headers, body=body)

    def _resolve(self, text: str) -> str:
        """Replaces the symbols. A server lacks a time if it is in managedFields that are known to differ."""
        return _SYMBOL.sub(
            lambda match: self._values.get(match[0], _LONG_AGO if "time" in match[0] else match[0]), text
        )

    def _read(self, request: Request, reply: Any) -> Response:
        self._sent += 1
        headers = {name.lower(): value for name, value in reply.headers.items()}
        content_type = headers.get("content-type", "")
        warnings = sorted(_WARNING.findall(headers.get("warning", "")))
        text = reply.body.decode(errors="replace")
        if content_type.startswith("application/yaml"):
            text = "\n".join(json.dumps(part, separators=(",", ":")) for part in yaml.safe_load_all(text))
        elif not content_type.startswith(JSON):
            return Response(reply.status, {}, warnings, content_type)
        elif text.startswith("{\n"):
            text = json.dumps(json.loads(text), separators=(",", ":"))
        if reply.status == HTTPStatus.NOT_FOUND and request.method == "GET" and request.url in self._created:
            self._held = ""  # the next create may get no 201, for example because of its Accept header
        layout = read_layout(reply.body) if content_type.startswith(JSON) else {}
        if reply.status >= HTTPStatus.MULTIPLE_CHOICES:
            return Response(reply.status, json.loads(text), warnings, content_type, layout)
        if reply.status == HTTPStatus.CREATED:
            self._held = ""
            if request.may_write:
                self._remember(request, json.loads(text))
        documents = [json.loads(line) for line in text.split("\n") if line]
        is_stream = request.is_watch and not (len(documents) == 1 and "kind" in documents[0])
        body = {"events": documents} if is_stream else documents[0]
        _hide_store_revisions(request, body)
        text = self._with_symbols(json.dumps(body, separators=(",", ":"), sort_keys=True), request)
        if '"spec":' in text and '"kind":"Scale"' not in text and (request.may_write or request.method == "GET"):
            self._held = text
        body = json.loads(text)
        self._replace_times(body, "")
        warnings = [self._with_symbols(line, request) for line in warnings]
        return Response(reply.status, body, warnings, content_type, layout)

    def _remember(self, request: Request, created: Object) -> None:
        path, metadata = request.url.partition("?")[0], created.get("metadata", {})
        if "resourceVersion" in metadata and "name" in metadata:
            self._created.append(f"{path}/{metadata['name']}" if request.method == "POST" else path)

    def _with_symbols(self, text: str, request: Request) -> str:
        symbols: dict[str, str] = {}
        counts: Counter[str | None] = Counter()

        def replace(match: re.Match[str]) -> str:
            value, kind = match[0], match.lastgroup
            key = f"{kind} {value}"
            symbol = symbols.get(key) or self._symbols.get(key)
            # A server may choose these again after it has released them, or may not.
            is_reusable = kind in ("name", "ip", "port", "token") and key not in symbols
            if symbol is None or (is_reusable and symbol not in self._held and symbol not in json.dumps(request.body)):
                symbol = f"<{kind} {self._sent}.{counts[kind]}>"
                symbol = f'"{symbol}"' if kind == "port" else symbol
                counts[kind] += 1
                self._values[symbol] = value
                if request.may_write or request.method == "GET" or not is_reusable:
                    self._symbols[key] = symbol
            symbols[key] = symbol
            return symbol

        return _CHOSEN.sub(replace, text)

    def _replace_times(self, value: Any, path: str) -> None:
        """Names each time of the server by its place, because two events may or may not fall into the same second."""
        if isinstance(value, list):
            for item in value:
                if isinstance(item, dict):
                    identity = (item.get(key) for key in ("type", "manager", "operation", "subresource"))
                    self._replace_times(
                        item, re.sub(r"[^\w.:]", "", f"{path}:{''.join(map(str, filter(None, identity)))}")
                    )
            return
        for key, inner in value.items():
            if key == "managedFields" and inner and len({entry.get("time") for entry in inner} - {None}) > 1:
                inner.sort(key=_order_within_a_second)
            if key == "cells":
                value[key] = [_comparable_cell(cell) if isinstance(cell, str) else cell for cell in inner]
            elif isinstance(inner, str) and _SERVER_TIME.fullmatch(inner):
                value[key] = f"<time {path}.{key}>"
                self._values[value[key]] = inner
                if ".managedFields:" in path:
                    self.last_write_time = max(self.last_write_time, inner)
            elif isinstance(inner, dict | list) and key != "fieldsV1":
                self._replace_times(inner, f"{path}.{key}")


def has_controller(path: str) -> bool:
    return "/customresourcedefinitions" in path or "/apiservices" in path


def _is_settled(obj: Object) -> bool:
    if obj.get("reason") == "NotFound":  # no controller will write an object that is gone
        return True
    conditions = obj.get("status", {}).get("conditions") or ()
    return any(
        item["type"] == "Available" or (item["type"], item["status"]) == ("Established", "True") for item in conditions
    )


def _comparable_cell(cell: str) -> str:
    return _AGE.sub("<age>", _SERVER_TIME.sub("<now>", cell))


def _order_within_a_second(entry: Object) -> tuple[Any, ...]:
    time = _SERVER_TIME.sub("now", entry.get("time") or "")
    return entry.get("operation", ""), time, *(entry.get(key, "") for key in ("manager", "apiVersion", "subresource"))


def _hide_store_revisions(request: Request, body: Object) -> None:
    """Removes what depends on the server's own writes and timers: periodic bookmarks, and the revision of the whole store.

    The revision of a list stays if the request has named it, or if it is wrong: older than an item.
    """
    if "events" in body:
        body["events"] = [
            event for event in body["events"] if event["type"] != "BOOKMARK" or "events-end" in str(event)
        ]
        for at, event in enumerate(body["events"]):
            if event["type"] == "BOOKMARK":
                body["events"][at] = json.loads(
                    re.sub(r'(?<="resourceVersion": ")\d+', "<revision>", json.dumps(event))
                )
    elif "labelSelector=" in request.url and "Match=Exact" not in request.url:
        revision = body.get("metadata", {}).get("resourceVersion")
        versions = [int(item["metadata"]["resourceVersion"]) for item in body.get("items") or ()]
        if revision and int(revision) >= max(versions, default=0):
            body["metadata"]["resourceVersion"] = "<revision>"
