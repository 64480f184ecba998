"""The options of create, update and delete requests, as the registry and admission plugins get them."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from apiserver.objects.meta import Object
from apiserver.server.auth import LOOPBACK_USER, User

SERVER_MANAGER = "kube-apiserver"
"""The field manager of the server's own writes."""


def ignore_warning(text: str) -> None:
    """Discards a warning, for writes that have no client to warn."""


class WriteOptions(NamedTuple):
    """Options of a create or update.

    dry_run        do everything except storing
    manager        the field manager, recorded in managedFields
    user           who writes
    may_create     called before an update creates its object; raises Forbidden
    tracks_fields  whether the registry updates managedFields; False: the caller has set them
    warn           called with the message of each Warning header
    annotations    for the audit log, by key; admission adds to them
    verb           of the request: create, update or patch
    """

    dry_run: bool = False
    manager: str = SERVER_MANAGER
    user: User = LOOPBACK_USER
    may_create: Callable[[], None] | None = None
    tracks_fields: bool = True
    warn: Callable[[str], None] = ignore_warning
    annotations: dict[str, str] | None = None
    verb: str = "update"

    def describe(self) -> Object:
        """The fields of a CreateOptions or UpdateOptions."""
        return {"fieldManager": self.manager} if self.manager else {}


class DeleteOptions(NamedTuple):
    """Options of a delete.

    grace_period_s    None: the default of the object
    propagation       "Foreground", "Background", "Orphan", or "" for the default of the kind
    uid               a precondition; "": none
    resource_version  a precondition; "": none
    cascades          the request has the deprecated orphanDependents: false; then the status is 202 if the object is only marked
    dry_run, user, warn, annotations    as in WriteOptions
    """

    grace_period_s: int | None = None
    propagation: str = ""
    uid: str = ""
    resource_version: str = ""
    dry_run: bool = False
    user: User = LOOPBACK_USER
    cascades: bool = False
    warn: Callable[[str], None] = ignore_warning
    annotations: dict[str, str] | None = None

    @property
    def verb(self) -> str:
        return "delete"

    def describe(self) -> Object:
        """The fields of a DeleteOptions."""
        preconditions = {"uid": self.uid, "resourceVersion": self.resource_version}
        options = {
            "gracePeriodSeconds": self.grace_period_s,
            "propagationPolicy": self.propagation or None,
            "preconditions": {field: value for field, value in preconditions.items() if value} or None,
        }
        return {field: value for field, value in options.items() if value is not None}
