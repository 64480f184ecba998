"""The base class of controllers, and the writes that several of them share.

`reconcile` compares the desired state of one object with the actual state that the informers show, and makes the missing changes
through the client. It may be called for a key at any time, also repeatedly or late, and must find out for itself what to do.
Objects of an informer are shared: never change them, copy them first.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from apiserver.client import (
    Client,
    EventRecorder,
    InformerFactory,
    Object,
    PropagationPolicy,
    ResourceLike,
    TimerClock,
    WorkQueue,
    key_of,
)
from apiserver.errors import ignoring
from apiserver.objects.meta import format_time


class Context(NamedTuple):
    """What a controller gets from the manager."""

    client: Client
    informers: InformerFactory
    clock: TimerClock
    # Returns a new EventRecorder for a component, which uses `client`; the manager closes it.
    recorder: Callable[..., EventRecorder]
    # CA certificate (PEM) that is published into every namespace.
    root_ca: str = ""
    # Returns the certificate and private key (PEM) of the CA that signs certificate requests; None: nothing is signed.
    signing: Callable[[], tuple[bytes, bytes]] | None = None
    # (service account, name of a Secret) → the token to store in that Secret.
    sign_account_token: Callable[[Object, str], str] | None = None
    # When the garbage collector begins to watch every resource, unless its `begin` is called earlier.
    collect_after_s: float = 0.0

    def acting_as(self, user_agent: str) -> Context:
        """The context of a controller that has a name of its own in its requests."""
        client = self.client.acting_as(user_agent)
        return self._replace(client=client, recorder=partial(self.recorder, client=client))


class Controller(ABC):
    """Informer handlers put keys into `queue`; the manager passes them to `reconcile`, up to `workers` at a time."""

    workers = 5

    def __init__(self, context: Context, **delays_s: float) -> None:
        """delays_s: base_delay_s and max_delay_s of the queue's back-off."""
        self.queue: WorkQueue[str] = WorkQueue(context.clock, **delays_s)
        self._client = context.client
        self._clock = context.clock

    @abstractmethod
    async def reconcile(self, key: str) -> None:
        """Makes the changes that are possible now. If it raises, it is called again for this key after a back-off."""

    def enqueue(self, obj: Object) -> None:
        self.queue.add(key_of(obj))

    def reconcile_after(self, key: str, *delays_s: float | None) -> None:
        """Reconciles the key again after the shortest of these delays. None, 0 and less are ignored."""
        positive = [delay_s for delay_s in delays_s if delay_s is not None and delay_s > 0]
        if positive:
            self.queue.add_after(key, min(positive))

    async def _update_status(self, resource: ResourceLike | str, obj: Object, status: Object) -> None:
        """Writes the object's status, unless the object is gone."""
        with ignoring("NotFound"):
            await self._client.update_status(resource, {**obj, "status": status})


class ObjectController(Controller):
    """Base of controllers that reconcile each object of one resource, when it has changed. Keys are those of the objects."""

    resource: str

    def __init__(self, context: Context, **delays_s: float) -> None:
        super().__init__(context, **delays_s)
        self._objects = context.informers.informer(self.resource)
        self._objects.add_handler(on_change=self._changed)

    def _changed(self, obj: Object) -> None:
        """Subclasses may leave out changes that need no reconcile."""
        self.enqueue(obj)

    async def reconcile(self, key: str) -> None:
        obj = self._objects.store.find(key)
        if obj is not None:
            await self.reconcile_object(key, obj)

    @abstractmethod
    async def reconcile_object(self, key: str, obj: Object) -> None:
        """Like `reconcile`, for an object that exists."""


def if_changed(facts: Callable[[Object], object], seen: Callable[[Object], object]) -> Callable[[Object, Object], None]:
    """Returns an `on_update` that calls `seen` with the new object if its facts differ from those of the old one."""

    def updated(old: Object, new: Object) -> None:
        if facts(old) != facts(new):
            seen(new)

    return updated


async def find_object(
    client: Client, resource: ResourceLike | str, name: str, namespace: str | None = None
) -> Object | None:
    """Asks the server for an object, because an informer may be behind. Returns None if it does not exist."""
    with ignoring("NotFound"):
        return await client.get(resource, name, namespace)
    return None


async def delete_object(
    client: Client,
    resource: ResourceLike | str,
    obj: Object,
    *,
    resource_version: str = "",
    grace_period_s: int | None = None,
    propagation_policy: PropagationPolicy = "",
) -> None:
    """Deletes the object with this uid, unless it is gone. The options are those of `Client.delete`.

    Raises StatusError Conflict if `resource_version` is given and the object has changed since.
    """
    metadata = obj["metadata"]
    with ignoring("NotFound", *([] if resource_version else ["Conflict"])):
        await client.delete(
            resource,
            metadata["name"],
            metadata.get("namespace"),
            uid=metadata["uid"],
            resource_version=resource_version,
            grace_period_s=grace_period_s,
            propagation_policy=propagation_policy,
        )


async def patch_metadata(
    client: Client, resource: ResourceLike | str, obj: Object, changes: dict[str, Any]
) -> Object | None:
    """Changes metadata fields of an object that is still as it was read. Returns the new object, None if it is gone.

    Raises StatusError Conflict if the object has changed since.
    """
    metadata = obj["metadata"]
    patch = {"metadata": {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"], **changes}}
    with ignoring("NotFound"):
        return await client.patch(resource, metadata["name"], patch, metadata.get("namespace"))
    return None


async def set_finalizer(
    client: Client, resource: ResourceLike | str, obj: Object, finalizer: str, *, present: bool
) -> None:
    """Adds or removes a finalizer, if it is not so already. Raises StatusError Conflict if the object has changed since."""
    before = obj["metadata"].get("finalizers") or []
    if (finalizer in before) != present:
        kept = [name for name in before if name != finalizer]
        await patch_metadata(client, resource, obj, {"finalizers": [*kept, finalizer] if present else kept})


async def patch_status(client: Client, resource: ResourceLike | str, obj: Object, status: Object) -> None:
    """Changes fields in the status of the object with this uid, unless it is gone."""
    metadata = obj["metadata"]
    with ignoring("NotFound", "Conflict"):
        patch = {"metadata": {"uid": metadata["uid"]}, "status": status}
        await client.patch_status(resource, metadata["name"], patch, metadata.get("namespace"))


async def mark_disrupted(client: Client, pod: Object, reason: str, message: str, now_s: float, **status: str) -> None:
    """Sets the condition DisruptionTarget of a pod that is about to be deleted, and other status fields. Ignores missing pods."""
    condition = {
        "type": "DisruptionTarget",
        "status": "True",
        "reason": reason,
        "message": message,
        "lastTransitionTime": format_time(now_s),
    }
    if pod["metadata"].get("generation"):
        condition["observedGeneration"] = pod["metadata"]["generation"]
    await patch_status(client, "pods", pod, {**status, "conditions": [condition]})
