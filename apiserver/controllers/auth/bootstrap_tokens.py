"""The bootstrap signer and token cleaner: sign cluster-info with each bootstrap token, and delete expired tokens.

`kubeadm join` reads the ConfigMap kube-public/cluster-info without credentials. It verifies the content with a
signature that only holders of the token can create (JSON Web Signature, HS256, detached payload).

Upstream: pkg/controller/bootstrap, and the documentation of bootstrap tokens.
"""

from __future__ import annotations

import hmac
from base64 import b64decode, urlsafe_b64encode

from apiserver.controllers.controller import Controller, ControllerContext, delete_object
from apiserver.objects import api
from apiserver.objects.meta import parse_time

SECRET_TYPE, NAMESPACE = "bootstrap.kubernetes.io/token", "kube-system"
CLUSTER_INFO = "kube-public/cluster-info"
SIGNATURE = "jws-kubeconfig-"
"""The prefix of signature keys in the ConfigMap. The token ID follows."""


def _decode_data(secret: api.Secret) -> dict[str, str]:
    return {key: b64decode(value).decode(errors="replace") for key, value in (secret.get("data") or {}).items()}


def sign(content: str, id: str, secret: str) -> str:
    """Returns the detached JWS of `content`, signed with the token `id`.`secret`."""

    def encode(data: bytes) -> str:
        return urlsafe_b64encode(data, padded=False).decode()

    header = encode(f'{{"alg":"HS256","kid":"{id}"}}'.encode())
    signature = hmac.digest(secret.encode(), f"{header}.{encode(content.encode())}".encode(), "sha256")
    return f"{header}..{encode(signature)}"


class _TokenController(Controller):
    """Watches the bootstrap token Secrets."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._secrets = context.informers.informer(
            api.SECRETS, namespace=NAMESPACE, field_selector=f"type={SECRET_TYPE}"
        )

    def _remaining_s(self, data: dict[str, str]) -> float:
        """Returns the seconds until a token expires: infinity if it never does, 0 if its expiration is invalid."""
        try:
            return parse_time(data["expiration"]) - self._clock.now_s() if data.get("expiration") else float("inf")
        except ValueError:
            return 0.0


class TokenCleaner(_TokenController):
    """Deletes expired tokens. Queue keys are their Secrets."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._secrets.add_handler(on_change=self.enqueue)

    async def reconcile(self, key: str) -> None:
        secret = self._secrets.store.find(key)
        if secret is None:
            return
        remaining_s = self._remaining_s(_decode_data(secret))
        if remaining_s <= 0:
            await delete_object(self._client, api.SECRETS, secret)
        elif remaining_s < float("inf"):
            self.queue.add_after(key, remaining_s, is_routine=True)


class BootstrapSigner(_TokenController):
    """Signs cluster-info with every token that has the signing usage. The only queue key is that ConfigMap."""

    workers = 1

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        namespace, name = CLUSTER_INFO.split("/")
        selector = f"metadata.name={name}"
        self._config_maps = context.informers.informer(api.CONFIG_MAPS, namespace=namespace, field_selector=selector)
        for informer in (self._secrets, self._config_maps):
            informer.add_handler(on_change=self._changed, on_delete=self._changed)

    def _changed(self, _: api.PartialObjectMetadata) -> None:
        self.queue.add(CLUSTER_INFO)

    async def reconcile(self, key: str) -> None:
        info = self._config_maps.store.find(key)
        if info is None or "kubeconfig" not in (info.get("data") or {}):
            return
        data = {name: value for name, value in info["data"].items() if not name.startswith(SIGNATURE)}
        for secret in self._secrets.store.objects():
            token = _decode_data(secret)
            if token.get("usage-bootstrap-signing") == "true" and self._remaining_s(token) > 0:
                id = token.get("token-id", "")
                data[SIGNATURE + id] = sign(data["kubeconfig"], id, token.get("token-secret", ""))
        if data != info["data"]:
            await self._client.update(api.CONFIG_MAPS, {**info, "data": data})
