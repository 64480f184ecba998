"""The errors of the store and its clients, with etcd's error messages.

Clients of etcd compare messages, so `str(error)` is exactly what etcd returns. A method that raises has changed
nothing, unless it says otherwise. Errors carry no gRPC status codes: kvcluster/rpc/status.py maps errors to codes,
and kvcluster/client/errors.py maps them back.

Upstream: api/v3rpc/rpctypes of etcd 3.5.
"""

from __future__ import annotations

__all__ = [
    "AuthFailedError",
    "AuthNotEnabledError",
    "AuthOldRevisionError",
    "BadLeaderTransfereeError",
    "CompactedError",
    "ConfigError",
    "ConnectionLostError",
    "CorruptClusterError",
    "DamagedLogError",
    "CorruptSnapshotError",
    "DowngradeInProcessError",
    "DuplicateKeyError",
    "EmptyKeyError",
    "EtcdError",
    "FutureRevisionError",
    "InternalError",
    "InvalidAuthManagementError",
    "InvalidAuthTokenError",
    "InvalidClientApiVersionError",
    "InvalidDowngradeTargetVersionError",
    "InvalidMemberUrlsError",
    "InvalidSortOptionError",
    "KeyNotFoundError",
    "KvClusterError",
    "LeaderChangedError",
    "LeaderTransferTimeoutError",
    "LearnerNotReadyError",
    "LeaseExistsError",
    "LeaseNotFoundError",
    "LeaseProvidedError",
    "LeaseTtlTooLargeError",
    "LostDataError",
    "MemberExistsError",
    "MemberNotFoundError",
    "MemberNotLearnerError",
    "MemberRemovedError",
    "MembershipConflictError",
    "NoInflightDowngradeError",
    "NoLeaderError",
    "NoPasswordUserError",
    "NoSpaceError",
    "NotEnoughStartedMembersError",
    "NotLeaderError",
    "NotSupportedForLearnerError",
    "PasswordTooLongError",
    "PeerUrlExistsError",
    "PermissionDeniedError",
    "PermissionNotGivenError",
    "PermissionNotGrantedError",
    "ProposalDroppedError",
    "RequestTimeoutError",
    "RequestTooLargeError",
    "RoleAlreadyExistsError",
    "RoleEmptyError",
    "RoleNotFoundError",
    "RoleNotGrantedError",
    "RootRoleNotExistError",
    "RootUserNotExistError",
    "StoppedError",
    "TooManyLearnersError",
    "TooManyOpsError",
    "TooManyRequestsError",
    "UnhealthyClusterError",
    "UnimplementedError",
    "UnknownMethodError",
    "UnreadableEntryError",
    "UserAlreadyExistsError",
    "UserEmptyError",
    "UserNotFoundError",
    "ValueProvidedError",
    "WatchCanceledError",
    "WatchRangeEmptyError",
    "WrongDowngradeVersionFormatError",
    "WrongLoopError",
]


class KvClusterError(Exception):
    """Base class of all errors that kvcluster raises on purpose.

    Args:
        text: The error message. The default is the class attribute `text`.
    """

    text = ""

    def __init__(self, text: str | None = None) -> None:
        super().__init__(self.text if text is None else text)


class ConfigError(KvClusterError):
    """A flag, argument or file is invalid. The message names it and says what is expected."""


class DamagedLogError(KvClusterError):
    """Acknowledged data in the WAL or in a snapshot is no longer readable. The message says how to recover.

    Args:
        name: The name of the file.
        problem: The defect, as the rest of a sentence that begins with the name.
    """

    def __init__(self, name: str, problem: str) -> None:
        self.name, self.problem = name, problem
        super().__init__(
            f"{name} {problem}. The member does not start, because it would serve without data that it has acknowledged. If "
            "the cluster has other members, remove this one (etcdctl member remove), add it again, and start it with an empty "
            "data directory. Otherwise restore into a new directory what `kvcluster snapshot save` has saved, or the newest file "
            "*.snapshot of this directory: kvcluster snapshot restore"
        )


class WrongLoopError(KvClusterError, RuntimeError):
    """An object that belongs to one event loop was used in another one, where the call would never return."""

    text = "this object belongs to another event loop; use it in the loop (the asyncio.run) that it was created in"


