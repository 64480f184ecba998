"""The CPU time of the store's less common calls, through gRPC and the JSON gateway, and that of snapshots."""

from __future__ import annotations

import asyncio
import random
import subprocess
import sys
from base64 import b64encode
from collections.abc import Callable, Coroutine
from contextlib import closing
from http.client import HTTPConnection
from queue import SimpleQueue
from typing import Any

import grpc

from benchmarks.case import Case, Figures, Side
from benchmarks.meters import cpu_s
from benchmarks.operations import Connection, Timer, build_rows
from benchmarks.servers import Server, disk_dir, etcd_name, etcd_tool, python_with, start_store
from kvcluster import pb
from kvcluster.client import DeleteOp, PutOp, RangeOp, RemoteClient, connect
from kvcluster.client.admin import READWRITE

KEYS, LEASES, SNAPSHOT_KEYS = 5000, 1000, 40_000
REPORT_USAGE = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / 1e6)
"""
"""A child inherits the peak memory of its parent, so this small process starts a command."""
TITLES = [
    "gateway: a put",
    "gateway: a get",
    "gateway: a put of 1 MB",
    "gateway: a get of 1 MB",
    "gateway: a range of 1,000 keys",
    "gateway: a range of 1,000 keys with `keys_only`",
    "gateway: a transaction of 50 puts",
    "gateway: a transaction of 50 gets",
    "gateway: a nested transaction of 50 puts",
    "gateway: a watch of 5,000 past changes",
    "gateway: a lease's keep-alive",
    "`/health`",
    "`/metrics`",
    "a range of 5,000 keys, sorted by value",
    "a range of 5,000 keys that `min_mod_revision` filters out",
    "a transaction of 100 gets",
    "a transaction of 100 puts and 20 deletes",
    "a hash of 5,000 keys",
    "a member's status",
    "the list of members",
    "a grant of a lease",
    "the list of 1,000 leases",
    "a lease's time to live, with 1,000 keys",
    "a revocation of a lease with 1,000 keys",
    "a delete of 5,000 keys with `prev_kv`",
    "a permission for a role, up to 200",
    "a lock and its release",
    "a lock that is passed on, among 200 contenders",
    "a campaign, a proclamation and a resignation",
    "a login with a password",
    "a put with a token",
    "a get with a token",
    "a transaction of 100 gets, by a user with 200 permissions",
    "`snapshot save` of 40,000 keys of 1 KB, with the server",
    "peak memory of `snapshot save`",
    "`snapshot restore` of that file",
    "peak memory of `snapshot restore`",
]


def draw_pairs(prefix: str, count: int, min_bytes: int = 20, max_bytes: int = 300) -> list[tuple[bytes, bytes]]:
    generator = random.Random(prefix)
    sizes = [generator.randrange(min_bytes, max_bytes) // 2 for _ in range(count)]
    return [(f"{prefix}/{n:06}".encode(), generator.randbytes(size).hex().encode()) for n, size in enumerate(sizes)]


async def fill(client: RemoteClient, pairs: list[tuple[bytes, bytes]], lease: int = 0) -> None:
    for start in range(0, len(pairs), 100):
        await client.txn(success=[PutOp(key, value, lease=lease) for key, value in pairs[start : start + 100]])


def measure_gateway(connection: Connection, timer: Timer, pairs: list[tuple[bytes, bytes]]) -> None:
    def post(title: str, repeats: int, path: str, build: Callable[[int], object], expect: bytes) -> None:
        timer.run(f"gateway: {title}", repeats, lambda n: connection.send("POST", f"/v3/{path}", build(n)), expect)

    def build_puts(prefix: str, count: int) -> list[dict[str, str]]:
        return [{"key": encode(key), "value": encode(value)} for key, value in draw_pairs(prefix, count)]

    def build_txn(number: int) -> dict[str, Any]:
        return {"success": [{"request_put": put} for put in build_puts(f"txn/{number}", 50)]}

    def encode(data: bytes) -> str:
        return b64encode(data).decode()

    puts, large = build_puts("single", 300), {"key": encode(b"large"), "value": encode(bytes(1_000_000))}
    keys = {"key": encode(b"keys/"), "range_end": encode(b"keys/001000")}
    gets = {"success": [{"request_range": {"key": encode(key)}} for key, _ in pairs[:50]]}
    watch = {"create_request": {**keys, "range_end": encode(b"keys0"), "start_revision": 1}}
    last = encode(pairs[-1][0]).encode()
    connection.send("POST", "/v3/lease/grant", {"ID": 7, "TTL": 3600})

    post("a put", 300, "kv/put", puts.__getitem__, b"revision")
    post("a get", 300, "kv/range", lambda n: {"key": puts[n]["key"]}, b"kvs")
    post("a put of 1 MB", 5, "kv/put", lambda _: large, b"revision")
    post("a get of 1 MB", 10, "kv/range", lambda _: {"key": large["key"]}, b"kvs")
    post("a range of 1,000 keys", 50, "kv/range", lambda _: keys, b"kvs")
    post("a range of 1,000 keys with `keys_only`", 50, "kv/range", lambda _: {**keys, "keys_only": True}, b"kvs")
    timer.run(
        "gateway: a watch of 5,000 past changes",
        5,
        lambda _: connection.read_until("POST", "/v3/watch", last, watch),
        last,
    )
    post("a transaction of 50 puts", 100, "kv/txn", build_txn, b"succeeded")
    post("a transaction of 50 gets", 100, "kv/txn", lambda _: gets, b"kvs")
    post(
        "a nested transaction of 50 puts",
        50,
        "kv/txn",
        lambda n: {"success": [{"request_txn": build_txn(n)}]},
        b"succeeded",
    )
    post("a lease's keep-alive", 100, "lease/keepalive", lambda _: {"ID": 7}, b"TTL")
    connection.send("GET", "/metrics")  # the first request also loads code
    timer.run("`/health`", 100, lambda _: connection.send("GET", "/health"), b"true")
    timer.run("`/metrics`", 20, lambda _: connection.send("GET", "/metrics"), b"etcd_server_has_leader")


def measure_calls(runner: asyncio.Runner, client: RemoteClient, timer: Timer, pairs: list[tuple[bytes, bytes]]) -> None:
    def call(title: str, repeats: int, start: Callable[[int], Coroutine[Any, Any, object]]) -> None:
        timer.run(title, repeats, lambda number: runner.run(start(number)))

    gets = [RangeOp(key) for key, _ in pairs[:100]]
    writes: list[PutOp | DeleteOp] = [
        *(PutOp(*pair) for pair in draw_pairs("mixed", 100)),
        *(DeleteOp(b"absent/%d" % n) for n in range(20)),
    ]
    call(
        "a range of 5,000 keys, sorted by value",
        10,
        lambda _: client.range(prefix=b"keys/", sort_target="VALUE", sort_order="ASCEND"),
    )
    call(
        "a range of 5,000 keys that `min_mod_revision` filters out",
        10,
        lambda _: client.range(prefix=b"keys/", min_mod_revision=10**9),
    )
    call("a transaction of 100 gets", 50, lambda _: client.txn(success=gets))
    call("a transaction of 100 puts and 20 deletes", 50, lambda _: client.txn(success=writes))
    call("a member's status", 100, lambda _: client.status())
    call("the list of members", 100, lambda _: client.members())
    call("a grant of a lease", LEASES, lambda number: client.grant(3600, id=100 + number))
    call("the list of 1,000 leases", 20, lambda _: client.leases())
    for lease in range(100, 103):
        runner.run(fill(client, draw_pairs(f"leased/{lease}", timer.scale(1000)), lease))
    call("a lease's time to live, with 1,000 keys", 20, lambda _: client.time_to_live(100, keys=True))
    call("a revocation of a lease with 1,000 keys", 3, lambda number: client.revoke(100 + number))
    call("a delete of 5,000 keys with `prev_kv`", 1, lambda _: client.delete(prefix=b"keys/", prev_kv=True))
    runner.run(client.role_add("role"))
    call(
        "a permission for a role, up to 200",
        200,
        lambda n: client.role_grant("role", READWRITE, b"%d/" % n, b"%d0" % n),
    )


def measure_locks(channel: grpc.Channel, timer: Timer) -> None:
    """Calls the services Lock and Election, with the leases of `measure_calls`."""

    def method(path: str) -> Any:
        return channel.unary_unary(path, lambda request: request.SerializeToString())

    lock, unlock = (method(f"/v3lockpb.Lock/{name}") for name in ("Lock", "Unlock"))
    campaign, proclaim, resign = (
        method(f"/v3electionpb.Election/{name}") for name in ("Campaign", "Proclaim", "Resign")
    )
    leases = range(1, 1 + timer.scale(200))
    for lease in leases:
        method("/etcdserverpb.Lease/LeaseGrant")(pb.LeaseGrantRequest(ID=10_000 + lease, TTL=3600))
    requests = [pb.LockRequest(name=b"mutex", lease=10_000 + lease) for lease in leases]

    def release(response: bytes) -> bytes:
        unlock(pb.UnlockRequest(key=pb.LockResponse.FromString(response).key))
        return response

    def pass_on(number: int) -> bytes:
        if number == 0:
            for request in requests:
                lock.future(request).add_done_callback(acquired.put)
        return release(acquired.get(timeout=60).result())

    def lead(_: int) -> bytes:
        response: bytes = campaign(pb.CampaignRequest(name=b"election", lease=10_001, value=b"first"))
        leader = pb.CampaignResponse.FromString(response).leader
        proclaim(pb.ProclaimRequest(leader=leader, value=b"second"))
        resign(pb.ResignRequest(leader=leader))
        return response

    acquired: SimpleQueue[Any] = SimpleQueue()
    timer.run("a lock and its release", 200, lambda _: release(lock(requests[0])), b"mutex/")
    timer.run("a lock that is passed on, among 200 contenders", len(requests), pass_on, b"mutex/")
    timer.run("a campaign, a proclamation and a resignation", 200, lead, b"election/")


def measure_authentication(runner: asyncio.Runner, root: RemoteClient, timer: Timer, endpoint: str) -> None:
    """Enables authentication. The user gets the role of `measure_calls`."""
    for user, role in (("root", "root"), ("user", "role")):
        runner.run(root.user_add(user, "password"))
        runner.run(root.user_grant_role(user, role))
    runner.run(root.auth_enable())
    client = runner.run(connect(f"http://{endpoint}", user="user", password="password"))
    gets = [RangeOp(b"%d/key" % number) for number in range(timer.scale(100))]

    def call(title: str, repeats: int, start: Callable[[], Coroutine[Any, Any, object]], expect: bytes) -> None:
        timer.run(title, repeats, lambda _: repr(runner.run(start())).encode(), expect)

    call("a login with a password", 5, lambda: client.authenticate("user", "password"), b".")
    call("a put with a token", 300, lambda: client.put(b"1/key", b"secret"), b"revision")
    call("a get with a token", 300, lambda: client.get(b"1/key"), b"secret")
    call("a transaction of 100 gets, by a user with 200 permissions", 50, lambda: client.txn(success=gets), b"secret")
    runner.run(client.close())


def measure_snapshots(side: Side, server: Server) -> Figures:
    def run(program: str, *arguments: str) -> tuple[float, float]:
        command = [etcd_tool(program)] if side.packages is None else [*python_with(side.packages), "-m", "kvcluster"]
        output = subprocess.check_output([sys.executable, "-S", "-c", REPORT_USAGE, *command, "snapshot", *arguments])
        seconds, megabytes = map(float, output.split())
        return seconds * 1000, megabytes

    with disk_dir() as directory:
        before_s = cpu_s(server.pids)
        save_ms, save_mb = run("etcdctl", "save", f"{directory}/saved.db", f"--endpoints=http://{server.endpoint}")
        save_ms += (cpu_s(server.pids) - before_s) * 1000
        restored = run("etcdutl", "restore", f"{directory}/saved.db", f"--data-dir={directory}/restored")
    return dict(zip(TITLES[-4:], (save_ms, save_mb, *restored), strict=True))


def measure(side: Side) -> Figures:
    with start_store(side.packages) as server, asyncio.Runner() as runner:
        timer = Timer(server.pids, is_quick=side.is_quick)
        pairs = draw_pairs("keys", timer.scale(KEYS))
        client = runner.run(connect(f"http://{server.endpoint}"))
        runner.run(fill(client, pairs))
        timer.run("a hash of 5,000 keys", 10, lambda _: runner.run(client.hash_kv()))
        with closing(Connection(HTTPConnection(server.endpoint))) as connection:
            measure_gateway(connection, timer, pairs)
        measure_calls(runner, client, timer, pairs)
        with grpc.insecure_channel(server.endpoint) as channel:
            measure_locks(channel, timer)
        measure_authentication(runner, client, timer, server.endpoint)
        runner.run(client.close())
    with start_store(side.packages) as server, asyncio.Runner() as runner:
        client = runner.run(connect(f"http://{server.endpoint}"))
        runner.run(fill(client, draw_pairs("saved", timer.scale(SNAPSHOT_KEYS), 200, 1800)))
        runner.run(client.close())
        return timer.figures | measure_snapshots(side, server)


CASE = Case(
    "features-store",
    "What do the JSON gateway, snapshots and less common calls cost the store?",
    measure,
    etcd_name,
    rows=build_rows(TITLES),
    pairs=1,
)
