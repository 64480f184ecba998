"""Only the link between the leader and one follower is cut, as in etcd-io/etcd#8411 and #11396.

The same steps run on the fixture's members in virtual time, and on processes of etcd and of ours in real time.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest

from kvcluster import pb
from tests.helpers.processes import find_binary
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.failover import processes, virtual
from tests.kvcluster.failover.player import StatusError, Stream, ask
from tests.kvcluster.failover.table import Fault, Role

Cluster = processes.Cluster | virtual.Cluster
LEADER, CUT_OFF, CONNECTED = Role


async def read_leaders(cluster: Cluster) -> dict[Role, tuple[int, int]]:
    """Returns the leader's ID and the term, as each member knows them."""
    leaders = {}
    for role in Role:
        status = pb.StatusResponse.FromString(await ask(cluster, role, "Maintenance/Status", pb.StatusRequest()))
        leaders[role] = status.leader, status.raftTerm
    return leaders


async def read_values(watch: Stream, count: int) -> list[bytes]:
    values: list[bytes] = []
    while len(values) < count:
        values += [event.kv.value for event in pb.WatchResponse.FromString(await watch.read()).events]
    return values


async def check_one_cut_link(cluster: Cluster) -> None:
    async def put(role: Role, value: bytes) -> None:
        await ask(cluster, role, "KV/Put", pb.PutRequest(key=b"key", value=value))

    async def open_watch(role: Role, **metadata: str) -> Stream:
        connection = await stack.enter_async_context(cluster.connect(role))
        watch = connection.open_stream("/etcdserverpb.Watch/Watch", metadata)
        await watch.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"key")).SerializeToString())
        assert pb.WatchResponse.FromString(await watch.read()).created
        return watch

    async with asyncio.timeout(3 * WAIT_S), AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        before = await read_leaders(cluster)
        _, term = before[LEADER]
        watches = {role: await open_watch(role) for role in Role}
        requiring_leader = await open_watch(CUT_OFF, hasleader="true")
        missed = tasks.create_task(read_values(watches[CUT_OFF], 2))

        async with cluster.cutting_link(LEADER, CUT_OFF):
            # No write precedes this, so the follower's log is complete. Still, it wins no election.
            with pytest.raises(StatusError, match="no leader"):
                await requiring_leader.read()
            await put(LEADER, b"1")
            await put(CONNECTED, b"2")
            for role in (LEADER, CONNECTED):
                assert await read_values(watches[role], 2) == [b"1", b"2"]
            with pytest.raises(StatusError, match="deadline exceeded"):
                await put(CUT_OFF, b"lost")
            assert await read_leaders(cluster) == before | {CUT_OFF: (0, term)}
            assert not missed.done()

        assert await missed == [b"1", b"2"]
        await put(LEADER, b"3")
        for watch in watches.values():
            assert await read_values(watch, 1) == [b"3"]
        assert await read_leaders(cluster) == before


def test_the_leader_stays_and_the_follower_is_silent() -> None:
    async def test() -> None:
        async with virtual.run_cluster(seed=0) as cluster:
            await check_one_cut_link(cluster)

    virtual.in_virtual_time(test())


@pytest.mark.third_party
@pytest.mark.parametrize("server", ["etcd", "kvcluster"])
async def test_the_processes_of_etcd_and_ours_do_the_same(server: str) -> None:
    command = [str(find_binary("etcd"))] if server == "etcd" else processes.OUR_COMMAND
    async with processes.run_cluster(command, Fault.PARTITION) as cluster:
        await check_one_cut_link(cluster)
