"""Builds a compare-and-swap transaction without protobuf: puts a key if its mod_revision matches, else reads it.

Kubernetes sends this txn for every create and update. A client in the member's process need not build five nested messages
that are parsed again at once: `encode_put_if` returns the request bytes for the log, `plan_put_if` the plan for applying
them. Tests compare both with the messages of kvcluster.pb.

Upstream: OptimisticPut in client/v3/kubernetes/client.go.
"""

from __future__ import annotations

from typing import Final

from kvcluster.apply.kv import encode_put
from kvcluster.apply.requests import KeyRead, ParsedCompare, PutFields
from kvcluster.apply.txn_plan import PUT, RANGE, TxnPlan
from kvcluster.support.encoding.varints import encode_varint

_EQUAL: Final = 0
_MOD: Final = 2


def encode_put_if(fields: PutFields, mod_revision: int) -> bytes:
    """Encodes a TxnRequest: 1 compare (2 target, 3 key, 6 mod_revision), 2 success (2 put), 3 failure (1 range)."""
    key = fields.key
    key_size = encode_varint(len(key))
    compare = b"\x10\x02\x1a%b%b\x30%b" % (key_size, key, encode_varint(mod_revision))
    put = encode_put(fields)
    read = b"\x0a%b%b" % (key_size, key)
    put_size, read_size = encode_varint(len(put)), encode_varint(len(read))
    return b"".join(
        (
            b"\x0a",
            encode_varint(len(compare)),
            compare,
            b"\x12",
            encode_varint(1 + len(put_size) + len(put)),
            b"\x12",
            put_size,
            put,
            b"\x1a",
            encode_varint(1 + len(read_size) + len(read)),
            b"\x0a",
            read_size,
            read,
        )
    )


def plan_put_if(fields: PutFields, mod_revision: int) -> TxnPlan:
    compare = ParsedCompare(fields.key, b"", _MOD, _EQUAL, mod_revision)
    return TxnPlan([compare], [(PUT, fields)], [(RANGE, KeyRead(fields.key))], is_swap=True)
