"""Converts between the client's types (interface.py) and etcd's protobuf messages.

The build_* functions turn arguments into request messages, and raise ValueError for invalid arguments. The decode_*
functions turn response messages into results.

Upstream: client/v3/op.go and compare.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import repeat
from operator import attrgetter

from kvcluster import pb
from kvcluster.client.interface import (
    Client,
    Compare,
    DeleteOp,
    DeleteResult,
    Event,
    GetResult,
    KeyValue,
    LeaseInfo,
    MemberInfo,
    Op,
    PutIfResult,
    PutOp,
    PutResult,
    RangeOp,
    RangeOptions,
    RangeResult,
    Status,
    TxnOp,
    TxnResult,
)
from kvcluster.support.configuration.arguments import check_call
from kvcluster.support.encoding.varints import encode_varint

_RESULTS = {"==": pb.Compare.EQUAL, "!=": pb.Compare.NOT_EQUAL, ">": pb.Compare.GREATER, "<": pb.Compare.LESS}
_TARGETS = {
    "version": (pb.Compare.VERSION, "version"),
    "create": (pb.Compare.CREATE, "create_revision"),
    "mod": (pb.Compare.MOD, "mod_revision"),
    "value": (pb.Compare.VALUE, "value"),
    "lease": (pb.Compare.LEASE, "lease"),
}
_DELETE = pb.Event.DELETE
# The first bytes of two fields of a PutRequest.
_KEY_TAG = b"\x0a"
_VALUE_TAG = b"\x12"

# For speed: takes a third of the time of KeyValue(...), which runs a Python function per record.
_new_tuple = tuple.__new__
_read_key_value = attrgetter(*KeyValue._fields)  # the message has the same names


# -- requests -------------------------------------------------------------------------------------------------------


def build_range(key: bytes, range_end: bytes, options: RangeOptions) -> pb.RangeRequest:
    """Builds a RangeRequest. Raises TypeError for an unknown option, and ValueError for an invalid value."""
    try:
        return pb.RangeRequest(key=key, range_end=range_end, **options)
    except ValueError:
        check_call(Client.range, (None, key, range_end), options)
        raise


def encode_put(key: bytes, value: bytes, lease: int, prev_kv: bool) -> bytes:
    """Returns a serialized PutRequest. It copies the value once, and protobuf would copy it three times."""
    options = pb.PutRequest(lease=lease, prev_kv=prev_kv).SerializeToString()
    return b"".join((_KEY_TAG, encode_varint(len(key)), key, _VALUE_TAG, encode_varint(len(value)), value, options))


def build_txn(compare: Sequence[Compare], success: Sequence[Op], failure: Sequence[Op]) -> pb.TxnRequest:
    """Builds a transaction. It is filled in place, because a constructor copies each nested message."""
    request = pb.TxnRequest(compare=[_build_compare(one) for one in compare])
    for op in success:
        _add_op(request.success.add, op)
    for op in failure:
        _add_op(request.failure.add, op)
    return request


def build_put_if(key: bytes, value: bytes, mod_revision: int, lease: int) -> pb.TxnRequest:
    """Builds the compare-and-swap that Kubernetes' storage uses: put if mod_revision matches, else read the key."""
    request = _build_if(key, mod_revision)
    put = request.success.add().request_put
    put.key = key
    put.value = value
    put.lease = lease
    return request


def build_delete_if(key: bytes, mod_revision: int) -> pb.TxnRequest:
    request = _build_if(key, mod_revision)
    request.success.add().request_delete_range.key = key
    return request


def _build_if(key: bytes, mod_revision: int) -> pb.TxnRequest:
    """Builds a transaction without its `success`. It is filled in place, because a constructor copies each nested message."""
    if mod_revision is None:  # protobuf rejects every other wrong type, but would take this for 0
        raise TypeError("mod_revision None: expected a whole number")
    request = pb.TxnRequest()
    request.compare.add(key=key, target=pb.Compare.MOD, result=pb.Compare.EQUAL, mod_revision=mod_revision)
    request.failure.add().request_range.key = key
    return request


def _build_compare(compare: Compare) -> pb.Compare:
    if compare.target not in _TARGETS:
        raise ValueError(f"compare target {compare.target!r}: expected one of {', '.join(_TARGETS)}")
    if compare.result not in _RESULTS:
        raise ValueError(f"compare result {compare.result!r}: expected one of {', '.join(_RESULTS)}")
    if isinstance(compare.operand, bytes) != (compare.target == "value"):
        raise ValueError(f"compare target {compare.target!r}: {compare.operand!r} has the wrong type")
    target, field = _TARGETS[compare.target]
    built = pb.Compare(key=compare.key, range_end=compare.range_end, target=target, result=_RESULTS[compare.result])
    setattr(built, field, compare.operand)
    return built


