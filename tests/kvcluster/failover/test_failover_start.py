"""A restarted member holds the calls of its clients until it is ready, as etcd does. The time is virtual."""

from __future__ import annotations

import asyncio

import pytest

from kvcluster import pb
from tests.kvcluster.failover import virtual
from tests.kvcluster.failover.player import StatusError, ask
from tests.kvcluster.failover.table import Role
from tests.kvcluster.failover.test_failover_stop import PUT, TICK_S, begin_stop, in_virtual_time

REQUIRE_LEADER = {"hasleader": "true"}
LOCAL_READ = "/etcdserverpb.KV/Range", pb.RangeRequest(key=b"a", serializable=True).SerializeToString()


async def restart_the_follower_alone(cluster: virtual.Cluster) -> None:
    for member in range(3):
        await cluster.etcd.kill(member)
    await cluster.etcd.start_member(cluster.numbers[Role.FOLLOWER])


@in_virtual_time
async def test_calls_wait_for_the_first_leader_but_not_for_a_later_one() -> None:
    async with virtual.run_cluster(0) as cluster:
        await restart_the_follower_alone(cluster)
        async with cluster.connect(Role.FOLLOWER) as follower:
            watch = follower.open_stream("/etcdserverpb.Watch/Watch", REQUIRE_LEADER)
            await watch.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")).SerializeToString())
            with pytest.raises(StatusError, match="DEADLINE_EXCEEDED"):
                await follower.call(*PUT[:2], {"grpc-timeout": "20S"})

            await cluster.etcd.start_member(cluster.numbers[Role.OTHER])
            assert pb.WatchResponse.FromString(await watch.read()).created
            assert pb.PutResponse.FromString(await follower.call(*PUT)).header.revision == 2
            assert pb.WatchResponse.FromString(await watch.read()).events

            await cluster.etcd.kill(cluster.numbers[Role.OTHER])
            await asyncio.sleep(5)
            with pytest.raises(StatusError, match="no leader"):
                await follower.call(*LOCAL_READ, REQUIRE_LEADER)


@in_virtual_time
async def test_the_first_serializable_read_finds_the_writes_that_the_member_missed() -> None:
    async with virtual.run_cluster(0) as cluster:
        await cluster.etcd.kill(cluster.numbers[Role.FOLLOWER])
        await ask(cluster, Role.LEADER, "KV/Put", pb.PutRequest(key=b"a"))
        await cluster.etcd.start_member(cluster.numbers[Role.FOLLOWER])
        async with cluster.connect(Role.FOLLOWER) as follower:
            assert pb.RangeResponse.FromString(await follower.call(*LOCAL_READ, {})).count == 1


@in_virtual_time
async def test_held_calls_do_not_delay_a_stop() -> None:
    async with virtual.run_cluster(0) as cluster:
        await restart_the_follower_alone(cluster)
        async with cluster.connect(Role.FOLLOWER) as follower:
            put = asyncio.create_task(follower.call(*PUT))
            await asyncio.sleep(TICK_S)
            assert (await begin_stop(cluster, Role.FOLLOWER)).done()
            with pytest.raises(StatusError, match="UNAVAILABLE"):
                await put
