"""The keys, values, requests and events of a watch test on etcd.

    key     the prefix and a number, padded with zeros
    value   | stamp, 8 bytes | id of the run, 8 bytes | padding | ownership.MARK |      big endian; at least 24 bytes

The padding of a key with a lease begins with the lease's ID, in 8 bytes. So each event shows whether its lease is right.

Upstream for the transactions: Kubernetes' storage/etcd3/store.go.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.bench.driver import CREATE, DAMAGED, DELETE, FOREIGN, UPDATE, Event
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


class Codec:
    """Translates between the numbers of the model and the bytes of etcd.

    Attributes:
        keys: The key for each number.
    """

    def __init__(self, plan: Plan, key_count: int) -> None:
        self.prefix = plan.prefix.encode()
        digits = plan.count_key_digits(key_count)
        self.keys = [b"%s%0*d" % (self.prefix, digits, number) for number in range(key_count)]
        self._numbers = {key: number for number, key in enumerate(self.keys)}
        self._run_id = bytes.fromhex(plan.run_id)
        self.value_tail = self._run_id.ljust(plan.val_size - STAMP_BYTES - len(MARK), b"x") + MARK
        # All puts have the same layout, so one is serialized by joining its pieces.
        self._before_key = b"\x0a" + encode_varint(len(self.keys[0]))
        self._before_value = b"\x12" + encode_varint(STAMP_BYTES + len(self.value_tail))
        sizes = map(len, (self._before_key, self.keys[0], self._before_value, self.value_tail))
        self._pack_put = struct.Struct(">{}s{}s{}sQ{}s".format(*sizes)).pack

    def key_range(self, keys: range, *, is_prefix: bool = False) -> tuple[bytes, bytes]:
        """Returns the (key, range_end) of a request for adjacent keys, or for the whole prefix."""
        if is_prefix:
            return self.prefix, prefix_end(self.prefix)
        if len(keys) == 1:
            return self.keys[keys[0]], b""
        return self.keys[keys[0]], self.keys[keys[-1]] + b"\0"

    def puts(self, keys: Sequence[int], stamps: Sequence[int]) -> list[bytes]:
        """Returns serialized PutRequests."""
        pack, before_key, before_value, tail = self._pack_put, self._before_key, self._before_value, self.value_tail
        names = self.keys
        return [
            pack(before_key, names[key], before_value, stamp, tail) for key, stamp in zip(keys, stamps, strict=True)
        ]

    def put_with_lease(self, key: int, stamp: int, lease_id: int) -> bytes:
        """Returns a serialized PutRequest."""
        value = stamp.to_bytes(STAMP_BYTES) + self._build_tail(lease_id)
        return pb.PutRequest(key=self.keys[key], value=value, lease=lease_id).SerializeToString()

    def _build_tail(self, lease_id: int) -> bytes:
        ids = self._run_id + lease_id.to_bytes(LEASE_BYTES, signed=True)
        return ids.ljust(len(self.value_tail) - len(MARK), b"x") + MARK

    def transaction(self, verb: int, key: int, stamp: int, revision: int) -> bytes:
        """Returns the serialized TxnRequest that an API server sends: it changes the key only if it has this revision."""
        name = self.keys[key]
        if verb == DELETE:
            change = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=name))
        else:
            value = stamp.to_bytes(STAMP_BYTES) + self.value_tail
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
            key: int | str | None = self._numbers.get(name)
            origin, version = kv.create_revision, kv.version
            if event.type == _DELETE_EVENT:  # it has only a key and a revision
                verb, stamp = DELETE, DAMAGED if value or origin or version or kv.lease else FOREIGN
            else:
                verb = CREATE if origin == revision else UPDATE
                stamp = self._read_stamp(value, kv.lease)
            if key is None:
                key = name.decode(errors="backslashreplace")
                if not name.startswith(self.prefix):  # no watcher has asked for it
                    stamp = DAMAGED
            previous_revision = previous_stamp = 0
            if event.HasField("prev_kv"):
                previous = event.prev_kv
                previous_revision = previous.mod_revision or -1  # 0 would mean that there is no prev_kv
                previous_stamp = self._read_stamp(previous.value, previous.lease) if previous.key == name else DAMAGED
                if verb == DELETE:
                    origin, version = previous.create_revision, previous.version
                elif previous.create_revision != origin or previous.version != max(version - 1, 0):
                    previous_stamp = DAMAGED
            converted.append((revision, key, verb, stamp, previous_revision, previous_stamp, origin, version))
        return converted

    def select_items(self, kvs: Sequence[Any]) -> list[tuple[int, bytes]]:
        """Returns the number and the bytes of each KeyValue whose key is in the data set."""
        numbers = self._numbers
        return [(key, kv.SerializeToString()) for kv in kvs if (key := numbers.get(kv.key)) is not None]

    def parse_item(self, key: int, item: bytes) -> Event:
        """Returns an item of `select_items` in the form of an event."""
        kv = pb.KeyValue.FromString(item)
        return (
            kv.mod_revision,
            key,
            UPDATE,
            self._read_stamp(kv.value, kv.lease),
            0,
            0,
            kv.create_revision,
            kv.version,
        )

    def _read_stamp(self, value: bytes, lease: int) -> int:
        tail = self._build_tail(lease) if lease else self.value_tail
        if value[STAMP_BYTES:] == tail:
            return int.from_bytes(value[:STAMP_BYTES]) or DAMAGED
        return DAMAGED if value[STAMP_BYTES:HEADER_BYTES] == self._run_id else FOREIGN
