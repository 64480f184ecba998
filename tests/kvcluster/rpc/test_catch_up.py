"""The limits of watch responses, which the recording from etcd (differential/watch_responses.py) cannot show."""

from __future__ import annotations

from dataclasses import replace

from kvcluster import pb
from kvcluster.rpc.authorizer import GATEWAY_METADATA_KEY
from kvcluster.wire import HIGH_WATER_BYTES

from .conftest import Bench, FakeCall
from .test_large_revisions import SlowStream

MIB = 1024 * 1024


def put_in_one_turn(bench: Bench, key: bytes, sizes: list[int]) -> None:
    for size_bytes in sizes:
        request = pb.PutRequest(key=key, value=bytes(size_bytes))
        bench.services.methods[b"/etcdserverpb.KV/Put"].handler(FakeCall(), request.SerializeToString())
    bench.turn()


def shapes(responses: list[pb.WatchResponse]) -> list[tuple[int, int]]:
    """Returns the header's revision and the number of events of each response that has events."""
    return [(response.header.revision, len(response.events)) for response in responses if response.events]


def test_a_catch_up_is_split_only_above_16_mib(bench: Bench) -> None:
    put_in_one_turn(bench, b"a", [1_000_000] * 18)
    assert shapes(bench.watch().create(b"a", start_revision=2)) == [(19, 16), (19, 2)]


def test_a_large_revision_that_does_not_fit_begins_the_next_response(bench: Bench) -> None:
    put_in_one_turn(bench, b"a", [1_000_000] * 16)
    puts = [{"request_put": {"key": key, "value": bytes(500_000)}} for key in (b"b", b"c")]
    bench.call("KV/Txn", pb.TxnRequest(success=puts))
    bench.put(b"a")
    assert shapes(bench.watch().create(b"a", b"z", start_revision=2)) == [(19, 16), (19, 3)]


def test_the_revisions_of_a_turn_share_a_response_only_on_grpc_and_below_1_mib(bench: Bench) -> None:
    grpc, gateway = bench.watch(), bench.watch({GATEWAY_METADATA_KEY: "*/*"})
    for stream in (grpc, gateway):
        stream.create(b"a")
    put_in_one_turn(bench, b"a", [10, 10, 1_048_500, 10])
    assert shapes(grpc.responses()) == [(3, 2), (4, 1), (5, 1)]
    assert shapes(gateway.responses()) == [(2, 1), (3, 1), (4, 1), (5, 1)]


def test_a_slow_watcher_is_served_like_a_synced_one_until_the_queue_of_etcd_would_overflow(bench: Bench) -> None:
    stream = bench.watch({GATEWAY_METADATA_KEY: "*/*"})
    stream.create(b"a")
    stream.call.buffered_bytes = HIGH_WATER_BYTES + 1
    put_in_one_turn(bench, b"a", [10] * 300)
    stream.call.buffered_bytes = 0
    stream.handler.on_drain()
    bench.turn()
    assert shapes(stream.responses()) == [*((revision, 1) for revision in range(2, 130)), (301, 172)]


def test_clients_that_do_not_read_share_a_limit_on_memory(bench: Bench) -> None:
    hub = bench.member.hub
    hub._limits = replace(hub._limits, max_unsent_bytes=6 * MIB)  # a member has no option for it
    keys = [b"a", b"b", b"c", b"d"]
    for key in keys:
        put_in_one_turn(bench, key, [MIB] * 4)
    streams = [SlowStream(bench) for _ in keys]
    for key, stream in zip(keys, streams, strict=True):
        stream.create(key, start_revision=2)
    assert [stream.call.buffered_bytes // MIB for stream in streams] == [4, 2, 1, 1]

    streams.pop().handler.on_cancel()
    for stream in streams:
        assert sum(len(response.events) for response in stream.read()) == 4
    assert hub.unsent.size_bytes == 0
    assert shapes(bench.watch().create(b"a", start_revision=2)) == [(17, 4)]


def test_the_watchers_of_a_stream_collect_one_large_response_at_a_time(bench: Bench) -> None:
    put_in_one_turn(bench, b"a", [MIB] * 4)
    stream = SlowStream(bench)
    for range_end in (b"b", b"c", b"d"):
        create = pb.WatchCreateRequest(key=b"a", range_end=range_end, start_revision=2)
        stream.handler.on_message(pb.WatchRequest(create_request=create).SerializeToString())
    hub = bench.member.hub
    while hub.catch_up():
        assert hub.unsent.size_bytes < 7 * MIB
    assert hub.unsent.size_bytes // MIB == 4, "the watchers that wait have dropped their events"
    assert shapes(list(stream.read())) == [(5, 4)] * 3


def start_watch(stream: SlowStream, key: bytes, start_revision: int) -> None:
    """Creates a watcher without running a turn."""
    create = pb.WatchCreateRequest(key=key, start_revision=start_revision)
    stream.handler.on_message(pb.WatchRequest(create_request=create).SerializeToString())


def test_a_watcher_of_few_events_does_not_wait_until_its_neighbor_has_caught_up(bench: Bench) -> None:
    hub = bench.member.hub
    hub._limits = replace(hub._limits, max_batch_revisions=10)
    bench.put(b"quiet")
    put_in_one_turn(bench, b"busy", [200_000] * 60)
    stream = SlowStream(bench)
    start_watch(stream, b"quiet", 2)
    start_watch(stream, b"busy", 3)
    bench.turn()
    keys = [response.events[0].kv.key for response in stream.read() if response.events]
    assert keys == [b"busy", b"quiet", *[b"busy"] * 5]


def test_large_events_of_a_synced_watcher_do_not_restart_the_catch_up_of_its_neighbor(bench: Bench) -> None:
    put_in_one_turn(bench, b"old", [MIB] * 4)
    stream = SlowStream(bench)
    start_watch(stream, b"new", 0)
    start_watch(stream, b"old", 2)
    bench.member.hub.catch_up()
    put_in_one_turn(bench, b"new", [1_500_000])
    responses = [pb.WatchResponse.FromString(b"".join(chunks)) for chunks in stream.call.messages]
    assert shapes(responses) == [(6, 1), (6, 4)]
