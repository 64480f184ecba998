"""What a client of etcd sees while members fail: the scenarios, their rows, and the results recorded from etcd.

A scenario is one fault in a new cluster of three members with etcd's default timeouts. A row is one call in it, on one
member and at one moment. A player runs a scenario in these steps, and returns a `Result` for each row:

1. It waits for a leader, and gives the members their roles.
2. It grants the lease of each row that needs one. It opens each keep-alive stream and renews once through it, and it
   creates the watches of the moment BEFORE.
3. It injects the fault. All times count from here.
4. It makes each call at its moment, without waiting for other calls, without retries, and with the deadline DEADLINE_S.
5. At `heal_s` it ends the fault: members are restarted with their data, resumed, or reconnected.
6. When all calls have ended and every member serves linearizable reads, it makes the calls of the moment AFTER.
7. It writes the key of each watch of the moment BEFORE, and looks which writes have been applied.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Any

from kvcluster import pb

RECORDING = Path(__file__).with_name("recording.jsonl")

DEADLINE_S = 9.0
"""The client's deadline. It is clearly longer than the 7 s after which etcd gives up a request."""

LEASE_TTL_S = 600
"""No lease expires during a scenario."""

TOLERANCE_S = 0.5
"""How far a duration may lie outside the recorded range. It is half of the shortest wait for an election."""

SPLIT_VOTE_S = 2.0
"""How much longer an election takes after a split vote, which is too rare to be in every recorded range."""


class Fault(StrEnum):
    KILL = "kill"
    """SIGKILL."""
    FREEZE = "freeze"
    """SIGSTOP. Connections stay open, and what is sent to the member arrives when it resumes."""
    PARTITION = "partition"
    """Nothing passes between the member and its peers, and no connection is reset. Clients still reach the member.

    As in TCP, the data of a connection arrives after the partition, unless the receiver has closed the connection.
    """
    STOP = "stop"
    """SIGTERM."""


class Role(StrEnum):
    """A member, named after what it was before the fault."""

    LEADER = "leader"
    FOLLOWER = "follower"
    """The follower that no fault affects."""
    OTHER = "other-follower"


class Moment(StrEnum):
    BEFORE = "before"
    """Before the fault. Only watches begin then."""
    EARLY = "early"
    """No member has noticed the fault yet."""
    LATE = "late"
    """The election is over, or the member knows that it has no leader."""
    AFTER = "after"
    """The cluster has recovered."""


class Call(StrEnum):
    PUT = "put"
    PUT_REQUIRE_LEADER = "put-require-leader"
    TXN = "txn"
    RANGE = "range"
    RANGE_SERIALIZABLE = "range-serializable"
    GRANT = "grant"
    KEEP_ALIVE = "keep-alive"
    KEEP_ALIVE_REQUIRE_LEADER = "keep-alive-require-leader"
    """clientv3 renews leases in this way."""
    TIME_TO_LIVE = "time-to-live"
    REVOKE = "revoke"
    WATCH = "watch"
    WATCH_REQUIRE_LEADER = "watch-require-leader"
    LOCK = "lock"
    CAMPAIGN = "campaign"


WATCHES = (Call.WATCH, Call.WATCH_REQUIRE_LEADER)
KEEP_ALIVES = (Call.KEEP_ALIVE, Call.KEEP_ALIVE_REQUIRE_LEADER)
REQUIRE_LEADER = (Call.PUT_REQUIRE_LEADER, Call.KEEP_ALIVE_REQUIRE_LEADER, Call.WATCH_REQUIRE_LEADER)
NEED_LEASE = (*KEEP_ALIVES, Call.TIME_TO_LIVE, Call.REVOKE, Call.LOCK, Call.CAMPAIGN)
KEY_WRITES = (Call.PUT, Call.PUT_REQUIRE_LEADER, Call.TXN, Call.LOCK, Call.CAMPAIGN)


@dataclass(frozen=True)
class Scenario:
    """One fault. Times are in seconds since it began."""

    name: str
    fault: Fault
    victims: tuple[Role, ...]
    early_s: float = 0.2
    late_s: float = 9.0
    """A member handles one batch of linearizable reads at a time. By now, the early read no longer delays the late one."""
    heal_s: float = 18.5
    """By now, every call has ended."""

    @property
    def loses_quorum(self) -> bool:
        return len(self.victims) > 1


def _brief(name: str, fault: Fault, victims: tuple[Role, ...]) -> Scenario:
    """A fault that ends while calls are pending."""
    return Scenario(name, fault, victims, late_s=3.0, heal_s=3.5)


