"""The owners of tasks: each error reaches one, and is reported once."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from kvcluster import AsyncCluster
from kvcluster.support.concurrency.tasks import MAX_FAILURES, Nursery, StrayCancellationError, Tasks, finish_all, race

pytestmark = pytest.mark.logs_errors("planted")


async def fail() -> None:
    raise KeyError("planted")


async def wait_forever() -> None:
    await asyncio.Event().wait()


async def fail_when_cancelled() -> None:
    try:
        await wait_forever()
    finally:
        raise KeyError("planted in the cleanup")


async def test_an_error_is_logged_once_and_reaches_each_owner(caplog):
    errors: list[Exception] = []
    tasks = Tasks(errors.append)

    async def await_other() -> None:
        await tasks.start(fail(), "inner")

    tasks.start(await_other(), "outer")
    await tasks.wait()
    assert caplog.messages == ["the task 'inner' failed: KeyError('planted')"]
    assert "Traceback" in caplog.text and len(errors) == 2 and not tasks


async def test_an_eager_task_begins_at_once_and_has_an_owner():
    errors: list[Exception] = []
    tasks = Tasks(errors.append, expected=(KeyError,))
    assert tasks.start(AsyncMock(return_value=7)(), "returns", is_eager=True).result() == 7
    assert not tasks
    tasks.start(fail(), "fails at once", is_eager=True)
    tasks.start(fail_when_cancelled(), "waits", is_eager=True)
    await tasks.stop()
    assert [error.args[0] for error in errors] == ["planted", "planted in the cleanup"]


async def test_an_expected_error_reaches_only_the_owner(caplog):
    errors: list[Exception] = []
    tasks = Tasks(errors.append, expected=(KeyError,))
    tasks.start(fail(), "work")
    await tasks.wait()
    assert errors and not caplog.messages


async def test_a_task_that_awaits_a_cancelled_future_has_failed():
    errors: list[Exception] = []
    tasks = Tasks(errors.append)
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    tasks.start(asyncio.wait_for(future, None), "planted")
    await tasks.wait()
    assert isinstance(errors[0], StrayCancellationError)


async def test_an_error_during_the_stop_is_reported_and_causes_no_restart(caplog):
    tasks = Tasks(Mock())
    tasks.keep_running(fail_when_cancelled, "work")
    await asyncio.sleep(0)
    await tasks.stop()
    assert "planted in the cleanup" in caplog.text


async def test_a_task_is_restarted_with_a_backoff_until_its_owner_must_give_up():
    on_failure, clock = Mock(), Mock(spec=["monotonic_s", "sleep"], monotonic_s=lambda: 0.0, sleep=AsyncMock())
    tasks = Tasks(on_failure)
    tasks.keep_running(fail, "planted", clock=clock)
    await tasks.wait()
    assert [call.args[0] for call in clock.sleep.call_args_list] == [2**n for n in range(MAX_FAILURES - 1)]
    on_failure.assert_called_once()


async def test_a_bug_fails_the_block_of_a_cluster():
    tasks = Tasks(Mock())
    with pytest.raises(AssertionError, match=r"the task 'work' failed: .* a bug in kvcluster"):  # noqa: PT012
        async with AsyncCluster(members=1):
            tasks.start(fail(), "work")
            await tasks.wait()


@pytest.mark.parametrize("block_waits", [False, True])
async def test_a_nursery_raises_its_first_error_and_reports_the_next(block_waits: bool, caplog):
    with pytest.raises(KeyError, match="'planted'"):  # noqa: PT012
        async with Nursery() as nursery:
            nursery.start(fail_when_cancelled(), "second")
            nursery.start(fail(), "first")
            if block_waits:
                await wait_forever()
    assert caplog.messages == ["the task 'second' failed: KeyError('planted in the cleanup')"]
    assert not asyncio.current_task().cancelling()


async def test_an_error_in_a_nursery_does_not_swallow_a_cancellation(caplog):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.001), Nursery() as nursery:
            nursery.start(fail_when_cancelled(), "work")
    assert "planted in the cleanup" in caplog.text


async def test_a_cleanup_after_a_nursery_is_not_cancelled_again():
    cleaned = []
    with pytest.raises(TimeoutError):  # noqa: PT012
        async with asyncio.timeout(0.001):
            try:
                await race(fail_when_cancelled())
            finally:
                with pytest.raises(KeyError):
                    await race(fail())
                cleaned.append(await asyncio.sleep(0, True))
    assert cleaned


async def test_a_race_ends_with_its_first_result_or_error():
    assert await race(wait_forever(), asyncio.sleep(0, "first"), asyncio.sleep(0, "second")) == "first"
    with pytest.raises(KeyError):
        await race(wait_forever(), fail())


async def test_finish_all_raises_an_error_after_the_other_work_has_ended():
    has_failed, has_ended = asyncio.Event(), asyncio.Event()

    async def refuse() -> None:
        asyncio.current_task().add_done_callback(lambda _: has_failed.set())
        raise ConnectionRefusedError

    async def outlast() -> None:
        await has_failed.wait()
        await asyncio.sleep(0)
        has_ended.set()

    with pytest.raises(ConnectionRefusedError):
        await finish_all(refuse(), outlast())
    assert has_ended.is_set()


async def test_work_that_keeps_trying_does_not_fail_its_owner_when_it_is_cancelled(caplog):
    on_failure = Mock()
    tasks = Tasks(on_failure)
    tasks.keep_trying(fail_when_cancelled, "work")
    await asyncio.sleep(0)
    await tasks.stop()
    assert "planted in the cleanup" in caplog.text
    on_failure.assert_not_called()
