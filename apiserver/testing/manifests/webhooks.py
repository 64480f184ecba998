"""Points an operator's webhook manifests at a local server, and creates the certificate of that server.

The certificate is self-signed and is its own `caBundle`. A server that outlives a test can therefore be registered again
from its certificate directory alone.

Upstream: controller-runtime/pkg/envtest/webhook.go.
"""

from __future__ import annotations

import base64
import copy
import ssl
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from apiserver.client import ManifestError, Object
from kvcluster.support.files.own_dir import make_own_dir
from kvcluster.support.sockets.listening import listen_tcp

CRD = "CustomResourceDefinition"
KINDS = (CRD, "MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
MAX_PORT = 65535


class WebhookEndpoint(NamedTuple):
    """The address and the certificate of a local webhook server, as returned by `kube.install_webhooks`.

    Attributes:
        host: The address at which the API server calls the server.
        port: The port that the server must listen on.
        cert_file: The serving certificate, tls.crt.
        key_file: The private key of the serving certificate, tls.key.
    """

    host: str
    port: int
    cert_file: Path
    key_file: Path

    def ssl_context(self) -> ssl.SSLContext:
        """Returns a TLS context with the certificate, for a server that is written in Python."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.cert_file, self.key_file)
        return context


def prepare_webhooks(
    objects: list[Object], cert_dir: str | Path, host: str, port: int
) -> tuple[list[Object], WebhookEndpoint]:
    """Returns copies of the CRDs and webhook configurations that call the local server, and the server's endpoint.

    Raises ManifestError if the objects have no webhook, and ValueError for an invalid argument or certificate.
    """
    if not host or not 0 <= port <= MAX_PORT:
        raise ValueError(f"host {host!r}, port {port}: expected a host, and a port from 0 to {MAX_PORT}")
    if not cert_dir:
        raise ValueError("cert_dir is empty: expected a directory")
    cert_dir = Path(cert_dir).absolute()
    # CRDs come first: on a real cluster, a webhook is confined according to the scope of its resources.
    selected = [copy.deepcopy(obj) for kind in KINDS for obj in objects if obj["kind"] == kind]
    webhooks = [webhook for obj in selected for webhook in list_webhooks(obj)]
    if not webhooks:
        raise ManifestError("the manifests have no admission webhook, and no CRD with a conversion webhook")
    ca_bundle = base64.b64encode(_ensure_certificate(cert_dir, host)).decode()
    if not port:
        with listen_tcp("127.0.0.1", 0) as listener:
            port = listener.getsockname()[1]
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    for webhook in webhooks:
        client = webhook.get("clientConfig") or {}
        path = (client.get("service") or {}).get("path") or urlsplit(client.get("url") or "").path or "/"
        webhook["clientConfig"] = {"url": f"https://{address}{path}", "caBundle": ca_bundle}
    return selected, WebhookEndpoint(host, port, cert_dir / "tls.crt", cert_dir / "tls.key")


def list_webhooks(obj: Object) -> list[Object]:
    """Returns the parts of a CRD or a webhook configuration that have a `clientConfig`."""
    if obj["kind"] != CRD:
        return obj.get("webhooks") or []
    webhook = ((obj.get("spec") or {}).get("conversion") or {}).get("webhook")
    return [webhook] if webhook else []


def _ensure_certificate(cert_dir: Path, host: str) -> bytes:
    """Returns the directory's certificate, after generating it if there is none. Raises ValueError."""
    from kvcluster.support.security import pki  # noqa: PLC0415 - cryptography is slow to load

    make_own_dir(cert_dir)  # the API server will trust the certificate
    pair = pki.find_pair(cert_dir, "tls")
    if pair is None:
        pair = pki.make_self_signed([host, "localhost"])
        pki.write_pair(cert_dir, "tls", pair)
    elif not pki.is_valid_for(pair, [host]):
        raise ValueError(f"{cert_dir / 'tls.crt'} is not valid for {host}, or expires soon; choose another directory")
    return pki.extract_certificate(pair)
