"""Reads objects that kube-apiserver has stored: built-in kinds in protobuf, some possibly encrypted at rest.

An object in protobuf is converted to JSON, in the version that this server stores, and gets the defaults that are newer than the
object. The store keeps the old bytes until the next write. Encrypted objects cannot be read, nor those in a version that is no
longer served; clients do not see them.

Upstream: apimachinery/pkg/runtime/serializer/protobuf.
"""

from __future__ import annotations

from apiserver.errors import StatusError
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.meta import split_api_version
from apiserver.objects.protobuf import MAGIC, ProtobufError, decode_message, open_envelope
from apiserver.server.storage import encode_value
from kvcluster.client import Client, prefix_end

ENCRYPTED = b"k8s:enc:"
"""The prefix of values that kube-apiserver has encrypted (--encryption-provider-config)."""
INTERNAL_KINDS = ("RangeAllocation",)
"""The kinds that kube-apiserver stores for itself, and does not serve."""
PREFIX = b"/registry/"
PAGE_KEYS = 1000
"""The keys per read, so that a large store is not in memory twice. Smaller pages need more round trips."""


def convert_stored(catalog: Catalog, value: bytes) -> bytes | None:
    """Converts a stored object to JSON. Returns None if it cannot be read."""
    if value.startswith(b"{"):
        return value
    try:
        envelope = open_envelope(value)
        resource = catalog.find_kind(*split_api_version(envelope.api_version), envelope.kind)
        if resource is None:
            return None
        obj = decode_message(resource.schema_name, envelope.message)
    except ProtobufError, StatusError:
        return None
    obj = {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": {}, **obj}
    obj = resource.as_stored(obj)
    if resource.hub is not None:
        obj = resource.to_hub(obj)
    resource.rules.defaults(obj)
    return encode_value(obj)


async def find_unreadable(store: Client, catalog: Catalog) -> dict[str, str]:
    """Returns the keys of objects that clients do not see, without "/registry/", and for each the reason."""
    reasons: dict[str, str] = {}
    start, end = PREFIX, prefix_end(PREFIX)
    while True:
        page = await store.range(start, end, limit=PAGE_KEYS)
        for kv in page.kvs:
            if reason := _find_reason(catalog, kv.value):
                reasons[kv.key.removeprefix(PREFIX).decode(errors="replace")] = reason
        if not page.more:
            return reasons
        start = page.kvs[-1].key + b"\0"


def _find_reason(catalog: Catalog, value: bytes) -> str:
    """Returns the reason why an object cannot be read, or "" if it can."""
    if value.startswith(ENCRYPTED):
        return "encrypted"
    if not value.startswith(MAGIC):
        return ""
    try:
        api_version, kind, _ = open_envelope(value)
        is_served = catalog.find_kind(*split_api_version(api_version), kind) is not None
    except ProtobufError, StatusError:
        return "corrupt"
    return "" if is_served or kind in INTERNAL_KINDS else f"{api_version} {kind} is not served"