class EtcdError(KvClusterError):
    """An error of etcd's API. Each subclass has etcd's exact message."""


class EmptyKeyError(EtcdError):
    text = "etcdserver: key is not provided"


class KeyNotFoundError(EtcdError):
    text = "etcdserver: key not found"


class ValueProvidedError(EtcdError):
    text = "etcdserver: value is provided"


class LeaseProvidedError(EtcdError):
    text = "etcdserver: lease is provided"


class TooManyOpsError(EtcdError):
    text = "etcdserver: too many operations in txn request"


class DuplicateKeyError(EtcdError):
    text = "etcdserver: duplicate key given in txn request"


class InvalidSortOptionError(EtcdError):
    text = "etcdserver: invalid sort option"


class InvalidClientApiVersionError(EtcdError):
    text = "etcdserver: invalid client api version"


class RequestTooLargeError(EtcdError):
    text = "etcdserver: request is too large"


class CompactedError(EtcdError):
    """The requested revision has been compacted.

    Attributes:
        compact_revision: The oldest revision that is still available, or 0 if it is not known.
    """

    text = "etcdserver: mvcc: required revision has been compacted"

    def __init__(self, text: str | None = None, *, compact_revision: int = 0) -> None:
        super().__init__(text)
        self.compact_revision = compact_revision


class FutureRevisionError(EtcdError):
    text = "etcdserver: mvcc: required revision is a future revision"


class LeaseNotFoundError(EtcdError):
    text = "etcdserver: requested lease not found"


class LeaseExistsError(EtcdError):
    text = "etcdserver: lease already exists"


class LeaseTtlTooLargeError(EtcdError):
    text = "etcdserver: too large lease TTL"


class NoSpaceError(EtcdError):
    text = "etcdserver: mvcc: database space exceeded"


class TooManyRequestsError(EtcdError):
    text = "etcdserver: too many requests"


class NoLeaderError(EtcdError):
    text = "etcdserver: no leader"


class CorruptClusterError(EtcdError):
    text = "etcdserver: corrupt cluster"


class BadLeaderTransfereeError(EtcdError):
    text = "etcdserver: bad leader transferee"


class LeaderTransferTimeoutError(EtcdError):
    text = "etcdserver: request timed out, leader transfer took too long"


class NotLeaderError(EtcdError):
    text = "etcdserver: not leader"


class LeaderChangedError(EtcdError):
    text = "etcdserver: leader changed"


class StoppedError(EtcdError):
    text = "etcdserver: server stopped"


class RequestTimeoutError(EtcdError):
    text = "etcdserver: request timed out"


class ProposalDroppedError(EtcdError):
    text = "raft proposal dropped"


class MemberNotFoundError(EtcdError):
    text = "etcdserver: member not found"


class WatchCanceledError(EtcdError):
    text = "etcdserver: watch canceled"


class UserEmptyError(EtcdError):
    """The user name is empty, or a request has no token although authentication is enabled."""

    text = "etcdserver: user name is empty"


class RoleEmptyError(EtcdError):
    text = "etcdserver: role name is empty"


class AuthFailedError(EtcdError):
    text = "etcdserver: authentication failed, invalid user ID or password"


class NoPasswordUserError(EtcdError):
    """A user that was created without a password tried to log in with one."""

    text = "auth: authentication failed, password was given for no password user"


class PasswordTooLongError(EtcdError):
    """A new password is too long for bcrypt, which ignores everything after 72 bytes."""

    text = "etcdserver: the password is longer than 72 bytes"


class PermissionNotGivenError(EtcdError):
    text = "etcdserver: permission not given"


class InvalidAuthManagementError(EtcdError):
    text = "etcdserver: invalid auth management"


class AuthOldRevisionError(EtcdError):
    """Users, roles or permissions have changed since the token was issued."""

    text = "etcdserver: revision of auth store is old"


class RootUserNotExistError(EtcdError):
    text = "etcdserver: root user does not exist"


class RootRoleNotExistError(EtcdError):
    text = "etcdserver: root user does not have root role"


