"""Reads and writes with text instead of bytes, for the preparations and checks of a test."""

from __future__ import annotations

from kvcluster.client import prefix_end
from kvcluster.cluster.aio import AsyncCluster


async def put(cluster: AsyncCluster, key: str | bytes, value: str | bytes) -> int:
    """Writes the value of a key. Returns the revision."""
    return (await cluster.client().put(_encode(key), _encode(value))).revision


async def get(cluster: AsyncCluster, key: str | bytes) -> str | None:
    """The value of a key as text (bytes that are not UTF-8 become \\xNN), or None."""
    kv = (await cluster.client().get(_encode(key))).kv
    return None if kv is None else kv.value.decode(errors="backslashreplace")


async def keys(cluster: AsyncCluster, prefix: str | bytes = b"") -> list[str]:
    """The keys that begin with `prefix`, sorted."""
    start = _encode(prefix)
    found = await cluster.client().range(start or b"\0", prefix_end(start), keys_only=True)
    return [kv.key.decode(errors="backslashreplace") for kv in found.kvs]


def _encode(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text
