"""Auto-compaction: --auto-compaction-mode and --auto-compaction-retention.

    revision   keeps the last `retention` revisions; checked every INTERVAL_S
    periodic   keeps the revisions of the last retention period; checked every tenth of the period, at least every 6 minutes

Every member runs a compactor, but only the leader compacts. `Compactor` decides, without a clock; `run_compactor` polls it. In
periodic mode a new leader starts without a record of past revisions, so it compacts late rather than early (as in etcd).

Upstream: server/etcdserver/api/v3compactor.
"""

from __future__ import annotations

import logging
from collections import deque

from kvcluster.config import parse_retention
from kvcluster.embedded import EmbeddedClient
from kvcluster.errors import CompactedError, EtcdError
from kvcluster.member import Member
from kvcluster.support.timing.timers import LoopClock, TimerClock

log = logging.getLogger(__name__)

INTERVAL_S = 300.0
"""revInterval of etcd's revision compactor. The history may exceed the retention by the revisions of this time."""


class Compactor:
    """Decides when to compact. `retention` is in revisions or seconds. Call `due_revision` every `interval_s`."""

    def __init__(self, mode: str, retention: float) -> None:
        self._mode = mode
        self._retention = retention
        self._seen: deque[tuple[float, int]] = deque()
        self._done = 0
        self.interval_s = INTERVAL_S if mode == "revision" else min(retention, 3600.0) / 10

    def due_revision(self, now_s: float, revision: int) -> int | None:
        """Returns the revision to compact at, or None. `now_s` must be monotonic."""
        if self._mode == "revision":
            target = revision - int(self._retention)
        else:
            self._seen.append((now_s, revision))
            target = 0
            while self._seen and self._seen[0][0] <= now_s - self._retention:
                target = self._seen.popleft()[1]
        if target <= max(self._done, 1):
            return None
        self._done = target
        return target

    def retry(self) -> None:
        """Lets `due_revision` return the same revision again. Call it after a failed compaction."""
        self._done = 0

    def clear(self) -> None:
        """Clears the recorded revisions. Call it while this member is not the leader."""
        self._seen.clear()


def build_compactor(mode: str, retention: str) -> Compactor | None:
    """Builds a Compactor from the flag values, or returns None if the retention is 0 (off). Raises ConfigError."""
    kept = parse_retention(mode, retention)
    return Compactor(mode, kept) if kept else None


async def run_compactor(
    compactor: Compactor, member: Member, client: EmbeddedClient, clock: TimerClock | None = None
) -> None:
    """Compacts periodically until cancelled. Without a clock, it uses the real time."""
    clock = clock or LoopClock()
    while True:
        await clock.routine.sleep(compactor.interval_s)
        if not member.is_leader:
            compactor.clear()
            continue
        revision = compactor.due_revision(clock.monotonic_s(), member.store.revision)
        if revision is None:
            continue
        try:
            await client.compact(revision)
            log.info("compacted at revision %d", revision)
        except CompactedError:
            pass  # another client has compacted further
        except EtcdError as error:
            compactor.retry()
            log.warning("automatic compaction at revision %d: %s", revision, error)
