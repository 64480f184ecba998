"""The errors of the store and its clients, with etcd's error messages.

Clients of etcd compare messages, so `str(error)` is exactly what etcd returns. A method that raises has changed
nothing, unless it says otherwise. Errors carry no gRPC status codes: kvcluster/rpc/status.py maps errors to codes,
and kvcluster/client/errors.py maps them back.

Upstream: api/v3rpc/rpctypes of etcd 3.5.
"""

from __future__ import annotations

from kvcluster.support.errors import (
    ConfigError,
    IncompleteRecordError,
    KvClusterError,
    UnusedFaultError,
    WrongLoopError,
)

__all__ = [
    "AuthFailedError",
    "AuthNotEnabledError",
    "AuthOldRevisionError",
    "BadLeaderTransfereeError",
    "CallTimeoutError",
    "CompactedError",
    "ConfigError",
    "ConnectionLostError",
    "CorruptClusterError",
    "CorruptLogError",
    "CorruptSnapshotError",
    "DeadlineExceededError",
    "DowngradeInProcessError",
    "DuplicateKeyError",
    "EmptyKeyError",
    "EtcdError",
    "FutureRevisionError",
    "IncompleteRecordError",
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
    "LeaseLost",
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
    "PeerRejectedError",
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
    "TransientError",
    "UnhealthyClusterError",
    "UnimplementedError",
    "UnknownMethodError",
    "UnreadableEntryError",
    "UnusedFaultError",
    "UserAlreadyExistsError",
    "UserEmptyError",
    "UserNotFoundError",
    "ValueProvidedError",
    "WatchCanceledError",
    "WatchRangeEmptyError",
    "WrongDowngradeVersionFormatError",
    "WrongLoopError",
]


class CorruptLogError(KvClusterError):
    """Acknowledged data in the WAL or in a snapshot is no longer readable. The message says how to recover.

    Args:
        name: The name of the file.
        problem: The defect, as the rest of a sentence that begins with the name.
    """

    def __init__(self, name: str, problem: str) -> None:
        self.name, self.problem = name, problem
        super().__init__(
            f"{name} {problem}. The member does not start, because it would serve without data that it acknowledged. If "
            "the cluster has other members, remove this one (etcdctl member remove), add it again, and start it with an empty "
            "data directory. Otherwise restore into a new directory what `kvcluster snapshot save` saved, or the newest file "
            "*.snapshot of this directory: kvcluster snapshot restore"
        )


class TransientError(Exception):
    """The base class of the errors after which a retry may succeed, such as a missing leader, a timeout or a lost connection.

    A read can always be retried. Retry a write only if `may_be_applied` is false, or if the write has a condition.
    Each of these errors is also an EtcdError or an OSError.

    Attributes:
        may_be_applied: Whether a write that raised this error may have been applied, or may still be applied.
    """

    may_be_applied = True


class CallTimeoutError(TransientError, TimeoutError):
    """A call of a client got no response within its timeout."""

    def __init__(self, message: str = "the store did not respond in time", *, may_be_applied: bool = True) -> None:
        super().__init__(message)
        self.may_be_applied = may_be_applied


class EtcdError(KvClusterError):
    """An error of etcd's API. Each subclass has etcd's exact message."""


class EmptyKeyError(EtcdError):
    """A request has an empty key."""

    message = "etcdserver: key is not provided"


class KeyNotFoundError(EtcdError):
    """A put with `ignore_value` or `ignore_lease` names a key that does not exist."""

    message = "etcdserver: key not found"


class ValueProvidedError(EtcdError):
    """A put has both a value and `ignore_value`."""

    message = "etcdserver: value is provided"


class LeaseProvidedError(EtcdError):
    """A put has both a lease and `ignore_lease`."""

    message = "etcdserver: lease is provided"


class TooManyOpsError(EtcdError):
    """A transaction has more comparisons or operations than `--max-txn-ops` allows."""

    message = "etcdserver: too many operations in txn request"


class DuplicateKeyError(EtcdError):
    """One branch of a transaction puts a key twice, or both puts and deletes it."""

    message = "etcdserver: duplicate key given in txn request"


class InvalidSortOptionError(EtcdError):
    """A range request has an unknown sort order or sort target."""

    message = "etcdserver: invalid sort option"


class InvalidClientApiVersionError(EtcdError):
    """etcd rejects the metadata `client-api-version` of a call. Our own server never returns this error."""

    message = "etcdserver: invalid client api version"


class RequestTooLargeError(EtcdError):
    """A write is larger than `--max-request-bytes`."""

    message = "etcdserver: request is too large"


class CompactedError(EtcdError):
    """The requested revision has been compacted.

    Attributes:
        compact_revision: The oldest revision that is still available, or 0 if it is not known.
    """

    message = "etcdserver: mvcc: required revision has been compacted"

    def __init__(self, message: str | None = None, *, compact_revision: int = 0) -> None:
        super().__init__(message)
        self.compact_revision = compact_revision


class FutureRevisionError(EtcdError):
    """The requested revision is newer than the store's current revision."""

    message = "etcdserver: mvcc: required revision is a future revision"


