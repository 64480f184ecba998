"""Defaults, validation and table of PodCertificateRequest (certificates.k8s.io/v1)."""

from __future__ import annotations

from base64 import b64encode
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from tests.apiserver.objects.kinds.cases import MINIMAL, decoded, defaults, error_messages, find, rows, validation

NOBODY = x509.Name([])


def request_of(key: Any) -> str:
    """Returns a PKCS #10 request without a subject, as kubelets create it."""
    signed_with = None if isinstance(key, ed25519.Ed25519PrivateKey) else SHA256()
    request = x509.CertificateSigningRequestBuilder(NOBODY).sign(key, signed_with)
    return b64encode(request.public_bytes(Encoding.DER)).decode()


WEAK = request_of(ec.generate_private_key(ec.SECP224R1()))

test_defaults = defaults("certificates.k8s.io/v1 podcertificaterequests", ("spec.maxExpirationSeconds", None, 86400))

test_validation = validation(f"""
PodCertificateRequest

PodCertificateRequest
spec.maxExpirationSeconds = 60
> spec.maxExpirationSeconds: Invalid value: 60: must be in the range [3600, 7862400]

PodCertificateRequest
spec.signerName = "kubernetes.io/x"
spec.maxExpirationSeconds = 86401
> spec.maxExpirationSeconds: Invalid value: 86401: must be in the range [3600, 86400]

PodCertificateRequest
unset spec.podUID
> spec.podUID: Invalid value: "": must not be empty

PodCertificateRequest
unset spec.stubPKCS10Request
> spec: Invalid value: exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set

PodCertificateRequest
spec.stubPKCS10Request = "LQ=="
> spec.stubPKCS10Request: Invalid value: must be a valid PKCS#10 CSR

PodCertificateRequest
spec.stubPKCS10Request = "{WEAK}"
> spec.stubPKCS10Request: Invalid value: "curve secp224r1": elliptic public keys must use curve P256, P384, or P521

PodCertificateRequest
then spec.podName = "other"
> spec: Invalid value: …

PodCertificateRequest
then status.conditions = [{{"type": "Denied", "status": "True", "reason": "No", "lastTransitionTime": "2026-01-01T00:00:00Z"}}]

PodCertificateRequest
then status.conditions = [{{"type": "Denied", "status": "False", "reason": "No", "lastTransitionTime": "2026-01-01T00:00:00Z"}}]
> status.conditions.[0].status: Unsupported value: "False": supported values: "True"

PodCertificateRequest
then status.notAfter = "2026-01-01T00:00:00Z"
> status: Invalid value: status is immutable unless transitioning to "Issued", "Denied", or "Failed"
""")

test_rows = rows(
    "certificates.k8s.io/v1 podcertificaterequests",
    (
        {
            "spec": {"podName": "p", "serviceAccountName": "s", "nodeName": "n", "signerName": "example.com/x"},
            "status": {"conditions": [{"type": "Issued", "status": "True"}]},
        },
        ["x", "p", "s", "n", "example.com/x", "Issued", "<none>"],
    ),
)


BEGIN = datetime(2026, 1, 1, tzinfo=UTC)


def _timestamp(hours: float) -> str:
    return (BEGIN + timedelta(hours=hours)).strftime("%Y-%m-%dT%H:%M:%SZ")


@pytest.mark.parametrize(
    ("hours", "is_own_key", "changes", "errors"),
    [
        (24, True, {}, []),
        (24, False, {}, ["leaf certificate was not issued to the requested public key"]),
        (0.5, True, {}, ["leaf certificate lifetime must be >= 1 hour"]),
        (25, True, {}, ["leaf certificate lifetime must be <= spec.maxExpirationSeconds (86400)"]),
        (24, True, {"notAfter": _timestamp(23)}, ["must be set to the NotAfter time encoded in the leaf certificate"]),
        (24, True, {"beginRefreshAt": _timestamp(0)}, ["must be at least 10 minutes after status.notBefore"]),
        (24, True, {"beginRefreshAt": _timestamp(24)}, ["must be at least 10 minutes before status.notAfter"]),
        (24, True, {"certificateChain": ""}, ["issued certificate chain must contain at least one certificate"]),
    ],
)
def test_an_issued_certificate_fits_its_request(
    hours: float, is_own_key: bool, changes: dict[str, str], errors: list[str]
):
    key, other = ed25519.Ed25519PrivateKey.generate(), ed25519.Ed25519PrivateKey.generate()
    requests = find("certificates.k8s.io/v1 podcertificaterequests")
    body = MINIMAL["PodCertificateRequest"]
    old = decoded(requests, {**body, "spec": {**body["spec"], "stubPKCS10Request": request_of(key)}})
    subject = (key if is_own_key else other).public_key()
    certificate = x509.CertificateBuilder(NOBODY, NOBODY, subject, 1, BEGIN, BEGIN + timedelta(hours=hours)).sign(
        other, None
    )
    issued = {"type": "Issued", "status": "True", "reason": "Signed", "lastTransitionTime": _timestamp(0)}
    times = {"notBefore": _timestamp(0), "notAfter": _timestamp(hours), "beginRefreshAt": _timestamp(hours / 2)}
    chain = certificate.public_bytes(Encoding.PEM).decode()
    status = {"conditions": [issued], "certificateChain": chain, **times, **changes}
    found = error_messages(requests.validate_status({**old, "status": status}, old))
    assert [error.rpartition(": ")[2] for error in found] == errors
