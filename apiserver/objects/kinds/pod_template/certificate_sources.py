"""Validates the sources of a projected volume that provide certificates: clusterTrustBundle and podCertificate.

Upstream: pkg/apis/core/validation (validateProjectionSources).
"""

from __future__ import annotations

from typing import Literal

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.certificates.signers import (
    check_bundle_name,
    max_expiration_s,
    validate_signer,
    validate_user_annotations,
)
from apiserver.objects.kinds.fields import choice, file_path
from apiserver.objects.kinds.selectors import label_selector
from apiserver.objects.meta import invalid, missing

CERTIFICATE_FILES: dict[Literal["credentialBundlePath", "keyPath", "certificateChainPath"], str] = {
    "credentialBundlePath": "credential bundle",
    "keyPath": "key",
    "certificateChainPath": "chain",
}
"""The fields of a podCertificate source that name files, with their descriptions in warnings."""

_KEY_TYPES = ("RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519")
_MIN_EXPIRATION_S = 3600


def validate_trust_bundle(source: api.ClusterTrustBundleProjection, path: str) -> Causes:
    name, signer, selector = source.get("name"), source.get("signerName"), source.get("labelSelector")
    if name is not None and signer is not None:
        yield invalid(path, source, "only one of name and signerName may be used")
    elif name is not None:
        if not name:
            yield missing(f"{path}.name", "must be a valid object name")
        for why in check_bundle_name(name, name.rpartition(":")[0].replace(":", "/")):
            yield invalid(f"{path}.name", name, f"not a valid clustertrustbundlename: {why}")
        if selector is not None:
            yield invalid(f"{path}.labelSelector", selector, "labelSelector must be unset if name is specified")
    elif signer is not None:
        if not signer:
            yield missing(f"{path}.signerName", "must be a valid signer name")
        yield from validate_signer(signer, f"{path}.signerName")
        yield from label_selector(selector, f"{path}.labelSelector")
    else:
        yield missing(path, "either name or signerName must be specified")
    yield from file_path(source["path"], f"{path}.path") if source.get("path") else [missing(f"{path}.path")]


def validate_pod_certificate(source: api.PodCertificateProjection, path: str) -> Causes:
    signer, seconds = source.get("signerName", ""), source.get("maxExpirationSeconds")
    yield from validate_signer(signer, f"{path}.signerName")
    yield from validate_user_annotations(source.get("userAnnotations"), f"{path}.userAnnotations")
    yield from choice(source.get("keyType", ""), f"{path}.keyType", _KEY_TYPES, nullable=True)
    where, longest_s = f"{path}.maxExpirationSeconds", max_expiration_s(signer)
    if seconds is not None and not _MIN_EXPIRATION_S <= seconds <= longest_s:
        limit = f">= {_MIN_EXPIRATION_S}" if seconds < _MIN_EXPIRATION_S else f"<= {longest_s}"
        yield invalid(where, seconds, f"if provided, maxExpirationSeconds must be {limit}")
    given = [field for field in CERTIFICATE_FILES if source.get(field)]
    for field in given:
        yield from file_path(source[field], f"{path}.{field}")
    if not given:
        yield missing(path, "specify at least one of credentialBundlePath, keyPath, and certificateChainPath")
