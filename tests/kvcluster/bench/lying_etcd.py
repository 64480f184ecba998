"""A gRPC proxy in front of an etcd, which passes the events of one watcher, or the lists, through a liar (lies.py)."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence
from random import Random
from typing import Any

import grpc

from kvcluster import pb
from kvcluster.bench.ownership import MARK
from tests.kvcluster.bench.lies import Dialect, Liar, ListLiar, Message, Progress, Snapshot, flip_a_bit, forgery

PUT, DELETE = 0, 1


def _take_another_key(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.kv.key = random.choice([other.kv.key for other in earlier if other.kv.key != event.kv.key])


def _damage_the_key(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.kv.key = random.choice([flip_a_bit(event.kv.key, random), event.kv.key + b"0", event.kv.key[:-1], b"other"])


def _take_another_value(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.kv.value = random.choice([other.kv.value for other in earlier if other.kv.value])


def _damage(value: bytes, random: Random) -> bytes:
    if not value:
        return b"value"
    return random.choice([flip_a_bit(value, random), flip_a_bit(value, random), value[:-1], value + value[-1:], b""])


def _damage_the_value(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.kv.value = _damage(event.kv.value, random)


def _change_the_type(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.type = DELETE if event.type == PUT else PUT
    if random.random() < 0.5:  # a deletion as etcd would send it
        for name in ("value", "create_revision", "version"):
            event.kv.ClearField(name)


def _change_the_revision(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.kv.mod_revision += random.choice([-1, 1, 1000])


def _change_field(name: str, *, of_prev_kv: bool = False) -> Any:
    """Returns the forgery of a number in a KeyValue. The load tester has no special case for any of them."""

    def change(event: Any, earlier: Sequence[Any], random: Random) -> None:
        kv = event.prev_kv if of_prev_kv else event.kv
        value = getattr(kv, name)
        setattr(kv, name, random.choice([other for other in (0, value - 1, value + 1, value + 1000) if other != value]))

    return forgery(change)


NUMBERS = [field.name for field in pb.KeyValue.DESCRIPTOR.fields if field.name not in ("key", "value", "mod_revision")]
"""The other fields of a KeyValue: create_revision, version and lease."""


def _toggle_prev_kv(event: Any, earlier: Sequence[Any], random: Random) -> None:
    if event.HasField("prev_kv"):
        event.ClearField("prev_kv")
    else:
        event.prev_kv.CopyFrom(event.kv)


def _take_another_prev_kv(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.prev_kv.CopyFrom(random.choice([other.kv for other in (*earlier, event) if other.kv != event.prev_kv]))


def _damage_prev_kv(event: Any, earlier: Sequence[Any], random: Random) -> None:
    name = random.choice(["key", "value", "mod_revision"])
    if name == "mod_revision":
        event.prev_kv.mod_revision += 1
    else:
        setattr(event.prev_kv, name, _damage(getattr(event.prev_kv, name), random))


def _invent_a_rewrite(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.prev_kv.CopyFrom(event.kv)
    event.kv.mod_revision += 1
    event.kv.version += 1


def _invent_a_deletion(event: Any, earlier: Sequence[Any], random: Random) -> None:
    event.type = DELETE
    event.prev_kv.CopyFrom(event.kv)
    event.kv.CopyFrom(type(event.kv)(key=event.kv.key, mod_revision=event.kv.mod_revision + 1))


def _invent_another_client(event: Any, earlier: Sequence[Any], random: Random) -> None:
    revision = event.kv.mod_revision + random.choice([0, 1])
    key = event.kv.key + b"-invented"
    event.Clear()
    event.kv.CopyFrom(type(event.kv)(key=key, value=b"v", create_revision=revision, mod_revision=revision, version=1))


ETCD = Dialect(
    revision_of=lambda event: event.kv.mod_revision,
    forgeries={
        "another key": forgery(_take_another_key),
        "damaged key": forgery(_damage_the_key),
        "another value": forgery(_take_another_value),
        "damaged value": forgery(_damage_the_value),
        "wrong type": forgery(_change_the_type),
        "wrong revision": forgery(_change_the_revision),
        "missing or surplus prev_kv": forgery(_toggle_prev_kv),
        "another prev_kv": forgery(_take_another_prev_kv),
        "damaged prev_kv": forgery(_damage_prev_kv),
        **{f"wrong {name}": _change_field(name) for name in NUMBERS},
        **{f"wrong {name} of prev_kv": _change_field(name, of_prev_kv=True) for name in NUMBERS},
    },
    inventions={
        "invented put": forgery(_invent_a_rewrite),
        "invented deletion": forgery(_invent_a_deletion),
        "invented key": forgery(_invent_another_client),
    },
    item_forgeries=[
        *("another key", "damaged key", "another value", "damaged value", "wrong revision"),
        *(f"wrong {name}" for name in NUMBERS),
    ],
)


class _Handler(grpc.GenericRpcHandler):
    """Forwards all calls. `victim` is the number of the watcher that is lied to, in the order of their creation."""

    def __init__(self, channel: grpc.aio.Channel, liar: Liar | ListLiar, victim: int) -> None:
        self._channel = channel
        self._liar = liar
        self._watchers_before_victim = victim

    def service(self, details: Any) -> Any:
        async def forward(request: bytes, context: Any) -> bytes:
            if isinstance(self._liar, ListLiar) and MARK in request:  # it writes a value
                await self._liar.hold_write()
            try:
                call = self._channel.unary_unary(details.method)(request)
            except grpc.aio.UsageError:  # a handler may begin after the stop of the proxy has closed the channel
                return b""
            response = await call
            if isinstance(self._liar, ListLiar) and details.method.endswith("/Range") and _is_list(request):
                return _lie_about_list(self._liar, pb.RangeResponse.FromString(response))
            return response

        if details.method == "/etcdserverpb.Watch/Watch":
            return grpc.stream_stream_rpc_method_handler(self._watch, None, pb.WatchResponse.SerializeToString)
        return grpc.unary_unary_rpc_method_handler(forward)

    async def _watch(self, requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[Any]:
        try:
            call = self._channel.stream_stream("/etcdserverpb.Watch/Watch", None, pb.WatchResponse.FromString)(requests)
        except grpc.aio.UsageError:  # as in `forward`
            return
        victim_id = None
        async for response in call:
            if response.created:
                if self._watchers_before_victim == 0:
                    victim_id = response.watch_id
                self._watchers_before_victim -= 1
            if (
                isinstance(self._liar, ListLiar)
                or response.watch_id != victim_id
                or response.created
                or response.canceled
            ):
                yield response
                continue
            for message in self._liar.pass_on(list(response.events) or Progress(response.header.revision)):
                yield _encode(message, response)


def _is_list(request: bytes) -> bool:
    """The requests that check the store before a run have a limit."""
    parsed = pb.RangeRequest.FromString(request)
    return bool(parsed.range_end) and not parsed.limit and not parsed.count_only


def _lie_about_list(liar: ListLiar, response: Any) -> bytes:
    revision, items = liar.pass_on(Snapshot(response.header.revision, [pb.Event(kv=kv) for kv in response.kvs]))
    changed = pb.RangeResponse(header=response.header, kvs=[item.kv for item in items], count=len(items))
    changed.header.revision = revision
    return changed.SerializeToString()


def _encode(message: Message, original: Any) -> Any:
    response = pb.WatchResponse(header=original.header, watch_id=original.watch_id)
    if isinstance(message, Progress):
        response.header.revision = message.revision
    else:
        response.events.extend(message)
        # A careful liar keeps the header consistent with its events.
        response.header.revision = max(original.header.revision, *map(ETCD.revision_of, message))
    return response


@contextlib.asynccontextmanager
async def lying_etcd(url: str, liar: Liar | ListLiar, victim: int) -> AsyncIterator[str]:
    """Serves a proxy of the etcd at `url`, and yields the proxy's URL."""
    async with grpc.aio.insecure_channel(url.removeprefix("http://"), [("grpc.enable_http_proxy", 0)]) as channel:
        server = grpc.aio.server(handlers=[_Handler(channel, liar, victim)])
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        try:
            yield f"http://127.0.0.1:{port}"
        finally:
            await server.stop(None)
