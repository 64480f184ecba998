"""The token controller: writes a non-expiring token into each Secret of type kubernetes.io/service-account-token.

An annotation of the Secret names the ServiceAccount. The Secret also gets the cluster's CA certificate and the
namespace. A Secret whose ServiceAccount does not exist, or was replaced by another of the same name, is deleted.
Without a signing key, nothing happens, as when kube-controller-manager runs without --service-account-private-key-file.

Upstream: pkg/controller/serviceaccount/tokens_controller.go.
"""

from __future__ import annotations

import copy
from base64 import b64encode
from typing import cast

from apiserver.client import Object, key_of, split_key
from apiserver.controllers.controller import ControllerContext, ObjectController, delete_object, find_object
from apiserver.errors import ignoring
from apiserver.objects import api

TYPE = "kubernetes.io/service-account-token"
ACCOUNT_NAME, ACCOUNT_UID = "kubernetes.io/service-account.name", "kubernetes.io/service-account.uid"
_ACCOUNT_INDEX = "account of a token"


def _account_of(secret: api.Secret) -> str:
    """Returns the key (namespace/name) of a token Secret's ServiceAccount, or "" for any other Secret."""
    metadata = secret["metadata"]
    name = (metadata.get("annotations") or {}).get(ACCOUNT_NAME)
    return f"{metadata['namespace']}/{name}" if secret.get("type") == TYPE and name else ""


class TokenSecretController(ObjectController[api.Secret]):
    resource = api.SECRETS

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._sign = context.sign_account_token
        self._root_ca = context.root_ca
        self._accounts = context.informers.informer(api.SERVICE_ACCOUNTS)
        self._objects.store.add_index(_ACCOUNT_INDEX, lambda secret: (_account_of(secret),))
        self._accounts.add_handler(on_add=self._account_changed, on_delete=self._account_changed)

    def _changed(self, secret: api.Secret) -> None:
        if _account_of(secret):
            self.enqueue(secret)

    def _account_changed(self, account: api.ServiceAccount) -> None:
        for secret in self._objects.store.by_index(_ACCOUNT_INDEX, key_of(account)):
            self.enqueue(secret)

    async def reconcile_object(self, key: str, secret: api.Secret) -> None:
        namespace, name = split_key(key)
        if self._sign is None:
            return
        account_name = _account_of(secret).partition("/")[2]
        account = self._accounts.get(account_name, namespace)
        if account is None:
            account = await find_object(self._client, api.SERVICE_ACCOUNTS, account_name, namespace)
        known_uid = (secret["metadata"].get("annotations") or {}).get(ACCOUNT_UID, "")
        if account is None or known_uid not in ("", account["metadata"]["uid"]):
            await delete_object(self._client, api.SECRETS, secret)
            return
        data = secret.get("data") or {}
        wanted = {"namespace": data.get("namespace") or b64encode(namespace.encode()).decode()}
        if self._root_ca:
            wanted["ca.crt"] = b64encode(self._root_ca.encode()).decode()
        # The signer may be a callback of a user, which takes a plain dict.
        wanted["token"] = data.get("token") or b64encode(self._sign(cast("Object", account), name).encode()).decode()
        if all(data.get(field) == value for field, value in wanted.items()):
            return  # as upstream, the UID annotation is only written together with missing data
        changed = copy.deepcopy(secret)
        changed["metadata"].setdefault("annotations", {})[ACCOUNT_UID] = account["metadata"]["uid"]
        changed["data"] = {**data, **wanted}
        with ignoring("NotFound"):
            await self._client.update(api.SECRETS, changed)
