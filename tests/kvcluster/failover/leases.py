"""What calls on leases, locks and elections return and leave behind, and how exactly a lease ends.

    python -m tests.kvcluster.failover.leases compare [--etcd PATH]   `kvcluster serve`, or an etcd
    python -m tests.kvcluster.failover.leases record --etcd PATH      replaces leases.json

The recording has two kinds of rows. Each is played on the leader and on a follower, through gRPC and through the gateway.

- A story is a few calls on an empty store. Its outcome has a line for each call, with the keys and leases that remain.
- A deadline row is one call shortly before or after the end of a TTL. Its outcome also says whether the lease lives on.

For each row, the recording has the outcomes of etcd, and how often each has occurred. A run takes about a minute.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import json
import math
import re
import sys
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
from google.protobuf import json_format

from kvcluster import pb
from tests.kvcluster.failover import processes, virtual
from tests.kvcluster.failover.player import Connection, DisturbedError, StatusError, Timeline
from tests.kvcluster.failover.run import ATTEMPTS
from tests.kvcluster.failover.table import Fault, Role, Scenario

RECORDING = Path(__file__).with_name("leases.json")

SHORT_TTL_S = 2
LONG_TTL_S = 600

SETTLE_S = 0.3
"""The time in which a member completes what a call has begun, such as the removal of a cancelled waiter's key."""

REVOKED_S = 0.9
"""By this time after its deadline a lease is revoked: etcd looks for expired leases every 0.5 s."""

MOMENTS = {"before": -0.1, "after": 0.08, "later": REVOKED_S}
"""When the call of a deadline row is made, in seconds since the end of the TTL."""

PHASES_S = (0.0, 0.11, 0.22, 0.33, 0.44)
"""Each deadline row is played with these delays, so that it meets different parts of a tick and of etcd's 0.5 s."""

MAX_DELAY_S = 0.05
"""If the host delays the grant and the call of a deadline row by more than this, the outcome is discarded."""

FROZEN_LEADER = Scenario("frozen", Fault.FREEZE, (Role.LEADER,))

HOLDER, WAITER, UNKNOWN = 0xA, 0xB, 0xC
"""The IDs of leases in the stories. UNKNOWN is never granted."""

METHODS = {
    "Range": ("etcdserverpb.KV", "kv/range"),
    "Put": ("etcdserverpb.KV", "kv/put"),
    "DeleteRange": ("etcdserverpb.KV", "kv/deleterange"),
    "LeaseGrant": ("etcdserverpb.Lease", "lease/grant"),
    "LeaseRevoke": ("etcdserverpb.Lease", "lease/revoke"),
    "LeaseKeepAlive": ("etcdserverpb.Lease", "lease/keepalive"),
    "LeaseTimeToLive": ("etcdserverpb.Lease", "lease/timetolive"),
    "LeaseLeases": ("etcdserverpb.Lease", "lease/leases"),
    "Lock": ("v3lockpb.Lock", "lock/lock"),
    "Unlock": ("v3lockpb.Lock", "lock/unlock"),
    "Campaign": ("v3electionpb.Election", "election/campaign"),
    "Proclaim": ("v3electionpb.Election", "election/proclaim"),
    "Resign": ("v3electionpb.Election", "election/resign"),
}
"""The service of each method, and its path in the gateway."""

Cluster = processes.Cluster | virtual.Cluster


class Api(StrEnum):
    GRPC = "grpc"
    GATEWAY = "gateway"


ROUTES = tuple(itertools.product(Api, (Role.LEADER, Role.FOLLOWER)))


# ---- clients ----


@dataclass
class Client:
    """Calls one member through one API. `metadata` is sent with every call."""

    cluster: Cluster
    api: Api
    role: Role
    connection: Connection | aiohttp.ClientSession
    metadata: dict[str, str] = field(default_factory=dict)

    async def call(self, method: str, **fields: Any) -> Any:
        """Returns the first response. Raises StatusError."""
        service, gateway_path = METHODS[method]
        request = getattr(pb, f"{method}Request")(**fields)
        response = getattr(pb, f"{method}Response")()
        if not isinstance(self.connection, aiohttp.ClientSession):
            payload = await self.connection.call(f"/{service}/{method}", request.SerializeToString(), self.metadata)
            return response.FromString(payload)

        body = json_format.MessageToJson(request)
        async with self.connection.post(f"/v3/{gateway_path}", data=body, headers=self.metadata) as http_response:
            document = json.loads(await http_response.read())
        if "code" in document:
            raise StatusError(virtual.CODE_NAMES[document["code"]], document["message"])
        return json_format.ParseDict(document.get("result", document), response)


