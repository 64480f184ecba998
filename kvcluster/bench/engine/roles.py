"""Divides a model between worker processes. It is pure.

Each entry of the model gets up to `plan.workers` processes of its own. So the catch-up of one group of watchers does not delay
another group within the load tester. The watchers come first, then the readers, then the writers.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

from kvcluster.bench.model import Model, Readers, Watchers, Writers
from kvcluster.bench.plan import Plan


@dataclass(frozen=True, kw_only=True)
class Role:
    """The work of one process. The rates, clients and connections of `writers` and `readers` are this process's share.

    Attributes:
        watcher_numbers: The watchers of `group` that this process runs.
        entry: The index of `writers` in the model.
        keys: The keys that `writers` write.
        total: The number of measured writes, if the plan has no duration.
        offset_s: The delay of the first request of an open loop, so that the processes take turns.
        max_workers: The most processes that can share the work of this entry of the model, or None if there is no limit.
    """

    group: Watchers | None = None
    watcher_numbers: range = range(0)
    readers: tuple[Readers, ...] = ()
    writers: Writers | None = None
    entry: int = 0
    keys: range = range(0)
    total: int = 0
    offset_s: float = 0.0
    max_workers: int | None = None

    @property
    def is_writer(self) -> bool:
        """Whether the process has neither watchers nor readers. The first such process preloads, and runs the incidents."""
        return self.group is None and not self.readers


def assign_roles(plan: Plan, model: Model) -> list[Role]:
    """Returns the role of each process. There is always a writer, even if it has nothing to write."""
    roles = []
    for group in model.watchers:
        # Watchers that share a stream or a connection must be in one process.
        bundle_size = max(group.per_stream, group.per_connection)
        bundles = math.ceil(group.count / bundle_size)
        count = min(plan.workers, bundles)
        sharing = [readers for readers in model.readers if readers.connections_of == group.name]
        for index in range(count):
            first, stop = index * bundles // count, (index + 1) * bundles // count
            numbers = range(first * bundle_size, min(stop * bundle_size, group.count))
            shares = [_share_of_readers(readers, count, index) for readers in sharing]
            own_readers = tuple(filter(None, shares))
            roles.append(Role(group=group, watcher_numbers=numbers, readers=own_readers, max_workers=bundles))
    for readers in model.readers:
        if not readers.connections_of:
            max_workers = None if readers.rate else readers.clients
            for index in range(plan.workers):
                if share := _share_of_readers(readers, plan.workers, index):
                    offset_s = index / readers.rate if readers.rate else 0.0
                    roles.append(Role(readers=(share,), offset_s=offset_s, max_workers=max_workers))
    for entry in range(len(model.writers)):
        roles += _divide_writers(plan, model, entry)
    if not model.writers:
        roles.append(Role())
    return roles


def _divide_writers(plan: Plan, model: Model, entry: int) -> list[Role]:
    writers = model.writers[entry]
    keys = model.find_written_keys(writers)
    limits = []
    if not writers.rate:
        limits.append(writers.clients)
    if not plan.duration_s:
        limits.append(plan.put_total)
    if model.is_conditional(writers):  # each key has one writer
        limits.append(len(keys))
    count = min([plan.workers, *limits])
    roles = []
    for index in range(count):
        share = replace(
            writers,
            rate=writers.rate / count,
            clients=max(_share(writers.clients, count, index), 1),
            conns=max(_share(writers.conns, count, index), 1) if writers.conns else 0,
        )
        roles.append(
            Role(
                writers=share,
                entry=entry,
                keys=keys[index::count] if len(keys) >= count else keys,
                total=_share(plan.put_total, count, index),
                offset_s=index / writers.rate if writers.rate else 0.0,
                max_workers=min(limits, default=None),
            )
        )
    return roles


def _share_of_readers(readers: Readers, count: int, index: int) -> Readers | None:
    clients = _share(readers.clients, count, index)
    if not clients and not readers.rate:
        return None
    conns = _share(readers.conns, count, index)
    return replace(readers, rate=readers.rate / count, clients=max(clients, 1), conns=max(conns, 1))


def _share(amount: int, count: int, index: int) -> int:
    """Returns share `index` of `count`. The shares add up to `amount`, and differ by at most one."""
    return len(range(index, amount, count))
