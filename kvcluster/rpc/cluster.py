"""The Cluster service: lists, adds, removes, updates and promotes members.

As in etcd, its response headers have no revision.

A change is checked after a read barrier, built by kvcluster/member/membership.py, and proposed. If another change was applied
first, it is checked again.

Upstream: server/etcdserver/api/v3rpc/member.go.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, Final

from kvcluster import pb
from kvcluster.errors import EtcdError, MembershipConflictError
from kvcluster.member import Applied, LeaseResponse, Member, MembershipChange, member_id, membership
from kvcluster.rpc.status import status_of
from kvcluster.wire import ServiceCall

MAX_ATTEMPTS: Final = 10
"""Maximum number of attempts for a change that keeps conflicting with other changes.

A conflict means that another change succeeded, so ten concurrent changes all get through. Then the call fails.
"""


class ClusterService:
    """The handlers of the Cluster RPCs.

    Args:
        up_s: Returns for how many seconds a peer has been connected, or 0. It is used to check that a change keeps a
            working quorum.
        is_strict: etcd's --strict-reconfig-check. Without it, all members count as started and connected.
    """

    __slots__ = ("_member", "_is_up", "_is_healthy", "_is_strict", "_max_learners")

    def __init__(
        self, member: Member, up_s: Callable[[int], float], is_strict: bool = True, max_learners: int = 1
    ) -> None:
        self._member = member
        self._is_up = lambda id: id == member.id or not is_strict or up_s(id) > 0
        self._is_healthy = lambda id: id == member.id or not is_strict or up_s(id) >= member.config.healthy_s
        self._is_strict = is_strict
        self._max_learners = max_learners

    # ---- the list ----

    def member_list(self, call: ServiceCall, request: pb.MemberListRequest) -> None:
        """Lists the members. With `linearizable` set, it waits for a read barrier first."""

        def done(error: EtcdError | None) -> None:
            if error is None:
                call.respond(self._member.header(0), self._members().SerializeToString())
            else:
                call.fail(*status_of(error))

        if request.linearizable:
            self._member.read_barrier(done)
        else:
            done(None)

    def _members(self, response_class: Any = pb.MemberListResponse) -> Any:
        """Builds a response that contains all members."""
        return response_class(
            members=[
                pb.Member(
                    ID=record.id,
                    name=record.name,
                    peerURLs=record.peer_urls,
                    clientURLs=record.client_urls,
                    isLearner=record.is_learner,
                )
                for record in self._member.members()
            ]
        )

    def _names(self) -> dict[int, str]:
        """Returns the member names by id. With strict checks, a member that has not started has an empty name."""
        unnamed = "" if self._is_strict else "not started"
        return {record.id: record.name or unnamed for record in self._member.members()}

    # ---- changes ----

    def member_add(self, call: ServiceCall, request: pb.MemberAddRequest) -> None:
        """Adds a member, which has no name until it starts."""

        def change() -> MembershipChange:
            return membership.add(
                self._member.membership,
                self._names(),
                id,
                urls,
                request.isLearner,
                self._is_healthy,
                self._max_learners,
            )

        def response() -> Any:
            added = self._members(pb.MemberAddResponse)
            added.member.CopyFrom(next(member for member in added.members if id == member.ID))
            return added

        try:
            urls = membership.check_urls(request.peerURLs)
        except EtcdError as error:
            call.fail(*status_of(error))
            return
        id = member_id(urls, "", time.time_ns())
        self._change(call, change, response)

    def member_remove(self, call: ServiceCall, request: pb.MemberRemoveRequest) -> None:
        member = self._member

        def change() -> MembershipChange:
            return membership.remove(
                member.membership, self._names(), request.ID, member.id, self._is_up, self._is_healthy
            )

        self._change(call, change, lambda: self._members(pb.MemberRemoveResponse))

    def member_update(self, call: ServiceCall, request: pb.MemberUpdateRequest) -> None:
        self._change(
            call,
            lambda: membership.update(self._member.membership, request.ID, request.peerURLs),
            lambda: self._members(pb.MemberUpdateResponse),
        )

    def member_promote(self, call: ServiceCall, request: pb.MemberPromoteRequest) -> None:
        """Promotes a learner, after asking the leader whether the learner has caught up."""
        member = self._member

        def on_result(result: LeaseResponse | EtcdError) -> None:
            if isinstance(result, EtcdError):
                call.fail(*status_of(result))
                return
            is_in_sync = result.ttl_s == 1
            self._change(
                call,
                lambda: membership.promote(member.membership, self._names(), request.ID, is_in_sync),
                lambda: self._members(pb.MemberPromoteResponse),
            )

        member.leader_requests.is_in_sync(request.ID, on_result)

    def _change(
        self, call: ServiceCall, change: Callable[[], MembershipChange], response: Callable[[], Any], attempt: int = 1
    ) -> None:
        def after_barrier(error: EtcdError | None) -> None:
            try:
                if error is not None:
                    raise error
                wanted = change()
            except EtcdError as rejection:
                call.fail(*status_of(rejection))
                return
            self._member.change_members(wanted, done)

        def done(applied: Applied) -> None:
            if applied.error is None:
                call.respond(self._member.header(0), response().SerializeToString())
            elif isinstance(applied.error, MembershipConflictError) and attempt < MAX_ATTEMPTS:
                self._change(call, change, response, attempt + 1)
            else:
                call.fail(*status_of(applied.error))

        self._member.read_barrier(after_barrier)
