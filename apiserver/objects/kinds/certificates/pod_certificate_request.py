"""PodCertificateRequest (certificates.k8s.io/v1): a kubelet's request for the certificate of a pod.

A signer sets one final condition: Issued, Denied or Failed.

Upstream: pkg/apis/certificates/validation. Unlike upstream, a certificate's validity may begin at any time.
"""

from __future__ import annotations

from base64 import b64decode

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.certificates.signers import max_expiration_s, validate_signer, validate_user_annotations
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import check_all, conditions, immutable_fields
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.resource import field_reader
from apiserver.objects.kinds.strategy import default_fields, empty_status, replace_only_status
from apiserver.objects.kinds.tables import NAME, column, format_labels, table_of
from apiserver.objects.meta import (
    check_dns1123_subdomain,
    invalid,
    invalid_without_value,
    missing,
    not_supported,
    parse_time,
    too_long,
)

_DECISIONS = ("Issued", "Denied", "Failed")
_HOUR_S = 3600
_DAY_S = 24 * _HOUR_S
_MAX_UID = 128
_MAX_REQUEST_BYTES, _MAX_CHAIN_BYTES = 10 * 1024, 100 * 1024
_REFRESH_MARGIN_S = 600
_CURVES, _RSA_BITS = ("secp256r1", "secp384r1", "secp521r1"), ("3072", "4096")


def _validate(request: api.PodCertificateRequest) -> list[Cause]:
    spec = request.get("spec") or {}
    signer, seconds = spec.get("signerName", ""), spec.get("maxExpirationSeconds", 0)
    causes = validate_signer(signer, "spec.signerName")
    causes += validate_user_annotations(spec.get("unverifiedUserAnnotations"), "spec.unverifiedUserAnnotations")
    for owner, name, uid in (
        ("pod", spec.get("podName", ""), spec.get("podUID", "")),
        ("serviceAccount", spec.get("serviceAccountName", ""), spec.get("serviceAccountUID", "")),
        ("node", spec.get("nodeName", ""), spec.get("nodeUID", "")),
    ):
        causes += check_all(name, f"spec.{owner}Name", check_dns1123_subdomain)
        path = f"spec.{owner}UID"
        if not uid:
            causes.append(invalid(path, uid, "must not be empty"))
        elif len(uid) > _MAX_UID:
            causes.append(too_long(path, _MAX_UID))
    longest = max_expiration_s(signer)
    if not _HOUR_S <= seconds <= longest:
        causes.append(invalid("spec.maxExpirationSeconds", seconds, f"must be in the range [{_HOUR_S}, {longest}]"))
    return causes + _validate_request(b64decode(spec.get("stubPKCS10Request") or ""))


def _validate_request(content: bytes) -> list[Cause]:
    """Validates the key and the signature of the PKCS #10 request. Signers use only its public key."""
    from apiserver.objects.kinds.certificates import x509  # noqa: PLC0415 - cryptography is slow to load

    path = "spec.stubPKCS10Request"
    if not content:
        why = "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set"
        return [invalid_without_value("spec", why)]
    if len(content) > _MAX_REQUEST_BYTES:
        return [too_long(path, _MAX_REQUEST_BYTES)]
    request = x509.parse_der_csr(content)
    if request is None:
        return [invalid_without_value(path, "must be a valid PKCS#10 CSR")]
    algorithm, parameter = x509.key_type(x509.public_key_or_none(request))
    if not algorithm:
        why = "unknown public key type; supported types are Ed25519, ECDSA, and RSA"
        return [invalid_without_value(path, why)]
    if algorithm == "ECDSA" and parameter not in _CURVES:
        return [invalid(path, f"curve {parameter}", "elliptic public keys must use curve P256, P384, or P521")]
    if algorithm == "RSA" and parameter not in _RSA_BITS:
        return [invalid(path, f"{parameter}-bit modulus", "RSA keys must have modulus size 3072 or 4096")]
    return [] if request.is_signature_valid else [invalid_without_value(path, "invalid signature")]


def _decisions(request: api.PodCertificateRequest) -> list[str]:
    types = [condition.get("type", "") for condition in (request.get("status") or {}).get("conditions") or ()]
    return [type_ for type_ in types if type_ in _DECISIONS]


def _validate_status(request: api.PodCertificateRequest, old: api.PodCertificateRequest) -> Causes:
    """Validates the status. It has at most one Issued, Denied or Failed condition, and is immutable once that is set.

    Only an issued request has status fields other than conditions.
    """
    status, causes, path = request.get("status") or {}, [], "status.conditions"
    # The dots before the indexes are upstream's.
    for index, condition in enumerate(status.get("conditions") or ()):
        type_, value = condition.get("type", ""), condition.get("status", "")
        if type_ not in _DECISIONS:
            causes.append(not_supported(f"{path}.[{index}].type", type_, _DECISIONS))
        elif value != "True":
            causes.append(not_supported(f"{path}.[{index}].status", value, ("True",)))
    if len(_decisions(request)) > 1:
        why = 'There may be at most one condition with type "Issued", "Denied", or "Failed"'
        causes.append(invalid(f"{path}.[1].type", _decisions(request)[1], why))
    causes += conditions(status.get("conditions"), path)
    if causes:
        return causes
    if _decisions(old):
        why = "immutable after PodCertificateRequest is issued, denied, or failed"
        return [] if status == (old.get("status") or {}) else [invalid_without_value("status", why)]
    if _decisions(request) == ["Issued"]:
        return _validate_chain(request)
    if _decisions(request):
        why = "non-condition status fields must be empty when denying or failing the PodCertificateRequest"
        return [] if status.keys() == {"conditions"} else [invalid_without_value("status", why)]
    why = 'status is immutable unless transitioning to "Issued", "Denied", or "Failed"'
    return [] if status == (old.get("status") or {}) else [invalid_without_value("status", why)]


