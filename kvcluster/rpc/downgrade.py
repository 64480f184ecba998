"""The Downgrade RPC: validates a downgrade to the previous minor version, and stores or clears its target.

In etcd, members then write the older storage format. Here the store is in memory, so the target is only stored and shown in
Status.

Upstream: Downgrade in server/etcdserver/api/v3rpc/maintenance.go, and server/etcdserver/version.
"""

from __future__ import annotations

import re
from typing import Final

from kvcluster import pb
from kvcluster.errors import (
    DowngradeInProcessError,
    EtcdError,
    InvalidDowngradeTargetVersionError,
    UnknownMethodError,
    WrongDowngradeVersionFormatError,
)
from kvcluster.member import Applied, Member, ops
from kvcluster.rpc.status import status_of
from kvcluster.rpc.version import CLUSTER_VERSION
from kvcluster.wire import ServiceCall

_VERSION: Final = re.compile(r"([0-9]{1,18})\.([0-9]{1,18})(?:\.([0-9]{1,18})(?:[-+][0-9A-Za-z.+-]+)?)?")


def normalize_target_version(version: str) -> str:
    """Normalizes a target version: "3.5" → "3.5.0".

    Raises WrongDowngradeVersionFormatError or InvalidDowngradeTargetVersionError.
    """
    match = _VERSION.fullmatch(version)
    if match is None:
        raise WrongDowngradeVersionFormatError
    major, minor = int(match[1]), int(match[2])
    own_major, own_minor, _ = map(int, CLUSTER_VERSION.split("."))
    if (major, minor) != (own_major, own_minor - 1):
        raise InvalidDowngradeTargetVersionError
    return f"{major}.{minor}.{match[3] or 0}"


class DowngradeHandler:
    """Handles Maintenance.Downgrade."""

    __slots__ = ("_member",)

    def __init__(self, member: Member) -> None:
        self._member = member

    def __call__(self, call: ServiceCall, request: pb.DowngradeRequest) -> None:
        self._member.read_barrier(lambda error: self._handle(call, request, error))

    def _handle(self, call: ServiceCall, request: pb.DowngradeRequest, error: EtcdError | None) -> None:
        member = self._member
        target = member.applier.state.downgrade_target
        try:
            if error is not None:
                raise error
            wanted = self._new_target(request, target)
        except EtcdError as rejection:
            call.fail(*status_of(rejection))
            return
        if wanted is None:
            self._respond(call, Applied(member.store.revision))
        else:
            payload = pb.DowngradeRequest(action=request.action, version=wanted).SerializeToString()
            member.propose(ops.DOWNGRADE, payload, lambda applied: self._respond(call, applied))

    def _new_target(self, request: pb.DowngradeRequest, target: str) -> str | None:
        """Returns the target to store, "" to clear it, or None to change nothing."""
        match request.action:
            case pb.DowngradeRequest.VALIDATE | pb.DowngradeRequest.ENABLE:
                wanted = normalize_target_version(request.version)
                if target:
                    raise DowngradeInProcessError
                return wanted if request.action == pb.DowngradeRequest.ENABLE else None
            case pb.DowngradeRequest.CANCEL:
                return "" if target else None  # unlike 3.5, etcd 3.6 reports no error if there is nothing to cancel
            case _:
                raise UnknownMethodError

    def _respond(self, call: ServiceCall, applied: Applied) -> None:
        if applied.error is None:
            body = pb.DowngradeResponse(version=CLUSTER_VERSION.rpartition(".")[0]).SerializeToString()
            call.respond(self._member.header(applied.revision), body)
        else:
            call.fail(*status_of(applied.error))
