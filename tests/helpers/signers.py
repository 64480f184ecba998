"""A signer of PodCertificateRequests, and ClusterTrustBundles."""

from __future__ import annotations

from base64 import b64decode
from datetime import UTC, datetime
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding

from apiserver.objects.meta import Object, format_time

SIGNER = "example.com/pods"
REFRESH_S, LIFETIME_S = 1800, 3600
_KEY = ed25519.Ed25519PrivateKey.generate()


def _sign(public_key: Any, begin_s: int, *, is_ca: bool) -> str:
    name = x509.Name.from_rfc4514_string("CN=test")
    begin, end = (datetime.fromtimestamp(time_s, UTC) for time_s in (begin_s, begin_s + LIFETIME_S))
    builder = x509.CertificateBuilder(name, name, public_key, x509.random_serial_number(), begin, end)
    builder = builder.add_extension(x509.BasicConstraints(is_ca, None), critical=True)
    return builder.sign(_KEY, None).public_bytes(Encoding.PEM).decode()


ROOTS = [_sign(_KEY.public_key(), 0, is_ca=True) for _ in range(3)]


def trust_bundle(name: str, pem: str, **labels: str) -> Object:
    """A name with the prefix "example.com:pods:" makes it a bundle of SIGNER."""
    spec = {"trustBundle": pem, **({"signerName": SIGNER} if ":" in name else {})}
    metadata = {"name": name, "labels": labels}
    return {"apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle", "metadata": metadata, "spec": spec}


def decide(decision: str) -> Object:
    """Returns the status of a request that is Denied or Failed."""
    condition = {"type": decision, "status": "True", "reason": "Test", "message": "as planned"}
    return {"conditions": [{**condition, "lastTransitionTime": format_time(0)}]}


def issue(request: Object, now_s: float) -> Object:
    """Returns the status of an issued request."""
    begin_s = int(now_s)
    stub = x509.load_der_x509_csr(b64decode(request["spec"]["stubPKCS10Request"]))
    return {
        **decide("Issued"),
        "certificateChain": _sign(stub.public_key(), begin_s, is_ca=False),
        "notBefore": format_time(begin_s),
        "beginRefreshAt": format_time(begin_s + REFRESH_S),
        "notAfter": format_time(begin_s + LIFETIME_S),
    }