SCENARIOS = (
    Scenario("leader-killed", Fault.KILL, (Role.LEADER,)),
    Scenario("leader-frozen", Fault.FREEZE, (Role.LEADER,)),
    Scenario("leader-partitioned", Fault.PARTITION, (Role.LEADER,)),
    Scenario("leader-stopped", Fault.STOP, (Role.LEADER,)),
    Scenario("follower-killed", Fault.KILL, (Role.OTHER,)),
    Scenario("follower-frozen", Fault.FREEZE, (Role.OTHER,)),
    Scenario("follower-partitioned", Fault.PARTITION, (Role.OTHER,)),
    Scenario("follower-stopped", Fault.STOP, (Role.OTHER,)),
    Scenario("leader-alone", Fault.KILL, (Role.FOLLOWER, Role.OTHER)),
    Scenario("follower-alone", Fault.KILL, (Role.LEADER, Role.OTHER)),
    _brief("leader-frozen-briefly", Fault.FREEZE, (Role.LEADER,)),
    _brief("leader-partitioned-briefly", Fault.PARTITION, (Role.LEADER,)),
    _brief("follower-frozen-briefly", Fault.FREEZE, (Role.OTHER,)),
    _brief("follower-partitioned-briefly", Fault.PARTITION, (Role.OTHER,)),
    _brief("leader-alone-briefly", Fault.KILL, (Role.FOLLOWER, Role.OTHER)),
    _brief("follower-alone-briefly", Fault.KILL, (Role.LEADER, Role.OTHER)),
)


@dataclass(frozen=True)
class Row:
    """One call. It has its own key and its own lease, so that it is independent of the other calls."""

    scenario: Scenario
    member: Role
    moment: Moment
    call: Call
    lease_id: int

    @property
    def name(self) -> str:
        return f"{self.scenario.name}/{self.member}/{self.moment}/{self.call}"

    @property
    def key(self) -> bytes:
        """The key, or the name of the lock or election. It is no prefix of the key of another row."""
        return f"{self.name}.".encode()

    @property
    def metadata(self) -> dict[str, str]:
        if self.call in REQUIRE_LEADER:
            return {"hasleader": "true"}
        return {}

    def request(self) -> tuple[str, Any]:
        """Returns the path of the gRPC method, and the request."""
        put = pb.PutRequest(key=self.key, value=b"value")
        match self.call:
            case Call.PUT | Call.PUT_REQUIRE_LEADER:
                return "/etcdserverpb.KV/Put", put
            case Call.TXN:
                is_new = pb.Compare(key=self.key, target=pb.Compare.VERSION, result=pb.Compare.EQUAL, version=0)
                return "/etcdserverpb.KV/Txn", pb.TxnRequest(compare=[is_new], success=[pb.RequestOp(request_put=put)])
            case Call.RANGE:
                return "/etcdserverpb.KV/Range", pb.RangeRequest(key=self.key)
            case Call.RANGE_SERIALIZABLE:
                return "/etcdserverpb.KV/Range", pb.RangeRequest(key=self.key, serializable=True)
            case Call.GRANT:
                return "/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(ID=self.lease_id, TTL=LEASE_TTL_S)
            case Call.KEEP_ALIVE | Call.KEEP_ALIVE_REQUIRE_LEADER:
                return "/etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=self.lease_id)
            case Call.TIME_TO_LIVE:
                return "/etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=self.lease_id)
            case Call.REVOKE:
                return "/etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=self.lease_id)
            case Call.WATCH | Call.WATCH_REQUIRE_LEADER:
                return "/etcdserverpb.Watch/Watch", pb.WatchRequest(create_request=pb.WatchCreateRequest(key=self.key))
            case Call.LOCK:
                return "/v3lockpb.Lock/Lock", pb.LockRequest(name=self.key, lease=self.lease_id)
            case Call.CAMPAIGN:
                return "/v3electionpb.Election/Campaign", pb.CampaignRequest(name=self.key, lease=self.lease_id)

    def was_applied(self, keys: Iterable[bytes], lease_ids: Iterable[int]) -> bool | None:
        """Tells from the final keys and leases whether the write was applied. Returns None if the call is no write."""
        if self.call in KEY_WRITES:
            return any(key.startswith(self.key) for key in keys)
        if self.call is Call.GRANT:
            return self.lease_id in lease_ids
        if self.call is Call.REVOKE:
            return self.lease_id not in lease_ids
        return None


def rows_of(scenario: Scenario) -> list[Row]:
    """Returns the rows of a scenario."""
    rows: list[Row] = []
    for member in Role:
        for moment in _moments(scenario, member):
            for call in Call:
                if moment is not Moment.BEFORE or call in WATCHES:
                    rows.append(Row(scenario, member, moment, call, lease_id=len(rows) + 1))
    return rows


def _moments(scenario: Scenario, member: Role) -> list[Moment]:
    """Returns the moments at which a member gets calls. It leaves out those that would only repeat other rows."""
    is_victim = member in scenario.victims
    if scenario.loses_quorum:
        return [] if is_victim else list(Moment)
    if member is Role.OTHER and not is_victim:
        return []
    if is_victim and scenario.fault is Fault.KILL:
        return [Moment.BEFORE, Moment.EARLY]
    return [Moment.BEFORE, Moment.EARLY, Moment.LATE]


