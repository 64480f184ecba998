"""The ServiceAccount of `env(service_account=…)`: its kubeconfig, and the check that a client has used that kubeconfig."""

from __future__ import annotations

from apiserver.client import Client, Object, path_of
from kvcluster.harness.faults.ledger import Ledger

_UNKNOWN_USER_ACCESS = {
    "apiVersion": "authorization.k8s.io/v1",
    "kind": "SubjectAccessReview",
    "spec": {"user": "kvcluster:nobody", "resourceAttributes": {"verb": "*", "group": "*", "resource": "*"}},
}
"""Asks whether a user without roles may do everything, which means that the cluster does not authorize requests."""


async def build_account_kubeconfig(
    client: Client, admin_kubeconfig: Object, service_account: str, token_s: int
) -> Object:
    """Returns a kubeconfig with a new token of the ServiceAccount and no other credentials.

    It uses only the Kubernetes API, so it also works with a real cluster.

    Args:
        client: An administrator's client.
        admin_kubeconfig: A kubeconfig with one cluster, which is the client's.
        service_account: The ServiceAccount, as "NAMESPACE/NAME".
        token_s: The lifetime of the token.

    Raises:
        RuntimeError: The cluster would not enforce the permissions of the ServiceAccount.
        StatusError: The ServiceAccount does not exist.
        ValueError: `service_account` is malformed.
    """
    namespace, _, name = service_account.partition("/")
    if not namespace or not name or "/" in name:
        raise ValueError(f"service_account {service_account!r}: expected NAMESPACE/NAME")
    review = await client.create("authorization.k8s.io/v1/subjectaccessreviews", _UNKNOWN_USER_ACCESS)
    if review["status"]["allowed"]:
        raise RuntimeError(
            f"the cluster allows every request, so it would not enforce the RBAC rules of {service_account}; "
            "start it without the authorization mode AlwaysAllow"
        )
    (cluster,) = admin_kubeconfig["clusters"]
    if not cluster["cluster"]["server"].startswith("https://"):
        raise RuntimeError(f"{service_account} needs an API server with TLS: kubectl sends no token over plain HTTP")
    # On a real cluster, the client replaces "default" by the namespace of the test.
    namespace = (await client.get("serviceaccounts", name, namespace))["metadata"]["namespace"]
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": token_s}}
    issued = await client.raw(path_of("serviceaccounts", namespace, name, "token"), method="POST", body=request)
    return {
        **admin_kubeconfig,
        "current-context": name,
        "users": [{"name": name, "user": {"token": issued["status"]["token"]}}],
        "contexts": [{"name": name, "context": {"cluster": cluster["name"], "user": name, "namespace": namespace}}],
    }


class AccountUse:
    """Fails a block of `env(service_account=…)` in which another client has sent a request, but the ServiceAccount has not.

    The usual cause is a client that was built before the block. That client stays an administrator, so the test would pass
    although the ServiceAccount lacks a permission. The check is a rule in the cluster's ledger, so it is reported and
    waived as an unused fault is.

    Args:
        service_account: The ServiceAccount, as "NAMESPACE/NAME".
        ledger: The ledger of the cluster.

    Attributes:
        is_over: Whether the block has ended.
    """

    def __init__(self, service_account: str, ledger: Ledger) -> None:
        self.is_over = False
        self._service_account = service_account
        self._user = f"system:serviceaccount:{service_account.replace('/', ':')}"
        self._ledger = ledger
        self._was_used = False
        self._other_request = ""

    def note_request(self, user: str, summary: str) -> None:
        """Takes a request of a client. Those of the cluster's own commands and components must not be passed."""
        if self.is_over or self._was_used:
            return
        if user == self._user:
            self._was_used = True
            self._ledger.settle(self)
        elif not self._other_request:
            self._other_request = summary
            self._ledger.expect_hit(self)

    def check(self) -> None:
        """Raises UnusedFaultError, once, if only other clients have sent requests."""
        self._ledger.check_rule(self)

    def explain(self) -> str:
        return (
            f"inside env(service_account={self._service_account!r}), that ServiceAccount sent no request, but another client "
            f"did: {self._other_request}. A client that was built before the block keeps its credentials, so build your "
            "client inside the block. To turn this check off, pass optional=True to env."
        )