class LeaseNotFoundError(EtcdError):
    """The lease does not exist: it expired, was revoked, or was never granted."""

    message = "etcdserver: requested lease not found"


class LeaseExistsError(EtcdError):
    """A grant names the ID of an existing lease."""

    message = "etcdserver: lease already exists"


class LeaseTtlTooLargeError(EtcdError):
    """A grant asks for a TTL of more than 9,000,000,000 seconds."""

    message = "etcdserver: too large lease TTL"


class NoSpaceError(EtcdError):
    """The store has reached its quota, or a disk is full. Writes that add data fail until the NOSPACE alarm is disarmed."""

    message = "etcdserver: mvcc: database space exceeded"


class TooManyRequestsError(EtcdError, TransientError):
    """The member has too many unfinished requests. This request had no effect."""

    message = "etcdserver: too many requests"
    may_be_applied = False


class NoLeaderError(EtcdError, TransientError):
    """The member knows no leader, and the call requires one."""

    message = "etcdserver: no leader"
    may_be_applied = False


class CorruptClusterError(EtcdError):
    """A CORRUPT alarm is active, so the cluster rejects reads and writes."""

    message = "etcdserver: corrupt cluster"


class BadLeaderTransfereeError(EtcdError):
    """The target of a leadership transfer is not a voting member."""

    message = "etcdserver: bad leader transferee"


class LeaderTransferTimeoutError(EtcdError):
    """The target of a leadership transfer did not become the leader in time."""

    message = "etcdserver: request timed out, leader transfer took too long"


class NotLeaderError(EtcdError):
    """Only the leader can serve this request, and another member received it."""

    message = "etcdserver: not leader"


class LeaderChangedError(EtcdError, TransientError):
    """The leader changed while a linearizable read waited. The read can be retried."""

    message = "etcdserver: leader changed"


class StoppedError(EtcdError, TransientError):
    """The member stopped before it completed the request. A write may have taken effect."""

    message = "etcdserver: server stopped"


class RequestTimeoutError(EtcdError, TransientError):
    """The member has given up the request. A write may still be applied, even minutes later.

    The message may continue with a likely cause, such as ", possibly due to previous leader failure".
    """

    message = "etcdserver: request timed out"


class DeadlineExceededError(EtcdError, TransientError, TimeoutError):
    """A write has waited in vain for its member to get a leader. The gRPC code is DEADLINE_EXCEEDED.

    A server sends the same status when the deadline of a call has passed, so it does not prove that a write had no effect.
    """

    message = "context deadline exceeded"


class ProposalDroppedError(EtcdError, TransientError):
    """The leader has rejected a write, because it is transferring its leadership. The write had no effect."""

    message = "raft proposal dropped"
    may_be_applied = False


class MemberNotFoundError(EtcdError):
    """The cluster has no member with this ID."""

    message = "etcdserver: member not found"


class WatchCanceledError(EtcdError):
    """The server cancelled a watch, for a reason that has no error class of its own."""

    message = "etcdserver: watch canceled"


class UserEmptyError(EtcdError):
    """The user name is empty, or a request has no token although authentication is enabled."""

    message = "etcdserver: user name is empty"


class RoleEmptyError(EtcdError):
    """The name of a new role is empty."""

    message = "etcdserver: role name is empty"


class AuthFailedError(EtcdError):
    """The user does not exist, or the password is wrong."""

    message = "etcdserver: authentication failed, invalid user ID or password"


class NoPasswordUserError(EtcdError):
    """A user that was created without a password tried to log in with one."""

    message = "auth: authentication failed, password was given for no password user"


class PasswordTooLongError(EtcdError):
    """A new password is too long for bcrypt, which ignores everything after 72 bytes."""

    message = "etcdserver: the password is longer than 72 bytes"


class PermissionNotGivenError(EtcdError):
    """A request that grants a permission to a role contains no permission."""

    message = "etcdserver: permission not given"


class InvalidAuthManagementError(EtcdError):
    """A change of users or roles is not allowed, such as deleting root while authentication is enabled."""

    message = "etcdserver: invalid auth management"


class AuthOldRevisionError(EtcdError):
    """Users, roles or permissions have changed since the token was issued."""

    message = "etcdserver: revision of auth store is old"


class RootUserNotExistError(EtcdError):
    """Authentication cannot be enabled, because the user root does not exist."""

    message = "etcdserver: root user does not exist"


class RootRoleNotExistError(EtcdError):
    """Authentication cannot be enabled, because the user root lacks the role root."""

    message = "etcdserver: root user does not have root role"


class UserAlreadyExistsError(EtcdError):
    """A user with this name exists already."""

    message = "etcdserver: user name already exists"


class UserNotFoundError(EtcdError):
    """No user has this name."""

    message = "etcdserver: user name not found"


class RoleAlreadyExistsError(EtcdError):
    """A role with this name exists already."""

    message = "etcdserver: role name already exists"


class RoleNotFoundError(EtcdError):
    """No role has this name."""

    message = "etcdserver: role name not found"


class RoleNotGrantedError(EtcdError):
    """The user does not have the role that the request revokes."""

    message = "etcdserver: role is not granted to the user"


