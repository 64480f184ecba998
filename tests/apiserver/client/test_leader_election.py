"""Leader election: at most one candidate leads at any time."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import anyio
import pytest

from apiserver.client import LeaderElector
from apiserver.errors import StatusError, service_unavailable


async def test_another_candidate_takes_over_when_the_leader_cannot_renew(client, api, clock, eventually, settle):
    leaders: list[str] = []

    async def lead(name: str) -> None:
        leaders.append(name)
        await asyncio.Event().wait()

    electors = {name: LeaderElector(client, "boss", name, clock=clock) for name in ("a", "b")}
    first = asyncio.create_task(electors["a"].run(lambda: lead("a")))
    await eventually(lambda: leaders == ["a"])
    second = asyncio.create_task(electors["b"].run(lambda: lead("b")))
    await eventually(lambda: clock.monotonic_s() > 60, step_s=0.5)
    assert leaders == ["a"], "the leader renews its lease, but another candidate leads"
    api.fail("leases/boss", service_unavailable("cut off"), times=1000)
    await eventually(first.done, step_s=0.5)
    assert not electors["a"].is_leader and leaders == ["a"], "the second candidate leads before the first has stopped"
    assert first.result() is False
    api.failures.clear()
    await eventually(lambda: leaders == ["a", "b"], step_s=0.5)
    assert api.one("leases", "boss", "kube-system")["spec"]["leaseTransitions"] == 1
    second.cancel()
    await asyncio.gather(second, return_exceptions=True)


async def test_a_leader_whose_requests_hang_stops_before_its_lease_expires(client, api, clock, eventually):
    stopped: list[float] = []

    async def lead() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            stopped.append(clock.monotonic_s())

    elector = LeaderElector(client, "boss", "a", clock=clock)
    task = asyncio.create_task(elector.run(lead))
    await eventually(lambda: elector.is_leader)
    api.hangs = True
    since_s = clock.monotonic_s()
    await eventually(task.done, step_s=0.5)
    assert stopped[0] - since_s <= 10.5, "the leader stopped so late that another one can have taken its lease of 15 s"


async def test_a_leader_that_returns_releases_its_lease_at_once(client, api, clock, eventually):
    async def lead() -> None:
        await clock.sleep(5.0)

    elector = LeaderElector(client, "boss", "a", clock=clock)
    task = asyncio.create_task(elector.run(lead))
    await eventually(task.done, step_s=0.5)
    assert await task is True
    assert api.one("leases", "boss", "kube-system")["spec"]["holderIdentity"] == ""


@pytest.mark.parametrize("cancel", ["task", "scope"])
@pytest.mark.parametrize("cleanup_s", [22, 60])
async def test_a_cancelled_leader_keeps_its_lease_while_its_work_stops(
    client, api, clock, eventually, cancel, cleanup_s
):
    has_stopped = asyncio.Event()

    async def lead() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await clock.sleep(cleanup_s)
            has_stopped.set()

    scope = anyio.CancelScope()
    elector = LeaderElector(client, "boss", "a", clock=clock)

    async def serve() -> None:
        with scope:
            await elector.run(lead)

    def read_lease():
        return api.one("leases", "boss", "kube-system")["spec"]

    task = asyncio.create_task(serve())
    await eventually(lambda: clock.monotonic_s() > 5, step_s=0.5)
    cancelled_s = clock.monotonic_s()
    (task if cancel == "task" else scope).cancel()
    await eventually(lambda: clock.monotonic_s() > cancelled_s + 17, step_s=0.5)
    renewed_at = read_lease()["renewTime"]
    await eventually(lambda: read_lease()["renewTime"] != renewed_at, step_s=0.5)

    await eventually(task.done, step_s=0.5)
    assert clock.monotonic_s() - cancelled_s == pytest.approx(min(cleanup_s, 30), abs=2)
    assert task.cancelled() or scope.cancelled_caught
    assert read_lease()["holderIdentity"] == ("" if has_stopped.is_set() else "a")
    renewed_at = read_lease()["renewTime"]
    await eventually(has_stopped.is_set, step_s=0.5)
    assert read_lease()["renewTime"] == renewed_at and not elector.is_leader


async def test_a_cancellation_reaches_work_that_has_suppressed_an_earlier_one(client, api, clock, eventually):
    has_started = asyncio.Event()

    async def lead() -> None:
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        has_started.set()
        await clock.sleep(60)

    task = asyncio.create_task(LeaderElector(client, "boss", "a", clock=clock).run(lead))
    await eventually(has_started.is_set, step_s=0.5)
    task.cancel()
    await eventually(task.done, step_s=0.5)
    assert api.one("leases", "boss", "kube-system")["spec"]["holderIdentity"] == ""


@pytest.mark.parametrize(("code", "warnings"), [(403, 1), (409, 0)])
async def test_a_rejected_candidate_says_so_once(client, api, clock, eventually, caplog, code, warnings):
    api.fail("leases/boss", StatusError(code, "Planted", "planted"), times=3)
    elector = LeaderElector(client, "boss", "a", namespace="default", clock=clock)
    task = asyncio.create_task(elector.run(lambda: asyncio.sleep(0)))
    await eventually(task.done, step_s=0.5)
    assert await task and api.one("leases", "boss", "default")
    assert len([record for record in caplog.records if record.levelname == "WARNING"]) == warnings
