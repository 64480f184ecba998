"""An HTTP proxy in front of an API server, which passes the events of one watch of ConfigMaps, or their lists, through a liar.

An event is {"type": ..., "object": ...} in both encodings. The proxy decodes and encodes only what it may change.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import AsyncIterator, Sequence
from random import Random
from typing import Any

import aiohttp
from aiohttp import web
from aiohttp.test_utils import TestServer
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.protobuf.envelope import decode_object, encode_object, watch_frame
from tests.kvcluster.bench.lies import Dialect, Liar, ListLiar, Message, Progress, Snapshot, flip_a_bit, forgery

CONFIG_MAP = "core.v1.ConfigMap"
FORWARDED_HEADERS = ("Accept", "Content-Type", "Authorization")


def _revision_of(event: Any) -> int:
    return int(event["object"]["metadata"]["resourceVersion"])


def _add_to_revision(event: Any, amount: int) -> None:
    event["object"]["metadata"]["resourceVersion"] = str(_revision_of(event) + amount)


def _take_another_name(event: Any, earlier: Sequence[Any], random: Random) -> None:
    names = {other["object"]["metadata"]["name"] for other in earlier} - {event["object"]["metadata"]["name"]}
    event["object"]["metadata"]["name"] = random.choice(sorted(names))


def _take_another_object(event: Any, earlier: Sequence[Any], random: Random) -> None:
    other = random.choice(earlier)["object"]
    revision = event["object"]["metadata"]["resourceVersion"]
    event["object"] = {**other, "metadata": {**other["metadata"], "resourceVersion": revision}}


def _damage(strings: dict[str, str], names: Sequence[str], random: Random) -> None:
    name = random.choice(sorted(names))
    strings[name] = random.choice([flip_a_bit(strings[name].encode(), random).decode(), strings[name] + "0"])


def _damage_the_identity(event: Any, earlier: Sequence[Any], random: Random) -> None:
    _damage(event["object"]["metadata"], ["name", "namespace"], random)


def _damage_the_data(event: Any, earlier: Sequence[Any], random: Random) -> None:
    _damage(event["object"]["data"], list(event["object"]["data"]), random)


def _damage_a_label_or_annotation(event: Any, earlier: Sequence[Any], random: Random) -> None:
    strings = event["object"]["metadata"][random.choice(["labels", "annotations"])]
    _damage(strings, list(strings), random)


def _remove_a_field(event: Any, earlier: Sequence[Any], random: Random) -> None:
    obj = event["object"]
    parent, name = random.choice([(obj, "data"), (obj["metadata"], "labels"), (obj["metadata"], "annotations")])
    del parent[name]


def _change_the_type(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event["type"] = random.choice([name for name in ("ADDED", "MODIFIED", "DELETED") if name != event["type"]])


def _change_the_revision(event: Any, earlier: Sequence[Any], random: Random) -> None:
    _add_to_revision(event, random.choice([-1, 1, 1000]))


OTHER_METADATA = {
    "uid": "00000000-0000-0000-0000-000000000000",
    "creationTimestamp": "2001-02-03T04:05:06Z",
    "generation": 7,
    "generateName": "other-",
    "finalizers": ["example.com/other"],
    "ownerReferences": [{"apiVersion": "v1", "kind": "Secret", "name": "other", "uid": "1"}],
    "managedFields": [{"manager": "other", "operation": "Update"}],
}
"""A wrong value for each field of the metadata that the load tester does not write."""


def _set_metadata(name: str) -> Any:
    return forgery(lambda event, earlier, random: event["object"]["metadata"].update({name: OTHER_METADATA[name]}))


def _invent_an_update(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event["type"] = "MODIFIED"
    _add_to_revision(event, 1)


def _invent_a_deletion(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event["type"] = "DELETED"
    _add_to_revision(event, 1)


def _invent_an_object(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event["type"] = "ADDED"
    event["object"]["metadata"].update(name="invented", annotations={"invented": "true"})
    _add_to_revision(event, 1)


KUBERNETES = Dialect(
    revision_of=_revision_of,
    forgeries={
        "another name": forgery(_take_another_name),
        "another object": forgery(_take_another_object),
        "damaged name or namespace": forgery(_damage_the_identity),
        "damaged data": forgery(_damage_the_data),
        "damaged label or annotation": forgery(_damage_a_label_or_annotation),
        "missing field": forgery(_remove_a_field),
        "wrong type": forgery(_change_the_type),
        "wrong revision": forgery(_change_the_revision),
        **{f"wrong {name}": _set_metadata(name) for name in OTHER_METADATA},
    },
    inventions={
        "invented update": forgery(_invent_an_update),
        "invented deletion": forgery(_invent_a_deletion),
        "invented object": forgery(_invent_an_object),
    },
    item_forgeries=[
        *("another name", "another object", "damaged name or namespace", "damaged data", "damaged label or annotation"),
        *("missing field", "wrong revision", *(f"wrong {name}" for name in OTHER_METADATA)),
    ],
)


def _fields(message: bytes) -> dict[int, bytes]:
    return {field.field_number: field.data for field in UnknownFieldSet(Empty.FromString(message))}


async def _read_events(body: aiohttp.StreamReader, is_protobuf: bool) -> AsyncIterator[Any]:
    if not is_protobuf:
        async for line in body:
            yield json.loads(line)
        return
    while first_byte := await body.read(1):
        length = int.from_bytes(first_byte + await body.readexactly(3), "big")
        event = _fields(await body.readexactly(length))
        yield {"type": event[1].decode(), "object": decode_object(CONFIG_MAP, _fields(event[2])[1])}


def _encode(message: Message, is_protobuf: bool) -> bytes:
    if isinstance(message, Progress):
        bookmark = {"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"resourceVersion": str(message.revision)}}
        message = [{"type": "BOOKMARK", "object": bookmark}]
    if is_protobuf:
        return b"".join(watch_frame(event["type"], encode_object(CONFIG_MAP, event["object"])) for event in message)
    return b"".join(json.dumps(event).encode() + b"\n" for event in message)


def _lie_about_list(liar: ListLiar, body: bytes, is_protobuf: bool) -> bytes:
    page = decode_object(f"{CONFIG_MAP}List", body) if is_protobuf else json.loads(body)
    events = [{"type": "ADDED", "object": item} for item in page["items"]]
    revision, events = liar.pass_on(Snapshot(int(page["metadata"]["resourceVersion"]), events))
    page["metadata"]["resourceVersion"] = str(revision)
    page["items"] = [event["object"] for event in events]
    return encode_object(f"{CONFIG_MAP}List", page) if is_protobuf else json.dumps(page).encode()


class _Proxy:
    def __init__(self, session: aiohttp.ClientSession, liar: Liar | ListLiar, victim: int) -> None:
        self._session = session
        self._liar = liar
        self._watches_before_victim = victim

    async def forward(self, request: web.Request) -> web.StreamResponse:
        headers = {name: request.headers[name] for name in FORWARDED_HEADERS if name in request.headers}
        body = await request.read()
        is_ours = "/configmaps" in request.path and not {"dryRun", "fieldSelector", "labelSelector"} & set(
            request.query
        )
        list_liar = self._liar if isinstance(self._liar, ListLiar) and is_ours else None
        if list_liar is not None and request.method != "GET":
            await list_liar.hold_write()
        async with self._session.request(
            request.method, request.rel_url, headers=headers, data=body or None
        ) as upstream:
            content_type = {"Content-Type": upstream.headers.get("Content-Type", "text/plain")}
            if "watch" not in request.query or not upstream.ok:
                content = await upstream.read()
                if list_liar is not None and request.method == "GET" and request.path.endswith("/configmaps"):
                    with using_features(find_features(DEFAULT_VERSION)):
                        content = _lie_about_list(list_liar, content, "protobuf" in upstream.content_type)
                return web.Response(status=upstream.status, headers=content_type, body=content)
            self._watches_before_victim -= 1
            is_victim = self._watches_before_victim == -1
            response = web.StreamResponse(headers=content_type)
            await response.prepare(request)
            chunks = self._lie(request, upstream) if is_victim else upstream.content.iter_any()
            with using_features(find_features(DEFAULT_VERSION)), contextlib.suppress(ConnectionError):
                async for chunk in chunks:
                    await response.write(chunk)
            return response

    async def _lie(self, request: web.Request, upstream: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
        is_protobuf = "protobuf" in upstream.content_type
        is_initial = request.query.get("sendInitialEvents") == "true"
        initial = []
        async for event in _read_events(upstream.content, is_protobuf):
            is_bookmark = event["type"] == "BOOKMARK"
            if is_initial and not is_bookmark:  # these events have no order, and the first bookmark ends them
                initial.append(event)
                continue
            if is_initial and isinstance(self._liar, ListLiar):
                revision, initial = self._liar.pass_on(Snapshot(_revision_of(event), initial))
                event["object"]["metadata"]["resourceVersion"] = str(revision)
            if is_initial or isinstance(self._liar, ListLiar):
                yield _encode([*initial, event], is_protobuf)
                is_initial, initial = False, []
                continue
            for message in self._liar.pass_on(Progress(_revision_of(event)) if is_bookmark else [event]):
                data = _encode(message, is_protobuf)
                if self._liar.change == "split":  # each event is a message already, so split its bytes
                    yield data[:3]
                    data = data[3:]
                yield data


@contextlib.asynccontextmanager
async def lying_api_server(url: str, liar: Liar | ListLiar, victim: int) -> AsyncIterator[str]:
    """Serves a proxy of the API server at `url`, and yields the proxy's URL. It lies to the watch with the number `victim`."""
    async with aiohttp.ClientSession(url) as session:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", _Proxy(session, liar, victim).forward)
        async with TestServer(app) as server:
            yield f"http://{server.host}:{server.port}"
