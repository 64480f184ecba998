"""How a member writes its WAL: group commit, full disks and failed fsyncs."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from threading import get_ident
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp import ClientSession

from kvcluster.client import Alarm, PutOp
from kvcluster.embedded import EmbeddedClient
from kvcluster.errors import NoSpaceError, StoppedError
from kvcluster.member import LeaseRequest, Member, MemberConfig, MemberRecord
from kvcluster.raft import Entry, EntryType, Message, MessageType
from kvcluster.server import ClientListener, Driver
from kvcluster.wal import DirFiles, DiskStorage

pytestmark = pytest.mark.logs_errors("the disk is full", "cannot be written")


class Disk(DirFiles):
    """A directory on a disk with `free_bytes` left. `on_sync` is called before each fsync of the log."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.free_bytes = 1 << 30
        self.on_sync: Callable[[], object] = lambda: None

    def append(self, name: str, data: bytes) -> None:
        self._use(len(data))
        super().append(name, data)

    def write(self, name: str, chunks: Iterable[bytes], header: Callable[[], bytes] = bytes) -> None:
        chunks = list(chunks)
        self._use(sum(map(len, chunks)))
        super().write(name, chunks, header)

    def remove(self, name: str) -> None:
        self.free_bytes += len(self.read(name))
        super().remove(name)

    def sync(self, name: str) -> None:
        self.on_sync()
        super().sync(name)

    def _use(self, size: int) -> None:
        if size > self.free_bytes:
            raise OSError(errno.ENOSPC, "No space left on device")
        self.free_bytes -= size


@pytest.fixture
def disk(tmp_path: Path) -> Disk:
    return Disk(tmp_path)


@asynccontextmanager
async def running(disk: Disk, **settings: float) -> AsyncIterator[tuple[Any, EmbeddedClient]]:
    """Runs a single member with its log on the disk and `settings` for its DiskWriter. Yields (driver, client)."""
    config = MemberConfig(id=1, members=(MemberRecord(1, "alone", ("http://127.0.0.1:0",), ()),))
    storage = DiskStorage(disk, [1])
    driver = Driver(Member(config, storage), storage, tick_s=0.01)
    assert driver.disk is not None
    for name, value in settings.items():
        setattr(driver.disk, name, value)
    driver.start()
    await driver.until(lambda: driver.member.is_published)
    try:
        yield driver, EmbeddedClient(lambda: driver)
    finally:
        driver.stop()
        await driver.close_disk()


async def test_requests_that_arrive_during_an_fsync_share_the_next_one(disk: Disk):
    loop = asyncio.get_running_loop()
    async with running(disk, fast_s=0.0) as (_, client):  # no disk is that fast, so fsyncs run on another thread
        puts: list[asyncio.Future[Any]] = []
        syncs: list[int] = []

        async def put_more() -> None:
            puts.extend(asyncio.ensure_future(client.put(b"k", b"v")) for _ in range(100))

        def put_during_the_first() -> None:
            syncs.append(1)
            if len(syncs) == 1:
                asyncio.run_coroutine_threadsafe(put_more(), loop).result()

        disk.on_sync = put_during_the_first
        await client.put(b"first", b"v")
        await asyncio.gather(*puts)
        assert len(syncs) == 2


async def test_writes_during_background_work_add_no_steps_to_an_iteration_of_the_event_loop(disk: Disk):
    """Otherwise the iterations grow during a long backup, until the leader misses its heartbeats."""
    async with running(disk, fast_s=0.0) as (driver, client):
        steps = 0

        def step() -> None:
            nonlocal steps
            steps += 1
            driver.member.deferred_calls.append(step)

        step()
        for _ in range(5):
            await client.put(b"k", b"v")
        steps = 0
        await asyncio.sleep(0)
        assert steps == 1


@pytest.mark.parametrize(("fast_s", "is_in_loop"), [(0.0, False), (1000.0, True)])
async def test_fsync_runs_in_the_event_loop_only_if_the_disk_is_fast(disk: Disk, fast_s: float, is_in_loop: bool):
    async with running(disk, fast_s=fast_s) as (_, client):
        threads: set[int] = set()
        disk.on_sync = lambda: threads.add(get_ident())
        await client.put(b"k", b"v")
        assert (threads == {get_ident()}) is is_in_loop


async def test_renewals_of_leases_do_not_wait_for_the_disk(disk: Disk):
    """A client may have many leases on one stream, which are renewed one after the other."""
    members = tuple(MemberRecord(id, f"m{id}", (f"http://m{id}:1",), ()) for id in (1, 2, 3))
    storage, sent = DiskStorage(disk, [1, 2, 3]), list[Any]()
    driver = Driver(Member(MemberConfig(id=1, members=members), storage), storage, SimpleNamespace(send=sent.extend))
    sent_before: asyncio.Queue[list[Any]] = asyncio.Queue()
    disk.on_sync = lambda: driver.loop.call_soon_threadsafe(sent_before.put_nowait, list(sent))
    driver.start()
    try:
        driver.deliver(Message(MessageType.APP, 1, 2, term=1, entries=[Entry(1, 1, EntryType.NORMAL, b"")]))
        driver.member.leader_requests.renew(7, lambda result: None)
        assert [type(message) for message in await sent_before.get()] == [LeaseRequest]
    finally:
        driver.stop()
        await driver.close_disk()


