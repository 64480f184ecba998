"""Shortcuts that read and write strings instead of bytes, for the setup and assertions of a test."""

from __future__ import annotations

from kvcluster.client import prefix_end
from kvcluster.cluster.in_process.aio import AsyncCluster
from kvcluster.cluster.in_process.request_matching import to_bytes, to_string


async def put(cluster: AsyncCluster, key: str | bytes, value: str | bytes) -> int:
    """Writes a key.

    Args:
        key: The key. A string is encoded as UTF-8.
        value: The value. A string is encoded as UTF-8.

    Returns:
        The revision of the write.
    """
    with cluster.explaining_timeouts():
        return (await cluster.client().put(to_bytes(key), to_bytes(value))).revision


async def get(cluster: AsyncCluster, key: str | bytes) -> str | None:
    """Reads a key.

    Args:
        key: The key.

    Returns:
        The value as a string, with invalid UTF-8 escaped by backslashes, or None if the key does not exist.
    """
    with cluster.explaining_timeouts():
        kv = (await cluster.client().get(to_bytes(key))).kv
    return None if kv is None else to_string(kv.value)


async def keys(cluster: AsyncCluster, prefix: str | bytes = b"") -> list[str]:
    """Lists keys.

    Args:
        prefix: The prefix of the keys. By default, all keys.

    Returns:
        The keys as strings, sorted.
    """
    start = to_bytes(prefix)
    with cluster.explaining_timeouts():
        response = await cluster.client().range(start or b"\0", prefix_end(start), keys_only=True)
    return [to_string(kv.key) for kv in response.kvs]
