"""Gives each process of the operator its own token where its pod reads one from a Secret.

The token in a Secret of the type service-account-token is the same for all its readers. With that token, the request log
could not tell the operator from other clients, and the fence of a killed process would also stop the next process. So the
pod's files and variables get another token of the same ServiceAccount. The stored Secret does not change.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from apiserver.client import AnyObject
from apiserver.errors import ignoring
from apiserver.objects import api

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend

SECRET_TYPE = "kubernetes.io/service-account-token"
ACCOUNT_NAME = "kubernetes.io/service-account.name"


class TokenSecrets:
    """The token Secrets as the process with this name sees them. `keep_token` keeps a token valid, like that of a Secret."""

    def __init__(self, cluster: LocalBackend, process: str, keep_token: Callable[[str], object]) -> None:
        self._cluster = cluster
        self._process = process
        self._keep_token = keep_token
        self._data: dict[str, dict[str, str]] = {}  # by ServiceAccount; a new token would count as a changed file

    @property
    def are_used(self) -> bool:
        """Whether the pod has read such a Secret."""
        return bool(self._data)

    async def find[ObjectT: AnyObject](
        self, resource: api.Resource[ObjectT], namespace: str, name: str
    ) -> ObjectT | None:
        """Returns an object of the cluster as the process sees it, or None."""
        stored = await self._cluster.api_server.registry.find_cached(resource, namespace, name)
        return await self.adapt(cast("ObjectT | None", stored))  # The registry's objects have no types.

    async def adapt[ObjectT: AnyObject](self, obj: ObjectT | None) -> ObjectT | None:
        """Returns a token Secret with the credentials of the process, and any other object as it is."""
        if obj is None or obj.get("type") != SECRET_TYPE:
            return obj
        namespace = obj["metadata"]["namespace"]
        account = f"{namespace}/{obj['metadata']['annotations'][ACCOUNT_NAME]}"
        if account not in self._data:
            with ignoring("NotFound"):  # without its ServiceAccount, the Secret has no valid token
                kubeconfig = await self._cluster.endpoint.admit_process(self._process, account)
                token = kubeconfig["users"][0]["user"]["token"]
                self._keep_token(token)
                self._data[account] = {
                    "token": b64encode(token.encode()).decode(),
                    "ca.crt": kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"],
                    "namespace": b64encode(namespace.encode()).decode(),
                }
        data = (obj.get("data") or {}) | self._data.get(account, {})
        return cast("ObjectT", {**obj, "data": data})  # Its `type` shows that it is a Secret.