def _validate_chain(request: api.PodCertificateRequest) -> Causes:
    """Validates the leaf certificate, which is the first of the chain, and that the intermediates parse."""
    from apiserver.objects.kinds.certificates import x509  # noqa: PLC0415 - cryptography is slow to load

    spec, status, path = request["spec"], request["status"], "status.certificateChain"
    chain = status.get("certificateChain", "")
    if len(chain.encode()) > _MAX_CHAIN_BYTES:
        return [too_long(path, _MAX_CHAIN_BYTES)]
    blocks = x509.pem_blocks(chain)
    if not blocks:
        return [invalid(path, chain, "issued certificate chain must contain at least one certificate")]
    if any(block.kind != x509.CERTIFICATE for block in blocks):
        return [invalid(path, chain, "issued certificate chain must consist entirely of CERTIFICATE PEM blocks")]
    leaf, *intermediates = [x509.parse_der_certificate(block.content) for block in blocks]
    if leaf is None:
        return [invalid(path, chain, "leaf certificate does not parse as valid X.509")]
    if None in intermediates:
        return [invalid(path, chain, "intermediate certificate does not parse as valid X.509")]
    csr = x509.parse_der_csr(b64decode(spec["stubPKCS10Request"]))
    if csr is None or x509.public_key_or_none(leaf) != x509.public_key_or_none(csr):
        return [invalid(path, chain, "leaf certificate was not issued to the requested public key")]
    begin_s, end_s = leaf.not_valid_before_utc.timestamp(), leaf.not_valid_after_utc.timestamp()
    if end_s - begin_s < _HOUR_S:
        return [invalid(path, end_s - begin_s, "leaf certificate lifetime must be >= 1 hour")]
    longest = spec["maxExpirationSeconds"]
    if end_s - begin_s > longest:
        why = f"leaf certificate lifetime must be <= spec.maxExpirationSeconds ({longest})"
        return [invalid(path, end_s - begin_s, why)]
    return _validate_times(status, begin_s, end_s)


def _validate_times(status: api.PodCertificateRequestStatus, begin_s: float, end_s: float) -> Causes:
    """Validates that the status matches the certificate's validity, `begin_s` to `end_s` (seconds since the epoch)."""
    for field, time, expected in (
        ("notBefore", status.get("notBefore"), begin_s),
        ("notAfter", status.get("notAfter"), end_s),
    ):
        if time is None:
            yield missing(f"status.{field}", "must be present and consistent with the issued certificate")
        elif parse_time(time) != expected:
            why = f"must be set to the {field[0].upper()}{field[1:]} time encoded in the leaf certificate"
            yield invalid(f"status.{field}", time, why)
    refresh, path = status.get("beginRefreshAt"), "status.beginRefreshAt"
    if refresh is None:
        yield missing(path, "must be present and in the range [notbefore+10min, notafter-10min]")
    elif parse_time(refresh) < begin_s + _REFRESH_MARGIN_S:
        yield invalid(path, refresh, "must be at least 10 minutes after status.notBefore")
    elif parse_time(refresh) > end_s - _REFRESH_MARGIN_S:
        yield invalid(path, refresh, "must be at least 10 minutes before status.notAfter")


RESOURCE = declare(
    "certificates.k8s.io/v1 podcertificaterequests",
    api.PodCertificateRequest,
    table=table_of(
        NAME,
        column("PodName", "spec.podName"),
        column("ServiceAccountName", "spec.serviceAccountName"),
        column("NodeName", "spec.nodeName"),
        column("SignerName", "spec.signerName"),
        column("State", lambda request: (_decisions(request) or ["Pending"])[-1]),
        column("UnverifiedUserAnnotations", "spec.unverifiedUserAnnotations", None, show=format_labels),
    ),
    selects_namespace=False,
    field_labels={
        "spec.signerName": field_reader("spec", "signerName"),
        "spec.podName": field_reader("spec", "podName"),
        "spec.nodeName": field_reader("spec", "nodeName"),
    },
    unconditional_update=False,
    defaults=default_fields({"spec.maxExpirationSeconds": _DAY_S}),
    prepare_create=empty_status,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    prepare_status_update=replace_only_status,
    validate=lambda request: _validate(request) if is_new(request) else [],  # an update cannot change the spec
    validate_update=immutable_fields("spec"),
    validate_status=_validate_status,
)
