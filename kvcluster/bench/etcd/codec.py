"""The keys, values, requests and events of a watch test on etcd.

    key     a prefix and a number (key_names.py)
    value   | stamp, 8 bytes | id of the run, 8 bytes | padding | ownership.MARK |      big endian; at least 24 bytes

The padding of a key with a lease begins with the lease's ID, in 8 bytes. So each event shows whether its lease is right.

Upstream for the transactions: Kubernetes' storage/etcd3/store.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache, lru_cache
from typing import Any

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.bench.driver import CREATE, DAMAGED, DELETE, FOREIGN, UPDATE, Event
from kvcluster.bench.key_names import KeyNames
from kvcluster.bench.model import Model, Watchers
from kvcluster.bench.ownership import MARK
from kvcluster.bench.plan import Plan
from kvcluster.client import prefix_end
from kvcluster.support.encoding.varints import encode_varint, read_varint

STAMP_BYTES = 8
HEADER_BYTES = 16
MIN_VALUE_BYTES = HEADER_BYTES + len(MARK)
LEASE_BYTES = 8
EVENT_TAG = 0x5A
"""The first byte of each event in a WatchResponse."""
_DELETE_EVENT = 1


@lru_cache(maxsize=1)
def _serialize_options(start_revision: int, prev_kv: bool, progress_notify: bool) -> bytes:
    options = pb.WatchCreateRequest(start_revision=start_revision, prev_kv=prev_kv, progress_notify=progress_notify)
    return bytes(options.SerializeToString())


class Codec:
    """Translates between the numbers of the model and the bytes of etcd. It caches only the keys that are written or read.

    Attributes:
        name: Returns the key with a number.
    """

    def __init__(self, plan: Plan, model: Model) -> None:
        self.prefix = plan.prefix.encode()
        self.names = KeyNames(plan, model)
        self.name = cache(self.names.build_name)
        self._model = model
        self._run_id = bytes.fromhex(plan.run_id)
        self._val_size = plan.val_size
        self._tail_of_size = cache(self._build_tail)
        self._identify = cache(self._find_key)
        self._put_pieces = cache(self._build_put_pieces)

    def value_tail(self, key: int) -> bytes:
        """Returns what follows the stamp in a value of this key."""
        size = self._model.find_span(key).val_size
        return self._tail_of_size(self._val_size if size is None else size)

    def _build_tail(self, size: int) -> bytes:
        return self._run_id.ljust(size - STAMP_BYTES - len(MARK), b"x") + MARK

    def _add_lease(self, tail: bytes, lease_id: int) -> bytes:
        ids = self._run_id + lease_id.to_bytes(LEASE_BYTES, signed=True)
        return ids.ljust(len(tail) - len(MARK), b"x") + MARK

    def _find_key(self, name: bytes) -> tuple[int | str, bytes]:
        """Returns the key of an event, and the tail of its values. A key outside the data set gets that of key 0."""
        number = self.names.find_number(name)
        if number is None:
            return name.decode(errors="backslashreplace"), self.value_tail(0)
        return number, self.value_tail(number)

    def key_range(self, group: Watchers, keys: range) -> tuple[bytes, bytes]:
        """Returns the (key, range_end) of the watcher of a group that selects these keys."""
        if group.watched == "prefix":
            return self.prefix_range(group.part, keys.start)
        if len(keys) == 1:
            return self.names.build_name(keys.start), b""
        return self.names.build_name(keys.start), self.names.build_name(keys[-1]) + b"\0"

    def create_request(self, group: Watchers, keys: range, start_revision: int) -> bytes:
        """Returns the serialized WatchRequest that creates a watcher. Joining its fields takes a third of protobuf's time."""
        key, range_end = self.key_range(group, keys)
        create = b"\x0a" + encode_varint(len(key)) + key
        if range_end:
            create += b"\x12" + encode_varint(len(range_end)) + range_end
        create += _serialize_options(start_revision, group.prev_kv, group.progress_notify)
        return b"\x0a" + encode_varint(len(create)) + create

    def prefix_range(self, part: str, key: int) -> tuple[bytes, bytes]:
        """Returns the (key, range_end) of the prefix of a part that has this key."""
        prefix = self.names.find_prefix(part, key)
        return prefix, prefix_end(prefix)

    def puts(self, keys: Sequence[int], stamps: Sequence[int]) -> list[bytes]:
        """Returns serialized PutRequests. The puts of a key differ only in the stamp, which joins two cached pieces."""
        pieces = self._put_pieces
        return [stamp.to_bytes(STAMP_BYTES).join(pieces(key)) for key, stamp in zip(keys, stamps, strict=True)]

    def _build_put_pieces(self, key: int) -> tuple[bytes, bytes]:
        name, tail = self.names.build_name(key), self.value_tail(key)
        return b"\x0a%s%s\x12%s" % (encode_varint(len(name)), name, encode_varint(STAMP_BYTES + len(tail))), tail

    def put_with_lease(self, key: int, stamp: int, lease_id: int) -> bytes:
        """Returns a serialized PutRequest."""
        value = stamp.to_bytes(STAMP_BYTES) + self._add_lease(self.value_tail(key), lease_id)
        return pb.PutRequest(key=self.name(key), value=value, lease=lease_id).SerializeToString()

    def transaction(self, verb: int, key: int, stamp: int, revision: int) -> bytes:
        """Returns the serialized TxnRequest that an API server sends: it changes the key only if it has this revision."""
        name = self.name(key)
        if verb == DELETE:
            change = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=name))
        else:
            value = stamp.to_bytes(STAMP_BYTES) + self.value_tail(key)
            change = pb.RequestOp(request_put=pb.PutRequest(key=name, value=value))
        # A create reads nothing if it fails. kine recognizes each kind of write by such details.
        failure = [] if verb == CREATE else [pb.RequestOp(request_range=pb.RangeRequest(key=name))]
        compare = pb.Compare(key=name, target=pb.Compare.MOD, result=pb.Compare.EQUAL, mod_revision=revision)
        return pb.TxnRequest(compare=[compare], success=[change], failure=failure).SerializeToString()

    def parse_events(self, body: bytes) -> list[Event] | None:
        """Parses the end of a WatchResponse. Returns None if it contains anything but events."""
        try:
            # etcd usually sends each event in a message of its own. Decoding only the event takes half of the time.
            if len(body) > 3 and body[0] == EVENT_TAG:
                size, at = read_varint(body, 1)
                if at + size == len(body):
                    return self.convert((pb.Event.FromString(body[at:]),))
            response = pb.WatchResponse.FromString(body)
        except DecodeError, IndexError, OverflowError:
            return None
        if len(response.ListFields()) != 1:
            return None
        return self.convert(response.events)

    def convert(self, events: Sequence[Any]) -> list[Event]:
        """Converts protobuf events."""
        converted: list[Event] = []
        for event in events:
            kv = event.kv
            name, revision, value = kv.key, kv.mod_revision, kv.value
            key, tail = self._identify(name)
            origin, version = kv.create_revision, kv.version
            if event.type == _DELETE_EVENT:  # it has only a key and a revision
                verb, stamp = DELETE, DAMAGED if value or origin or version or kv.lease else FOREIGN
            else:
                verb = CREATE if origin == revision else UPDATE
                stamp = self._read_stamp(value, tail, kv.lease)
            if isinstance(key, str) and not name.startswith(self.prefix):  # no watcher has asked for it
                stamp = DAMAGED
            previous_revision = previous_stamp = 0
            if event.HasField("prev_kv"):
                previous = event.prev_kv
                previous_revision = previous.mod_revision or -1  # 0 would mean that there is no prev_kv
                is_same_key = previous.key == name
                previous_stamp = self._read_stamp(previous.value, tail, previous.lease) if is_same_key else DAMAGED
                if verb == DELETE:
                    origin, version = previous.create_revision, previous.version
                elif previous.create_revision != origin or previous.version != max(version - 1, 0):
                    previous_stamp = DAMAGED
            converted.append((revision, key, verb, stamp, previous_revision, previous_stamp, origin, version))
        return converted

    def select_items(self, kvs: Sequence[Any]) -> list[tuple[int, bytes]]:
        """Returns the number and the bytes of each KeyValue whose key is in the data set."""
        identify = self._identify
        return [(key, kv.SerializeToString()) for kv in kvs if isinstance(key := identify(kv.key)[0], int)]

    def parse_item(self, key: int, item: bytes) -> Event:
        """Returns an item of `select_items` in the form of an event."""
        kv = pb.KeyValue.FromString(item)
        return (
            kv.mod_revision,
            key,
            UPDATE,
            self._read_stamp(kv.value, self.value_tail(key), kv.lease),
            0,
            0,
            kv.create_revision,
            kv.version,
        )

    def _read_stamp(self, value: bytes, tail: bytes, lease: int) -> int:
        if lease:
            tail = self._add_lease(tail, lease)
        if value[STAMP_BYTES:] == tail:
            return int.from_bytes(value[:STAMP_BYTES]) or DAMAGED
        return DAMAGED if value[STAMP_BYTES:HEADER_BYTES] == self._run_id else FOREIGN
