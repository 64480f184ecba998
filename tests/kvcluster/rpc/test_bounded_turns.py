"""No request stops a member: the work of one turn does not grow with the store.

The requests are generated from the descriptors of the services, so a new RPC or option is covered without a change here. Each
request goes to a store of N keys and to a larger one. A turn is measured in two ways, neither of which trusts the costs that the
code reports: the records whose fields are read, even by a sort in C, and the lines of Python that are executed.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from random import Random
from types import FrameType
from typing import Any, NamedTuple

import pytest
from google.protobuf import message_factory, text_format

from kvcluster import pb
from kvcluster.member import PutFields, ops
from kvcluster.mvcc import KeyValue
from kvcluster.rpc import AuthOptions
from kvcluster.steps import RECORD_COST
from kvcluster.wire import UNARY
from tests.helpers.repetitions import integration_after, integration_if

from .conftest import Bench, FakeCall

pytestmark = pytest.mark.pure  # compiled code cannot be traced

N = 100
"""Large enough that every kind of work fills a turn."""
LARGER = 4 * N
"""The keys of the larger store in CI. `make slow` has 10 N."""
STEP_RECORDS = 4
LEASE = 7000
OLD, NEWEST = -2, -3
"""Placeholders for revisions, which depend on the size of the store."""

WHOLE_STORE = {"key": b"k/", "range_end": b"k0", "name": "k", "ID": LEASE, "lease": LEASE}
"""The values of fields that make a request concern all keys. The keys of the lock "k" begin with "k/"."""

METHODS = {
    f"/{service.full_name}/{method.name}": method
    for file in pb.FILES
    if file.package in ("etcdserverpb", "v3lockpb", "v3electionpb")
    for service in file.services_by_name.values()
    for method in service.methods
}


# ---- requests ----


def generate_options(message: Any, depth: int = 0) -> list[dict[str, Any]]:
    """Returns the fields of a request for the whole store, and of one variant for each value of each of its fields."""
    base: dict[str, Any] = {}
    for field in message.fields:
        if field.name in WHOLE_STORE and field.containing_oneof is None:
            value = WHOLE_STORE[field.name]
            base[field.name] = value.encode() if field.name == "name" and field.type == field.TYPE_BYTES else value
    variants = [base]
    for field in message.fields:
        for value in generate_values(field, depth):
            variants.append({**base, field.name: [value] if field.is_repeated else value})
    return variants


def generate_values(field: Any, depth: int) -> list[Any]:
    if field.message_type is not None:
        # Deep enough for an operation of a nested transaction.
        variants = generate_options(field.message_type, depth + 1) if depth < 4 else []
        return variants if depth < 3 else variants[:1]
    if field.enum_type is not None:
        return [value.number for value in field.enum_type.values if value.number or field.is_repeated]
    if field.type == field.TYPE_BOOL:
        return [True]
    if field.type == field.TYPE_BYTES:
        return [b"\0"]
    if field.type == field.TYPE_STRING:
        return ["x"]
    if field.name.endswith("revision"):
        return [OLD, NEWEST]
    return [2, 2 * N]  # as a limit, the second cuts off only the results of the larger store


def generate_requests(path: str, combinations: int) -> list[dict[str, Any]]:
    """Returns each option alone, and random combinations of three options."""
    requests = generate_options(METHODS[path].input_type)
    singles = list(requests)
    random = Random(path)
    for _ in range(combinations):
        combined: dict[str, Any] = {}
        for options in random.choices(singles, k=3):
            combined = combine(combined, options)
        if combined not in requests:
            requests.append(combined)
    return requests


def combine(first: Any, second: Any) -> Any:
    if isinstance(first, dict):
        return {**first, **{name: combine(first.get(name), value) for name, value in second.items()}}
    if isinstance(first, list):
        return first + second
    return second


def fill_in(value: Any, revisions: dict[int, int]) -> Any:
    if isinstance(value, dict):
        return {name: fill_in(inner, revisions) for name, inner in value.items()}
    if isinstance(value, list):
        return [fill_in(inner, revisions) for inner in value]
    return revisions.get(value, value)


# ---- stores ----


def build_bench(key_count: int) -> Bench:
    """Returns a member with unchanged, changed and deleted keys, a compaction, a large revision, many leases and a watcher."""
    bench = Bench(
        step_records=STEP_RECORDS,
        turn_cost=2 * STEP_RECORDS * RECORD_COST,
        auth=AuthOptions(bcrypt_cost=4),
    )
    member = bench.member
    for id in range(LEASE, LEASE + key_count):
        member.lessor.grant(id, 60)
    keys = [b"k/%04d" % number for number in range(key_count)]
    deleted = [b"k/deleted/%04d" % number for number in range(key_count // 2)]
    for key in keys + deleted:
        member.applier.apply(ops.PUT, b"", PutFields(key, key[::-1], LEASE))
    bench.tick()
    member.store.compact(member.store.revision)
    for key in keys[::3] * 2:
        member.applier.apply(ops.PUT, b"", PutFields(key, b"changed", LEASE))
    bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"k/deleted/", range_end=b"k/deleted0"))
    bench.watch().create(b"k/", b"k0", prev_kv=True)
    return bench


# ---- measuring ----


class Work(NamedTuple):
    """The most work in any one turn."""

    records: int
    lines: int


class Meter:
    """Sends requests to a store of one size."""

    def __init__(self, key_count: int, seen_keys: set[bytes]) -> None:
        self._key_count = key_count
        self._seen_keys = seen_keys
        self._bench = build_bench(key_count)
        self._lines = 0

    def _trace(self, frame: FrameType, event: str, argument: object) -> Any:
        if event == "call" and frame.f_globals is globals():
            return None
        self._lines += 1
        return self._trace

    def measure(self, path: str, options: dict[str, Any]) -> Work:
        member = self._bench.member
        revisions = {OLD: member.store.compacted_revision + 1, NEWEST: member.store.revision}
        request = message_factory.GetMessageClass(METHODS[path].input_type)(**fill_in(options, revisions))
        state_before = self._summarize_state()
        most = Work(0, 0)
        self._lines = 0
        self._seen_keys.clear()
        tracer = sys.gettrace()
        gc.disable()  # a collection would add the lines of finalizers from earlier tests
        sys.settrace(self._trace)
        try:
            for _ in self._turns(path, request):
                most = Work(max(most.records, len(self._seen_keys)), max(most.lines, self._lines))
                self._lines = 0
                self._seen_keys.clear()
        finally:
            sys.settrace(tracer)
            gc.enable()
        if self._summarize_state() != state_before:
            self._bench = build_bench(self._key_count)
        return most

    def _summarize_state(self) -> tuple[int, ...]:
        """Changes if a request leaves the store unfit for the next one."""
        state = self._bench.member.applier.state
        return (
            state.store.revision,
            state.store.compacted_revision,
            len(state.lessor),
            len(state.hub),
            len(state.alarms),
        )

    def _turns(self, path: str, request: Any) -> Iterator[None]:
        bench = self._bench
        method, call = bench.services.methods[path.encode()], FakeCall()
        if method.kind == UNARY:
            method.handler(call, request.SerializeToString())
        else:
            method.handler(call).on_message(request.SerializeToString())
        has_work = True
        while has_work:
            bench.turn(background=False)
            has_work = bench.member.background() or bench.member.has_ready()
            yield
        assert call.status is None or "internal error" not in call.status[1], text_format.MessageToString(request)


@pytest.fixture
def seen_keys(monkeypatch: pytest.MonkeyPatch) -> set[bytes]:
    """Collects the key of each record of which a field is read."""
    seen: set[bytes] = set()
    get_key = KeyValue.key.__get__
    for name in ("key", "_value", "create_revision", "mod_revision", "version", "lease"):
        slot = getattr(KeyValue, name)

        def get(kv: KeyValue, get_slot: Any = slot.__get__) -> Any:
            seen.add(get_key(kv))
            return get_slot(kv)

        monkeypatch.setattr(KeyValue, name, property(get, slot.__set__))
    return seen


def find_growth(path: str, requests: list[dict[str, Any]], seen_keys: set[bytes], larger: int = LARGER) -> list[str]:
    """Describes the requests whose largest turn is larger on the larger store."""
    small_store, large_store = Meter(N, seen_keys), Meter(larger, seen_keys)
    grown = []
    for options in requests:
        small, large = small_store.measure(path, options), large_store.measure(path, options)
        # A longer run has more chances that a turn ends with a full step, or combines the two most expensive stages.
        # Work in one piece would add a record for each further key, and at least as many lines.
        if large.records > small.records + N // 2 or large.lines > small.lines + larger - N:
            grown.append(f"{options}: {small} with {N} keys, {large} with {larger}")
    return grown


@pytest.mark.parametrize(("combinations", "larger"), [(10, LARGER), pytest.param(200, 10 * N, marks=pytest.mark.slow)])
@pytest.mark.parametrize("path", integration_if(lambda path: not path.endswith(("/Put", "/RangeStream")), METHODS))
def test_the_work_of_a_turn_does_not_grow_with_the_store(
    path: str, combinations: int, larger: int, seen_keys: set[bytes]
) -> None:
    assert find_growth(path, generate_requests(path, combinations), seen_keys, larger) == []


def test_events_that_a_filter_drops_count_as_work(seen_keys: set[bytes]) -> None:
    """The newest revision is a large delete. Ten random combinations of options do not include this one."""
    options = {"key": b"k/", "range_end": b"k0", "start_revision": NEWEST, "filters": [pb.WatchCreateRequest.NODELETE]}
    assert find_growth("/etcdserverpb.Watch/Watch", [{"create_request": options}], seen_keys) == []


def test_every_rpc_of_the_store_is_measured(bench: Bench) -> None:
    assert {path.decode() for path in bench.services.methods if not path.startswith(b"/grpc.")} == set(METHODS)


@pytest.mark.parametrize("name", integration_after(1, ["KV/Range", "KV/DeleteRange", "Lease/LeaseLeases"]))
def test_work_in_one_piece_is_noticed(name: str, seen_keys: set[bytes], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "STEP_RECORDS", 100 * N)
    path = f"/etcdserverpb.{name}"
    assert find_growth(path, generate_requests(path, 0)[:1], seen_keys)
