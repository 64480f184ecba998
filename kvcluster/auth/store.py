"""The auth store: replicated users, roles, permissions and tokens. Upstream: server/auth/store.go.

    disabled ──enable (user root holds role root)──▶ enabled ──disable──▶ disabled      no checks while disabled

Only applied log entries change it.
Each change increments `revision`, which starts at 1. A request carries the revision at which its token was issued. If that is
older than the store's, the request is rejected ("revision of auth store is old") and the client requests a new token: a check
against old permissions never allows a request under new ones.

`tokens` contains the simple tokens that were issued. Every member gets them from the log, and drops those that were not used on
it for some time (kvcluster/rpc/tokens.py). Snapshots do not contain them (as in etcd).

Passwords arrive as hashes, computed before the request enters the log.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from kvcluster.auth.ranges import END_OF_KEYS, KeyRanges
from kvcluster.errors import (
    AuthFailedError,
    AuthNotEnabledError,
    AuthOldRevisionError,
    InvalidAuthManagementError,
    NoPasswordUserError,
    PermissionDeniedError,
    PermissionNotGrantedError,
    RoleAlreadyExistsError,
    RoleEmptyError,
    RoleNotFoundError,
    RoleNotGrantedError,
    RootRoleNotExistError,
    RootUserNotExistError,
    UserAlreadyExistsError,
    UserEmptyError,
    UserNotFoundError,
)

ROOT: Final = "root"
"""The user that must exist before authentication is enabled, and the role with all permissions."""

READ: Final = 0
WRITE: Final = 1
READWRITE: Final = 2
"""The values of authpb.Permission.Type."""


class AuthInfo(NamedTuple):
    """The user of a request, and the auth revision of the token (0 without a user)."""

    user: str
    revision: int


ANONYMOUS: Final = AuthInfo("", 0)
SYSTEM: Final = AuthInfo(ROOT, 1 << 62)
"""The server's own identity, for lease expiry, compaction, and clients embedded in the same process."""


class AuthUser:
    """A user of etcd's RBAC.

    Attributes:
        password_hash: Empty for a user who can only log in with a client certificate.
        since: The auth revision at which the password was set. Tokens from before it are rejected for admin requests,
            and JWTs from before it are invalid.
    """

    __slots__ = ("name", "password_hash", "roles", "no_password", "since")

    def __init__(
        self, name: str, password_hash: bytes, no_password: bool, roles: Iterable[str] = (), *, since: int
    ) -> None:
        self.name = name
        self.password_hash = password_hash
        self.no_password = no_password
        self.roles = sorted(roles)
        self.since = since

    def __repr__(self) -> str:
        return f"User({self.name!r}, roles={self.roles})"


class KeyPermission(NamedTuple):
    """A permission on a key range.

    Attributes:
        type: READ, WRITE or READWRITE.
        range_end: Empty for one key, b"\\0" for every key from `key` on.
    """

    type: int
    key: bytes
    range_end: bytes


_Role = dict[tuple[bytes, bytes], int]
"""The permissions of a role: (key, range_end) → permission type."""