@contextlib.asynccontextmanager
async def connect(cluster: Cluster, api: Api, role: Role) -> AsyncIterator[Client]:
    if api is Api.GRPC:
        async with cluster.connect(role) as connection:
            yield Client(cluster, api, role, connection)
        return
    if isinstance(cluster, virtual.Cluster):
        path = cluster.etcd.urls[cluster.numbers[role]].removeprefix("unix://")
        session = aiohttp.ClientSession("http://localhost", connector=aiohttp.UnixConnector(path))
    else:
        session = aiohttp.ClientSession(f"http://127.0.0.1:{cluster.members[role].client_port}")
    async with session:
        yield Client(cluster, api, role, session)


async def describe(call: Awaitable[Any]) -> str:
    """Waits for a call. Returns its status, and the fields of its response that do not vary between runs."""
    try:
        response = await call
    except StatusError as error:
        return f"{error.code} {error.message}"
    match response:
        case pb.LeaseGrantResponse() | pb.LeaseKeepAliveResponse():
            return f"OK TTL={response.TTL}"
        case pb.LeaseTimeToLiveResponse():
            return f"OK TTL={response.TTL} granted={response.grantedTTL} keys={len(response.keys)}"
        case pb.RangeResponse():
            return f"OK count={response.count}"
    return "OK"


# ---- stories ----


