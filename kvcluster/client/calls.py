"""Client methods for all unary etcd RPCs, independent of the transport.

RemoteClient sends over gRPC. EmbeddedClient calls the method table of an in-process member, and overrides the most
frequent methods with faster ones. codec.py builds the requests and decodes the responses.

The methods raise the errors of kvcluster.errors, with etcd's messages. No error contains a password.

Upstream: client/v3/kv.go, lease.go, cluster.go, maintenance.go and auth.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol, Self, Unpack, cast

from kvcluster import pb
from kvcluster.client import codec
from kvcluster.client.admin import READ, READWRITE, WRITE, Alarm, AlarmType, Permission, PermissionType
from kvcluster.client.concurrency import Election, Lock, Origin, Session
from kvcluster.client.holding import Holding
from kvcluster.client.interface import (
    DEFAULT_TTL_S,
    Client,
    Compare,
    DeleteResult,
    GetResult,
    KeyValue,
    LeaseInfo,
    MemberInfo,
    Op,
    PutIfResult,
    PutResult,
    RangeOptions,
    RangeResult,
    Status,
    TxnResult,
    resolve_deleted_range,
    resolve_range,
)
from kvcluster.client.mirror import Mirror
from kvcluster.client.ownership import LeaseOwner
from kvcluster.client.registration import Registration
from kvcluster.errors import LeaseNotFoundError
from kvcluster.support.configuration.argument_types import check_choice, checked

_PERMISSIONS: tuple[PermissionType, ...] = (READ, WRITE, READWRITE)


class ProtoMessage(Protocol):
    """A protobuf message."""

    def SerializeToString(self) -> bytes: ...

    @classmethod
    def FromString(cls, data: bytes, /) -> Self: ...


class UnaryCalls(Client):
    """Implements the unary RPCs of all services. A subclass provides the transport (`_call`), `watch` and `close`."""

    def __init__(self) -> None:
        self._lease_owner = LeaseOwner()
        """The subclass closes it first, while calls still work."""

    def _call(self, path: str, payload: bytes, *, is_read: bool) -> Awaitable[bytes]:
        """Sends one request and returns the response, or raises the server's error. Reads are safe to retry."""
        raise NotImplementedError

    def _send(self, method: str, request: ProtoMessage | None = None, *, is_read: bool = False) -> Awaitable[bytes]:
        """Calls `method`, given as SERVICE/METHOD. A request of None is an empty message."""
        payload = b"" if request is None else request.SerializeToString()
        return self._call(f"/etcdserverpb.{method}", payload, is_read=is_read)

    async def _read[Response: ProtoMessage](
        self, method: str, response_class: type[Response], request: ProtoMessage | None = None
    ) -> Response:
        """Sends a read like `_send`, and decodes the response as `response_class`."""
        return response_class.FromString(await self._send(method, request, is_read=True))

    # -- KV ---------------------------------------------------------------------------------------------------------

    @checked
    async def get(self, key: bytes, *, revision: int = 0, serializable: bool = False) -> GetResult:
        request = codec.build_range(key, b"", {"revision": revision, "serializable": serializable})
        return codec.decode_get(await self._read("KV/Range", pb.RangeResponse, request))

    async def range(
        self,
        key: bytes | None = None,
        range_end: bytes = b"",
        *,
        prefix: bytes | None = None,
        **options: Unpack[RangeOptions],
    ) -> RangeResult:
        key, range_end = resolve_range(key, range_end, prefix)
        response = await self._read("KV/Range", pb.RangeResponse, codec.build_range(key, range_end, options))
        return codec.decode_range(response, response.header.revision)

    @checked
    async def put(self, key: bytes, value: bytes, *, lease: int = 0, prev_kv: bool = False) -> PutResult:
        payload = codec.encode_put(key, value, lease, prev_kv)
        response = pb.PutResponse.FromString(await self._call("/etcdserverpb.KV/Put", payload, is_read=False))
        return codec.decode_put(response, response.header.revision)

    async def delete(
        self, key: bytes | None = None, range_end: bytes = b"", *, prefix: bytes | None = None, prev_kv: bool = False
    ) -> DeleteResult:
        key, range_end = resolve_deleted_range(key, range_end, prefix)
        request = pb.DeleteRangeRequest(key=key, range_end=range_end, prev_kv=prev_kv)
        response = pb.DeleteRangeResponse.FromString(await self._send("KV/DeleteRange", request))
        return codec.decode_delete(response, response.header.revision)

    async def _txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        return pb.TxnResponse.FromString(await self._send("KV/Txn", request))

    async def txn(
        self, compare: Sequence[Compare] = (), success: Sequence[Op] = (), failure: Sequence[Op] = ()
    ) -> TxnResult:
        response = await self._txn(codec.build_txn(compare, success, failure))
        return codec.decode_txn(response, response.header.revision)

    @checked
    async def put_if(self, key: bytes, value: bytes, *, mod_revision: int, lease: int = 0) -> PutIfResult:
        response = await self._txn(codec.build_put_if(key, value, mod_revision, lease))
        return codec.decode_put_if(response, response.header.revision)

    async def delete_if(self, key: bytes, *, mod_revision: int) -> PutIfResult:
        response = await self._txn(codec.build_delete_if(key, mod_revision))
        return codec.decode_put_if(response, response.header.revision)

    async def compact(self, revision: int, *, physical: bool = False) -> None:
        await self._send("KV/Compact", pb.CompactionRequest(revision=revision, physical=physical))

    # -- Lease ------------------------------------------------------------------------------------------------------

    async def grant(self, ttl_s: int, *, id: int = 0) -> LeaseInfo:
        response = pb.LeaseGrantResponse.FromString(
            await self._send("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=ttl_s, ID=id))
        )
        return LeaseInfo(response.ID, response.TTL, response.TTL)

    async def revoke(self, id: int) -> None:
        await self._send("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=id))

    @checked
    async def keep_alive_once(self, id: int) -> LeaseInfo:
        # A stream with one request and one response has the same bytes as a unary call. Renewal is idempotent.
        response = await self._read("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, pb.LeaseKeepAliveRequest(ID=id))
        if response.TTL <= 0:
            raise LeaseNotFoundError
        return LeaseInfo(response.ID, response.TTL, response.TTL)

    async def time_to_live(self, id: int, *, keys: bool = False) -> LeaseInfo:
        request = pb.LeaseTimeToLiveRequest(ID=id, keys=keys)
        return codec.decode_lease_ttl(await self._read("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveResponse, request))

    async def leases(self) -> list[int]:
        return [lease.ID for lease in (await self._read("Lease/LeaseLeases", pb.LeaseLeasesResponse)).leases]

    # -- Locks and elections ----------------------------------------------------------------------------------------

    @checked
    def lock(
        self, name: bytes, *, ttl_s: int = DEFAULT_TTL_S, timeout_s: float | None = None
    ) -> AbstractAsyncContextManager[Lock]:
        return Holding(self, Origin(self), Lock, name, ttl_s=ttl_s, timeout_s=timeout_s)

    @checked
    def lead(
        self, name: bytes, value: bytes, *, ttl_s: int = DEFAULT_TTL_S, timeout_s: float | None = None
    ) -> AbstractAsyncContextManager[Election]:
        return Holding(self, Origin(self), Election, name, value, ttl_s=ttl_s, timeout_s=timeout_s)

    @checked
    def session(self, *, ttl_s: int = DEFAULT_TTL_S) -> AbstractAsyncContextManager[Session]:
        return Session(self, ttl_s=ttl_s)

    @checked
    async def leader(self, name: bytes) -> KeyValue:
        return await Election(Session(self), name).leader()

    # -- Mirrors and registrations ----------------------------------------------------------------------------------

    @checked
    def mirror(self, prefix: bytes) -> AbstractAsyncContextManager[Mirror]:
        return Mirror(self, *resolve_range(None, b"", prefix))

    @checked
    def register(self, key: bytes, value: bytes, *, ttl_s: int = DEFAULT_TTL_S) -> AbstractAsyncContextManager[None]:
        return Registration(self, key, value, ttl_s)

    # -- Cluster: listing, adding, removing and changing members ------------------------------------------------------

    async def members(self) -> list[MemberInfo]:
        """Returns the member list of the member at the current endpoint. It needs no quorum."""
        return codec.decode_members((await self._read("Cluster/MemberList", pb.MemberListResponse)).members)

    @checked
    async def member_add(self, peer_urls: list[str], *, is_learner: bool = False) -> MemberInfo:
        """Adds a member, which has no name until it starts.

        Raises:
            PeerUrlExistsError: Another member has one of the URLs.
            UnhealthyClusterError: The cluster is not healthy enough for the change.
        """
        request = pb.MemberAddRequest(peerURLs=peer_urls, isLearner=is_learner)
        response = pb.MemberAddResponse.FromString(await self._send("Cluster/MemberAdd", request))
        return codec.decode_members([response.member])[0]

    async def member_remove(self, id: int) -> None:
        """Removes a member. Raises MemberNotFoundError, NotEnoughStartedMembersError, UnhealthyClusterError."""
        await self._send("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=id))

    @checked
    async def member_update(self, id: int, peer_urls: list[str]) -> None:
        """Replaces a member's peer URLs.

        Args:
            id: The member ID.
            peer_urls: The new peer URLs.

        Raises:
            MemberNotFoundError: The member does not exist.
            PeerUrlExistsError: Another member has one of the URLs.
        """
        await self._send("Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=id, peerURLs=peer_urls))

    async def member_promote(self, id: int) -> None:
        """Promotes a learner to a voter. Raises LearnerNotReadyError."""
        await self._send("Cluster/MemberPromote", pb.MemberPromoteRequest(ID=id))

    # -- Maintenance: calls affect the member at the current endpoint; alarms are cluster-wide ------------------------

    async def status(self) -> Status:
        """Returns the status of the member at the current endpoint."""
        return codec.decode_status(await self._read("Maintenance/Status", pb.StatusResponse))

    async def alarms(self) -> list[Alarm]:
        """Returns the active alarms of all members."""
        response = await self._read("Maintenance/Alarm", pb.AlarmResponse)
        return [Alarm(alarm.memberID, cast(AlarmType, pb.AlarmType(alarm.alarm).name)) for alarm in response.alarms]

    async def arm(self, alarm: Alarm) -> None:
        """Activates an alarm: with NOSPACE the cluster rejects writes, with CORRUPT also reads."""
        await self._set_alarm(pb.AlarmRequest.ACTIVATE, alarm)

    async def disarm(self, alarm: Alarm) -> None:
        """Deactivates an alarm that `alarms` returned."""
        await self._set_alarm(pb.AlarmRequest.DEACTIVATE, alarm)

    async def _set_alarm(self, action: int, alarm: Alarm) -> None:
        check_choice("alarm.name", alarm.name, AlarmType)
        request = pb.AlarmRequest(action=action, memberID=alarm.member_id, alarm=pb.AlarmType[alarm.name])
        await self._send("Maintenance/Alarm", request)

    async def defragment(self) -> None:
        """Defragments the member's backend, which releases the space that compactions have freed. Call it for each member."""
        await self._send("Maintenance/Defragment")

    async def hash_kv(self, revision: int = 0) -> int:
        """Returns the hash of the store up to a revision. It is equal on all members.

        Raises:
            CompactedError: The revision has been compacted.
            FutureRevisionError: The revision does not exist yet.
        """
        return (await self._read("Maintenance/HashKV", pb.HashKVResponse, pb.HashKVRequest(revision=revision))).hash

    async def move_leader(self, member_id: int) -> None:
        """Transfers leadership. Only the leader accepts this call. Raises NotLeaderError, BadLeaderTransfereeError."""
        await self._send("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=member_id))

    # -- Auth: users, roles and permissions, and enabling authentication ----------------------------------------------

    async def authenticate(self, user: str, password: str) -> str:
        """Authenticates a user and returns a token. Raises AuthFailedError, AuthNotEnabledError."""
        request = pb.AuthenticateRequest(name=user, password=password)
        return (await self._read("Auth/Authenticate", pb.AuthenticateResponse, request)).token

    async def auth_enable(self) -> None:
        """Enables authentication. Requires a root user with the root role.

        Raises:
            RootUserNotExistError: There is no root user.
            RootRoleNotExistError: The root user does not have the root role.
        """
        await self._send("Auth/AuthEnable")

    async def auth_disable(self) -> None:
        """Disables authentication. Users and roles are kept."""
        await self._send("Auth/AuthDisable")

    async def auth_is_enabled(self) -> bool:
        """Returns whether authentication is enabled."""
        return (await self._read("Auth/AuthStatus", pb.AuthStatusResponse)).enabled

    async def user_add(self, user: str, password: str | None) -> None:
        """Adds a user. With a password of None, the user can authenticate only with a client certificate."""
        options = pb.UserAddOptions(no_password=password is None)
        await self._send("Auth/UserAdd", pb.AuthUserAddRequest(name=user, password=password or "", options=options))

    async def user_delete(self, user: str) -> None:
        """Deletes a user.

        Raises:
            UserNotFoundError: The user does not exist.
            InvalidAuthManagementError: Authentication is enabled, and the user is root.
        """
        await self._send("Auth/UserDelete", pb.AuthUserDeleteRequest(name=user))

    async def user_change_password(self, user: str, password: str) -> None:
        """Changes a user's password.

        Raises:
            UserNotFoundError: The user does not exist.
        """
        await self._send("Auth/UserChangePassword", pb.AuthUserChangePasswordRequest(name=user, password=password))

    async def user_roles(self, user: str) -> list[str]:
        """Returns the roles of a user. Raises UserNotFoundError."""
        return list((await self._read("Auth/UserGet", pb.AuthUserGetResponse, pb.AuthUserGetRequest(name=user))).roles)

    async def users(self) -> list[str]:
        """Returns the names of all users."""
        return list((await self._read("Auth/UserList", pb.AuthUserListResponse)).users)

    async def user_grant_role(self, user: str, role: str) -> None:
        """Grants a role to a user.

        Raises:
            UserNotFoundError: The user does not exist.
            RoleNotFoundError: The role does not exist.
        """
        await self._send("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role))

    async def user_revoke_role(self, user: str, role: str) -> None:
        """Revokes a role from a user.

        Raises:
            UserNotFoundError: The user does not exist.
            RoleNotGrantedError: The user does not have the role.
        """
        await self._send("Auth/UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=user, role=role))

    async def role_add(self, role: str) -> None:
        """Adds a role without permissions.

        Raises:
            RoleAlreadyExistsError: The role exists.
            RoleEmptyError: The name is empty.
        """
        await self._send("Auth/RoleAdd", pb.AuthRoleAddRequest(name=role))

    async def role_delete(self, role: str) -> None:
        """Deletes a role, and revokes it from all users.

        Raises:
            RoleNotFoundError: The role does not exist.
            InvalidAuthManagementError: Authentication is enabled, and the role is root.
        """
        await self._send("Auth/RoleDelete", pb.AuthRoleDeleteRequest(role=role))

    async def roles(self) -> list[str]:
        """Returns the names of all roles."""
        return list((await self._read("Auth/RoleList", pb.AuthRoleListResponse)).roles)

    async def role_permissions(self, role: str) -> list[Permission]:
        """Returns the permissions of a role. Raises RoleNotFoundError."""
        response = await self._read("Auth/RoleGet", pb.AuthRoleGetResponse, pb.AuthRoleGetRequest(role=role))
        return [Permission(_PERMISSIONS[perm.permType], perm.key, perm.range_end) for perm in response.perm]

    async def role_grant(self, role: str, type: PermissionType, key: bytes, range_end: bytes = b"") -> None:
        """Grants a role READ, WRITE or READWRITE on a key range. Raises ValueError for any other type."""
        check_choice("type", type, PermissionType)
        perm = pb.Permission(permType=_PERMISSIONS.index(type), key=key, range_end=range_end)
        await self._send("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=role, perm=perm))

    async def role_revoke(self, role: str, key: bytes, range_end: bytes = b"") -> None:
        """Revokes a role's permission on a key range.

        Args:
            role: The name of the role.
            key: The key, or the start of the range, as it was granted.
            range_end: The exclusive end of the range, as it was granted. Empty for a single key.

        Raises:
            RoleNotFoundError: The role does not exist.
            PermissionNotGrantedError: The role has no permission on exactly this range.
        """
        request = pb.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=range_end)
        await self._send("Auth/RoleRevokePermission", request)
