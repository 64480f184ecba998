"""etcd's RBAC without I/O: users, roles and permissions on key ranges. Upstream: server/auth.

store     users, roles, permissions and tokens, and the checks
ranges    the set of keys that several permissions cover together
"""

from kvcluster.auth.store import ANONYMOUS, READ, READWRITE, ROOT, SYSTEM, WRITE, AuthInfo, AuthStore, KeyPermission