class AuthStore:
    """The users, roles and tokens of a cluster. A method that raises one of etcd's errors has changed nothing."""

    __slots__ = ("is_enabled", "revision", "tokens", "on_enabled", "_users", "_roles", "_reads", "_writes")

    def __init__(self) -> None:
        self.is_enabled = False
        self.revision = 1
        self.tokens: dict[str, str] = {}
        """Simple token → user name."""
        self.on_enabled: list[Callable[[], object]] = []
        """Callbacks that run when authentication is enabled, including by loading a snapshot."""
        self._users: dict[str, AuthUser] = {}
        self._roles: dict[str, _Role] = {}
        self._reads: dict[str, KeyRanges] = {}  # permission caches by user; built on first use
        self._writes: dict[str, KeyRanges] = {}

    def _changed(self) -> None:
        self.revision += 1
        self._reads.clear()
        self._writes.clear()

    # ---- enabling and disabling ----

    def enable(self) -> None:
        """Enables authentication; idempotent. Raises RootUserNotExistError or RootRoleNotExistError."""
        if self.is_enabled:
            return
        root = self._users.get(ROOT)
        if root is None:
            raise RootUserNotExistError
        if ROOT not in root.roles:
            raise RootRoleNotExistError
        self.is_enabled = True
        for callback in self.on_enabled:
            callback()

    def disable(self) -> None:
        """Disables authentication, and deletes all tokens."""
        if self.is_enabled:
            self.is_enabled = False
            self.tokens.clear()
            self._changed()

    # ---- users ----

    def user(self, name: str) -> AuthUser:
        """Returns a user by name. Raises UserNotFoundError."""
        user = self._users.get(name)
        if user is None:
            raise UserNotFoundError
        return user

    def has_user(self, name: str) -> bool:
        return name in self._users

    def user_names(self) -> list[str]:
        return sorted(self._users)

    def add_user(self, name: str, password_hash: bytes, *, no_password: bool = False) -> None:
        """Adds a user. Raises UserEmptyError or UserAlreadyExistsError."""
        if not name:
            raise UserEmptyError
        if name in self._users:
            raise UserAlreadyExistsError
        self._changed()
        self._users[name] = AuthUser(name, b"" if no_password else password_hash, no_password, since=self.revision)

    def delete_user(self, name: str) -> None:
        """Deletes a user. Raises UserNotFoundError, or InvalidAuthManagementError for root while auth is enabled."""
        if self.is_enabled and name == ROOT:
            raise InvalidAuthManagementError
        self.user(name)
        del self._users[name]
        self._changed()
        self._invalidate_tokens(name)

    def change_password(self, name: str, password_hash: bytes) -> None:
        """Changes a user's password, and deletes the user's tokens. Raises UserNotFoundError."""
        user = self.user(name)
        user.password_hash = b"" if user.no_password else password_hash
        self._changed()
        user.since = self.revision
        self._invalidate_tokens(name)

    def grant_role(self, name: str, role: str) -> None:
        """Grants a role to a user; idempotent. Raises UserNotFoundError or RoleNotFoundError."""
        user = self.user(name)
        if role != ROOT and role not in self._roles:
            raise RoleNotFoundError
        if role not in user.roles:
            user.roles = sorted((*user.roles, role))
            self._changed()

    def revoke_role(self, name: str, role: str) -> None:
        """Revokes a role from a user.

        Raises UserNotFoundError, RoleNotGrantedError, or InvalidAuthManagementError for the role root of the user root
        while auth is enabled.
        """
        if self.is_enabled and name == role == ROOT:
            raise InvalidAuthManagementError
        user = self.user(name)
        if role not in user.roles:
            raise RoleNotGrantedError
        user.roles.remove(role)
        self._changed()

    def _invalidate_tokens(self, name: str) -> None:
        for token in [token for token, user in self.tokens.items() if user == name]:
            del self.tokens[token]

    # ---- roles ----

    def permissions(self, role: str) -> list[KeyPermission]:
        """Returns a role's permissions, sorted by key. The role root has one, on all keys. Raises RoleNotFoundError."""
        granted = self._role(role)
        if role == ROOT:
            return [KeyPermission(READWRITE, b"", END_OF_KEYS)]
        return [KeyPermission(type, key, end) for (key, end), type in granted.items()]

    def _role(self, name: str) -> _Role:
        role = self._roles.get(name)
        if role is None:
            raise RoleNotFoundError
        return role

    def role_names(self) -> list[str]:
        return sorted(self._roles)

    def add_role(self, name: str) -> None:
        """Adds a role. Raises RoleEmptyError or RoleAlreadyExistsError."""
        if not name:
            raise RoleEmptyError
        if name in self._roles:
            raise RoleAlreadyExistsError
        self._roles[name] = {}
        self._changed()

    def delete_role(self, name: str) -> None:
        """Deletes a role and revokes it from its users.

        Raises RoleNotFoundError, or InvalidAuthManagementError for root while auth is enabled.
        """
        if self.is_enabled and name == ROOT:
            raise InvalidAuthManagementError
        self._role(name)
        del self._roles[name]
        for user in self._users.values():
            if name in user.roles:
                user.roles.remove(name)
        self._changed()

    def grant_permission(self, role: str, permission: KeyPermission) -> None:
        """Grants a permission to a role, replacing one on exactly the same range. Raises RoleNotFoundError."""
        granted = self._role(role)
        granted[permission.key, permission.range_end] = permission.type
        self._roles[role] = dict(sorted(granted.items(), key=lambda item: item[0][0]))
        self._changed()

    def revoke_permission(self, role: str, key: bytes, range_end: bytes) -> None:
        """Revokes a permission from a role. Raises RoleNotFoundError or PermissionNotGrantedError."""
        granted = self._role(role)
        if granted.pop((key, range_end), None) is None:
            raise PermissionNotGrantedError
        self._changed()

    # ---- authentication ----

    def password_hash(self, name: str) -> bytes:
        """Returns a user's password hash. Raises AuthNotEnabledError, AuthFailedError or NoPasswordUserError."""
        if not self.is_enabled:
            raise AuthNotEnabledError
        user = self._users.get(name)
        if user is None:
            raise AuthFailedError
        if user.no_password:
            raise NoPasswordUserError
        return user.password_hash

    def add_token(self, name: str, token: str) -> None:
        """Registers a simple token for a user. Raises the errors of `password_hash`."""
        self.password_hash(name)
        self.tokens[token] = name

    def is_current(self, auth_info: AuthInfo) -> bool:
        """Whether the user exists and has the same password as when the token of `auth_info` was issued."""
        user = self._users.get(auth_info.user)
        return user is not None and auth_info.revision >= user.since

    # ---- authorization ----

    def check_range(self, auth_info: AuthInfo, key: bytes, range_end: bytes = b"") -> None:
        """Authorizes a read of the range. Raises UserEmptyError, AuthOldRevisionError or PermissionDeniedError."""
        self._check(auth_info, key, range_end, READ, self._reads)

    def check_put(self, auth_info: AuthInfo, key: bytes, range_end: bytes = b"") -> None:
        """Authorizes writes and deletes in the range. Raises the errors of `check_range`."""
        self._check(auth_info, key, range_end, WRITE, self._writes)

    def check_authenticated(self, auth_info: AuthInfo) -> None:
        """Raises UserEmptyError if auth is enabled and the request has no user."""
        if self.is_enabled and not auth_info.user:
            raise UserEmptyError

    def check_admin(self, auth_info: AuthInfo) -> None:
        """Checks that the user has the root role.

        Raises UserEmptyError, PermissionDeniedError, or AuthOldRevisionError if the password has changed since the
        token was issued.
        """
        if not self.is_enabled:
            return
        if not auth_info.user:
            raise UserEmptyError
        if not self._is_root(auth_info.user):
            raise PermissionDeniedError
        if not self.is_current(auth_info):
            raise AuthOldRevisionError

    def exempt_admin(self, auth_info: AuthInfo) -> AuthInfo:
        """Returns the identity with which the keys of a lease are checked: for an administrator, one that is never outdated.

        etcd does not check these keys for a user with the role root. So changes of other users and roles, which outdate the
        auth revision of a request, do not make the lease requests of such a user fail.
        """
        if self._is_root(auth_info.user) and self.is_current(auth_info):
            return AuthInfo(auth_info.user, SYSTEM.revision)
        return auth_info

    def has_role(self, name: str, role: str) -> bool:
        user = self._users.get(name)
        return user is not None and role in user.roles

    def _is_root(self, name: str) -> bool:
        return self.has_role(name, ROOT)

    def _check(self, auth_info: AuthInfo, key: bytes, range_end: bytes, type: int, cache: dict[str, KeyRanges]) -> None:
        if not self.is_enabled:
            return
        if not auth_info.revision:
            raise UserEmptyError
        if auth_info.revision < self.revision:
            raise AuthOldRevisionError
        if self._is_root(auth_info.user):
            return
        ranges = cache.get(auth_info.user)
        if ranges is None:
            user = self._users.get(auth_info.user)
            if user is None:
                raise PermissionDeniedError
            ranges = cache[auth_info.user] = KeyRanges(
                permission_range
                for role in user.roles
                for permission_range, granted in self._roles.get(role, {}).items()
                if granted in (type, READWRITE)
            )
        if not ranges.contains_range(key, range_end):
            raise PermissionDeniedError

    # ---- snapshots ----

    def to_json(self) -> dict[str, Any]:
        """Returns everything except the tokens, as JSON values. Equal stores give equal values."""
        return {
            "enabled": self.is_enabled,
            "revision": self.revision,
            "users": [
                [user.name, user.password_hash.hex(), user.no_password, user.roles, user.since]
                for _, user in sorted(self._users.items())
            ],
            "roles": [
                [name, [[type, key.hex(), end.hex()] for (key, end), type in role.items()]]
                for name, role in sorted(self._roles.items())
            ],
        }

    def load_json(self, value: dict[str, Any]) -> None:
        """Replaces the content with the output of `to_json`.

        Deletes all tokens if the revision differs, because users or passwords may have changed. For malformed input it
        raises ValueError, KeyError or TypeError, and changes nothing.
        """
        revision = int(value["revision"])
        users = {
            name: AuthUser(name, bytes.fromhex(password_hash), bool(no_password), roles, since=int(since))
            for name, password_hash, no_password, roles, since in value["users"]
        }
        roles = {
            name: {(bytes.fromhex(key), bytes.fromhex(end)): int(type) for type, key, end in permissions}
            for name, permissions in value["roles"]
        }
        if revision != self.revision:
            self.tokens.clear()
        was_enabled = self.is_enabled
        self.is_enabled, self.revision = bool(value["enabled"]), revision
        self._users, self._roles = users, roles
        self._reads.clear()
        self._writes.clear()
        if not self.is_enabled:
            self.tokens.clear()
        elif not was_enabled:
            for callback in self.on_enabled:
                callback()
