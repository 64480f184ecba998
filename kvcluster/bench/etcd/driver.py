"""The driver.PuttingDriver for etcd."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial

from kvcluster import pb
from kvcluster.bench.channels.connections import RANGE, STATUS, BenchChannel, LoadError, open_channels
from kvcluster.bench.channels.dialing import connect_to_any
from kvcluster.bench.channels.reconnecting import ReconnectingChannel
from kvcluster.bench.driver import (
    Deliveries,
    DriverContext,
    Failure,
    Listed,
    Put,
    PutsDone,
    Read,
    ReadDone,
    Watcher,
    Write,
    WriteDone,
    make_tasks,
)
from kvcluster.bench.etcd.churn import open_and_cancel_watch
from kvcluster.bench.etcd.codec import Codec
from kvcluster.bench.etcd.watchers import EtcdWatchers
from kvcluster.bench.etcd.writing import LeasePutter, Putter, TransactionWriter
from kvcluster.bench.model import Readers, Watchers, Writers
from kvcluster.bench.observer import observe_member
from kvcluster.bench.ownership import check_compaction, check_overwrites
from kvcluster.bench.permissions import check_permissions
from kvcluster.errors import NotSupportedForLearnerError
from kvcluster.wire import Outcome, codes

MOVE_LEADER = "/etcdserverpb.Maintenance/MoveLeader"
COMPACT = "/etcdserverpb.KV/Compact"


def make_driver(context: DriverContext) -> EtcdDriver:
    return EtcdDriver(context)


class EtcdDriver:
    """Each administrative request has a new connection, because an older one's auth token may have expired."""

    keeps_stamps = False
    transport = ""

    def __init__(self, context: DriverContext) -> None:
        self._context = context
        self._plan = context.plan
        self._codec = Codec(context.plan, context.model)
        self._writers: list[Putter | LeasePutter | TransactionWriter] = []
        self._watchers: EtcdWatchers | None = None
        self._read_channels: list[ReconnectingChannel] = []
        self._observers = make_tasks(context.interrupt)

    async def set_up(self) -> None:
        await check_permissions(self._plan)
        actions = {incident.action for incident in self._context.model.incidents}
        if "compaction" in actions:
            await check_compaction(self._plan)
        await check_overwrites(self._plan)
        if "leader-change" in actions:
            async with self._connect_to_all() as channels:
                await self._find_transfer(channels)

    async def open_writer(self, writers: Writers, done: WriteDone, *, is_preload: bool = False) -> Write:
        writer = TransactionWriter(self._context, writers, self._codec, done)
        self._writers.append(writer)
        await writer.connect()
        return writer.write

    def take_lineages(self) -> list[tuple[int, int, int]]:
        return []

    async def open_putter(self, writers: Writers, done: PutsDone, failed: Callable[[int, Failure], object]) -> Put:
        putter = Putter(self._context, writers, self._codec, done, failed)
        self._writers.append(putter)
        await putter.connect()
        return putter.put

    async def open_lease_client(self, writers: Writers) -> LeasePutter:
        putter = LeasePutter(self._context, writers, self._codec)
        self._writers.append(putter)
        await putter.connect()
        return putter

    async def open_reader(self, readers: Readers, done: ReadDone) -> Read:
        if readers.connections_of:
            assert self._watchers is not None
            channels = list(self._watchers.channels.values())
        else:
            opened = await open_channels(self._plan, readers.conns)
            channels = [ReconnectingChannel(self._context, channel) for channel in opened]
            self._read_channels += channels
            if not self._context.model.writers:  # a writer observes all members
                for endpoint in range(len(opened), len(self._plan.endpoints)):
                    observing = observe_member(self._context, endpoint, opened[0].tls_context)
                    self._observers.start(observing, "observer of a member")

        def send(ticket: int, request: pb.RangeRequest, items: list[tuple[int, bytes]]) -> None:
            channel = channels[ticket % len(channels)]
            channel.call_unary(RANGE, request.SerializeToString(), partial(on_response, ticket, request, items))

        def finish(ticket: int, outcome: Outcome) -> None:
            if outcome.code:
                done(ticket, Failure(f"{outcome.details or 'no message'} (code {outcome.code})"), None)
            else:
                done(ticket, None, None)

        def on_response(
            ticket: int, request: pb.RangeRequest, items: list[tuple[int, bytes]], outcome: Outcome
        ) -> None:
            if outcome.code or readers.request == "get":
                finish(ticket, outcome)
                return
            page = pb.RangeResponse.FromString(outcome.payload)
            items += self._codec.select_items(page.kvs)
            # As in an API server, the next page begins after the last key, at the revision of the first page.
            request.revision = request.revision or page.header.revision
            if request.limit and page.more and page.kvs:
                request.key = page.kvs[-1].key + b"\0"
                send(ticket, request, items)
            else:
                done(ticket, None, Listed(request.revision, items, self._codec.parse_item))

        def read(ticket: int, key: int) -> None:
            request = pb.RangeRequest(key=self._codec.name(key), serializable=not readers.consistent)
            if readers.request == "list":
                request.key, request.range_end = self._codec.prefix_range(readers.part, key)
                request.limit = readers.page_size
            send(ticket, request, [])

        def watch(ticket: int, key: int) -> None:
            open_and_cancel_watch(channels[ticket % len(channels)], self._codec.name(key), partial(finish, ticket))

        return watch if readers.request == "watch" else read

    def open_watchers(self, group: Watchers, watchers: Sequence[Watcher], deliveries: Deliveries) -> EtcdWatchers:
        self._watchers = EtcdWatchers(self._context, group, watchers, deliveries, self._codec, self.revision)
        return self._watchers

    async def revision(self) -> int:
        # A read gives the revision to every user; in etcd 3.6 a status request requires the root role.
        response = await self._read_key(0)
        return int(response.header.revision)

    async def has_key(self, key: int) -> bool:
        response = await self._read_key(key)
        return bool(response.kvs)

    async def describe_flow_control(self) -> str:
        return ""

    async def prepare_compaction(self) -> int:
        # Another client may have written a key since the set-up. What it writes after this revision keeps its history.
        revision = await self.revision()
        await check_compaction(self._plan)
        return revision

    async def compact(self, revision: int) -> None:
        """Also waits until the server has removed the old revisions."""
        request = pb.CompactionRequest(revision=revision, physical=True).SerializeToString()
        async with self._connect() as channel:
            await self._call(channel, COMPACT, request, "the compaction")

    async def change_leader(self) -> None:
        async with self._connect_to_all() as channels:
            leader, transferee_id = await self._find_transfer(channels)
            request = pb.MoveLeaderRequest(targetID=transferee_id).SerializeToString()
            await self._call(leader, MOVE_LEADER, request, "the leader change")

    async def clean_up(self) -> None:
        """Does nothing: as with every etcd workload, the keys stay unless the user passes `--delete` (cleanup.py)."""

    async def close(self) -> None:
        for writer in self._writers:
            await writer.close()
        for channel in self._read_channels:
            channel.close()
        await self._observers.stop()

    async def _read_key(self, key: int) -> pb.RangeResponse:
        """Makes a linearizable read, which waits for the end of an outage and avoids a learner. Raises LoadError."""
        request = pb.RangeRequest(key=self._codec.name(key)).SerializeToString()
        async with self._connect() as channel:
            outcome = await channel.call(RANGE, request, self._plan.timeout_s)
        if outcome.ok:
            return pb.RangeResponse.FromString(outcome.payload)
        reason = f"reading a key failed at {channel.channel.endpoint}: {outcome.details} (code {outcome.code})"
        if outcome.code != codes.UNAVAILABLE and outcome.details != NotSupportedForLearnerError.message:
            raise LoadError(reason)
        with contextlib.closing(await connect_to_any(self._context, reason)) as channel:
            return pb.RangeResponse.FromString(await self._call(channel, RANGE, request, "reading a key"))

    @contextlib.asynccontextmanager
    async def _connect(self) -> AsyncIterator[BenchChannel]:
        """Connects to the first endpoint, or to any that works if that fails."""
        try:
            (channel,) = await open_channels(self._plan, 1)
        except LoadError as error:
            channel = await connect_to_any(self._context, str(error))
        with contextlib.closing(channel):
            yield channel

    @contextlib.asynccontextmanager
    async def _connect_to_all(self) -> AsyncIterator[list[BenchChannel]]:
        channels = await open_channels(self._plan, len(self._plan.endpoints))
        try:
            yield channels
        finally:
            for channel in channels:
                channel.close()

    async def _find_transfer(self, channels: Sequence[BenchChannel]) -> tuple[BenchChannel, int]:
        """Returns the channel to the leader, and the ID of another voting member among the endpoints."""
        statuses = []
        for channel in channels:
            statuses.append(pb.StatusResponse.FromString(await self._call(channel, STATUS, b"", "a status request")))
        for channel, status in zip(channels, statuses, strict=True):
            if status.header.member_id == status.leader:
                for other in statuses:
                    if other.header.member_id != status.leader and not other.isLearner:
                        return channel, other.header.member_id
        raise LoadError(
            "the scenario leader-change needs the leader and another voting member among the endpoints: "
            "list all members of a cluster that has several"
        )

    async def _call(self, channel: BenchChannel, path: str, request: bytes, description: str) -> bytes:
        outcome = await channel.call(path, request, self._plan.timeout_s)
        if not outcome.ok:
            endpoint = channel.channel.endpoint
            raise LoadError(f"{description} failed at {endpoint}: {outcome.details} (code {outcome.code})")
        return outcome.payload
