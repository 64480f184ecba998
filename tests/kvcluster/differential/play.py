"""Runs a sequence of operations on one server, and returns the results in a form that can be compared.

Differences that are allowed, and how the results hide them:

    ids of cluster and members, terms, URLs    left out, because every server has its own
    revisions                                  relative to the beginning of the sequence
    remaining TTL of leases                    left out, because time passes
    errors for invalid protobuf messages       only the message before the first colon: the rest is from the protobuf library
    order of leases, and of their keys         sorted, because etcd takes it from a map
    events before a watch is cancelled         a slow watcher may not have received the last of them (run.py)
    number of events per watch response        all events of a watch are joined

And for an etcd before 3.7:

    the leases of a range with keys_only       left out, because it returns them
    which fault of a transaction is reported   all count as one, because it checks them in another order
"""

from __future__ import annotations

import asyncio
from typing import Any

from kvcluster import pb
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.differential.operations import NEWEST, STREAMS, Key, Operation, Revision
from tests.kvcluster.differential.sides import Connection

_SERVICES = {
    "Range": "KV", "Put": "KV", "DeleteRange": "KV", "Txn": "KV", "Compact": "KV", "LeaseGrant": "Lease",
    "LeaseRevoke": "Lease", "LeaseTimeToLive": "Lease", "LeaseLeases": "Lease", "LeaseKeepAlive": "Lease",
    "MemberList": "Cluster", "Alarm": "Maintenance",
}  # fmt: skip
_REQUESTS: dict[str, Any] = {"Compact": pb.CompactionRequest}
_RESPONSES: dict[str, Any] = {"Compact": pb.CompactionResponse}
_REVISIONS = ("revision", "create_revision", "mod_revision", "compact_revision")
_TXN_FAULTS = ("lease not found", "key not found", "is a future revision", "has been compacted")
_MARK = b"\xfe mark"


def clear_leases(request: Any, response: Any) -> None:
    """Removes the leases from the results of ranges with keys_only."""
    if isinstance(request, pb.RangeRequest) and request.keys_only:
        for kv in response.kvs:
            kv.lease = 0
    elif isinstance(request, pb.TxnRequest):
        for op, result in zip(
            request.success if response.succeeded else request.failure, response.responses, strict=True
        ):
            if (name := op.WhichOneof("request")) is not None:
                clear_leases(getattr(op, name), getattr(result, name.replace("request", "response")))


