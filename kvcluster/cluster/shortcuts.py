"""Shortcuts that read and write strings instead of bytes, for the setup and assertions of a test."""

from __future__ import annotations

from kvcluster.client import prefix_end
from kvcluster.cluster.aio import AsyncCluster


async def put(cluster: AsyncCluster, key: str | bytes, value: str | bytes) -> int:
    """Writes a key.

    Args:
        key: The key. A string is encoded as UTF-8.
        value: The value. A string is encoded as UTF-8.

    Returns:
        The revision of the write.
    """
    return (await cluster.client().put(_encode(key), _encode(value))).revision


async def get(cluster: AsyncCluster, key: str | bytes) -> str | None:
    """Reads a key.

    Args:
        key: The key.

    Returns:
        The value as a string, with invalid UTF-8 escaped by backslashes, or None if the key does not exist.
    """
    kv = (await cluster.client().get(_encode(key))).kv
    return None if kv is None else kv.value.decode(errors="backslashreplace")


async def keys(cluster: AsyncCluster, prefix: str | bytes = b"") -> list[str]:
    """Lists keys.

    Args:
        prefix: The prefix of the keys. By default, all keys.

    Returns:
        The keys as strings, sorted.
    """
    start = _encode(prefix)
    response = await cluster.client().range(start or b"\0", prefix_end(start), keys_only=True)
    return [kv.key.decode(errors="backslashreplace") for kv in response.kvs]


def _encode(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text
