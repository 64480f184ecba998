"""The log of one run of a container: which lines a request gets, at the boundaries and after the exit."""

from __future__ import annotations

import asyncio
import itertools

import pytest

from apiserver.nodes.reports.log_query import LogQuery
from apiserver.nodes.simulated.containers.run_log import LogLine, RunLog, Writer
from kvcluster.support.timing.steady_time import SteadyTime
from tests.helpers.clocks import ManualTimerClock

START_S = 1_700_000_000.0
PLANNED = [LogLine(START_S + second, str(second)) for second in range(4)]
"""The command writes the number of each second."""


@pytest.fixture
def log(clock: ManualTimerClock) -> RunLog:
    assert clock.now_s() == START_S
    log = RunLog(SteadyTime(clock))
    log.plan(PLANNED)
    return log


async def read(log: RunLog, clock: ManualTimerClock, **query) -> str:
    return b"".join([chunk async for chunk in log.read(LogQuery(**query), clock)]).decode()


async def test_each_combination_of_options_selects_the_lines_that_a_kubelet_sends(log, clock):
    for now in range(4):
        for since, tail, limit in itertools.product(range(5), range(-1, 6), (-1, 1, 2, 3)):
            seconds = list(range(since, now + 1))
            if tail >= 0:
                seconds = seconds[::-1][:tail][::-1]
            expected = "".join(f"{second}\n" for second in seconds)
            found = await read(log, clock, since_s=START_S + since, tail=tail, limit_bytes=limit)
            assert found == (expected if limit < 0 else expected[:limit]), (now, since, tail, limit)
        clock.advance(1)


@pytest.mark.parametrize("follow", [False, True])
async def test_a_container_that_was_killed_never_writes_the_rest_of_its_lines(log, clock, follow: bool):
    log.release(START_S + 1)
    log.finish(START_S + 1)
    clock.advance(10)
    assert await read(log, clock, follow=follow) == "0\n1\n"


async def test_a_line_that_a_test_writes_after_the_exit_has_the_time_of_the_exit(log, clock):
    log.release(START_S + 1.5)
    log.finish(START_S + 1.5)
    log.write(["late"], START_S + 10, Writer.TEST)
    assert await read(log, clock, since_s=START_S + 1.5) == "late\n"
    assert await read(log, clock, since_s=START_S + 2) == ""


async def test_a_new_plan_during_a_wait_repeats_no_line_and_drops_those_of_the_old_plan(log, clock, settle):
    following = asyncio.create_task(read(log, clock, follow=True))
    for plan in (PLANNED, [*PLANNED[:2], LogLine(START_S + 2, "other")], PLANNED[:2]):
        log.plan(plan)
        await settle()
        clock.advance(1.1 if plan is PLANNED else 1)
        await settle()
    log.finish(clock.now_s())
    assert await following == "0\n1\nother\n"


async def test_a_followed_log_ends_at_its_limit(log, clock, settle):
    following = asyncio.create_task(read(log, clock, follow=True, limit_bytes=4))
    await settle()
    clock.advance(1)
    await settle()
    assert following.result() == "0\n1\n"
    assert clock.next_due_s() is None


async def test_a_followed_log_waits_after_the_exit_for_a_callback_that_still_writes(log, clock, settle):
    log.writers += 1
    following = asyncio.create_task(read(log, clock, follow=True))
    await settle()
    log.finish(START_S)
    await settle()
    log.writers -= 1
    log.write(["late"], START_S)
    assert await following == "0\nlate\n"


@pytest.mark.parametrize("was_read", [False, True])
async def test_a_line_of_the_node_is_omitted_only_if_no_client_read_it(log, clock, was_read: bool):
    log.plan([LogLine(START_S, "started", writer=Writer.NODE), LogLine(START_S + 1, "later", writer=Writer.NODE)])
    log.release(START_S)
    if was_read:
        await read(log, clock)
    log.omit_node_lines()
    clock.advance(1)
    assert await read(log, clock) == ("started\n" if was_read else "")
