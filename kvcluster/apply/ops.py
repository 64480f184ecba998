"""The operation codes of log entries, one byte each. The numbers are stored in the log: never change them.

Upstream: the fields of InternalRaftRequest (api/etcdserverpb/raft_internal.proto).
"""

from __future__ import annotations

from typing import Final

PUT: Final = 1
DELETE_RANGE: Final = 2
TXN: Final = 3
COMPACT: Final = 4
LEASE_GRANT: Final = 5
LEASE_REVOKE: Final = 6
MEMBER_ATTRIBUTES: Final = 7
ALARM: Final = 8

AUTH_ENABLE: Final = 16
AUTH_DISABLE: Final = 17
AUTHENTICATE: Final = 18
USER_ADD: Final = 19
USER_DELETE: Final = 20
USER_CHANGE_PASSWORD: Final = 21
USER_GRANT_ROLE: Final = 22
USER_REVOKE_ROLE: Final = 23
ROLE_ADD: Final = 24
ROLE_DELETE: Final = 25
ROLE_GRANT_PERMISSION: Final = 26
ROLE_REVOKE_PERMISSION: Final = 27
AUTH_OPS: Final = frozenset(range(AUTH_ENABLE, ROLE_REVOKE_PERMISSION + 1))

DOWNGRADE: Final = 32
MEMBERSHIP: Final = 33

AUTHORIZED: Final = 0x80
"""The flag set on the operation code of an entry that contains its user (apply/auth.py)."""
