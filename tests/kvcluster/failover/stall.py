"""What a client of etcd sees while the storage of one member stalls: the scenarios, their player, and the recorder.

    python -m tests.kvcluster.failover.stall --etcd PATH      records stall.jsonl anew; it needs strace

The recorder lets an unmodified etcd defragment its database, and strace holds back the rename of the new file. In each
scenario the stall lasts STALL_S. Every call is made on the stalled member and on a healthy one, and has no deadline. So a
call that waits for the end of the stall takes STALL_S - CALL_S.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from kvcluster import pb
from tests.kvcluster.failover import processes
from tests.kvcluster.failover.player import Cluster, Connection, StatusError, Stream, ask
from tests.kvcluster.failover.table import CLIENT_DEADLINE, Fault, Recorded, Recording, Result, Role, summarize

RECORDING = Path(__file__).with_name("stall.jsonl")

WRITE_S = 0.3
"""When a healthy member writes the key of the open watches. From then on, the stalled member is behind."""
CALL_S = 1.0
STALL_S = 12.0
"""It is clearly longer than CALL_S and the 7 s after which etcd gives up a request."""
SHORT_TTL_S = 5
"""The TTL of a lease that nobody renews. It is granted just before the stall."""
PATIENCE_S = 2.0
"""How long the client of an abandoned call waits."""
RUNS = 5

HEALTHY = Role.FOLLOWER
HTTP_PATHS = ("/health", "/health?serializable=true", "/readyz", "/livez", "/version")


@dataclass(frozen=True)
class Scenario:
    name: str
    stalled: Role
    has_writes: bool = True
    """Without writes, the stalled member has applied all committed entries."""


SCENARIOS = (
    Scenario("leader", Role.LEADER),
    Scenario("follower", Role.OTHER),
    Scenario("idle-leader", Role.LEADER, has_writes=False),
)

Stall = Callable[[Role], contextlib.AbstractAsyncContextManager[object]]
"""Stalls the storage of a member for a block."""
OpenSocket = Callable[[Role], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]
"""Connects to the client port of a member."""


def _now_s() -> float:
    return asyncio.get_running_loop().time()


async def _observe(call: Awaitable[object]) -> Result:
    """Awaits a call. If it returns a string, that is the message of the result."""
    start_s = _now_s()
    try:
        response = await call
        code, message = "OK", response if isinstance(response, str) else ""
    except StatusError as error:
        code, message = error.code, error.message
    except TimeoutError:
        code, message = "DEADLINE_EXCEEDED", CLIENT_DEADLINE
    return Result(code, message, _now_s() - start_s)


class Client:
    """The calls to one member. Its keys begin with `name`, and the IDs of its leases with `first_lease`."""

    def __init__(self, name: str, role: Role, connection: Connection, first_lease: int) -> None:
        self.name = name
        self.role = role
        self._connection = connection
        self._lease, self._lock_lease, self._revoked_lease, self._new_lease = range(first_lease, first_lease + 4)

    def _key(self, row: str) -> bytes:
        return f"{self.name}/{row}.".encode()

    async def _call(self, method: str, request: Any) -> bytes:
        return await self._connection.call(f"/{method}", request.SerializeToString(), {})

    async def _watch(self, key: bytes) -> Stream:
        stream = self._connection.open_stream("/etcdserverpb.Watch/Watch", {})
        await stream.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)).SerializeToString())
        await stream.read()
        return stream

    async def _renew(self) -> str:
        await self._renewals.write(pb.LeaseKeepAliveRequest(ID=self._lease).SerializeToString())
        return f"TTL {pb.LeaseKeepAliveResponse.FromString(await self._renewals.read()).TTL}"

    async def _check_health(self) -> str:
        response = await self._connection.call("/grpc.health.v1.Health/Check", b"", {})
        return "SERVING" if response == b"\x08\x01" else "NOT_SERVING"

    async def prepare(self) -> None:
        """Grants the leases, and opens the streams."""
        for lease in (self._lease, self._lock_lease, self._revoked_lease):
            await self._call("etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600))
        self._renewals = self._connection.open_stream("/etcdserverpb.Lease/LeaseKeepAlive", {})
        await self._renew()
        self._written = await self._watch(b"written")
        self.expiring = await self._watch(b"expiring")

    def build_reads(self) -> dict[str, Awaitable[object]]:
        """Returns the calls that add nothing to the log, by the names of their rows."""
        call, read = self._call, pb.RangeRequest(key=b"written")
        local_read = pb.RangeRequest(key=b"written", serializable=True)
        return {
            "range": call("etcdserverpb.KV/Range", read),
            "range-serializable": call("etcdserverpb.KV/Range", local_read),
            "txn-read-only": call("etcdserverpb.KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_range=read)])),
            "new-watch": self._watch(b"other"),
            "keep-alive": self._renew(),
            "time-to-live": call("etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=self._lease)),
            "leases": call("etcdserverpb.Lease/LeaseLeases", pb.LeaseLeasesRequest()),
            "status": call("etcdserverpb.Maintenance/Status", pb.StatusRequest()),
            "hash": call("etcdserverpb.Maintenance/HashKV", pb.HashKVRequest()),
            "member-list": call("etcdserverpb.Cluster/MemberList", pb.MemberListRequest()),
            "member-list-linearizable": call(
                "etcdserverpb.Cluster/MemberList", pb.MemberListRequest(linearizable=True)
            ),
            "grpc-health": self._check_health(),
        }

    def build_writes(self) -> dict[str, Awaitable[object]]:
        """Returns the writes, and the waits for the events of the open watches."""
        call, key = self._call, self._key
        txn = pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=key("txn")))])
        abandoned = call("etcdserverpb.KV/Put", pb.PutRequest(key=key("put-abandoned")))
        return {
            "put": call("etcdserverpb.KV/Put", pb.PutRequest(key=key("put"))),
            "put-abandoned": asyncio.wait_for(abandoned, PATIENCE_S),
            "txn": call("etcdserverpb.KV/Txn", txn),
            "grant": call("etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(ID=self._new_lease, TTL=600)),
            "revoke": call("etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=self._revoked_lease)),
            "lock": call("v3lockpb.Lock/Lock", pb.LockRequest(name=key("lock"), lease=self._lock_lease)),
            "alarms": call("etcdserverpb.Maintenance/Alarm", pb.AlarmRequest()),
            "auth-status": call("etcdserverpb.Auth/AuthStatus", pb.AuthStatusRequest()),
            "event-of-a-put": self._written.read(),
            "event-of-an-expiry": self.expiring.read(),
        }

    async def find_effects(self) -> dict[str, bool]:
        """Returns for each write whether this member has applied it."""
        everything = await self._call("etcdserverpb.KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0"))
        keys = [pair.key for pair in pb.RangeResponse.FromString(everything).kvs]
        leases = await self._call("etcdserverpb.Lease/LeaseLeases", pb.LeaseLeasesRequest())
        lease_ids = [lease.ID for lease in pb.LeaseLeasesResponse.FromString(leases).leases]
        effects = {"grant": self._new_lease in lease_ids, "revoke": self._revoked_lease not in lease_ids}
        for row in ("put", "put-abandoned", "txn", "lock"):
            effects[row] = any(key.startswith(self._key(row)) for key in keys)
        return effects


async def _get(open_socket: OpenSocket, role: Role, path: str) -> str:
    """Returns the HTTP status of a GET."""
    reader, writer = await open_socket(role)
    with contextlib.closing(writer):
        writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        return f"HTTP {(await reader.readline()).split()[1].decode()}"


async def _fetch_term(cluster: Cluster) -> int:
    status = await ask(cluster, HEALTHY, "Maintenance/Status", pb.StatusRequest())
    return int(pb.StatusResponse.FromString(status).raftTerm)


async def play(cluster: Cluster, stall: Stall, open_socket: OpenSocket, scenario: Scenario) -> dict[str, Result]:
    """Plays a scenario on a new cluster. Returns the result of each row, by its name."""
    async with cluster.connect(scenario.stalled) as stalled, cluster.connect(HEALTHY) as healthy:
        clients = [Client("stalled", scenario.stalled, stalled, 10), Client("healthy", HEALTHY, healthy, 20)]
        for client in clients:
            await client.prepare()
        if scenario.has_writes:
            await ask(cluster, HEALTHY, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=1, TTL=SHORT_TTL_S))
            await ask(cluster, HEALTHY, "KV/Put", pb.PutRequest(key=b"expiring", lease=1))
            for client in clients:
                await client.expiring.read()
        term = await _fetch_term(cluster)

        tasks: dict[str, asyncio.Task[Result]] = {}
        async with stall(scenario.stalled):
            start_s = _now_s()
            await asyncio.sleep(WRITE_S)
            if scenario.has_writes:
                await ask(cluster, HEALTHY, "KV/Put", pb.PutRequest(key=b"written"))
            await asyncio.sleep(start_s + CALL_S - _now_s())
            for client in clients:
                calls = client.build_reads()
                calls |= {f"GET {path}": _get(open_socket, client.role, path) for path in HTTP_PATHS}
                if scenario.has_writes:
                    calls |= client.build_writes()
                tasks |= {f"{client.name}/{row}": asyncio.create_task(_observe(call)) for row, call in calls.items()}
            await asyncio.sleep(start_s + STALL_S - _now_s())
        results = {row: await task for row, task in tasks.items()}

        if scenario.has_writes:
            for client in clients:
                for row, was_applied in (await client.find_effects()).items():
                    name = f"{client.name}/{row}"
                    results[name] = replace(results[name], applied=was_applied)
        results["elections"] = Result("OK", str(await _fetch_term(cluster) - term), 0.0)
    return {f"{scenario.name}/{row}": result for row, result in results.items()}


# -- the recorder -----------------------------------------------------------------------------------------------------


@contextlib.asynccontextmanager
async def _defragment_slowly(cluster: processes.Cluster, role: Role) -> AsyncIterator[None]:
    """Lets a member defragment its database, and holds back the last step until the block ends."""
    command = f"strace -f -e trace=/^rename -e inject=/^rename:delay_enter=600s -p {cluster.members[role].process.pid}"
    strace = await asyncio.create_subprocess_exec(*command.split(), stderr=asyncio.subprocess.PIPE)
    assert strace.stderr is not None
    async with cluster.connect(role) as connection:
        try:
            await strace.stderr.readuntil(b"attached")
            defragmentation = asyncio.create_task(connection.call("/etcdserverpb.Maintenance/Defragment", b"", {}))
            await strace.stderr.readuntil(b"db.tmp")
            yield
        finally:
            strace.kill()
            await strace.wait()
        await defragmentation


async def _play_on_etcd(etcd: str, scenario: Scenario) -> tuple[str, dict[str, Result]]:
    """Returns the version of etcd, and the results."""
    async with processes.run_cluster([etcd], Fault.FREEZE) as cluster:
        results = await play(
            cluster,
            lambda role: _defragment_slowly(cluster, role),
            lambda role: asyncio.open_connection("127.0.0.1", cluster.members[role].client_port),
            scenario,
        )
        return cluster.version, results


async def record(etcd: str, runs: int) -> Recording:
    observed: dict[str, list[Result]] = defaultdict(list)
    version = ""
    for _ in range(runs):
        played = await asyncio.gather(*(_play_on_etcd(etcd, scenario) for scenario in SCENARIOS))
        version = played[0][0]
        for _, results in played:
            for row, result in results.items():
                observed[row].append(result)
    return Recording(version, {row: Recorded(summarize(results)) for row, results in observed.items()})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--etcd", metavar="PATH", required=True)
    parser.add_argument("--runs", type=int, default=RUNS, help="of each scenario")
    arguments = parser.parse_args()
    asyncio.run(record(arguments.etcd, arguments.runs)).save(RECORDING)


if __name__ == "__main__":
    main()