class Player:
    """Runs one sequence on one server. seed: determines the prefix of the keys, and the ids of the leases.

    `version` is that of the etcd in the comparison.
    """

    def __init__(self, connection: Connection, seed: int, version: tuple[int, ...]) -> None:
        self._is_old = version < NEWEST
        self._connection = connection
        self._prefix = b"s%x/" % seed
        self._lease_base = (seed % (1 << 40)) * 100
        self._base = 0
        self._marks = 0
        self._streams: list[WatchLog] = []

    async def begin(self) -> None:
        """Reads the store's revision, and opens the watch streams. Each gets a watch of the key that `mark` puts."""
        outcome = await self._connection.call("/etcdserverpb.KV/Range", b"\x0a\x01k")
        self._base = pb.RangeResponse.FromString(outcome.payload).header.revision
        for _ in STREAMS:
            log = WatchLog(self)
            self._streams.append(log)
            log.send(create_request=pb.WatchCreateRequest(key=self._prefix + _MARK, watch_id=1000))
            await log.wait(lambda log=log: 1000 in log.created)

    async def play(self, operation: Operation) -> Any:
        """Runs an operation and returns its result: (code, text) for an error."""
        kind, fields = operation
        if kind == "garbage":
            path = f"/etcdserverpb.{_SERVICES[fields['rpc']]}/{fields['rpc']}"
            outcome = await self._connection.call(path, fields["payload"])
            return outcome.code, outcome.details.partition(":")[0]
        if kind == "watch":
            rest = {name: value for name, value in fields.items() if name != "stream"}
            request = self._build(pb.WatchCreateRequest, rest)
            log = self._streams[fields["stream"]]
            count = len(log.creations)
            log.send(create_request=request)
            await log.wait(lambda: len(log.creations) > count)
            return log.creations[-1]
        if kind == "unwatch":
            self._streams[fields["stream"]].send(cancel_request=pb.WatchCancelRequest(watch_id=fields["watch_id"]))
            await self.mark()
            return None
        if kind == "barrier":
            await self.mark()
            return None
        request = self._build(_REQUESTS.get(kind) or getattr(pb, f"{kind}Request"), fields)
        outcome = await self._connection.call(f"/etcdserverpb.{_SERVICES[kind]}/{kind}", request.SerializeToString())
        if not outcome.ok:
            if self._is_old and kind == "Txn" and outcome.details.endswith(_TXN_FAULTS):
                return "an operation has a fault"
            return outcome.code, outcome.details
        response = (_RESPONSES.get(kind) or getattr(pb, f"{kind}Response")).FromString(outcome.payload)
        if self._is_old:
            clear_leases(request, response)
        if fields.get("sort_target"):
            return self._sorted(response, fields["sort_target"])
        return self._comparable(response)

    def _sorted(self, response: Any, target: int) -> Any:
        """Returns the fields that the keys are sorted by, in order, and the keys in their own order.

        Keys with equal fields may be returned in any order.
        """
        field = ("key", "version", "create_revision", "mod_revision", "value")[target]
        found = self._comparable(response)
        order = [kv.get(field) for kv in found.get("kvs", ())]
        return order, sorted(found.pop("kvs", ()), key=lambda kv: kv["key"]), found

    async def mark(self) -> None:
        """Puts a key, and returns when all streams have received this event. Disarms the alarm that would prevent the put."""
        self._marks += 1
        await self._disarm()
        request = pb.PutRequest(key=self._prefix + _MARK, value=b"%d" % self._marks)
        await self._connection.call("/etcdserverpb.KV/Put", request.SerializeToString())
        for log in self._streams:
            await log.wait(lambda log=log: log.marks >= self._marks)

    def watched(self) -> list[dict[int, list[Any]]]:
        """By stream and watch id: all events and cancellations, in order."""
        return [dict(sorted(log.received.items())) for log in self._streams]

    async def end(self) -> None:
        for log in self._streams:
            log.stream.cancel()
        for lease in (1, 2, 3):
            await self._connection.call(
                "/etcdserverpb.Lease/LeaseRevoke",
                pb.LeaseRevokeRequest(ID=self._lease_base + lease).SerializeToString(),
            )
        await self._disarm()

    async def _disarm(self) -> None:
        alarm = pb.AlarmRequest(action=2, alarm=1, memberID=5).SerializeToString()
        await self._connection.call("/etcdserverpb.Maintenance/Alarm", alarm)

    # ---- values ----

    def _build(self, message: Any, fields: dict[str, Any]) -> Any:
        return message(**{name: self._value(name, value) for name, value in fields.items()})

    def _value(self, name: str, value: Any) -> Any:
        if isinstance(value, Key):
            return value.suffix if value.whole else self._prefix + value.suffix
        if isinstance(value, Revision):
            return max(self._base + value.offset, 1)
        if name in ("ID", "lease") and value:
            return self._lease_base + value
        if name == "compare":
            return [self._build(pb.Compare, each) for each in value]
        if name in ("success", "failure"):
            return [self._build(pb.RequestOp, each) for each in value]
        if name.startswith("request_"):
            classes = {"request_range": pb.RangeRequest, "request_put": pb.PutRequest,
                       "request_delete_range": pb.DeleteRangeRequest, "request_txn": pb.TxnRequest}  # fmt: skip
            return self._build(classes[name], value)
        return value

    def _comparable(self, message: Any) -> Any:
        """Returns the fields of a message as a dict, without the allowed differences."""
        found: dict[str, Any] = {}
        for field, value in message.ListFields():
            name = field.name
            if name in ("cluster_id", "member_id", "raft_term", "peerURLs", "clientURLs", "TTL"):
                continue
            if name in _REVISIONS:
                value = value - self._base
            elif name in ("key", "keys"):
                value = sorted(value) if name == "keys" else value
            elif name == "members":
                value = len(value)
            elif name == "leases":
                own = range(self._lease_base, self._lease_base + 100)
                value = sorted(lease.ID for lease in value if lease.ID in own)
            elif field.message_type is not None:
                is_list = not hasattr(value, "ListFields")
                value = [self._comparable(each) for each in value] if is_list else self._comparable(value)
            found[name] = value
        return found


class WatchLog:
    """A watch stream, and everything received on it.

    creations: the responses to watch requests. received: by watch id, the events and cancellations. marks: how many events of
    `mark` have arrived.
    """

    def __init__(self, player: Player) -> None:
        self._player = player
        self.created: set[int] = set()
        self.creations: list[Any] = []
        self.received: dict[int, list[Any]] = {}
        self.marks = 0
        self._changed = asyncio.Event()
        self.ended: Any = None
        self.stream = player._connection.stream("/etcdserverpb.Watch/Watch", self._on_message, self._on_end)

    def send(self, **fields: Any) -> None:
        self.stream.send(pb.WatchRequest(**fields).SerializeToString())

    def _on_message(self, payload: bytes) -> None:
        response = pb.WatchResponse.FromString(payload)
        comparable = self._player._comparable
        if response.watch_id == 1000:
            self.created.add(1000)
            self.marks += len(response.events)
        elif response.created:
            self.creations.append(comparable(response))
        else:
            received = self.received.setdefault(response.watch_id, [])
            if response.canceled:
                received.append(("canceled", comparable(response).get("compact_revision"), response.cancel_reason))
            received += [comparable(event) for event in response.events]
        self._changed.set()

    def _on_end(self, outcome: Any) -> None:
        self.ended = outcome
        self._changed.set()

    async def wait(self, condition: Any) -> None:
        async with asyncio.timeout(WAIT_S):
            while not condition():
                assert self.ended is None, f"the stream ended: {self.ended}"
                self._changed.clear()
                await self._changed.wait()