class Story:
    """Makes calls, and writes a line for each. All locks and elections have the name `n`."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.lines: list[str] = []

    async def note(self, event: str) -> None:
        """Writes a line with the event, the keys with their values and leases, and the leases with their TTLs."""
        stored = await self.client.call("Range", key=b"\0", range_end=b"\0")
        keys = [f"{pair.key.decode()}={pair.value.decode()}@{pair.lease:x}" for pair in stored.kvs]
        leases = []
        for lease in (await self.client.call("LeaseLeases")).leases:
            granted_s = (await self.client.call("LeaseTimeToLive", ID=lease.ID)).grantedTTL
            leases.append(f"{lease.ID:x}:{granted_s}s")
        self.lines.append(f"{event} | keys {_join(keys)} | leases {_join(leases)}")

    async def call(self, method: str, **fields: Any) -> None:
        await self.note(f"{method}: {await describe(self.client.call(method, **fields))}")

    async def hold(self, method: str) -> int:
        """Lets HOLDER take the lock or win the election. Returns the create revision of its key."""
        await self.client.call("LeaseGrant", ID=HOLDER, TTL=LONG_TTL_S)
        response = await self.client.call(method, name=b"n", lease=HOLDER)
        return int(response.header.revision)

    async def start_waiter(self, client: Client, method: str, lease: int) -> asyncio.Task[str]:
        waiter = asyncio.create_task(describe(client.call(method, name=b"n", lease=lease)))
        await asyncio.sleep(SETTLE_S)
        await self.note(f"{method} has ended" if waiter.done() else f"{method} waits")
        return waiter

    async def clear(self) -> None:
        await self.client.call("DeleteRange", key=b"\0", range_end=b"\0")
        for lease in (await self.client.call("LeaseLeases")).leases:
            await self.client.call("LeaseRevoke", ID=lease.ID)


def _join(items: Sequence[str]) -> str:
    """Lists keys or leases. The IDs that the server has chosen, which are long, become `new`."""
    return " ".join(sorted(re.sub("[0-9a-f]{8,}", "new", item) for item in items)) or "-"


async def grant_and_revoke(story: Story) -> None:
    await story.call("LeaseGrant", ID=HOLDER, TTL=LONG_TTL_S)
    await story.call("LeaseGrant", ID=HOLDER, TTL=5)
    await story.call("LeaseGrant", ID=WAITER, TTL=10**10)
    await story.call("LeaseGrant", TTL=30)
    await story.call("Put", key=b"k", lease=HOLDER)
    await story.call("Put", key=b"k", value=b"v", lease=UNKNOWN)
    await story.call("LeaseRevoke", ID=UNKNOWN)
    await story.call("LeaseRevoke", ID=HOLDER)
    await story.call("LeaseRevoke", ID=HOLDER)
    await story.call("LeaseKeepAlive", ID=HOLDER)
    await story.call("LeaseTimeToLive", ID=HOLDER)


async def unlock(story: Story) -> None:
    await story.hold("Lock")
    await story.call("Unlock", key=b"")
    await story.call("Unlock", key=b"n/b")
    await story.call("Unlock", key=b"n/a")
    await story.call("Unlock", key=b"n/a")


async def use_each_kind_of_lease(method: str, story: Story) -> None:
    await story.call(method, name=b"unknown", lease=UNKNOWN)
    await story.call(method, name=b"none")
    await story.client.call("LeaseGrant", ID=HOLDER, TTL=LONG_TTL_S)
    await story.call(method, name=b"n", lease=HOLDER)
    await story.call(method, name=b"n", lease=HOLDER)
    await story.call("LeaseRevoke", ID=HOLDER)
    await story.call(method, name=b"n", lease=HOLDER)


async def use_leader_key(method: str, lease: int, story: Story) -> None:
    """Proclaims or resigns: without a leader key, with an empty key, with a wrong revision, and with the right one."""
    revision = await story.hold("Campaign")
    await story.client.call("LeaseGrant", ID=WAITER, TTL=LONG_TTL_S)
    value = {"value": b"v"} if method == "Proclaim" else {}
    await story.call(method, **value)
    for key, rev in ((b"", revision), (b"n/a", revision + 1), (b"n/a", revision)):
        await story.call(method, leader=pb.LeaderKey(name=b"n", key=key, rev=rev, lease=lease), **value)


async def give_up(method: str, lease: int, how: str, story: Story) -> None:
    """A waiter cancels its call, closes its connection, or has sent a deadline."""
    await story.hold(method)
    await story.client.call("LeaseGrant", ID=WAITER, TTL=LONG_TTL_S)
    async with connect(story.client.cluster, story.client.api, story.client.role) as client:
        client.metadata = dict(story.client.metadata)
        if how == "deadline":
            client.metadata["grpc-timeout"] = "1S"
        waiter = await story.start_waiter(client, method, lease)
        if how == "deadline":
            await asyncio.wait([waiter], timeout=1.5)  # its status is left out: the timers of client and member race
            await asyncio.sleep(SETTLE_S)
            await story.note("timed out" if waiter.done() else "still waits")
        elif how == "cancel":
            waiter.cancel()
            await asyncio.sleep(SETTLE_S)
            await story.note("cancelled")
    await asyncio.sleep(SETTLE_S)
    waiter.cancel()
    await asyncio.gather(waiter, return_exceptions=True)
    await story.note("disconnected")


async def give_up_before_the_commit(method: str, story: Story) -> None:
    """A follower has forwarded the write of the key. The leader is frozen, but too briefly for an election."""
    cluster = story.client.cluster
    await story.client.call("LeaseGrant", ID=WAITER, TTL=LONG_TTL_S)
    async with connect(cluster, story.client.api, Role.FOLLOWER) as follower:
        await follower.call("Range", key=b"connect")
        await cluster.inject(FROZEN_LEADER)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(follower.call(method, name=b"n", lease=WAITER), 0.2)
        await asyncio.sleep(0.2)
        await cluster.heal(FROZEN_LEADER)
    await asyncio.sleep(SETTLE_S)
    await story.note("cancelled")


async def lose_the_lease(method: str, how: str, story: Story) -> None:
    """The lease of a waiter expires or is revoked, and then the holder leaves."""
    await story.hold(method)
    await story.client.call("LeaseGrant", ID=WAITER, TTL=SHORT_TTL_S)
    waiter = await story.start_waiter(story.client, method, WAITER)
    if how == "revoked":
        await story.client.call("LeaseRevoke", ID=WAITER)
        await asyncio.sleep(SETTLE_S)
    else:
        await asyncio.sleep(SHORT_TTL_S + REVOKED_S)
    await story.note(f"{method} has ended" if waiter.done() else f"{method} waits")
    await story.client.call("DeleteRange", key=b"n/a")
    await story.note(f"{method}: {await waiter}")
    await story.call(method, name=b"n", lease=WAITER)


async def outlast_a_freeze(story: Story) -> None:
    """The time for which the leader is frozen counts toward a TTL."""
    await story.client.call("LeaseGrant", ID=HOLDER, TTL=SHORT_TTL_S)
    await story.client.cluster.inject(FROZEN_LEADER)
    await asyncio.sleep(0.5)
    await story.client.cluster.heal(FROZEN_LEADER)
    await asyncio.sleep(SHORT_TTL_S - 0.5 + MOMENTS["after"])
    await story.call("LeaseKeepAlive", ID=HOLDER)


def list_stories() -> dict[str, Callable[[Story], Awaitable[None]]]:
    stories: dict[str, Callable[[Story], Awaitable[None]]] = {
        "grant-and-revoke": grant_and_revoke,
        "unlock": unlock,
        "outlast-a-freeze": outlast_a_freeze,
    }
    for method in ("Proclaim", "Resign"):
        for kind, lease in {"own": HOLDER, "other": WAITER, "unknown": UNKNOWN, "no": 0}.items():
            stories[f"{method}/{kind}-lease"] = partial(use_leader_key, method, lease)
    for method in ("Lock", "Campaign"):
        stories[f"{method}/kinds-of-leases"] = partial(use_each_kind_of_lease, method)
        stories[f"{method}/cancel-before-commit"] = partial(give_up_before_the_commit, method)
        stories[f"{method}/cancel-without-lease"] = partial(give_up, method, 0, "cancel")
        for how in ("cancel", "deadline", "disconnect"):
            stories[f"{method}/{how}"] = partial(give_up, method, WAITER, how)
        for how in ("expired", "revoked"):
            stories[f"{method}/lease-{how}"] = partial(lose_the_lease, method, how)
    return stories


async def enable_authentication(client: Client) -> None:
    """Enables authentication, and lets the client act as root."""
    async with client.cluster.connect(client.role) as connection:
        for method, request in (
            ("UserAdd", pb.AuthUserAddRequest(name="root", password="secret")),
            ("UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")),
            ("AuthEnable", pb.AuthEnableRequest()),
            ("Authenticate", pb.AuthenticateRequest(name="root", password="secret")),
        ):
            response = await connection.call(f"/etcdserverpb.Auth/{method}", request.SerializeToString(), {})
    client.metadata["authorization"] = pb.AuthenticateResponse.FromString(response).token


# ---- deadlines ----


def list_deadline_calls(key: bytes, lease: int) -> dict[str, dict[str, Any]]:
    """Returns the fields of the request for each method. `key` is attached to the lease."""
    return {
        "LeaseKeepAlive": {"ID": lease},
        "LeaseTimeToLive": {"ID": lease},
        "LeaseRevoke": {"ID": lease},
        "LeaseLeases": {},
        "LeaseGrant": {"ID": lease, "TTL": LONG_TTL_S},
        "Put": {"key": key, "lease": lease},
        "Range": {"key": key},
        "Lock": {"name": key, "lease": lease},
        "Campaign": {"name": key, "lease": lease},
    }


async def call_near_the_deadline(
    client: Client, method: str, offset_s: float, lease: int, delay_s: float
) -> str | None:
    """Plays a deadline row. Returns its outcome, or None if the host was too busy."""
    now_s = asyncio.get_running_loop().time
    key = b"%d" % lease
    await asyncio.sleep(delay_s)
    requested_s = now_s()
    await client.call("LeaseGrant", ID=lease, TTL=SHORT_TTL_S)
    granted_s = now_s()
    await client.call("Put", key=key, lease=lease)

    await asyncio.sleep(granted_s + SHORT_TTL_S + offset_s - now_s())
    is_late = now_s() - (requested_s + SHORT_TTL_S + offset_s) > MAX_DELAY_S
    if method == "LeaseLeases":
        is_listed = lease in [listed.ID for listed in (await client.call(method)).leases]
        result = "OK listed" if is_listed else "OK not listed"
    else:
        result = await describe(client.call(method, **list_deadline_calls(key, lease)[method]))
    if is_late or (offset_s < 0 and now_s() > requested_s + SHORT_TTL_S):
        return None

    await asyncio.sleep(granted_s + SHORT_TTL_S + REVOKED_S - now_s())
    keys = await client.call("Range", key=key, range_end=key + b"0")
    remaining = await client.call("LeaseTimeToLive", ID=lease)
    return f"{result} | then {keys.count} keys, and the lease {'lives' if remaining.grantedTTL else 'is gone'}"


# ---- runs ----

Outcomes = dict[str, Counter[str]]
"""By the name of the row, how often each outcome has occurred. The lines of a story are joined by newlines."""


async def play(cluster: Cluster, api: Api, role: Role) -> Outcomes:
    """Plays all rows of one route on a new cluster."""
    outcomes: Outcomes = defaultdict(Counter)
    async with connect(cluster, api, role) as client:

        async def tell(name: str, steps: Callable[[Story], Awaitable[None]]) -> None:
            story = Story(client)
            await story.clear()
            await steps(story)
            outcomes[f"{api}/{role}/story/{name}"]["\n".join(story.lines)] += 1

        for name, steps in list_stories().items():
            await tell(name, steps)

        # The rows overlap, but begin one after another, so that they do not delay each other.
        names, calls = [], []
        for number, (method, moment) in enumerate(itertools.product(list_deadline_calls(b"", 0), MOMENTS)):
            for phase_s in PHASES_S:
                names.append(f"{api}/{role}/deadline/{method}/{moment}")
                calls.append(
                    call_near_the_deadline(client, method, MOMENTS[moment], 1000 + len(calls), 0.25 * number + phase_s)
                )
        for name, outcome in zip(names, await asyncio.gather(*calls), strict=True):
            if outcome is not None:
                outcomes[name][outcome] += 1

        await enable_authentication(client)
        for method in ("Lock", "Campaign"):
            await tell(f"{method}/cancel-with-authentication", partial(give_up, method, WAITER, "cancel"))
    return outcomes


def load_recording() -> Outcomes:
    rows = json.loads(RECORDING.read_text())["rows"]
    return {name: Counter({"\n".join(each["lines"]): each["runs"] for each in row}) for name, row in rows.items()}


def save_recording(version: str, outcomes: Outcomes) -> None:
    """Writes JSON with one line for each row."""
    rows = []
    for name, counts in sorted(outcomes.items()):
        row = [{"runs": runs, "lines": outcome.split("\n")} for outcome, runs in counts.most_common()]
        rows.append(f"{json.dumps(name)}: {json.dumps(row)}")
    RECORDING.write_text(f'{{"etcd": "{version}", "rows": {{\n' + ",\n".join(rows) + "\n}}\n")


def find_differences(recording: Mapping[str, Counter[str]], outcomes: Outcomes) -> list[str]:
    """Describes each row that has an outcome which etcd never had, or that lacks etcd's usual outcome."""
    differences = []
    for name, observed in outcomes.items():
        ((usual, _),) = recording[name].most_common(1)
        if usual not in observed or not observed.keys() <= recording[name].keys():
            differences.append("\n".join([name, "-- etcd:", *recording[name], "-- observed:", *observed]))
    return differences