class PermissionNotGrantedError(EtcdError):
    """The role does not have the permission that the request revokes."""

    message = "etcdserver: permission is not granted to the role"


class AuthNotEnabledError(EtcdError):
    """A client tried to log in, although authentication is disabled."""

    message = "etcdserver: authentication is not enabled"


class PermissionDeniedError(EtcdError):
    """The user's roles do not allow this request."""

    message = "etcdserver: permission denied"


class InvalidAuthTokenError(EtcdError):
    """The token is unknown or has expired. The client must authenticate again."""

    message = "etcdserver: invalid auth token"


class InvalidDowngradeTargetVersionError(EtcdError):
    """The cluster cannot be downgraded to this version."""

    message = "etcdserver: invalid downgrade target version"


class WrongDowngradeVersionFormatError(EtcdError):
    """The target of a downgrade is not a version such as "3.5"."""

    message = "etcdserver: wrong downgrade target version format"


class DowngradeInProcessError(EtcdError):
    """A downgrade of the cluster is enabled already."""

    message = "etcdserver: cluster has a downgrade job in progress"


class NoInflightDowngradeError(EtcdError):
    """A request cancels a downgrade, but none is enabled."""

    message = "etcdserver: no inflight downgrade job"


class UnknownMethodError(EtcdError):
    """A request names an action that the server does not know."""

    message = "etcdserver: unknown method"


class InvalidMemberUrlsError(EtcdError):
    """The peer URLs of a member are missing or malformed."""

    message = "etcdserver: given member URLs are invalid"


class MemberExistsError(EtcdError):
    """The cluster already has a member with this ID."""

    message = "etcdserver: member ID already exist"


class PeerUrlExistsError(EtcdError):
    """Another member has one of these peer URLs."""

    message = "etcdserver: Peer URLs already exists"


class NotEnoughStartedMembersError(EtcdError):
    """After this change of membership, the started members would not form a quorum."""

    message = "etcdserver: re-configuration failed due to not enough started members"


class UnhealthyClusterError(EtcdError):
    """Too few members have been connected for long enough to change the membership safely."""

    message = "etcdserver: unhealthy cluster"


class TooManyLearnersError(EtcdError):
    """The cluster already has as many learners as `--max-learners` allows."""

    message = "etcdserver: too many learner members in cluster"


class MemberNotLearnerError(EtcdError):
    """The member to promote is a voter already."""

    message = "etcdserver: can only promote a learner member"


class LearnerNotReadyError(EtcdError):
    """The learner to promote has not caught up with the leader's log yet."""

    message = "etcdserver: can only promote a learner member which is in sync with leader"


class NotSupportedForLearnerError(EtcdError):
    """A learner does not serve this call. Send it to a voting member."""

    message = "etcdserver: rpc not supported for learner"


class MembershipConflictError(EtcdError):
    """Another membership change was committed first, so the caller must check again and retry. Clients never see it."""

    message = "kvcluster: another membership change was committed first"


class UnreadableEntryError(EtcdError):
    """A log entry that no version of kvcluster would have proposed. All members skip it."""

    message = "kvcluster: a log entry cannot be decoded"


class InternalError(EtcdError):
    """The server raised an unexpected exception, which is a bug. A write may have taken effect."""

    def __init__(self, error: Exception) -> None:
        super().__init__(f"internal error: {type(error).__name__}")


class MemberRemovedError(KvClusterError):
    """This member was removed from its cluster, so it stops."""

    message = "the member has been permanently removed from the cluster"


class PeerRejectedError(KvClusterError):
    """Another member rejects this one, so it stops. The message says why."""


class LostDataError(KvClusterError):
    """A member has lost persisted data. This member stops, because its responses may differ from its peers'."""

    def __init__(self, symptom: str) -> None:
        super().__init__(
            f"data of this cluster was lost: {symptom}. Was the data directory of a member replaced by an older copy? Remove "
            "that member (etcdctl member remove), add it again, and start it with an empty data directory"
        )


class UnimplementedError(EtcdError):
    """This server does not support the RPC that the message names."""


class WatchRangeEmptyError(EtcdError):
    """The range of a watch is empty, because key >= range_end."""

    message = "mvcc: watcher range is empty"


class CorruptSnapshotError(KvClusterError):
    """The data of a snapshot is invalid. The message names the section and the defect."""


class ConnectionLostError(KvClusterError, TransientError, ConnectionError):
    """No endpoint could be reached, or the connection was lost before the response arrived.

    Attributes:
        maybe_sent: Whether the request may have reached the server. It equals `may_be_applied`.
    """

    message = "connection lost"

    def __init__(self, message: str | None = None, *, maybe_sent: bool = False) -> None:
        super().__init__(message)
        self.maybe_sent = self.may_be_applied = maybe_sent


class LeaseLost(KvClusterError):
    """The lease of a lock, a session or `keep_alive` can no longer be relied on. The message says why.

    The lease expired or was revoked, no renewal succeeded for a whole TTL, or the client was closed. If the cause is the stop
    of an embedded `Server` or cluster, the error is also a StoppedError.
    """


def __dir__() -> list[str]:
    return __all__
