"""Creates and deletes the pods of ReplicaSets, DaemonSets and Jobs, with slow start and expectations.

Pods are created in batches of 1, 2, 4, …: if a quota or an admission plugin rejects them, one request fails instead of
five hundred. Each creation and deletion is first recorded as an expectation, which is removed if the request fails.

Upstream: pkg/controller/controller_utils.go (RealPodControl, slowStartBatch, ControllerExpectations).
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from apiserver.client import Client, EventRecorder
from apiserver.controllers.workload.ownership import controller_reference
from apiserver.errors import ORDINARY_ERRORS, StatusError
from apiserver.objects import api
from apiserver.objects.meta import deep_copy
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing.clock import Clock

EXPIRY_S = 300.0
"""Upstream's ExpectationsTimeout. If an event was missed, the owner is stuck for this long."""

BURST = 500
"""The maximum number of creations or deletions in one reconcile.

It is upstream's BurstReplicas. The rest follows in the next one.
"""
MAX_REQUESTS = 64
"""The maximum number of concurrent pod requests, as backpressure for the scheduler and the nodes.

Thousands of pending pods take memory, and are decoded again at each step. The limit is divided among the owners, so that
no owner waits for another's requests. It equals the scheduler's default `max_bindings`.
"""


@dataclass(slots=True)
class _Expectation:
    creations: int
    deletions: set[str]
    since_s: float


class Expectations:
    """Tracks, for each work queue key, the pod creations and deletions that the informer has not observed yet.

    A controller that has created three pods may still see none of them; if it reconciled then, it would create three
    more. So it waits until all expected changes are observed, for at most EXPIRY_S.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._expected: dict[str, _Expectation] = {}

    def satisfied(self, key: str) -> bool:
        """Returns whether all expected changes were observed, or the expectation has expired."""
        expected = self._expected.get(key)
        if expected is None or (expected.creations <= 0 and not expected.deletions):
            return True
        return self._clock.monotonic_s() - expected.since_s >= EXPIRY_S

    def expect(self, key: str, creations: int, deletions: Iterable[str]) -> None:
        """Replaces the key's expectations with a number of creations and the UIDs of pods to be deleted."""
        self._expected[key] = _Expectation(creations, set(deletions), self._clock.monotonic_s())

    def creation_seen(self, key: str, count: int = 1) -> None:
        """Lowers the expected creations. Call it for a failed creation too, which the watch never reports."""
        expected = self._expected.get(key)
        if expected is not None:
            expected.creations -= count

    def deletion_seen(self, key: str, uid: str) -> None:
        """Removes an expected deletion. Call it for a failed deletion too. It is idempotent."""
        expected = self._expected.get(key)
        if expected is not None:
            expected.deletions.discard(uid)

    def forget(self, key: str) -> None:
        self._expected.pop(key, None)


def pod_from_template(
    template: api.PodTemplateSpec, owner: api.PartialObjectMetadata, name_prefix: str = ""
) -> api.Pod:
    """Builds a pod that the owner controls. `name_prefix` is its generateName, and defaults to the owner's name."""
    metadata = template.get("metadata") or {}
    pod_metadata: api.ObjectMeta = {
        "generateName": name_prefix or f"{owner['metadata']['name']}-",
        "namespace": owner["metadata"]["namespace"],
        "ownerReferences": [controller_reference(owner)],
    }
    if metadata.get("labels"):
        pod_metadata["labels"] = deep_copy(metadata["labels"])
    if metadata.get("annotations"):
        pod_metadata["annotations"] = deep_copy(metadata["annotations"])
    if metadata.get("finalizers"):
        pod_metadata["finalizers"] = deep_copy(metadata["finalizers"])
    return {"apiVersion": "v1", "kind": "Pod", "metadata": pod_metadata, "spec": deep_copy(template.get("spec") or {})}


def _batches[Item](items: Sequence[Item], size: int, limit: Callable[[], int]) -> Iterator[Sequence[Item]]:
    """Yields batches that start at `size` and double, up to `limit()`."""
    start = 0
    while start < len(items):
        size = min(size, limit())
        yield items[start : start + size]
        start += size
        size *= 2


async def _collect_failures(requests: Iterable[Coroutine[Any, Any, object]]) -> list[Exception]:
    """Sends requests concurrently, and returns their errors."""
    failures: list[Exception] = []
    tasks = Tasks(failures.append, expected=ORDINARY_ERRORS)
    for request in requests:
        tasks.start(request, "change of a pod")
    try:
        await tasks.wait()
    finally:
        await tasks.stop()
    return failures


