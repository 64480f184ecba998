"""The options of create, update and delete requests, as the registry and admission plugins receive them.

Upstream: CreateOptions, UpdateOptions and DeleteOptions in apimachinery/pkg/apis/meta/v1.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from apiserver.errors import StatusError
from apiserver.objects.meta import Object
from apiserver.server.auth import LOOPBACK_USER, User

SERVER_MANAGER = "kube-apiserver"
"""The field manager of the server's own writes."""
UPDATE_VERBS = ("update", "patch")


def ignore_warning(message: str) -> None:
    """Discards a warning, for writes that have no client to warn."""


_COMPONENTS = frozenset(
    (SERVER_MANAGER, "kube-controller-manager", "cloud-controller-manager", "kube-scheduler", "kubelet", "kube-proxy")
)


class WriteOptions(NamedTuple):
    """The options of a create or update.

    Attributes:
        dry_run: Whether to do everything except storing the object.
        manager: The field manager, recorded in managedFields.
        user: The requesting user.
        find_create_denial: Authorizes an update to create its object. It returns the error to raise, or None.
        tracks_fields: Whether the registry updates managedFields. If false, the caller has set them.
        warn: A callback that receives the message of each Warning header.
        annotations: The audit annotations, to which admission plugins add.
        verb: The verb of the request: create, update or patch; "" for the server's own writes.
        query: The parameters of the request.
        is_admitted: Whether the write passes admission. One that carries out an admitted request does not.
        content_type: The Content-Type of the request; "" for the server's own writes.
        body: The body of the request.
        has_effect: Returns false after an apply that has changed nothing. It is set only for views and raw fields.
    """

    dry_run: bool = False
    manager: str = SERVER_MANAGER
    user: User = LOOPBACK_USER
    find_create_denial: Callable[[], Awaitable[StatusError | None]] | None = None
    tracks_fields: bool = True
    warn: Callable[[str], None] = ignore_warning
    annotations: dict[str, str] | None = None
    verb: str = ""
    query: Mapping[str, str] = frozendict()
    is_admitted: bool = True
    content_type: str = ""
    body: bytes = b""
    has_effect: Callable[[], bool] = lambda: True

    @property
    def is_from_component(self) -> bool:
        """Whether the field manager is a component of Kubernetes, in this process or another. Any client can claim that."""
        return self.manager in _COMPONENTS

    def describe(self) -> Object:
        """Returns the fields of a CreateOptions or UpdateOptions, as the client has sent them."""
        return {name: self.query[name] for name in ("fieldManager", "fieldValidation") if self.query.get(name)}


class DeleteOptions(NamedTuple):
    """The options of a delete. `dry_run`, `user`, `warn`, `annotations` and `is_admitted` are as in WriteOptions.

    Attributes:
        grace_period_s: The grace period, or None for the object's default.
        propagation: "Foreground", "Background", "Orphan", or "" for the default of the kind.
        uid: The UID precondition, or None. No object meets an empty one.
        resource_version: The resourceVersion precondition, or None.
        orphan_dependents: The deprecated option that `propagation` was derived from, or None. If it is false, the
            status is 202 when the object is only marked for deletion.
    """

    grace_period_s: int | None = None
    propagation: str = ""
    uid: str | None = None
    resource_version: str | None = None
    dry_run: bool = False
    user: User = LOOPBACK_USER
    orphan_dependents: bool | None = None
    warn: Callable[[str], None] = ignore_warning
    annotations: dict[str, str] | None = None
    is_admitted: bool = True

    @property
    def verb(self) -> str:
        return "delete"

    def describe(self) -> Object:
        """Returns the fields of a DeleteOptions."""
        preconditions = {"uid": self.uid, "resourceVersion": self.resource_version}
        options = {
            "gracePeriodSeconds": self.grace_period_s,
            "orphanDependents": self.orphan_dependents,
            "propagationPolicy": (self.propagation or None) if self.orphan_dependents is None else None,
            "preconditions": {field: value for field, value in preconditions.items() if value is not None} or None,
        }
        return {field: value for field, value in options.items() if value is not None}
