"""Differential tests: etcd 3.5.1 and our server must return the same responses, error codes and messages.

Cluster ids, member ids and raft terms are not compared. Both stores begin empty and get the requests in the same order, so that
revisions are equal, too. tests/kvcluster/differential/recording.py has the requests to which etcd 3.7 responds differently.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvcluster import pb
from kvcluster.server import MemberServer
from tests.helpers.processes import run_etcd
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.differential.play import clear_leases
from tests.kvcluster.server.conftest import Stubs, build_config, grpc_channel

SEED = 20240611

RPCS = {
    "Range": ("KV", pb.RangeResponse),
    "Put": ("KV", pb.PutResponse),
    "DeleteRange": ("KV", pb.DeleteRangeResponse),
    "Txn": ("KV", pb.TxnResponse),
    "Compact": ("KV", pb.CompactionResponse),
    "LeaseGrant": ("Lease", pb.LeaseGrantResponse),
    "LeaseRevoke": ("Lease", pb.LeaseRevokeResponse),
    "LeaseTimeToLive": ("Lease", pb.LeaseTimeToLiveResponse),
    "LeaseLeases": ("Lease", pb.LeaseLeasesResponse),
}


class Client(Stubs):
    """A client of one of the two servers."""

    async def call(self, name: str, request: Any) -> Any:
        """Returns the response without the ids, or (code, message) of the error."""
        service, response_class = RPCS[name]
        method = self.channel.unary_unary(
            f"/etcdserverpb.{service}/{name}",
            request_serializer=lambda message: message.SerializeToString(),
            response_deserializer=response_class.FromString,
        )
        try:
            response = await method(request)
        except grpc.aio.AioRpcError as error:
            return error.code().name, error.details()
        return remove_ids(response)


def remove_ids(response: Any) -> Any:
    """Clears the ids and the term in the header, which must be set."""
    header = response.header
    if response.HasField("header"):
        assert header.cluster_id and header.member_id and header.raft_term
        header.cluster_id = header.member_id = header.raft_term = 0
    return response


@pytest.fixture
def etcd_url(tmp_path: Path) -> Iterator[str]:
    with run_etcd(tmp_path) as url:
        yield url


@pytest.fixture
async def etcd(etcd_url: str) -> AsyncIterator[Client]:
    async with grpc.aio.insecure_channel(etcd_url.removeprefix("http://")) as channel:
        yield Client(channel)


@pytest.fixture
async def ours() -> AsyncIterator[Client]:
    server = MemberServer(build_config())
    await server.start()
    try:
        await server.ready()
        async with grpc_channel(server) as channel:
            yield Client(channel)
    finally:
        await server.stop()


# ---- selected requests ----


def R(key: bytes = b"", range_end: bytes = b"", **fields: Any) -> tuple[str, Any]:
    return "Range", pb.RangeRequest(key=key, range_end=range_end, **fields)


def P(key: bytes = b"", value: bytes = b"", **fields: Any) -> tuple[str, Any]:
    return "Put", pb.PutRequest(key=key, value=value, **fields)


def D(key: bytes = b"", range_end: bytes = b"", **fields: Any) -> tuple[str, Any]:
    return "DeleteRange", pb.DeleteRangeRequest(key=key, range_end=range_end, **fields)


def T(success: Any = (), failure: Any = (), compare: Any = ()) -> tuple[str, Any]:
    return "Txn", pb.TxnRequest(
        success=[as_op(*op) for op in success], failure=[as_op(*op) for op in failure], compare=list(compare)
    )


def C(key: bytes, target: int, result: int, **operand: Any) -> pb.Compare:
    return pb.Compare(key=key, target=target, result=result, **operand)  # type: ignore[arg-type]


def as_op(name: str, request: Any) -> pb.RequestOp:
    match name:
        case "Range":
            return pb.RequestOp(request_range=request)
        case "Put":
            return pb.RequestOp(request_put=request)
        case "DeleteRange":
            return pb.RequestOp(request_delete_range=request)
        case "Txn":
            return pb.RequestOp(request_txn=request)
    return pb.RequestOp()


EMPTY_OP = ("", None)


def selected_requests() -> list[tuple[str, Any]]:
    fill = [P(b"d", b"1"), P(b"b", b"3"), P(b"a", b"2"), P(b"c", b"0"), P(b"a", b"9", prev_kv=True), P(b"b", b"3")]
    sorts = [
        R(b"a", b"\0", sort_order=order, sort_target=target, limit=limit)
        for order in (0, 1, 2)
        for target in range(5)
        for limit in (0, 2, 4)
    ]
    ranges = [
        R(), R(b"a"), R(b"none"), R(b"b", b"a"), R(b"a", b"a"), R(b"a", b"c", limit=1), R(b"a", b"\0", limit=-1),
        R(b"a", b"\0", count_only=True, limit=1), R(b"a", b"\0", keys_only=True), R(b"a", revision=3), R(b"a", revision=2),
        R(b"a", revision=99), R(b"a", revision=-3),
        R(b"a", b"\0", min_mod_revision=4, limit=1), R(b"a", b"\0", max_mod_revision=4), R(b"a", max_mod_revision=1),
        R(b"a", b"\0", min_create_revision=3, max_create_revision=4), R(b"a", b"\0", min_mod_revision=-1, limit=2),
        R(b"a", serializable=True), R(b"a", count_only=True), R(b"a", keys_only=True), R(b"\0", b"\0", limit=3, revision=4),
        R(b"a", b"\0", count_only=True, max_mod_revision=3),
    ]  # fmt: skip
    leases = [
        ("LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=1000)), ("LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=1000)),
        ("LeaseGrant", pb.LeaseGrantRequest(ID=8, TTL=-1)), ("LeaseGrant", pb.LeaseGrantRequest(ID=9, TTL=0)),
        ("LeaseGrant", pb.LeaseGrantRequest(ID=10, TTL=9_000_000_001)),
        ("LeaseGrant", pb.LeaseGrantRequest(ID=11, TTL=9_000_000_000)), ("LeaseGrant", pb.LeaseGrantRequest(ID=-4, TTL=500)),
        ("LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=12345, keys=True)),
        ("LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=0)),
        P(b"l", b"1", lease=7), P(b"m", b"1", lease=7), P(b"l", b"2", ignore_lease=True, prev_kv=True), P(b"m", b"2"),
        P(b"m", b"", lease=7, ignore_value=True), P(b"n", b"", lease=-4), R(b"l", b"o"), R(b"l", b"o", keys_only=True),
        P(b"x", lease=99), P(b"x", ignore_value=True, lease=99), P(b"x", ignore_lease=True), P(b"x", b"v", ignore_value=True),
        P(b"x", ignore_lease=True, lease=7), P(b"", ignore_value=True),
        ("LeaseRevoke", pb.LeaseRevokeRequest(ID=7)), ("LeaseRevoke", pb.LeaseRevokeRequest(ID=7)),
        ("LeaseRevoke", pb.LeaseRevokeRequest(ID=0)), R(b"l", b"o"), ("LeaseRevoke", pb.LeaseRevokeRequest(ID=-4)),
        ("LeaseRevoke", pb.LeaseRevokeRequest(ID=11)), ("LeaseRevoke", pb.LeaseRevokeRequest(ID=8)),
        ("LeaseRevoke", pb.LeaseRevokeRequest(ID=9)), ("LeaseLeases", pb.LeaseLeasesRequest()),
    ]  # fmt: skip
    operands = [{}, {"version": 1}, {"create_revision": 5}, {"mod_revision": 5}, {"value": b"3"}, {"lease": 0}]
    compares = [
        T([R(b"a")], [], [C(key, target, result, **operand)])
        for key in (b"a", b"none")
        for target in range(5)
        for result in range(4)
        for operand in (operands[0], operands[target + 1])
    ]
    compares += [
        T([], [], [C(b"a", 0, 1, version=0, range_end=b"\0")]), T([], [], [C(b"a", 0, 1, version=1, range_end=b"c")]),
        T([], [], [C(b"x", 0, 0, version=0, range_end=b"z")]), T([], [], [C(b"x", 3, 3, value=b"q", range_end=b"z")]),
        T([], [], [C(b"c", 0, 0, version=0, range_end=b"a")]),
        T([], [], [C(b"a", 0, 9)]), T([], [], [C(b"a", 9, 0)]), T([], [], [C(b"a", 9, 2)]), T([], [], [C(b"", 0, 0)]),
        T([], [], [C(b"a", 0, 0, mod_revision=7)]), T([], [], [C(b"a", 3, 0, version=7)]),
    ]  # fmt: skip
    many = [R(b"a")] * 129
    txns = [
        T(), T([EMPTY_OP]), T([P()]), T([R()]), T([D()]), T(many), T([], many), T([R(b"a")] * 128, [EMPTY_OP]),
        T([T([R(b"a")] * 127)]), T([T([R(b"a")] * 128)]), T([T(many)]),
        T([P(b"k", b"1"), P(b"k", b"2")]), T([P(b"k", b"1"), D(b"k")]), T([D(b"k"), P(b"k", b"1")]),
        T([D(b"j", b"l"), P(b"k", b"1")]), T([D(b"j", b"\0"), P(b"k", b"1")]), T([D(b"l", b"j"), P(b"k", b"1")]),
        T([D(b"k", b"k"), P(b"k", b"1")]), T([D(b"j"), P(b"j\0", b"1")]), T([D(b"j", b"l"), D(b"k", b"m")]),
        T([P(b"k"), T([P(b"k")])]), T([T([P(b"k")]), P(b"k")]), T([T([P(b"k")], [P(b"k")])]), T([T([P(b"k")]), T([P(b"k")])]),
        T([T([D(b"k")]), P(b"k")]), T([P(b"k"), T([D(b"k")])]), T([D(b"k"), T([P(b"k")])]), T([T([P(b"k")]), D(b"k")]),
        T([T([P(b"k")]), T([D(b"k")])]), T([T([D(b"k")]), T([P(b"k")])]), T([T([P(b"k")], [D(b"k")])]),
        T([T([D(b"k")], [P(b"k")])]), T([P(b"k")], [P(b"k")]), T([P(b"k"), R(b"k")]), T([], [P(b"k"), P(b"k")]),
        T([T([T([P(b"k")])]), P(b"k")]), T([T([], [P(b"k")]), P(b"k")]), T([T([], [D(b"k")]), T([P(b"k")])]),
        T([P(b"s", b"1", prev_kv=True), R(b"s"), D(b"s", prev_kv=True), R(b"s"), T([R(b"a")])][:2]),
        T([R(b"s"), D(b"s", prev_kv=True), R(b"s"), T([R(b"a"), D(b"none")], [R(b"b")])]),
        T([P(b"n", b"1"), T([P(b"yes")], [P(b"no")], [C(b"n", 0, 0, version=0)])]), R(b"n", b"z"),
        T([R(b"a", revision=99)]), T([P(b"t"), R(b"a", revision=99)]),
        T([R(b"a", revision=3), R(b"a", revision=-1)]), T([P(b"t"), R(b"a", revision=-2)]),
        T([P(b"t", ignore_lease=True)]), T([P(b"a", ignore_value=True, prev_kv=True)]), T([P(b"q", b"1"), R(b"q", revision=3)]),
        T([R(b"a", b"\0", limit=2, sort_target=3, sort_order=2)]), T([R(b"a", serializable=True)]),
        T([P(b"u"), R(b"a", b"\0", limit=1), R(b"a", b"\0", count_only=True)]),
    ]  # fmt: skip
    deletes = [D(), D(b"none"), D(b"b", b"a"), D(b"a", b"c", prev_kv=True), D(b"d"), D(b"x", b"\0")]
    compact = [
        ("Compact", pb.CompactionRequest(revision=revision, physical=physical))
        for revision, physical in ((999, False), (5, True), (5, False), (4, False), (6, True))
    ]
    after = [
        R(b"a", revision=5), R(b"a", b"\0", revision=6), R(b"a", revision=7), R(b"a", revision=-1), T([R(b"a", revision=5)]),
        T([R(b"a", revision=-1)]), T([P(b"v"), R(b"a", revision=2)]), T([R(b"a", revision=6)]),
    ]  # fmt: skip
    first = [R(b"a"), ("Compact", pb.CompactionRequest(revision=2)), ("Compact", pb.CompactionRequest(revision=0)),
             ("Compact", pb.CompactionRequest(revision=0)), R(b"a", revision=1)]  # fmt: skip
    return [*first, *fill, *sorts, *ranges, *compares, *txns, *leases, *compact, *after, *deletes, R(b"\0", b"\0")]


async def assert_same_responses(etcd: Client, ours: Client, requests: list[tuple[str, Any]]) -> None:
    differences = []
    for number, (name, request) in enumerate(requests):
        theirs, our = await asyncio.gather(etcd.call(name, request), ours.call(name, request))
        for response in (theirs, our):
            if not isinstance(response, tuple):
                clear_leases(request, response)
        if theirs != our:
            differences.append(f"#{number} {name} {request}\n--- etcd\n{theirs}\n--- ours\n{our}")
    assert not differences, f"{len(differences)} responses differ\n" + "\n\n".join(differences)


@pytest.mark.integration
async def test_selected_requests_get_the_same_responses(etcd: Client, ours: Client) -> None:
    await assert_same_responses(etcd, ours, selected_requests())


# ---- random requests ----


def random_requests(seed: int, count: int) -> list[tuple[str, Any]]:
    dice = random.Random(seed)
    revision = 1  # an estimate of the store's revision

    def key() -> bytes:
        return dice.choice([b"a", b"b", b"bb", b"c", b"d"])

    def end() -> bytes:
        return dice.choice([b"", b"", b"c", b"\0", b"a"])

    def put() -> tuple[str, Any]:
        return P(key(), dice.choice([b"", b"1", b"2"]), prev_kv=dice.random() < 0.5, ignore_value=dice.random() < 0.1,
                 ignore_lease=dice.random() < 0.1, lease=dice.choice([0, 0, 0, 1, 2, 3]))  # fmt: skip

    def range_() -> tuple[str, Any]:
        bound = dice.choice(["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"])
        fields = {bound: dice.randint(0, revision)} if dice.random() < 0.3 else {}
        target = dice.choice([0, 0, 1, 2, 3, 4])
        return R(key(), end(), revision=dice.choice([0, 0, dice.randint(-1, revision + 3)]), limit=dice.randint(-1, 3),
                 sort_order=dice.randint(0, 2), sort_target=target, count_only=dice.random() < 0.2,
                 keys_only=dice.random() < 0.2, serializable=dice.random() < 0.3, **fields)  # fmt: skip

    def compare_() -> pb.Compare:
        operand: dict[str, Any] = dice.choice(
            [{"version": dice.randint(0, 3)}, {"mod_revision": dice.randint(0, revision)},
             {"create_revision": dice.randint(0, revision)}, {"value": b"1"}, {"lease": dice.randint(0, 2)}]
        )  # fmt: skip
        target = {"version": 0, "create_revision": 1, "mod_revision": 2, "value": 3, "lease": 4}[next(iter(operand))]
        return C(key(), target, dice.randint(0, 3), range_end=end(), **operand)

    def op(depth: int) -> tuple[str, Any]:
        choice = dice.random()
        if choice < 0.3:
            return range_()
        if choice < 0.6:
            return put()
        return D(key(), end(), prev_kv=True) if choice < 0.8 or depth > 1 else txn(depth + 1)

    def txn(depth: int = 0) -> tuple[str, Any]:
        def branch() -> list[tuple[str, Any]]:
            return [op(depth) for _ in range(dice.randint(0, 3))]

        return T(branch(), branch(), [compare_() for _ in range(dice.randint(0, 2))])

    requests = []
    for _ in range(count):
        kinds = ["put", "range", "delete", "txn", "grant", "revoke", "compact"]
        match dice.choices(kinds, [5, 6, 1, 8, 1, 0.5, 0.5])[0]:
            case "put":
                requests.append(put())
            case "range":
                requests.append(range_())
            case "delete":
                requests.append(D(key(), end(), prev_kv=dice.random() < 0.5))
            case "txn":
                requests.append(txn())
            case "grant":
                requests.append(("LeaseGrant", pb.LeaseGrantRequest(ID=dice.randint(1, 3), TTL=500)))
            case "revoke":
                requests.append(("LeaseRevoke", pb.LeaseRevokeRequest(ID=dice.randint(1, 3))))
            case "compact":
                requests.append(
                    ("Compact", pb.CompactionRequest(revision=dice.randint(0, revision + 1), physical=True))
                )
        revision += requests[-1][0] in ("Put", "Txn")
    return requests


class WatchStream:
    def __init__(self, client: Client) -> None:
        self._stream = client.watch()

    async def send(self, **fields: Any) -> None:
        await self._stream.write(pb.WatchRequest(**fields))

    async def read(self) -> pb.WatchResponse:
        return remove_ids(await asyncio.wait_for(self._stream.read(), WAIT_S))

    async def read_events(self, last_revision: int) -> list[pb.Event]:
        """Returns all events up to a revision. There must be only one watcher."""
        events: list[pb.Event] = []
        while not events or events[-1].kv.mod_revision < last_revision:
            events.extend((await self.read()).events)
        return events

    def close(self) -> None:
        self._stream.cancel()


async def test_random_requests_get_the_same_responses_and_events(etcd: Client, ours: Client) -> None:
    streams = [WatchStream(client) for client in (etcd, ours)]
    for stream in streams:
        await stream.send(create_request=pb.WatchCreateRequest(key=b"\0", range_end=b"\0", prev_kv=True))
        assert (await stream.read()).created
    await assert_same_responses(etcd, ours, random_requests(SEED, 300))
    last = (await ours.call("Put", pb.PutRequest(key=b"last"))).header.revision
    await etcd.call("Put", pb.PutRequest(key=b"last"))
    theirs, our = [await stream.read_events(last) for stream in streams]
    # prev_kv is read from the store when the event is sent, so it is missing if a compaction came first.
    for events in (theirs, our):
        for event in events:
            event.ClearField("prev_kv")
    assert theirs == our
    for stream in streams:
        stream.close()


# ---- watch streams ----


async def test_watch_requests_get_the_same_responses(etcd: Client, ours: Client) -> None:
    for client in (etcd, ours):
        for value in (b"1", b"2", b"3"):
            await client.call("Put", pb.PutRequest(key=b"w", value=value))
        await client.call("Compact", pb.CompactionRequest(revision=3, physical=True))
    create = pb.WatchCreateRequest
    steps: list[tuple[Any, int]] = [  # requests, with the number of responses to each
        ({"create_request": create(key=b"w")}, 1),
        ({"create_request": create(key=b"w", watch_id=5)}, 1),
        ({"create_request": create(key=b"w", watch_id=5)}, 1),
        ({"create_request": create(key=b"w", range_end=b"a")}, 1),
        ({"create_request": create(key=b"w", range_end=b"w", watch_id=5)}, 1),
        ({"create_request": create(key=b"")}, 1),  # gets id 1, because rejected requests use up no id
        ({"create_request": create(key=b"x", range_end=b"\0", watch_id=2)}, 1),
        ({"create_request": create(key=b"", range_end=b"\0", start_revision=100)}, 1),  # gets id 3, because 2 is in use
        ({"create_request": create(key=b"w", watch_id=20, start_revision=2)}, 2),  # created, then cancelled: compacted
        ({"create_request": create(key=b"w", watch_id=20)}, 1),  # the id is still in use
        ({"cancel_request": pb.WatchCancelRequest(watch_id=20)}, 1),
        ({"create_request": create(key=b"w", watch_id=20)}, 1),
        ({"create_request": create(key=b"w", watch_id=21, start_revision=3, prev_kv=True)}, 2),
        ({"create_request": create(key=b"w", watch_id=22, start_revision=4, prev_kv=True)}, 2),
        ({"create_request": create(key=b"w", watch_id=23, start_revision=3, filters=[create.NOPUT])}, 1),
        ({"cancel_request": pb.WatchCancelRequest(watch_id=99)}, 0),
        ({"cancel_request": pb.WatchCancelRequest(watch_id=0)}, 1),
        ({"cancel_request": pb.WatchCancelRequest(watch_id=0)}, 0),
        ({"cancel_request": pb.WatchCancelRequest(watch_id=-7)}, 0),
        ({}, 0),
        ({"create_request": create(key=b"w", watch_id=-7)}, 1),
        ({"create_request": create(key=b"w")}, 1),
    ]
    received = []
    for client in (etcd, ours):
        stream = WatchStream(client)
        responses = []
        for step, count in steps:
            await stream.send(**step)
            try:
                responses.append([await stream.read() for _ in range(count)])
            except TimeoutError:
                pytest.fail(f"{'etcd' if client is etcd else 'our server'} does not respond to {step}")
        stream.close()
        received.append(responses)
    for (step, _), theirs, our in zip(steps, *received, strict=True):
        assert theirs == our, step


async def test_keep_alive_requests_get_the_same_responses(etcd: Client, ours: Client) -> None:
    received = []
    for client in (etcd, ours):
        await client.call("LeaseGrant", pb.LeaseGrantRequest(ID=3, TTL=77))
        stream = client.keep_alive()
        for id in (3, 4, 3, 0):
            await stream.write(pb.LeaseKeepAliveRequest(ID=id))
        await stream.done_writing()
        responses = [remove_ids(response) async for response in stream]
        received.append((responses, await stream.code()))
    assert received[0] == received[1]
