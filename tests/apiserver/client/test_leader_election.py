"""Leader election: at most one candidate leads at any time."""

from __future__ import annotations

import asyncio

from apiserver.client import LeaderElector
from apiserver.errors import service_unavailable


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
    await task
    assert api.one("leases", "boss", "kube-system")["spec"]["holderIdentity"] == ""