class UserAlreadyExistsError(EtcdError):
    text = "etcdserver: user name already exists"


class UserNotFoundError(EtcdError):
    text = "etcdserver: user name not found"


class RoleAlreadyExistsError(EtcdError):
    text = "etcdserver: role name already exists"


class RoleNotFoundError(EtcdError):
    text = "etcdserver: role name not found"


class RoleNotGrantedError(EtcdError):
    text = "etcdserver: role is not granted to the user"


class PermissionNotGrantedError(EtcdError):
    text = "etcdserver: permission is not granted to the role"


class AuthNotEnabledError(EtcdError):
    text = "etcdserver: authentication is not enabled"


class PermissionDeniedError(EtcdError):
    text = "etcdserver: permission denied"


class InvalidAuthTokenError(EtcdError):
    text = "etcdserver: invalid auth token"


class InvalidDowngradeTargetVersionError(EtcdError):
    text = "etcdserver: invalid downgrade target version"


class WrongDowngradeVersionFormatError(EtcdError):
    text = "etcdserver: wrong downgrade target version format"


class DowngradeInProcessError(EtcdError):
    text = "etcdserver: cluster has a downgrade job in progress"


class NoInflightDowngradeError(EtcdError):
    text = "etcdserver: no inflight downgrade job"


class UnknownMethodError(EtcdError):
    text = "etcdserver: unknown method"


class InvalidMemberUrlsError(EtcdError):
    text = "etcdserver: given member URLs are invalid"


class MemberExistsError(EtcdError):
    text = "etcdserver: member ID already exist"


class PeerUrlExistsError(EtcdError):
    text = "etcdserver: Peer URLs already exists"


class NotEnoughStartedMembersError(EtcdError):
    text = "etcdserver: re-configuration failed due to not enough started members"


class UnhealthyClusterError(EtcdError):
    text = "etcdserver: unhealthy cluster"


class TooManyLearnersError(EtcdError):
    text = "etcdserver: too many learner members in cluster"


class MemberNotLearnerError(EtcdError):
    text = "etcdserver: can only promote a learner member"


class LearnerNotReadyError(EtcdError):
    text = "etcdserver: can only promote a learner member which is in sync with leader"


class NotSupportedForLearnerError(EtcdError):
    text = "etcdserver: rpc not supported for learner"


class MembershipConflictError(EtcdError):
    """Another membership change was committed first, so the caller must check again and retry. Clients never see it."""

    text = "kvcluster: another change of members came first"


class UnreadableEntryError(EtcdError):
    """A log entry that no version of kvcluster would have proposed. All members skip it."""

    text = "kvcluster: an entry of the log cannot be read"


class InternalError(EtcdError):
    """The server raised an unexpected exception, which is a bug. A write may have taken effect."""

    def __init__(self, error: Exception) -> None:
        super().__init__(f"internal error: {type(error).__name__}")


class MemberRemovedError(KvClusterError):
    """This member was removed from its cluster, so it stops."""

    text = "the member has been permanently removed from the cluster"


class LostDataError(KvClusterError):
    """A member has lost persisted data. This member stops, because its responses may differ from its peers'."""

    def __init__(self, noticed: str) -> None:
        super().__init__(
            f"data of this cluster was lost: {noticed}. Was the data directory of a member replaced by an older copy? Remove "
            "that member (etcdctl member remove), add it again, and start it with an empty data directory"
        )


class UnimplementedError(EtcdError):
    """This server does not support the RPC that the message names."""


class WatchRangeEmptyError(EtcdError):
    """The range of a watch is empty, because key >= range_end."""

    text = "mvcc: watcher range is empty"


class CorruptSnapshotError(KvClusterError):
    """The data of a snapshot is invalid. The message names the section and the defect."""


class ConnectionLostError(KvClusterError, ConnectionError):
    """No endpoint could be reached, or the connection was lost before the response arrived.

    Attributes:
        maybe_done: Whether the request may have reached the server. If so, a write may or may not have taken effect.
    """

    text = "connection lost"

    def __init__(self, text: str | None = None, *, maybe_done: bool = False) -> None:
        super().__init__(text)
        self.maybe_done = maybe_done
