"""What is observed during a client's load test. process.py takes the samples, and machine.py draws the conclusions.

All times are seconds on one monotonic clock, unless a name says otherwise.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Literal, NamedTuple

from apiserver.testing.operator.samples import ClientSample

ANNOTATION = "load.kvcluster.io/change"
"""The annotation that has the number of an object's last change."""
INDEX_DIGITS = 6

Verb = Literal["create", "update", "delete"]


class CopyNames(NamedTuple):
    """How the copies of the sample are named.

    Attributes:
        plural: The plural of their resource.
        kind: Their kind.
        prefix: What precedes the index in each name, such as "blog-".
    """

    plural: str
    kind: str
    prefix: str

    def name_of(self, index: int) -> str:
        return f"{self.prefix}{index:0{INDEX_DIGITS}d}"


class Change(NamedTuple):
    """A change that we have made to a copy.

    Attributes:
        verb: What has happened. A copy with finalizers gets a deletionTimestamp instead of being deleted.
        copy: The index of the copy.
        written_s: When the write began.
        number: The new value of ANNOTATION.
        generation: The copy's new generation; 0 if the change has not raised it.
        value: The new value of the field that `ClientLoad.change` names, or None.
        has_finalizers: Whether a deleted copy still exists, and waits for the client.
        is_selected: Whether the server sends the change to one of the client's watches.
        previous_value: What `value` has replaced, or None.
        revision: The revision of the write.
    """

    verb: Verb
    copy: int
    written_s: float
    number: int = 0
    generation: int = 0
    value: Any = None
    has_finalizers: bool = False
    is_selected: bool = True
    previous_value: Any = None
    revision: int = 0


class Dependent(NamedTuple):
    """An object that the client has created for a copy.

    Attributes:
        resource: The plural with the API group, such as "deployments.apps".
        owners: The kind, the name and the UID in each of its ownerReferences.
    """

    resource: str
    namespace: str
    name: str
    uid: str
    owners: Sequence[tuple[str, str, str]] = ()

    @classmethod
    def of(cls, resource: str, metadata: Mapping[str, Any]) -> Dependent:
        """Describes the stored object that has this metadata."""
        owners = [(owner["kind"], owner["name"], owner["uid"]) for owner in metadata.get("ownerReferences") or ()]
        return cls(resource, metadata.get("namespace", ""), metadata["name"], metadata["uid"], owners)


class FirstRequest(NamedTuple):
    """The moment of the client's first request for the copies, with its usage and our CPU time until then."""

    time_s: float
    cpu_s: float
    rss_bytes: int
    our_cpu_s: float


class WatchState(NamedTuple):
    """The client's lists and watches of the copies. The counts are those since the measurement began.

    Attributes:
        synced_s: When the client was first watching, and had read the initial events of its watches; or None.
        listed_s: When it was last sent all copies, or None.
        first_progress: A number that rises while it is sent its first list, or the initial events of its watches.
        in_flight: The lists and watches whose response the server is still preparing.
        unread: The changes that its slowest watch has not read.
        is_probed: Whether the kernel reports what it has read. Otherwise an event counts as read once it is sent.
        lists: The lists that it has begun, and the watches that began with all objects.
        resumes: The watches that continued after an earlier one, without a list in between.
        terminated: The watches that the server has ended because the client did not read fast enough.
        skipped: The changes that the client has left out: it went on at a later revision, without a list.
    """

    synced_s: float | None = None
    listed_s: float | None = None
    first_progress: int = 0
    in_flight: int = 0
    unread: int = 0
    is_probed: bool = True
    lists: int = 0
    resumes: int = 0
    terminated: int = 0
    skipped: int = 0


class QueueReading(NamedTuple):
    """The client's `workqueue_*` metrics, each summed over its queues.

    Attributes:
        time_s: When they were requested.
        depth: The items that wait for a worker.
        handled: The items that its workers have finished since the process began; None if it does not publish that.
        error: Why the metrics could not be read, or "".
        in_progress: The items that its workers have taken, and have not finished.
    """

    time_s: float
    depth: float = 0.0
    handled: float | None = None
    error: str = ""
    in_progress: float = 0.0


class LoadSample(NamedTuple):
    """The test at one moment, and what has happened since the previous sample.

    Attributes:
        time_s: When the sample was taken.
        cluster_time_s: The same moment on the cluster's clock, which the times of logged requests use.
        client: The sample of the shared observer.
        first_request: The client's first request for the copies; None until then.
        watches: Its lists and watches.
        queue: The latest reading of its metrics; None if there is none.
        changes: The changes since the previous sample.
        reads: When each change was written, and when the client had read it, for the reads since the previous sample.
        incidents: The action and the time of each incident since the previous sample.
        is_changing: Whether more changes will follow.
        our_cpu_s: The CPU time of the fake cluster's process.
        our_waited_s: For how long that process has waited for a CPU.
        our_delay_s: The longest delay of a batch of changes since the previous sample.
        interrupted: Why the test cannot go on, such as the exit of the client; or "".
        open_watches: The client's open watches, of all resources.
        start_revision: A revision from before the client's start, at which all copies were stored.
        dependents: The dependents of deleted copies that still exist; None unless the machine has asked for them.
    """

    time_s: float
    cluster_time_s: float = 0.0
    client: ClientSample = ClientSample()
    first_request: FirstRequest | None = None
    watches: WatchState = WatchState()
    queue: QueueReading | None = None
    changes: Sequence[Change] = ()
    reads: Sequence[tuple[float, float]] = ()
    incidents: Sequence[tuple[str, float]] = ()
    is_changing: bool = False
    our_cpu_s: float = 0.0
    our_waited_s: float = 0.0
    our_delay_s: float = 0.0
    interrupted: str = ""
    open_watches: int = 0
    start_revision: int = 0
    dependents: Sequence[Dependent] | None = None
