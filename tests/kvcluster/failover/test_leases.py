"""Calls on leases, locks and elections return and leave behind what they do on etcd. leases.py describes the recording."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest

from tests.helpers.repetitions import integration_after, integration_after_rows
from tests.kvcluster.failover import leases, virtual
from tests.kvcluster.failover.leases import FROZEN_LEADER, Api
from tests.kvcluster.failover.table import Role


class InlineExecutor(ThreadPoolExecutor):
    """Hashes passwords without a thread. While a thread works, the virtual time would race ahead."""

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(function(*args, **kwargs))
        return future


@pytest.mark.parametrize(("api", "role"), integration_after_rows(1, leases.ROUTES))
def test_responses_and_remaining_keys_and_leases_are_those_of_etcd(api: Api, role: Role) -> None:
    async def replay() -> leases.Outcomes:
        asyncio.get_running_loop().set_default_executor(InlineExecutor())
        async with virtual.run_cluster(seed=0) as cluster:
            return await leases.play(cluster, api, role)

    recording = leases.load_recording()
    outcomes = virtual.in_virtual_time(replay())
    assert outcomes.keys() == {name for name in recording if name.startswith(f"{api}/{role}/")}
    differences = leases.find_differences(recording, outcomes)
    assert not differences, "\n\n".join(differences)


@pytest.mark.parametrize("stall_s", integration_after(1, [0, 0.06, 0.25, 1.5]))
@pytest.mark.parametrize("is_stalled_first", [True, False])
def test_a_lease_lasts_exactly_its_ttl_even_if_the_event_loop_stalls(stall_s: float, is_stalled_first: bool) -> None:
    """The stall comes before the renewal, whose member has then not counted some ticks yet, or right after it."""

    async def test() -> None:
        async with virtual.run_cluster(seed=0) as cluster, leases.connect(cluster, Api.GRPC, Role.LEADER) as client:
            for lease in range(1, 5):  # each round begins at another part of a tick
                await client.call("LeaseGrant", ID=lease, TTL=2)
                if is_stalled_first:
                    virtual.block_loop(stall_s)
                assert (await client.call("LeaseKeepAlive", ID=lease)).TTL == 2
                left_s = 2.0
                if not is_stalled_first:
                    virtual.block_loop(stall_s)
                    left_s -= stall_s
                await asyncio.sleep(left_s - 0.001)
                assert (await client.call("LeaseKeepAlive", ID=lease)).TTL == 2
                await asyncio.sleep(2.001)
                assert (await client.call("LeaseKeepAlive", ID=lease)).TTL == 0
                await asyncio.sleep(0.023 * lease)

    virtual.in_virtual_time(test())


@pytest.mark.parametrize("unaware_s", [0, 0.6])
def test_a_leader_that_wakes_revokes_no_lease_that_its_successor_has_renewed(unaware_s: float) -> None:
    """By its own clock the lease has expired, and it proposes the revocation if it does not hear of its successor at once.

    etcd sometimes forwards that proposal to the successor (docs/failover.md).
    tests/kvcluster/member/test_leases.py stages the narrowest race.
    """

    async def test() -> None:
        async with virtual.run_cluster(seed=0) as cluster, leases.connect(cluster, Api.GRPC, Role.FOLLOWER) as client:
            await client.call("LeaseGrant", ID=7, TTL=3)
            await client.call("Put", key=b"session", lease=7)
            await cluster.inject(FROZEN_LEADER)
            await asyncio.sleep(4)
            assert (await client.call("LeaseKeepAlive", ID=7)).TTL == 3
            await cluster.etcd.partition(cluster.numbers[Role.LEADER])
            await cluster.heal(FROZEN_LEADER)
            await asyncio.sleep(unaware_s)
            await cluster.etcd.heal()
            await asyncio.sleep(2)
            assert (await client.call("Range", key=b"session")).count == 1

    virtual.in_virtual_time(test())
