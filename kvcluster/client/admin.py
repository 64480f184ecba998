"""Methods for etcd's administrative RPCs: users and roles, maintenance, and members.

Errors are those of kvcluster.errors, with etcd's texts. No error contains a password.
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple, Protocol, Self, TypeVar, cast

from kvcluster import pb
from kvcluster.client import codec
from kvcluster.client.interface import MemberInfo

PermissionType = Literal["read", "write", "readwrite"]
AlarmType = Literal["NONE", "NOSPACE", "CORRUPT"]

READ: Final = "read"
WRITE: Final = "write"
READWRITE: Final = "readwrite"
_PERMISSIONS: tuple[PermissionType, ...] = (READ, WRITE, READWRITE)


class Permission(NamedTuple):
    """type: READ, WRITE or READWRITE. range_end: as in interface.py."""

    type: PermissionType
    key: bytes
    range_end: bytes = b""


class Alarm(NamedTuple):
    """name: NOSPACE or CORRUPT."""

    member_id: int
    name: AlarmType


class Message(Protocol):
    """A protobuf message."""

    def SerializeToString(self) -> bytes: ...

    @classmethod
    def FromString(cls, data: bytes, /) -> Self: ...


Answer = TypeVar("Answer", bound=Message)


class Caller:
    """Base of the groups of calls; a subclass sends the bytes."""

    async def _call(self, path: str, payload: bytes, *, is_read: bool) -> bytes:
        """Sends one request and returns the response. is_read: repeating it does no harm. Raises the error that the server
        returned."""
        raise NotImplementedError

    async def _send(self, method: str, request: Message | None = None, *, is_read: bool = False) -> bytes:
        """method: SERVICE/METHOD. request: None: without fields."""
        payload = b"" if request is None else request.SerializeToString()
        return await self._call(f"/etcdserverpb.{method}", payload, is_read=is_read)

    async def _ask(self, method: str, answer: type[Answer], request: Message | None = None) -> Answer:
        """Like `_send`, for a read. Returns the response as a message of the class `answer`."""
        return answer.FromString(await self._send(method, request, is_read=True))


class AuthCalls(Caller):
    """Users, roles and permissions, and enabling authentication (etcd's Auth service)."""

    async def authenticate(self, user: str, password: str) -> str:
        """Exchanges the password for a token. Raises AuthFailedError, AuthNotEnabledError."""
        request = pb.AuthenticateRequest(name=user, password=password)
        return (await self._ask("Auth/Authenticate", pb.AuthenticateResponse, request)).token

    async def auth_enable(self) -> None:
        """Needs a user root with role root. Raises RootUserNotExistError, RootRoleNotExistError."""
        await self._send("Auth/AuthEnable")

    async def auth_disable(self) -> None:
        await self._send("Auth/AuthDisable")

    async def auth_is_enabled(self) -> bool:
        return (await self._ask("Auth/AuthStatus", pb.AuthStatusResponse)).enabled

    async def user_add(self, user: str, password: str | None) -> None:
        """password None: the user can only log in with a client certificate."""
        options = pb.UserAddOptions(no_password=password is None)
        await self._send("Auth/UserAdd", pb.AuthUserAddRequest(name=user, password=password or "", options=options))

    async def user_delete(self, user: str) -> None:
        await self._send("Auth/UserDelete", pb.AuthUserDeleteRequest(name=user))

    async def user_change_password(self, user: str, password: str) -> None:
        await self._send("Auth/UserChangePassword", pb.AuthUserChangePasswordRequest(name=user, password=password))

    async def user_roles(self, user: str) -> list[str]:
        """Raises UserNotFoundError."""
        return list((await self._ask("Auth/UserGet", pb.AuthUserGetResponse, pb.AuthUserGetRequest(name=user))).roles)

    async def users(self) -> list[str]:
        return list((await self._ask("Auth/UserList", pb.AuthUserListResponse)).users)

    async def user_grant_role(self, user: str, role: str) -> None:
        await self._send("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role))

    async def user_revoke_role(self, user: str, role: str) -> None:
        await self._send("Auth/UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=user, role=role))

    async def role_add(self, role: str) -> None:
        await self._send("Auth/RoleAdd", pb.AuthRoleAddRequest(name=role))

    async def role_delete(self, role: str) -> None:
        await self._send("Auth/RoleDelete", pb.AuthRoleDeleteRequest(role=role))

    async def roles(self) -> list[str]:
        return list((await self._ask("Auth/RoleList", pb.AuthRoleListResponse)).roles)

    async def role_permissions(self, role: str) -> list[Permission]:
        """Raises RoleNotFoundError."""
        found = await self._ask("Auth/RoleGet", pb.AuthRoleGetResponse, pb.AuthRoleGetRequest(role=role))
        return [Permission(_PERMISSIONS[perm.permType], perm.key, perm.range_end) for perm in found.perm]

    async def role_grant(self, role: str, type: PermissionType, key: bytes, range_end: bytes = b"") -> None:
        """type: READ, WRITE or READWRITE; ValueError for any other."""
        perm = pb.Permission(permType=_PERMISSIONS.index(type), key=key, range_end=range_end)
        await self._send("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=role, perm=perm))

    async def role_revoke(self, role: str, key: bytes, range_end: bytes = b"") -> None:
        request = pb.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=range_end)
        await self._send("Auth/RoleRevokePermission", request)


class MaintenanceCalls(Caller):
    """Act on the member at the current endpoint, except for alarms, which belong to the cluster."""

    async def alarms(self) -> list[Alarm]:
        found = await self._ask("Maintenance/Alarm", pb.AlarmResponse)
        return [Alarm(alarm.memberID, cast(AlarmType, pb.AlarmType.Name(alarm.alarm))) for alarm in found.alarms]

    async def arm(self, alarm: Alarm) -> None:
        """Activates an alarm: with NOSPACE the cluster rejects writes, with CORRUPT also reads."""
        await self._set_alarm(pb.AlarmRequest.ACTIVATE, alarm)

    async def disarm(self, alarm: Alarm) -> None:
        await self._set_alarm(pb.AlarmRequest.DEACTIVATE, alarm)

    async def _set_alarm(self, action: int, alarm: Alarm) -> None:
        request = pb.AlarmRequest(action=action, memberID=alarm.member_id, alarm=pb.AlarmType.Value(alarm.name))
        await self._send("Maintenance/Alarm", request)

    async def defragment(self) -> None:
        await self._send("Maintenance/Defragment")

    async def hash_kv(self, revision: int = 0) -> int:
        """Hash of everything stored up to a revision; equal on all members. Raises CompactedError, FutureRevisionError."""
        return (await self._ask("Maintenance/HashKV", pb.HashKVResponse, pb.HashKVRequest(revision=revision))).hash

    async def move_leader(self, member_id: int) -> None:
        """Only the leader accepts it. Raises NotLeaderError, BadLeaderTransfereeError."""
        await self._send("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=member_id))


class MemberCalls(Caller):
    """Adding, removing and changing members (etcd's Cluster service)."""

    async def member_add(self, peer_urls: list[str], *, is_learner: bool = False) -> MemberInfo:
        """Returns the new member, which has no name until it is started. Raises PeerUrlExistsError, UnhealthyClusterError, …"""
        request = pb.MemberAddRequest(peerURLs=peer_urls, isLearner=is_learner)
        response = pb.MemberAddResponse.FromString(await self._send("Cluster/MemberAdd", request))
        return codec.decode_members([response.member])[0]

    async def member_remove(self, id: int) -> None:
        """Raises MemberNotFoundError, NotEnoughStartedMembersError, UnhealthyClusterError."""
        await self._send("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=id))

    async def member_update(self, id: int, peer_urls: list[str]) -> None:
        await self._send("Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=id, peerURLs=peer_urls))

    async def member_promote(self, id: int) -> None:
        """Makes a learner a voter. Raises LearnerNotReadyError."""
        await self._send("Cluster/MemberPromote", pb.MemberPromoteRequest(ID=id))