def _add_op(add: Callable[..., pb.RequestOp], op: Op) -> None:
    if isinstance(op, PutOp):
        add(request_put={"key": op.key, "value": op.value, "lease": op.lease, "prev_kv": op.prev_kv})
    elif isinstance(op, DeleteOp):
        add(request_delete_range={"key": op.key, "range_end": op.range_end, "prev_kv": op.prev_kv})
    elif isinstance(op, RangeOp):
        add(request_range=build_range(op.key, op.range_end, op.options))
    elif isinstance(op, TxnOp):
        add(request_txn=build_txn(op.compare, op.success, op.failure))
    else:
        raise ValueError(f"{op!r} is not a transaction operation")


# -- responses ------------------------------------------------------------------------------------------------------


def decode_key_value(kv: pb.KeyValue) -> KeyValue:
    return _new_tuple(KeyValue, _read_key_value(kv))


def _decode_key_values(kvs: Iterable[pb.KeyValue]) -> list[KeyValue]:
    return list(map(_new_tuple, repeat(KeyValue), map(_read_key_value, kvs)))  # it runs no Python code for a key


def decode_get(response: pb.RangeResponse) -> GetResult:
    kvs = response.kvs
    return GetResult(decode_key_value(kvs[0]) if kvs else None, response.header.revision)


def decode_range(response: pb.RangeResponse, revision: int) -> RangeResult:
    return RangeResult(_decode_key_values(response.kvs), response.count, response.more, revision)


def decode_put(response: pb.PutResponse, revision: int) -> PutResult:
    return PutResult(revision, decode_key_value(response.prev_kv) if response.HasField("prev_kv") else None)


def decode_delete(response: pb.DeleteRangeResponse, revision: int) -> DeleteResult:
    return DeleteResult(response.deleted, revision, _decode_key_values(response.prev_kvs))


def decode_txn(response: pb.TxnResponse, revision: int) -> TxnResult:
    """Decodes a transaction's response. Every nested result gets the transaction's `revision`."""
    return TxnResult(response.succeeded, revision, [_decode_op(one, revision) for one in response.responses])


def _decode_op(response: pb.ResponseOp, revision: int) -> PutResult | DeleteResult | RangeResult | TxnResult:
    if response.HasField("response_put"):
        return decode_put(response.response_put, revision)
    if response.HasField("response_range"):
        return decode_range(response.response_range, revision)
    if response.HasField("response_delete_range"):
        return decode_delete(response.response_delete_range, revision)
    return decode_txn(response.response_txn, revision)


def decode_put_if(response: pb.TxnResponse, revision: int) -> PutIfResult:
    """Decodes the response to build_put_if and build_delete_if."""
    if response.succeeded:
        return PutIfResult(True, revision)
    kvs = response.responses[0].response_range.kvs
    return PutIfResult(False, revision, decode_key_value(kvs[0]) if kvs else None)


def decode_events(events: Iterable[pb.Event], wants_prev_kv: bool) -> list[Event]:
    """Decodes the events of a watch. Looking for a `prev_kv` would be a tenth of the time, so only its watchers pay for that."""
    return [
        _new_tuple(
            Event,
            (
                event.type == _DELETE,
                _new_tuple(KeyValue, _read_key_value(event.kv)),
                decode_key_value(event.prev_kv) if wants_prev_kv and event.HasField("prev_kv") else None,
            ),
        )
        for event in events
    ]


def decode_lease_ttl(response: pb.LeaseTimeToLiveResponse) -> LeaseInfo:
    return LeaseInfo(response.ID, response.TTL, response.grantedTTL, response.keys)


def decode_members(members: Iterable[pb.Member]) -> list[MemberInfo]:
    return [
        MemberInfo(member.ID, member.name, list(member.peerURLs), list(member.clientURLs), member.isLearner)
        for member in members
    ]


def decode_status(response: pb.StatusResponse) -> Status:
    header = response.header
    return Status(
        header.cluster_id,
        header.member_id,
        header.revision,
        response.raftTerm,
        response.version,
        response.dbSize,
        response.leader,
        response.raftIndex,
        response.raftAppliedIndex,
        response.isLearner,
        list(response.errors),
        response.dbSizeInUse,
    )