CONNECTION_LOST = "(connection lost)"
"""With UNAVAILABLE, it stands for the messages of the client's library about a refused or closed connection."""

CLIENT_DEADLINE = "(deadline of the client)"
"""With DEADLINE_EXCEEDED: the member has not responded within DEADLINE_S."""

NO_LEASE = "(lease not found)"
"""With OK: the response to a keep-alive or time-to-live has no positive TTL."""

NO_EVENT = "(no event)"
"""With OK: a watch is still open, but has not received the write that followed the recovery."""


@dataclass(frozen=True)
class Result:
    """What the client saw in one run.

    A call on a stream ends with the next response, or with the end of the stream; if the stream has ended earlier, its
    status is the result, and the duration is 0. A watch of the moment BEFORE is different. If it ends, its duration counts
    from the fault. If it stays open and receives the write that follows the recovery, it is OK with the duration 0.
    """

    code: str
    """The name of the gRPC status code, such as OK or UNAVAILABLE."""
    message: str
    duration_s: float
    applied: bool | None = None

    def __str__(self) -> str:
        return _describe(self.code, self.message, self.applied, f"{self.duration_s:.1f}")


@dataclass(frozen=True)
class Outcome:
    """The recorded results of a row that differ only in their duration."""

    code: str
    message: str
    applied: bool | None
    min_s: float
    max_s: float
    runs: int

    def matches(self, result: Result) -> bool:
        """Whether the status, the message and the effect are the same. The duration does not count."""
        if (result.code, result.message) != (self.code, self.message):
            return False
        # A member that resumes finds the request together with its cancellation. Either of them can win.
        return result.message == CLIENT_DEADLINE or result.applied == self.applied

    def allows(self, duration_s: float) -> bool:
        longest_s = self.max_s + TOLERANCE_S
        # Only the random timeout of an election spreads the durations so widely.
        if self.max_s - self.min_s >= TOLERANCE_S:
            longest_s += SPLIT_VOTE_S
        return self.min_s - TOLERANCE_S <= duration_s <= longest_s

    def __str__(self) -> str:
        text = _describe(self.code, self.message, self.applied, f"{self.min_s:.1f} to {self.max_s:.1f}")
        return f"{text} ({self.runs}x)"


def _describe(code: str, message: str, applied: bool | None, seconds: str) -> str:
    text = code
    if message:
        text += f' "{message}"'
    text += f" after {seconds} s"
    if applied is not None:
        text += ", applied" if applied else ", not applied"
    return text


def summarize(results: Iterable[Result]) -> tuple[Outcome, ...]:
    """Groups the results of several runs of one row."""
    durations: dict[tuple[str, str, bool | None], list[float]] = {}
    for result in results:
        durations.setdefault((result.code, result.message, result.applied), []).append(round(result.duration_s, 1))
    outcomes = [Outcome(*kind, min(seconds), max(seconds), len(seconds)) for kind, seconds in durations.items()]
    return tuple(sorted(outcomes, key=lambda outcome: (outcome.code, outcome.message, bool(outcome.applied))))


@dataclass(frozen=True)
class Recorded:
    """What etcd did in one row."""

    outcomes: tuple[Outcome, ...]
    differs_in: tuple[str, ...] = ()
    """Other versions of etcd that have other results."""

    def agrees(self, result: Result) -> bool:
        """Whether etcd had this result in some run, in about the same time."""
        return any(outcome.matches(result) and outcome.allows(result.duration_s) for outcome in self.outcomes)

    def __str__(self) -> str:
        return " | ".join(map(str, self.outcomes))


@dataclass(frozen=True)
class Recording:
    """The recorded table. In the file, the first line has the version, and each further line has one row."""

    version: str
    rows: Mapping[str, Recorded]
    """By the name of the row."""

    @classmethod
    def load(cls, path: Path = RECORDING) -> Recording:
        header, *lines = map(json.loads, path.read_text().splitlines())
        rows = {}
        for line in lines:
            outcomes = tuple(Outcome(**fields) for fields in line["outcomes"])
            rows[line["row"]] = Recorded(outcomes, tuple(line.get("differs_in", ())))
        return cls(header["etcd"], rows)

    def save(self, path: Path = RECORDING) -> None:
        lines: list[dict[str, Any]] = [{"etcd": self.version}]
        for name, recorded in self.rows.items():
            line: dict[str, Any] = {"row": name, "outcomes": [vars(outcome) for outcome in recorded.outcomes]}
            if recorded.differs_in:
                line["differs_in"] = recorded.differs_in
            lines.append(line)
        path.write_text("".join(json.dumps(line) + "\n" for line in lines))
