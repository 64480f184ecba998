"""A fast path that decodes WatchResponses without protobuf: the watch ID, and the shared event bytes.

    0a len header | 10 watch id | 5a len event  5a len event …
                                  └── body: the same bytes for every watcher that receives these events

Field numbers are those of etcd's rpc.proto. Protobuf parses each body once; after that a delivery costs a slice, a comparison and
the watcher's counters. Messages of any other shape are passed to `fallback` unchanged (watch id 0, which is not encoded; created,
canceled or compacted; other field orders).
"""

from __future__ import annotations

from collections.abc import Callable

from kvcluster import pb
from kvcluster.bench.watching.batch import Batch, BatchCache
from kvcluster.bench.watching.deliveries import Deliveries, Watchers
from kvcluster.bench.watching.value_header import decode_header


def make_receiver(
    cache: BatchCache, deliveries: Deliveries, watchers: Watchers, fallback: Callable[[bytes], object]
) -> Callable[[bytes], None]:
    """Returns the callback for each message of a watch stream. A watch id is the watcher's number in `watchers`.

    It runs for every delivery, so it is one closure, and calls no function if the previous watcher received the same events.
    """
    lasts = watchers.lasts
    counts = watchers.counts
    find = cache.find
    handle_out_of_order, record_first_delivery = deliveries.handle_out_of_order, deliveries.record_first_delivery
    last_body, last_batch = b"\xff", Batch((), (), ())  # no real body begins like this

    def on_message(payload: bytes) -> None:
        nonlocal last_body, last_batch
        try:
            # A length above 127 has two bytes: then the checks below fail, and `fallback` decodes the message.
            at = payload[1] + 2
            watch_id = payload[at + 1]
            if payload[at] != 0x10 or payload[1] > 0x7F or payload[0] != 0x0A:
                fallback(payload)
                return
            if watch_id < 0x80:
                body = payload[at + 2 :]
            elif payload[at + 2] < 0x80:
                watch_id = watch_id & 0x7F | payload[at + 2] << 7
                body = payload[at + 3 :]
            else:
                fallback(payload)
                return
            last_of_watcher = lasts[watch_id]
        except IndexError:
            fallback(payload)
            return
        if body == last_body:
            batch = last_batch
        else:
            parsed = find(body)
            if parsed is None:
                fallback(payload)
                return
            batch = parsed
            last_batch = parsed
            last_body = body
        if batch.first > last_of_watcher:
            lasts[watch_id] = batch.last
            counts[watch_id] += batch.count
        elif not handle_out_of_order(watchers, watch_id, batch):
            return
        if batch.pending:
            batch.pending += 1
        else:
            record_first_delivery(batch)

    return on_message


def parse_body(body: bytes) -> Batch | None:
    """Parses the events of a body. Returns None if there are none, or if it contains anything else."""
    try:
        response = pb.WatchResponse.FromString(body)
    except Exception:  # google.protobuf's DecodeError
        return None
    has_only_events = len(response.ListFields()) == 1 and response.events
    return batch_from_response(response, len(body)) if has_only_events else None


def batch_from_response(response: pb.WatchResponse, size_bytes: int) -> Batch:
    """Returns the events of this run in a response. Skips deletions and values without a timestamp."""
    revisions, keys, write_times_ns = [], [], []
    for event in response.events:
        kv = event.kv  # each access creates an object
        header = decode_header(kv.value)
        if header is not None:
            revisions.append(kv.mod_revision)
            keys.append(kv.key)
            write_times_ns.append(header[0])
    return Batch(revisions, keys, write_times_ns, size_bytes)