async def play_on_processes(command: Sequence[str], api: Api, role: Role) -> tuple[str, Outcomes]:
    """Returns the server's version and the outcomes of one route. Raises DisturbedError if the host has stalled."""
    async with processes.run_cluster(command, Fault.FREEZE) as cluster:
        timeline = Timeline()
        measuring = asyncio.create_task(timeline.wait_until(math.inf))
        try:
            return cluster.version, await play(cluster, api, role)
        finally:
            measuring.cancel()
            if timeline.worst_delay_s > SETTLE_S / 2:  # the stall also explains any error
                raise DisturbedError(f"the host has stalled for {timeline.worst_delay_s:.2f} s")


async def observe(command: Sequence[str], runs: int) -> tuple[str, Outcomes]:
    """Plays all routes at once, each on its own processes. Returns the server's version and the outcomes."""
    outcomes: Outcomes = defaultdict(Counter)

    async def play_undisturbed(api: Api, role: Role) -> str:
        for _ in range(ATTEMPTS):
            try:
                version, observed = await play_on_processes(command, api, role)
            except DisturbedError as error:
                print(f"{api}/{role} is played again: {error}", flush=True)
                continue
            for name, counts in observed.items():
                outcomes[name] += counts
            return version
        raise DisturbedError(f"{api}/{role} was disturbed {ATTEMPTS} times")

    for _ in range(runs):
        versions = await asyncio.gather(*itertools.starmap(play_undisturbed, ROUTES))
    return versions[0], outcomes


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=("compare", "record"))
    parser.add_argument("--etcd", metavar="PATH")
    parser.add_argument("--runs", type=int, default=4)
    arguments = parser.parse_args()
    if arguments.action == "record" and not arguments.etcd:
        parser.error("record needs --etcd")

    command = [arguments.etcd] if arguments.etcd else processes.OUR_COMMAND
    version, outcomes = asyncio.run(observe(command, arguments.runs))
    if arguments.action == "record":
        save_recording(version, outcomes)
        return 0
    differences = find_differences(load_recording(), outcomes)
    print(*differences, f"{len(outcomes)} rows, {len(differences)} differ from etcd", sep="\n\n")
    return 1 if differences else 0


if __name__ == "__main__":
    sys.exit(main())
