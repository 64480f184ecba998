"""The types of permissions and alarms, for the client methods of etcd's Auth and Maintenance services (calls.py)."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

PermissionType = Literal["read", "write", "readwrite"]
AlarmType = Literal["NONE", "NOSPACE", "CORRUPT"]

READ: Final = "read"
WRITE: Final = "write"
READWRITE: Final = "readwrite"


class Permission(NamedTuple):
    """A role's permission on a key range.

    Attributes:
        type: READ, WRITE or READWRITE.
        key: The key, or the start of the range.
        range_end: The exclusive end of the range. Empty for a single key.
    """

    type: PermissionType
    key: bytes
    range_end: bytes = b""


class Alarm(NamedTuple):
    """An active alarm.

    Attributes:
        member_id: The member that raised it.
        name: NOSPACE or CORRUPT.
    """

    member_id: int
    name: AlarmType
