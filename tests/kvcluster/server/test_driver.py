"""The driver, which runs a member in the event loop: what happens in one turn, ticks, stopping, and failures."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.errors import StoppedError
from kvcluster.member import Member, MemberConfig, MemberRecord, ops
from kvcluster.raft import Entry, MemoryStorage
from kvcluster.server import Driver


class Storage(MemoryStorage):
    """Records the number of entries of each append in `appends`."""

    def __init__(self) -> None:
        super().__init__(voters=[1])
        self.appends: list[int] = []

    def append(self, entries: Sequence[Entry]) -> None:
        self.appends.append(len(entries))
        super().append(entries)


class Connection:
    """Records the driver's calls in `calls`. `flush` raises `error`, if given."""

    def __init__(self, calls: list[str], error: Exception | None = None) -> None:
        self.calls = calls
        self._error = error

    def flush(self) -> None:
        self.calls.append("flush")
        if self._error is not None:
            raise self._error

    def abort(self) -> None:
        self.calls.append("abort")


def build_driver() -> Driver:
    """Builds the driver of a single member. A tick takes 10 ms."""
    record = MemberRecord(1, "alone", ("http://127.0.0.1:0",), ())
    storage = Storage()
    return Driver(Member(MemberConfig(id=1, members=(record,)), storage), storage, tick_s=0.01)


@pytest.fixture
async def driver() -> AsyncIterator[Driver]:
    """Runs a single member, which is ready."""
    driver = build_driver()
    driver.start()
    await driver.until(lambda: driver.member.is_published)
    yield driver
    driver.stop()


def put(driver: Driver, key: bytes, results: list[Any]) -> None:
    """Proposes a put. Its result is appended to `results`."""
    driver.member.propose(ops.PUT, pb.PutRequest(key=key).SerializeToString(), results.append)
    driver.wake()


async def test_single_member_becomes_leader(driver: Driver):
    assert driver.member.is_leader
    assert driver.leader_changes == 1


async def test_on_tick_is_called_after_the_member_has_counted_the_tick():
    """Otherwise new watchers would get a progress notification at once, because every interval seems to have passed."""
    driver = build_driver()
    ticks: list[int] = []
    driver.on_tick.append(lambda: ticks.append(driver.member.now_tick))
    driver.start()
    await driver.until(lambda: bool(ticks))
    driver.stop()
    assert ticks[0] == 1


async def test_a_tick_does_not_change_when_a_request_is_served(driver: Driver):
    """Ticks follow the real time, so the order of a cluster's tasks would differ from run to run."""
    loop = asyncio.get_running_loop()
    order: list[str] = []

    def send_request() -> None:
        loop.call_soon(order.append, "an earlier callback")
        driver.mark_dirty(SimpleNamespace(flush=lambda: order.append("the response")))

    driver.on_tick[:] = [lambda: (driver.on_tick.clear(), loop.call_soon(send_request))]
    await driver.until(lambda: bool(order))
    assert order == ["an earlier callback", "the response"]


async def test_requests_of_a_turn_share_one_append(driver: Driver):
    assert isinstance(driver.storage, Storage)
    driver.storage.appends.clear()
    results: list[Any] = []
    for number in range(100):
        put(driver, b"%d" % number, results)
    assert results == []
    await asyncio.sleep(0)
    assert driver.storage.appends == [100]
    assert [applied.revision for applied in results] == list(range(2, 102))


async def test_connection_is_flushed_only_in_turns_with_output(driver: Driver):
    calls: list[str] = []
    results: list[Any] = []
    driver.mark_dirty(Connection(calls))
    put(driver, b"a", results)
    await asyncio.sleep(0)
    assert (calls, len(results)) == (["flush"], 1)
    await asyncio.sleep(0)
    assert calls == ["flush"]


async def test_responses_are_written_before_background_work(driver: Driver):
    calls: list[str] = []
    put = pb.PutRequest(key=b"a").SerializeToString()
    driver.member.propose(ops.PUT, put, lambda applied: driver.mark_dirty(Connection(calls)))
    driver.member.deferred_calls.append(lambda: calls.append("background work"))
    driver.wake()
    await asyncio.sleep(0)
    assert calls == ["flush", "background work"]


@pytest.mark.logs_errors("the handler is closed")
async def test_connection_that_fails_to_write_is_aborted(driver: Driver):
    """The other connections are still written."""
    broken, good = Connection([], RuntimeError("the handler is closed")), Connection([])
    driver.mark_dirty(broken)
    driver.mark_dirty(good)
    await asyncio.sleep(0)
    assert (broken.calls, good.calls) == (["flush", "abort"], ["flush"])


async def test_ticks_advance_the_members_time_by_one(driver: Driver):
    ticks: list[int] = []
    done = asyncio.Event()

    def on_tick() -> None:
        ticks.append(driver.member.now_tick)
        if len(ticks) == 5:
            done.set()

    driver.on_tick.append(on_tick)
    await done.wait()
    assert ticks == list(range(ticks[0], ticks[0] + 5))


async def test_exception_of_offloaded_work_is_reported_to_its_caller(driver: Driver):
    results: asyncio.Queue[Any] = asyncio.Queue()
    driver.offload(lambda: 1 // 0, results.put_nowait)
    result = await results.get()
    with pytest.raises(ZeroDivisionError):
        result()


async def test_stop_fails_pending_and_later_requests(driver: Driver):
    waiting = asyncio.ensure_future(driver.until(lambda: False))
    results: list[Any] = []
    put(driver, b"a", results)
    driver.stop()
    driver.stop()
    put(driver, b"b", results)
    assert [type(applied.error) for applied in results] == [StoppedError, StoppedError]
    with pytest.raises(StoppedError):
        await waiting
    assert driver.failed.cancelled()


@pytest.mark.parametrize("is_read", [False, True])
@pytest.mark.logs_errors("ZeroDivisionError")
async def test_callback_that_raises_fails_only_its_own_request(
    driver: Driver, caplog: pytest.LogCaptureFixture, is_read: bool
):
    responses: list[Any] = []

    def on_result(result: Any) -> None:
        responses.append(result)
        if len(responses) == 1:
            raise ZeroDivisionError("a bug")

    if is_read:
        driver.member.read_barrier(on_result)
    else:
        driver.member.propose(ops.PUT, pb.PutRequest(key=b"a").SerializeToString(), on_result)
    results: list[Any] = []
    put(driver, b"b", results)
    await driver.until(lambda: bool(results))
    assert results[0].error is None and driver.is_running
    assert str(responses[1] if is_read else responses[1].error) == "internal error: ZeroDivisionError"
    assert "Traceback" in caplog.text and "ZeroDivisionError: a bug" in caplog.text


@pytest.mark.pure
@pytest.mark.logs_errors("ZeroDivisionError", "stopping after a fatal error")
async def test_member_that_raises_is_stopped(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
):
    def fail(member: Member, ready: Any) -> None:
        raise ZeroDivisionError("a bug")

    results: list[Any] = []
    monkeypatch.setattr(Member, "advance", fail)
    put(driver, b"a", results)
    with pytest.raises(ZeroDivisionError):
        await asyncio.shield(driver.failed)
    assert [type(applied.error) for applied in results] == [StoppedError]
    put(driver, b"b", results)
    assert type(results[1].error) is StoppedError
    assert "is stopping after a fatal error" in caplog.text
