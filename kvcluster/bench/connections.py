"""Opens the load tester's gRPC channels, whose `connection` takes calls without a task or future.

Upstream: etcd's tools/benchmark/cmd/util.go.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvcluster.client import Channel, open_channel, parse_endpoints
from kvcluster.errors import ConnectionLostError, KvClusterError

CONNECT_TIMEOUT_S = 5.0


class LoadError(KvClusterError):
    """The load test cannot start, or cannot continue."""


async def open_channels(endpoints: Sequence[str], count: int, *, offset: int = 0) -> list[Channel]:
    """Opens `count` connections, round-robin over the endpoints, starting at index `offset`.

    Raises ConfigError for an invalid endpoint. If a connection fails, closes the open ones and raises LoadError.
    """
    parsed = parse_endpoints(endpoints)
    channels: list[Channel] = []
    try:
        for number in range(count):
            endpoint = parsed[(offset + number) % len(parsed)]
            channels.append(await open_channel(endpoint, timeout_s=CONNECT_TIMEOUT_S))
    except BaseException as error:
        for channel in channels:
            channel.close()
        if isinstance(error, ConnectionLostError):
            raise LoadError(str(error)) from error
        raise
    return channels
