"""Table rows and subresources of CertificateSigningRequest (certificates.k8s.io/v1)."""

from __future__ import annotations

from typing import Any

from apiserver.objects.meta import deep_copy
from tests.apiserver.objects.kinds.cases import find, rows

test_rows = rows(
    "certificates.k8s.io/v1 certificatesigningrequests",
    (
        {
            "spec": {"signerName": "s/t", "username": "u", "expirationSeconds": 3600},
            "status": {"conditions": [{"type": "Approved", "status": "True"}], "certificate": "LQ=="},
        },
        ["x", "5m", "s/t", "u", "60m", "Approved,Issued"],
    ),
)


def test_status_and_approval_change_different_fields():
    """A request to /status can set the certificate but not the approval. A request to /approval can set only the approval."""
    requests = find("certificates.k8s.io/v1 certificatesigningrequests")
    approved = {"type": "Approved", "status": "True"}
    old: dict[str, Any] = {
        "metadata": {"name": "x"},
        "spec": {"signerName": "a/b"},
        "status": {"conditions": [approved]},
    }
    signed = {**deep_copy(old), "status": {"certificate": "LQ==", "conditions": [{**approved, "reason": "Other"}]}}
    requests.prepare_status_update(signed, old)
    assert signed["status"] == {"certificate": "LQ==", "conditions": [approved]}

    decided = {"metadata": {"name": "x"}, "spec": {}, "status": {"certificate": "mine", "conditions": [approved]}}
    requests.subresource_strategies["approval"].prepare(decided, {**old, "status": {}})
    assert (decided["spec"], decided["status"]) == ({"signerName": "a/b"}, {"conditions": [approved]})
