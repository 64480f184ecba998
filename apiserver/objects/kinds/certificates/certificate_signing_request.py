"""CertificateSigningRequest, CSR (certificates.k8s.io/v1): a request that is approved and then signed.

After creation, only the status can change. Approvers write conditions through the subresource `approval`.

Upstream: pkg/apis/certificates/validation, pkg/registry/certificates/certificates.
"""

from __future__ import annotations

from base64 import b64decode
from collections import Counter

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.certificates.signers import validate_signer
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import choice, unique
from apiserver.objects.kinds.metadata import is_new, update_validator
from apiserver.objects.kinds.resource import SubresourceStrategy, field_reader
from apiserver.objects.kinds.strategy import empty_status, keep_status, replace_status
from apiserver.objects.kinds.tables import AGE, NAME, NONE, column, table_of
from apiserver.objects.meta import (
    check_path_segment,
    forbidden,
    human_duration,
    invalid,
    missing,
    not_supported,
    parse_time,
)
from kvcluster.support.timing import unpatched

_USAGES = (
    "any", "cert sign", "client auth", "code signing", "content commitment", "crl sign", "data encipherment",
    "decipher only", "digital signature", "email protection", "encipher only", "ipsec end system", "ipsec tunnel",
    "ipsec user", "key agreement", "key encipherment", "microsoft sgc", "netscape sgc", "ocsp signing", "s/mime",
    "server auth", "signing", "timestamping",
)  # fmt: skip
_APPROVED, _DENIED, _FAILED = "Approved", "Denied", "Failed"
_MIN_EXPIRATION_S = 600
_MAX_STAMP_AGE_S = 60.0
"""How far from the real time the timestamp of an approval may be to mean "now". It is the timeout of a request."""


def _conditions(request: api.CertificateSigningRequest) -> list[api.CertificateSigningRequestCondition]:
    return (request.get("status") or {}).get("conditions") or []


def _prepare_update(request: api.CertificateSigningRequest, old: api.CertificateSigningRequest) -> None:
    keep_status(request, old)
    request["spec"] = old.get("spec") or {}


def _prepare_status_update(request: api.CertificateSigningRequest, old: api.CertificateSigningRequest) -> None:
    """Prepares a write to /status, which signers use. It cannot change the Approved and Denied conditions.

    Validation rejects a write that adds or removes either condition.
    """
    replace_status(request, old)
    status = request.setdefault("status", {})
    decisions = {
        condition["type"]: condition for condition in _conditions(old) if condition.get("type") in (_APPROVED, _DENIED)
    }
    for kind, count in Counter(condition.get("type", "") for condition in _conditions(request)).items():
        if count > 1:  # validation rejects the conditions as they were sent
            decisions.pop(kind, None)
    if status.get("conditions"):
        status["conditions"] = [
            decisions.get(condition.get("type", ""), condition) for condition in status["conditions"]
        ]


def _prepare_approval(request: api.CertificateSigningRequest, old: api.CertificateSigningRequest) -> None:
    """Prepares a write to the `approval` subresource, which changes only the conditions."""
    replace_status(request, old)
    status = (old.get("status") or {}).copy()
    status.pop("conditions", None)
    conditions = _conditions(request)
    request["status"] = {**status, "conditions": conditions} if conditions else status


def _set_timestamps(
    request: api.CertificateSigningRequest, old: api.CertificateSigningRequest | None, now: str
) -> None:
    """Gives the cluster's time to an approval or a denial that has the real time, if a virtual clock is ahead.

    This is the only timestamp of a client that the server replaces. After `advance(hours=2)`, `kubectl certificate approve`
    writes a time that is two hours old for the cluster, so the cleaner would delete the request at once.
    """
    real_s = unpatched.time()
    is_clock_ahead = parse_time(now) - real_s > _MAX_STAMP_AGE_S
    if old is None or not is_clock_ahead or not _conditions(request):
        return

    stored_times = {condition.get("type"): condition.get("lastUpdateTime") for condition in _conditions(old)}
    conditions = []
    for sent in _conditions(request):
        condition = sent.copy()  # the cache may share it
        sent_time = sent.get("lastUpdateTime")
        is_decision = sent.get("type") in (_APPROVED, _DENIED)
        if is_decision and sent_time and abs(parse_time(sent_time) - real_s) <= _MAX_STAMP_AGE_S:
            # An approver that sends its decision again must not restart the cleaner's period.
            condition["lastUpdateTime"] = stored_times.get(sent.get("type")) or now
        conditions.append(condition)
    request["status"] = {**request["status"], "conditions": conditions}


def _validate(request: api.CertificateSigningRequest) -> Causes:
    spec = request.get("spec") or {}
    usages, signer, seconds = spec.get("usages") or [], spec.get("signerName", ""), spec.get("expirationSeconds")
    if problem := _request_error(b64decode(spec.get("request") or "").decode(errors="replace")):
        yield invalid("spec.request", spec.get("request"), problem)
    if not usages:
        yield missing("spec.usages")
    for index, usage in enumerate(usages):
        if usage not in _USAGES:
            yield not_supported(f"spec.usages[{index}]", usage, _USAGES)
    seen: set[str] = set()
    for index, usage in enumerate(usages):
        yield from unique(usage, f"spec.usages[{index}]", seen)
    if signer == "kubernetes.io/legacy-unknown" and is_new(request):
        yield invalid("spec.signerName", signer, "the legacy signerName is not allowed via this API version")
    else:
        yield from validate_signer(signer, "spec.signerName")
    if seconds is not None and seconds < _MIN_EXPIRATION_S:
        why = "may not specify a duration less than 600 seconds (10 minutes)"
        yield invalid("spec.expirationSeconds", seconds, why)
    yield from _validate_conditions(_conditions(request))


