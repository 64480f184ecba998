"""ClusterTrustBundle (certificates.k8s.io/v1): X.509 trust anchors, optionally linked to a signer.

Upstream: pkg/apis/certificates/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.certificates.signers import check_bundle_name, validate_signer
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import immutable_fields
from apiserver.objects.kinds.resource import field_reader
from apiserver.objects.kinds.tables import NAME, NONE, column, table_of
from apiserver.objects.meta import invalid, too_long

_MAX_BYTES = 1024 * 1024


def _validate_certificates(pem: str) -> list[Cause]:
    from apiserver.objects.kinds.certificates import x509  # noqa: PLC0415 - cryptography is slow to load

    if len(pem.encode()) > _MAX_BYTES:
        return [too_long("spec.trustBundle", _MAX_BYTES)]
    problems = []
    indexes_by_content: dict[bytes, list[int]] = {}
    for index, block in enumerate(x509.pem_blocks(pem)):
        if block.kind != x509.CERTIFICATE:
            problems.append(f"entry {index} has bad block type: {block.kind}")
        elif block.has_headers:
            problems.append(f"entry {index} has PEM block headers")
        elif (certificate := x509.parse_der_certificate(block.content)) is None:
            problems.append(f"entry {index} does not parse as X.509")
        elif not x509.is_ca(certificate):
            problems.append(f"entry {index} does not have the CA bit set")
        else:
            indexes_by_content.setdefault(block.content, []).append(index)
    if not problems and not indexes_by_content:
        problems = ["at least one trust anchor must be provided"]
    if not problems:
        same = [" ".join(map(str, indices)) for indices in indexes_by_content.values() if len(indices) > 1]
        problems = [f"duplicate trust anchor (indices [{indices}])" for indices in same]
    return [invalid("spec.trustBundle", "<value omitted>", why) for why in problems]


def _validate(bundle: api.ClusterTrustBundle) -> list[Cause]:
    spec, name = bundle.get("spec") or {}, bundle["metadata"].get("name", "")
    signer = spec.get("signerName", "")
    causes = [invalid("metadata.name", name, why) for why in check_bundle_name(name, signer)] if name else []
    causes += validate_signer(signer, "spec.signerName") if signer else []
    return causes + _validate_certificates(spec.get("trustBundle", ""))


RESOURCE = declare(
    "certificates.k8s.io/v1 clustertrustbundles",
    api.ClusterTrustBundle,
    table=table_of(NAME, column("SignerName", "spec.signerName", NONE)),
    field_labels={"spec.signerName": field_reader("spec", "signerName")},
    unconditional_update=False,
    check_name=lambda name: [],  # `_validate` checks the name, which depends on the signer
    validate=_validate,
    validate_update=immutable_fields("spec.signerName"),
)
