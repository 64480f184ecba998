"""The bootstrap signer and token cleaner: sign cluster-info with each bootstrap token, and delete expired tokens.

`kubeadm join` gets the ConfigMap kube-public/cluster-info without credentials, and trusts it because of the signature that only
the owners of the token can make (JSON Web Signature, HS256, detached payload). Source: Kubernetes' documentation of bootstrap
tokens, and pkg/controller/bootstrap.
"""

from __future__ import annotations

import hmac
from base64 import b64decode, urlsafe_b64encode

from apiserver.client import Object
from apiserver.controllers.controller import Controller, ControllerContext, delete_object
from apiserver.objects.meta import parse_time

SECRETS, CONFIG_MAPS = "secrets", "configmaps"
SECRET_TYPE, NAMESPACE = "bootstrap.kubernetes.io/token", "kube-system"
CLUSTER_INFO = "kube-public/cluster-info"
SIGNATURE = "jws-kubeconfig-"
"""The prefix of signature keys in the ConfigMap. The token ID follows."""


def _read(secret: Object) -> dict[str, str]:
    return {key: b64decode(value).decode(errors="replace") for key, value in (secret.get("data") or {}).items()}


def sign(content: str, id: str, secret: str) -> str:
    """The signature of `content` that the token id.secret makes."""

    def encode(data: bytes) -> str:
        return urlsafe_b64encode(data).rstrip(b"=").decode()

    head = encode(f'{{"alg":"HS256","kid":"{id}"}}'.encode())
    made = hmac.digest(secret.encode(), f"{head}.{encode(content.encode())}".encode(), "sha256")
    return f"{head}..{encode(made)}"


class _TokenController(Controller):
    """Watches the bootstrap token Secrets."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._secrets = context.informers.informer(SECRETS, namespace=NAMESPACE, field_selector=f"type={SECRET_TYPE}")

    def _left_s(self, data: dict[str, str]) -> float:
        """Seconds until a token expires; infinite if it never does, 0 if its expiration cannot be read."""
        try:
            return parse_time(data["expiration"]) - self._clock.now_s() if data.get("expiration") else float("inf")
        except ValueError:
            return 0.0


class TokenCleaner(_TokenController):
    """Deletes expired tokens. Keys are their Secrets."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._secrets.add_handler(on_change=self.enqueue)

    async def reconcile(self, key: str) -> None:
        secret = self._secrets.store.find(key)
        if secret is None:
            return
        left_s = self._left_s(_read(secret))
        if left_s <= 0:
            await delete_object(self._client, SECRETS, secret)
        elif left_s < float("inf"):
            self.queue.add_after(key, left_s, is_routine=True)


class BootstrapSigner(_TokenController):
    """Writes the signatures of all tokens for signing. The only key is the ConfigMap."""

    workers = 1

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        namespace, name = CLUSTER_INFO.split("/")
        selector = f"metadata.name={name}"
        self._config_maps = context.informers.informer(CONFIG_MAPS, namespace=namespace, field_selector=selector)
        for informer in (self._secrets, self._config_maps):
            informer.add_handler(on_change=self._changed, on_delete=self._changed)

    def _changed(self, obj: Object) -> None:
        self.queue.add(CLUSTER_INFO)

    async def reconcile(self, key: str) -> None:
        info = self._config_maps.store.find(key)
        if info is None or "kubeconfig" not in (info.get("data") or {}):
            return
        data = {name: text for name, text in info["data"].items() if not name.startswith(SIGNATURE)}
        for secret in self._secrets.store.objects():
            token = _read(secret)
            if token.get("usage-bootstrap-signing") == "true" and self._left_s(token) > 0:
                id = token.get("token-id", "")
                data[SIGNATURE + id] = sign(data["kubeconfig"], id, token.get("token-secret", ""))
        if data != info["data"]:
            await self._client.update(CONFIG_MAPS, {**info, "data": data})
