"""The identity of the user who sends a request.

A User is the result of authentication or impersonation. It contains no credentials, so it can be logged.

Upstream: apiserver/pkg/authentication/user.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

ANONYMOUS = "system:anonymous"
ADMIN = "system:admin"
APISERVER = "system:apiserver"
ALL_AUTHENTICATED = "system:authenticated"
ALL_UNAUTHENTICATED = "system:unauthenticated"
MASTERS = "system:masters"

SERVICE_ACCOUNT_PREFIX = "system:serviceaccount:"
ALL_SERVICE_ACCOUNTS = "system:serviceaccounts"
SERVICE_ACCOUNT_GROUP_PREFIX = "system:serviceaccounts:"

NO_EXTRA: Mapping[str, tuple[str, ...]] = {}
NODE_PREFIX, NODE_GROUP = "system:node:", "system:nodes"
LEASES_NAMESPACE = "kube-node-lease"


class User(NamedTuple):
    """An authenticated user of the API server.

    Use it to make requests as someone other than the administrator, for example to test RBAC rules.

    Attributes:
        name: The username.
        uid: The unique ID of the user, or "".
        groups: The groups that the user belongs to.
        extra: Extra attributes, such as the pod of a service account token; each key with its values.

    Example:

        from apiserver import User

        ada = User("ada", groups=("developers",))
        assert ada.to_info()["username"] == "ada"
    """

    name: str
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: Mapping[str, tuple[str, ...]] = NO_EXTRA

    def to_info(self) -> dict[str, Any]:
        """Converts the user to its API representation.

        Returns:
            A UserInfo object, without empty fields.
        """
        extra = {key: list(values) for key, values in self.extra.items()}
        info = {"username": self.name, "uid": self.uid, "groups": list(self.groups), "extra": extra}
        return {field: value for field, value in info.items() if value}


ANONYMOUS_USER = User(ANONYMOUS, groups=(ALL_UNAUTHENTICATED,))
ADMIN_USER = User(ADMIN, groups=(MASTERS, ALL_AUTHENTICATED))
"""The user in the kubeconfig that the server writes. It may do everything."""
LOOPBACK_USER = User(APISERVER, groups=(MASTERS, ALL_AUTHENTICATED))
"""The API server itself, and clients in its process."""


def with_authenticated(user: User) -> User:
    """Adds the group of all authenticated users, except for the anonymous user."""
    if user.name == ANONYMOUS or ALL_AUTHENTICATED in user.groups or ALL_UNAUTHENTICATED in user.groups:
        return user
    return user._replace(groups=(*user.groups, ALL_AUTHENTICATED))


def service_account_user(
    namespace: str, name: str, uid: str = "", extra: Mapping[str, tuple[str, ...]] = NO_EXTRA
) -> User:
    groups = (ALL_SERVICE_ACCOUNTS, SERVICE_ACCOUNT_GROUP_PREFIX + namespace, ALL_AUTHENTICATED)
    return User(f"{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}", uid, groups, extra)


def find_service_account(user_name: str) -> tuple[str, str] | None:
    """Returns (namespace, name) for the user name of a service account; None for other users."""
    if not user_name.startswith(SERVICE_ACCOUNT_PREFIX):
        return None
    namespace, colon, name = user_name[len(SERVICE_ACCOUNT_PREFIX) :].partition(":")
    return (namespace, name) if colon and namespace and name and ":" not in name else None


def kubelet_node_name(user: User) -> str | None:
    """Returns the node name of a kubelet's user, or None for other users. It is "" for the user "system:node:"."""
    if user.name.startswith(NODE_PREFIX) and NODE_GROUP in user.groups:
        return user.name.removeprefix(NODE_PREFIX)
    return None
