"""Validation and table of ClusterTrustBundle (certificates.k8s.io/v1)."""

from __future__ import annotations

import json

from kvcluster.support.security.pki import issue_client, make_ca
from tests.apiserver.objects.kinds.cases import rows, validation

AUTHORITY = make_ca()
CA = AUTHORITY.certificate.decode()
WITH_HEADERS = json.dumps(CA.replace("-----\n", "-----\nName: x\n\n", 1))
WITH_OTHERS = json.dumps(f"{CA}-----BEGIN CERTIFICATE-----\nLQ==\n-----END CERTIFICATE-----\n")
CLIENT = json.dumps(issue_client(AUTHORITY, "ada").certificate.decode())
TWICE = json.dumps(f"{CA}A comment.\n{CA}")

test_validation = validation(f"""
ClusterTrustBundle

ClusterTrustBundle
metadata.name = "a:b"
> metadata.name: Invalid value: "a:b": ClusterTrustBundle without signer name must not have ":" in its name

ClusterTrustBundle
spec.signerName = "example.com/x"
> metadata.name: Invalid value: "x": ClusterTrustBundle for signerName example.com/x must be named with prefix example.com:x:

ClusterTrustBundle
metadata.name = "example.com:x:1"
spec.signerName = "example.com/x"

ClusterTrustBundle
spec.trustBundle = "none"
> spec.trustBundle: Invalid value: "<value omitted>": at least one trust anchor must be provided

ClusterTrustBundle
spec.trustBundle = "-----BEGIN X-----\\nLQ==\\n-----END X-----\\n"
> spec.trustBundle: Invalid value: "<value omitted>": entry 0 has bad block type: X

ClusterTrustBundle
spec.trustBundle = {WITH_HEADERS}
> spec.trustBundle: Invalid value: "<value omitted>": entry 0 has PEM block headers

ClusterTrustBundle
spec.trustBundle = {WITH_OTHERS}
> spec.trustBundle: Invalid value: "<value omitted>": entry 1 does not parse as X.509

ClusterTrustBundle
spec.trustBundle = {CLIENT}
> spec.trustBundle: Invalid value: "<value omitted>": entry 0 does not have the CA bit set

ClusterTrustBundle
spec.trustBundle = {TWICE}
> spec.trustBundle: Invalid value: "<value omitted>": duplicate trust anchor (indices [0 1])
""")

test_rows = rows(
    "certificates.k8s.io/v1 clustertrustbundles",
    ({"spec": {"signerName": "example.com/x"}}, ["x", "example.com/x"]),
    ({"spec": {}}, ["x", "<none>"]),
)
