"""The kubelet's HTTPS port, with mTLS and token authentication, for API servers that cannot use its unix socket.

    client certificate ─► the CA of the API server's clients ─┐
    bearer token ─► TokenReview ──────────────────────────────┴► user ─► SubjectAccessReview: nodes/SUBRESOURCE ─► KubeletServer

Every request is checked again, so that revoking a permission takes effect at once.
The kubelet's certificate is self-signed, as in Kubernetes by default. Upstream: pkg/kubelet/server (auth.go, server.go).
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable, Sequence
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING

from apiserver.client import Client, Object, ServerUnreachableError
from apiserver.errors import StatusError
from apiserver.nodes.reports.log_query import RejectedError
from apiserver.protocols.forwarding import is_pod_address
from apiserver.protocols.kubelet_socket import ConnectionServer
from kvcluster.support.security.tls import explain_rejections
from kvcluster.support.security.trust import load_ca_bundle
from kvcluster.support.sockets.listening import close_servers, listen_tcp, serve_tcp

if TYPE_CHECKING:
    from aiohttp import web

log = logging.getLogger(__name__)

TOKEN_REVIEWS = "authentication.k8s.io/v1/tokenreviews"
ACCESS_REVIEWS = "authorization.k8s.io/v1/subjectaccessreviews"
VERBS = {"GET": "get", "HEAD": "get", "POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
STREAMS = ("exec", "attach", "portForward")
"""These paths need the verb "create", even for a GET request: a user with read-only access must not run commands."""
SUBRESOURCES = {
    "stats": ("stats",),
    "metrics": ("metrics",),
    "pods": ("pods", "proxy"),
    "healthz": ("healthz", "proxy"),
    "configz": ("configz", "proxy"),
}
"""The authorization subresources by path. Permission for one of them is enough. All other paths need "proxy"."""

Check = Callable[["web.BaseRequest"], Awaitable[None]]
"""A callback that authenticates and authorizes a request. It raises RejectedError to deny it."""


class SecurePort:
    """The HTTPS listener. The constructor binds a free port, and clients wait until `serve` is called.

    Args:
        client: A client of the API server, which authenticates and authorizes the requests.
        node: The name of the node.
        host: The local address to listen on.
    """

    def __init__(self, client: Client, node: str, host: str) -> None:
        """Raises OSError if `host` is not a local address."""
        self._client = client
        self._node = node
        self._host = host
        self._listening = listen_tcp(host, 0)
        self.number: int = self._listening.getsockname()[1]
        self.is_local = ip_address(host).is_loopback

    async def serve(self, build: Callable[[Check], ConnectionServer], directory: Path) -> None:
        """Serves requests until cancelled.

        `build` creates the server. The certificate and its key are written to `directory`.
        """
        context = _build_context(directory, [self._node, self._host], await self._read_client_ca())
        server = build(self._check)
        listener = await serve_tcp(server.connect, self._listening, context)
        try:
            await asyncio.Event().wait()
        finally:
            await close_servers([listener])
            await server.stop()

    def close(self) -> None:
        self._listening.close()

    async def _read_client_ca(self) -> str:
        """Returns the API server's client CA in PEM, or "" if it has none or does not publish it."""
        published: Object = {}
        try:
            published = await self._client.get("configmaps", "extension-apiserver-authentication", "kube-system")
        except StatusError as error:
            log.warning("the kubelet of %s accepts only tokens, no client certificates: %s", self._node, error)
        return str((published.get("data") or {}).get("client-ca-file", ""))

    # ------------------------------------------------------------------------------ authentication and authorization

    async def _check(self, request: web.BaseRequest) -> None:
        """Authenticates and authorizes a request. Raises RejectedError to deny it."""
        if is_pod_address(request.remote or ""):
            raise RejectedError(403, "Forbidden: pods on this host use the API server's proxy")
        path = request.path.strip("/").partition("/")[0]
        verb = "create" if path in STREAMS else VERBS.get(request.method, "")
        try:
            user = await self._authenticate(request)
            if user is None:
                raise RejectedError(401, "Unauthorized")
            subresources = SUBRESOURCES.get(path, ("proxy",))
            for subresource in subresources:
                if await self._allows(user, verb, subresource):
                    return
        except (StatusError, ServerUnreachableError) as error:
            raise RejectedError(500, f"delegated authentication or authorization failed: {error}") from error
        details = f"user={user['user']}, verb={verb}, resource=nodes, subresource(s)=[{' '.join(subresources)}]"
        raise RejectedError(403, f"Forbidden ({details})")

    async def _authenticate(self, request: web.BaseRequest) -> Object | None:
        """Returns the user, as fields of a SubjectAccessReview, or None if the request is unauthenticated."""
        assert request.transport is not None
        certificate = request.transport.get_extra_info("peercert") or {}
        subject = [attribute for rdn in certificate.get("subject", ()) for attribute in rdn]
        if names := [value for field, value in subject if field == "commonName"]:
            groups = [value for field, value in subject if field == "organizationName"]
            return {"user": names[-1], "groups": [*groups, "system:authenticated"]}
        scheme, _, token = request.headers.get("Authorization", "").partition(" ")
        if scheme.lower() != "bearer" or not token.strip():
            return None
        review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token.strip()}}
        status = (await self._client.create(TOKEN_REVIEWS, review))["status"]
        if not status.get("authenticated"):
            return None
        user = status["user"]
        return {
            "user": user["username"],
            **{field: user[field] for field in ("uid", "groups", "extra") if field in user},
        }

    async def _allows(self, user: Object, verb: str, subresource: str) -> bool:
        wanted = {"verb": verb, "version": "v1", "resource": "nodes", "subresource": subresource, "name": self._node}
        review = {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview"}
        response = await self._client.create(ACCESS_REVIEWS, {**review, "spec": {**user, "resourceAttributes": wanted}})
        return bool(response["status"].get("allowed"))


def _build_context(directory: Path, names: Sequence[str], client_ca: str) -> ssl.SSLContext:
    """Builds the TLS context with a new certificate for `names`.

    Client certificates are optional, and are verified against `client_ca`.
    """
    from kvcluster.support.security.pki import make_self_signed, write_pair  # noqa: PLC0415 - cryptography is slow to load

    directory.mkdir(mode=0o700, exist_ok=True)
    write_pair(directory, "kubelet", make_self_signed(names))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "kubelet.crt", directory / "kubelet.key")
    explain_rejections(context)
    if client_ca:
        load_ca_bundle(context, client_ca.encode())
        context.verify_mode = ssl.CERT_OPTIONAL
    return context