async def test_full_disk_rejects_writes_until_there_is_space(disk: Disk, caplog: pytest.LogCaptureFixture):
    async with running(disk, retry_s=0.01) as (driver, client):
        disk.free_bytes = 0
        await client.put(b"a", b"uses the reserved space")
        with pytest.raises(NoSpaceError):
            await client.put(b"b", b"v")
        assert "writes are rejected until there is space" in caplog.text
        assert (await client.delete(b"a")).deleted == 1
        assert (await client.status()).errors == ["disk: no space left", "memberID:1 alarm:NOSPACE "]
        await driver.until(lambda: "alarm NOSPACE of member 1 was raised" in caplog.text)
        disk.free_bytes = 1 << 30
        await driver.until(lambda: "alarm NOSPACE of member 1 was disarmed" in caplog.text)
        await client.put(b"b", b"v")


async def fill(disk: Disk, driver: Driver, client: EmbeddedClient) -> None:
    """Fills the disk, and waits for the alarm."""
    disk.free_bytes = 0
    await client.delete(b"a")
    await driver.until(lambda: driver.member.has_no_space_alarm and not driver.member.disk.has_space)


async def pass_ticks(driver: Driver) -> None:
    """Waits long enough for the member to disarm an alarm."""
    end_tick = driver.member.now_tick + 5
    await driver.until(lambda: driver.member.now_tick >= end_tick)


async def test_alarm_of_a_full_disk_is_disarmed_after_a_restart_with_space(disk: Disk):
    async with running(disk) as (driver, client):
        await fill(disk, driver, client)
    async with running(disk) as (driver, client):
        await pass_ticks(driver)
        assert await client.alarms(), "disarmed, although the disk is still full"
    disk.free_bytes = 1 << 30
    async with running(disk) as (driver, client):
        await driver.until(lambda: not driver.member.has_no_space_alarm)
        await client.put(b"b", b"v")
        await client.arm(Alarm(1, "NOSPACE"))
    async with running(disk) as (driver, client):
        await pass_ticks(driver)
        assert await client.alarms(), "a later alarm was taken for that of the disk"


async def test_alarm_with_another_cause_outlasts_a_full_disk(disk: Disk):
    async with running(disk, retry_s=0.01) as (driver, client):
        await client.arm(Alarm(1, "NOSPACE"))
        await fill(disk, driver, client)
        disk.free_bytes = 1 << 30
        await driver.until(lambda: driver.member.disk.has_space)
        await pass_ticks(driver)
        assert await client.alarms() == [Alarm(1, "NOSPACE")]


async def test_stopped_member_does_not_poll_for_disk_space(disk: Disk):
    """Another one may use the directory by then."""
    async with running(disk, retry_s=0.0) as (driver, client):
        await fill(disk, driver, client)
    before = disk.free_bytes = 1 << 30
    driver.wake()
    await asyncio.get_running_loop().shutdown_default_executor()
    assert disk.free_bytes == before


async def test_write_waits_until_the_disk_has_space_for_it(disk: Disk):
    async with running(disk, retry_s=0.01) as (driver, client):
        listener = ClientListener(driver)
        url = await listener.start()
        disk.free_bytes = -(1 << 20)  # even the reserved space is not enough
        putting = asyncio.ensure_future(client.put(b"k", b"v"))
        await driver.until(lambda: bool(driver.member.disk_problem))
        assert not putting.done() and (await client.get(b"k", serializable=True)).kv is None
        assert (await client.status()).errors == ["disk: [Errno 28] No space left on device"]
        async with ClientSession() as session, session.get(f"{url}/health") as response:
            assert await response.json(content_type=None) == {
                "health": "false",
                "reason": "DISK [Errno 28] No space left on device",
            }
        disk.free_bytes = 1 << 30
        await putting
        await listener.stop()
    async with running(disk) as (_, client):
        assert (await client.get(b"k")).kv


async def test_member_stops_after_a_failed_fsync(disk: Disk):
    """The kernel reports lost data only once, so a second fsync would succeed. Only a restart shows what is on the disk."""

    def fail() -> None:
        raise OSError(errno.EIO, "Input/output error")

    async with running(disk) as (driver, client):
        disk.on_sync = fail
        with pytest.raises(StoppedError):
            await client.put(b"k", b"v")
        with pytest.raises(OSError, match="the log can no longer be written: .*Input/output error"):
            await asyncio.shield(driver.failed)


@pytest.mark.integration
async def test_no_turn_ends_in_the_middle_of_the_replay(disk: Disk):
    """A serializable read would return a revision from long before the restart."""
    async with running(disk) as (_, client):
        for batch in range(100):
            await client.txn([], [PutOp(b"k%d/%d" % (batch, number), b"") for number in range(100)])
        await client.delete(b"k", b"l")
    storage = DiskStorage(disk, [1], segment_bytes=1)  # each frame is a batch of its own
    member = Member(MemberConfig(id=1, members=(MemberRecord(1, "alone", ("http://127.0.0.1:0",)),)), storage)
    driver = Driver(member, storage)
    driver.start()
    await driver.until(lambda: member.store.revision > 1)
    revision = member.store.revision
    driver.stop()
    await driver.close_disk()
    assert revision == 102
