"""Lets `write_log` wait until its lines have left the API server, so that the next fault of a test cannot overtake them.

    log ──▶ kubelet (LogFollower) ──socket──▶ API server (ProxiedBody) ──▶ faults ──▶ client

Both ends of the socket count their bytes. A header of the kubelet's response tells which ends belong together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress

from apiserver.nodes.simulated.containers.run_log import FOLLOWER_HEADER, LogFollower
from apiserver.server.http import BodyStream
from apiserver.server.http.proxy.reverse_proxy import ProxiedBody
from kvcluster.support.timing import unpatched

STALL_S = 1.0
"""A client whose buffers have been full for this long does not read, so nothing waits for it. It is an estimate."""
FLUSH_S = 5.0
"""The limit of the whole wait, for clients that read slowly. It allows for a full log of 10 MiB at 2 MiB/s."""
POLL_S = 0.001
"""A line needs only a few turns of the event loop, so this is the shortest timeout of a selector."""


async def flush_logs(streams: Iterable[BodyStream | None], followers: Mapping[str, LogFollower]) -> None:
    """Waits until the followed logs among the API server's open streams have passed on the lines written so far."""
    bodies = [stream for stream in streams if isinstance(stream, ProxiedBody)]
    with suppress(TimeoutError):
        async with asyncio.timeout(FLUSH_S):
            for body in bodies:
                follower = followers.get(body.headers.get(FOLLOWER_HEADER, ""))
                if follower is not None:
                    await _flush(follower, body)
    await unpatched.sleep(0)  # an HTTP/2 connection writes its frames in the next turn


async def _flush(follower: LogFollower, body: ProxiedBody) -> None:
    # Both targets are fixed before their waits, because the container may keep writing.
    line_count = follower.log.total
    while follower.line_count < line_count and not follower.is_closed and _is_flowing(body):
        await unpatched.sleep(POLL_S)
    sent_bytes = follower.sent_bytes
    while body.received_bytes < sent_bytes and _is_flowing(body):
        await unpatched.sleep(POLL_S)


def _is_flowing(body: ProxiedBody) -> bool:
    return not body.is_closed and asyncio.get_running_loop().time() < body.blocked_since_s + STALL_S
