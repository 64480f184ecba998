"""The record of a run: what the clients sent and received, what the store changed, and what is wrong with that.

A *moment* is a number from one counter, which the clients and the recorder share. It orders their observations without a
clock. An object is reduced to the fields that the clients write and those that the server allocates.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Any, NamedTuple

Object = dict[str, Any]

NO_RESPONSE = 0
"""The status of a request whose connection failed."""


class Verb(Enum):
    GET = "get"
    CREATE = "create"
    UPDATE = "update"
    PATCH = "patch"
    DELETE = "delete"


class Key(NamedTuple):
    resource: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return "/".join(self)


class State(NamedTuple):
    """One version of an object.

    Attributes:
        revision: The resourceVersion.
        counter: An annotation that each update increments. Concurrent updates therefore write equal values.
        note: An annotation that a write may set to a unique value.
    """

    uid: str
    revision: int
    counter: str = ""
    note: str = ""
    node_ports: tuple[int, ...] = ()
    cluster_ips: tuple[str, ...] = ()


def state_of(obj: Object, revision: int) -> State:
    annotations = obj["metadata"].get("annotations") or {}
    spec = obj.get("spec") or {}
    node_ports = {port.get("nodePort") for port in spec.get("ports") or ()}
    node_ports.add(spec.get("healthCheckNodePort"))
    return State(
        uid=obj["metadata"]["uid"],
        revision=revision,
        counter=annotations.get("counter", ""),
        note=annotations.get("note", ""),
        node_ports=tuple(sorted(port for port in node_ports if port)),
        cluster_ips=tuple(address for address in spec.get("clusterIPs") or () if address != "None"),
    )


@dataclass(eq=False)
class Request:
    """A request and its response.

    Attributes:
        started: The moment before it was sent.
        ended: The moment after its response, or after the failure of its connection.
        status: The HTTP status, or NO_RESPONSE.
        counter: The value that it writes. A patch has none, and must keep the stored value.
        note: The value that it writes.
        node_port: The node port that it asks for, or 0.
        cluster_ip: The cluster IP that it asks for, or "".
        if_revision: The resourceVersion that the object must have, or 0.
        if_uid: The UID that the object must have, or "".
        result: The object in a successful response. Of a deleted object, only the UID is known.
        message: The message of an error.
    """

    verb: Verb
    key: Key
    started: int = 0
    ended: int = 0
    status: int = NO_RESPONSE
    counter: str = ""
    note: str = ""
    node_port: int = 0
    cluster_ip: str = ""
    if_revision: int = 0
    if_uid: str = ""
    result: State | None = None
    message: str = ""

    @property
    def is_acknowledged(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_unknown(self) -> bool:
        """Whether the client cannot tell if the request has had an effect, or will have one."""
        return self.status == NO_RESPONSE or self.status >= 500


class Change(NamedTuple):
    """An event of the store's watch. `before` is None for a creation, and `after` for a deletion.

    Attributes:
        seen: The moment at which the event arrived.
    """

    key: Key
    revision: int
    before: State | None
    after: State | None
    seen: int


class Problem(Enum):
    """The kinds of violations."""

    LOST_WRITE = "an acknowledged write is no change"
    SHARED_CHANGE = "two acknowledged writes are one change"
    WRONG_EFFECT = "an acknowledged write has not done what it asked for"
    OUTSIDE_REQUEST = "the change of an acknowledged write was not made during the request"
    APPLIED_TWICE = "a request has made a second change"
    REJECTED_BUT_APPLIED = "a rejected request has made a change"
    UNEXPLAINED_CHANGE = "no request explains a change"
    WRONG_READ = "a read fits no state during its request"
    WRONG_REJECTION = "a rejection fits no state during its request"
    SHARED_ALLOCATION = "two Services have one node port or cluster IP"
    LEAKED_ALLOCATION = "an allocation belongs to no Service"
    MISSING_ALLOCATION = "a Service has a node port or cluster IP that is not allocated to it"
    ORPHAN = "an object has outlived its owner"
    STALE_LIST = "a list is older than was asked"
    WRONG_LIST = "a list differs from the store at its resourceVersion"
    EXPIRED_LIST = "a list that accepts the newest state got 410"
    MISSED_EVENT = "an informer missed an event"
    REPEATED_EVENT = "an informer got an event twice"
    SWAPPED_EVENTS = "an informer got events in the wrong order"
    WRONG_EVENT = "no change explains an event"
    EARLY_BOOKMARK = "a bookmark is ahead of its events"
    STALE_INFORMER = "an informer does not follow the store at the end"
    STALE_AUTHORIZER = "an authorizer disagrees with the store"
    NO_RECOVERY = "the cluster has not recovered"
    NO_EVIDENCE = "the run proves too little"


class Violation(NamedTuple):
    """A broken guarantee, with the requests, changes or names that show it."""

    problem: Problem
    evidence: tuple[object, ...]

    def __str__(self) -> str:
        return "\n    ".join([self.problem.value, *map(str, self.evidence)])