async def slow_start[Item](
    items: Sequence[Item],
    act: Callable[[Item], Coroutine[Any, Any, object]],
    limit: Callable[[], int] = lambda: MAX_REQUESTS,
) -> tuple[int, BaseException | None]:
    """Calls `act` on the items in doubling batches. Returns the number of successes, and the first failure.

    No further batch is started after a failure.
    """
    done = 0
    for batch in _batches(items, 1, limit):
        failures = await _collect_failures(map(act, batch))
        done += len(batch) - len(failures)
        if failures:
            return done, failures[0]
    return done, None


class PodControl:
    """Creates and deletes pods for one controller, and records an Event on the owner for each.

    `enqueue` gets the key of an owner for which only some requests succeeded. The watch may have reported those while the
    failed ones were still expected. Then no event would follow, and the status would be stale until the end of a backoff.
    """

    def __init__(
        self, client: Client, recorder: EventRecorder, expectations: Expectations, enqueue: Callable[[str], None]
    ) -> None:
        self._enqueue = enqueue
        self._client = client
        self._recorder = recorder
        self._expectations = expectations
        self._busy_owners = 0

    async def change(
        self,
        key: str,
        owner: api.PartialObjectMetadata,
        *,
        create: Sequence[api.Pod] = (),
        delete: Sequence[api.Pod] = (),
    ) -> None:
        """Creates and deletes pods. Raises the first failure, usually a StatusError, and does not undo earlier changes."""
        self._busy_owners += 1
        try:
            await self._change(key, owner, create, delete)
        finally:
            self._busy_owners -= 1

    def _concurrency_limit(self) -> int:
        """Returns the number of concurrent requests that one owner may send."""
        return max(MAX_REQUESTS // self._busy_owners, 1)

    async def _change(
        self, key: str, owner: api.PartialObjectMetadata, create: Sequence[api.Pod], delete: Sequence[api.Pod]
    ) -> None:
        self._expectations.expect(key, len(create), [pod["metadata"]["uid"] for pod in delete])
        done, failure = await slow_start(create, lambda pod: self._create(owner, pod), self._concurrency_limit)
        if failure is not None:
            # The watch never reports a pod that was not created.
            self._expectations.creation_seen(key, len(create) - done)
            for pod in delete:
                self._expectations.deletion_seen(key, pod["metadata"]["uid"])
            if done:
                self._enqueue(key)
            raise failure
        failures = []
        for batch in _batches(delete, MAX_REQUESTS, self._concurrency_limit):
            failures += await _collect_failures(self._delete(key, owner, pod) for pod in batch)
        if failures:
            if len(failures) < len(delete):
                self._enqueue(key)
            raise failures[0]

    async def _create(self, owner: api.PartialObjectMetadata, pod: api.Pod) -> None:
        try:
            created = await self._client.create(api.PODS, pod)
        except StatusError as error:
            if not is_namespace_terminating(error):
                self._recorder.event(owner, "Warning", "FailedCreate", f"Error creating: {error.message}")
            raise
        self._recorder.event(owner, "Normal", "SuccessfulCreate", f"Created pod: {created['metadata']['name']}")

    async def _delete(self, key: str, owner: api.PartialObjectMetadata, pod: api.Pod) -> None:
        metadata = pod["metadata"]
        try:
            await self._client.delete(api.PODS, metadata["name"], metadata["namespace"], uid=metadata["uid"])
        except BaseException as error:
            self._expectations.deletion_seen(key, metadata["uid"])
            if isinstance(error, StatusError) and error.reason in ("NotFound", "Conflict"):
                return  # the pod is already gone, or was replaced by one of the same name
            if isinstance(error, StatusError):
                self._recorder.event(owner, "Warning", "FailedDelete", f"Error deleting: {error.message}")
            raise
        self._recorder.event(owner, "Normal", "SuccessfulDelete", f"Deleted pod: {metadata['name']}")


@contextmanager
def ignoring_namespace_termination() -> Iterator[None]:
    """Suppresses the error with which a terminating namespace rejects new objects. Other errors may be transient."""
    try:
        yield
    except StatusError as error:
        if not is_namespace_terminating(error):
            raise


def is_namespace_terminating(error: StatusError) -> bool:
    """Returns whether an object was rejected because its namespace is terminating, so that a retry would not help."""
    causes = (error.details or {}).get("causes") or ()
    return any(cause.get("reason") == "NamespaceTerminating" for cause in causes)
