"""Builds the kubeconfig of a ServiceAccount. It uses only the Kubernetes API, so it also works with a real cluster."""

from __future__ import annotations

import json

from apiserver.client import Client, Object, path_of

_UNKNOWN_USER_ACCESS = {
    "apiVersion": "authorization.k8s.io/v1",
    "kind": "SubjectAccessReview",
    "spec": {"user": "kvcluster:nobody", "resourceAttributes": {"verb": "*", "group": "*", "resource": "*"}},
}
"""Asks whether a user without roles may do everything, which means that the cluster does not authorize requests."""


async def build_account_kubeconfig(client: Client, admin_kubeconfig: Object, service_account: str, token_s: int) -> str:
    """Returns a kubeconfig, as JSON, with a new token of the ServiceAccount and no other credentials.

    Args:
        client: An administrator's client.
        admin_kubeconfig: Its kubeconfig, with one cluster.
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
            'start it with authorization="RBAC", for example with @pytest.mark.kube(authorization="RBAC")'
        )
    (cluster,) = admin_kubeconfig["clusters"]
    if not cluster["cluster"]["server"].startswith("https://"):
        raise RuntimeError(f"{service_account} needs an API server with TLS: kubectl sends no token over plain HTTP")
    # On a real cluster, the client replaces "default" by the namespace of the test.
    namespace = (await client.get("serviceaccounts", name, namespace))["metadata"]["namespace"]
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": token_s}}
    issued = await client.raw(path_of("serviceaccounts", namespace, name, "token"), method="POST", body=request)
    return json.dumps(
        {
            **admin_kubeconfig,
            "current-context": name,
            "users": [{"name": name, "user": {"token": issued["status"]["token"]}}],
            "contexts": [{"name": name, "context": {"cluster": cluster["name"], "user": name, "namespace": namespace}}],
        }
    )