def _request_error(pem: str) -> str:
    """Returns the error in a PKCS #10 request in PEM, or "" if it is valid."""
    from apiserver.objects.kinds.certificates.x509 import is_readable, parse_der_csr, pem_blocks  # noqa: PLC0415 - cryptography is slow to load

    blocks = pem_blocks(pem)
    if not blocks or blocks[0].kind != "CERTIFICATE REQUEST":
        return "PEM block type must be CERTIFICATE REQUEST"
    request = parse_der_csr(blocks[0].content)
    if request is None or not is_readable(request):
        return "x509: malformed certificate request"
    return "" if request.is_signature_valid else "x509: signature verification failure"


def _validate_conditions(conditions: list[api.CertificateSigningRequestCondition]) -> Causes:
    """Validates the conditions. Approved and Denied are mutually exclusive, and can only be True."""
    seen: set[str] = set()
    for index, condition in enumerate(conditions):
        where, kind, status = f"status.conditions[{index}]", condition.get("type", ""), condition.get("status", "")
        if not kind:
            yield missing(f"{where}.type")
        allowed = ("True",) if kind in (_APPROVED, _DENIED, _FAILED) else ("False", "True", "Unknown")
        yield from choice(status, f"{where}.status", allowed)
        if {_APPROVED: _DENIED, _DENIED: _APPROVED}.get(kind) in seen:
            yield invalid("status.conditions", kind, "Approved and Denied conditions are mutually exclusive")
        yield from unique(kind, f"{where}.type", seen)


def _validate_status(request: api.CertificateSigningRequest, old: api.CertificateSigningRequest) -> Causes:
    yield from _validate_conditions(_conditions(request))
    added = Counter(condition.get("type") for condition in _conditions(request))
    added -= Counter(condition.get("type") for condition in _conditions(old))
    for kind in (_APPROVED, _DENIED):
        if kind in added:
            yield forbidden("status.conditions", f'updates may not add a condition of type "{kind}"')
    certificate = (request.get("status") or {}).get("certificate")
    if certificate and certificate != (old.get("status") or {}).get("certificate"):
        problem = _certificate_error(b64decode(certificate).decode(errors="replace"))
        if problem:
            yield invalid("status.certificate", "<certificate data>", problem)


def _certificate_error(pem: str) -> str:
    """Returns the error in a PEM certificate chain, or "" if it is valid."""
    from apiserver.objects.kinds.certificates.x509 import parse_der_certificate, pem_blocks  # noqa: PLC0415 - cryptography is slow to load

    blocks = pem_blocks(pem)
    for block in blocks:
        if block.kind != "CERTIFICATE":
            return f'only CERTIFICATE PEM blocks are allowed, found "{block.kind}"'
        if block.has_headers:
            return "no PEM block headers are permitted"
        if parse_der_certificate(block.content) is None:
            return "x509: malformed certificate"
    return "" if blocks else "must contain at least one CERTIFICATE PEM block"


def _validate_update(request: api.CertificateSigningRequest, old: api.CertificateSigningRequest) -> Causes:
    """Rejects an update that removes an Approved, Denied or Failed condition, or changes an issued certificate."""
    now, certificate = (
        [condition.get("type") for condition in _conditions(request)],
        (old.get("status") or {}).get("certificate"),
    )
    yield from (
        forbidden("status.conditions", f'updates may not remove a condition of type "{kind}"')
        for kind in (condition.get("type") for condition in _conditions(old))
        if kind in (_APPROVED, _DENIED, _FAILED) and kind not in now
    )
    if certificate and (request.get("status") or {}).get("certificate") != certificate:
        yield forbidden("status.certificate", "updates may not modify existing certificate content")


def _format_duration(seconds: int | None) -> str:
    return NONE if seconds is None else human_duration(seconds)


def _format_conditions(request: api.CertificateSigningRequest) -> str:
    types = {condition.get("type") for condition in _conditions(request)}
    words = [_DENIED if _DENIED in types else _APPROVED if _APPROVED in types else "Pending"]
    words += [_FAILED] if _FAILED in types else []
    words += ["Issued"] if (request.get("status") or {}).get("certificate") else []
    return ",".join(words)


RESOURCE = declare(
    "certificates.k8s.io/v1 certificatesigningrequests",
    api.CertificateSigningRequest,
    subresources_without_table=("approval",),
    table=table_of(
        NAME,
        AGE,
        column("SignerName", "spec.signerName", NONE),
        column("Requestor", "spec.username"),
        column("RequestedDuration", "spec.expirationSeconds", None, show=_format_duration),
        column("Condition", _format_conditions),
    ),
    check_name=check_path_segment,
    field_labels={"spec.signerName": field_reader("spec", "signerName")},
    reset_fields={"f:spec": {}, "f:status": {}},
    status_reset_fields={"f:spec": {}, "f:status": {"f:conditions": {}}},
    prepare_create=empty_status,
    prepare_update=_prepare_update,
    prepare_status_update=_prepare_status_update,
    subresource_strategies={
        "approval": SubresourceStrategy(
            _prepare_approval, update_validator(_validate_update), {"f:spec": {}, "f:status": {"f:certificate": {}}}
        )
    },
    validate=_validate,
    validate_update=_validate_update,
    validate_status=_validate_status,
    set_timestamps=_set_timestamps,
)
