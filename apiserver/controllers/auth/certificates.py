"""The CertificateSigningRequest (CSR) controllers: approve kubelet CSRs, sign approved ones, and delete old ones.

    pending ── approved by a user, or here for a kubelet ──▶ approved ── signed ──▶ issued ── deleted after an hour
        └──▶ denied or failed ── deleted after an hour          └──▶ failed: the signer does not sign such a request

Signers (kubernetes.io/…) and what they sign:

    kube-apiserver-client           client certificates, except for the group system:masters
    kube-apiserver-client-kubelet   client certificates of system:node:NAME in the group system:nodes
    kubelet-serving                 serving certificates of nodes, for DNS names and IP addresses only
    legacy-unknown                  anything

Without a CA, nothing is signed, as when kube-controller-manager runs without --cluster-signing-cert-file.

Upstream: pkg/controller/certificates, and the documentation of signers.
"""

from __future__ import annotations

import copy
import math
from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from typing import Any

from apiserver.controllers.controller import ControllerContext, ObjectController, delete_object
from apiserver.errors import ignoring
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import parse_time

CLIENT, KUBELET_CLIENT = "kubernetes.io/kube-apiserver-client", "kubernetes.io/kube-apiserver-client-kubelet"
KUBELET_SERVING, LEGACY = "kubernetes.io/kubelet-serving", "kubernetes.io/legacy-unknown"
SIGNERS = (CLIENT, KUBELET_CLIENT, KUBELET_SERVING, LEGACY)

MAX_S = 365 * 86_400
"""kube-controller-manager's --cluster-signing-duration. A longer request is shortened."""
MIN_S = 600
"""The lowest spec.expirationSeconds that the API accepts."""
SHORT_LIVED_S = 8 * 3600
"""The longest lifetime of a short-lived certificate, in seconds.

All certificates are backdated by 5 minutes. Longer-lived ones also expire 5 minutes earlier. Both values are those of
upstream's signer.
"""
DECIDED_RETENTION_S, PENDING_RETENTION_S = 3600.0, 86_400.0
"""The retention periods of issued, denied or failed CSRs, and of all others, in seconds.

They are those of upstream's CSR cleaner.
"""

NODE_PREFIX, NODE_GROUP = "system:node:", "system:nodes"
_KEY_USAGES = {"digital signature", "key encipherment"}


class _RequestController(ObjectController[api.CertificateSigningRequest]):
    resource = api.CERTIFICATE_SIGNING_REQUESTS
    workers = 2

    async def _write(self, request: api.CertificateSigningRequest, subresource: str) -> None:
        metadata = request["metadata"]
        patch = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "status": request["status"]}
        with ignoring("NotFound"):
            await self._client.patch(api.CERTIFICATE_SIGNING_REQUESTS, metadata["name"], patch, subresource=subresource)


class CertificateApprover(_RequestController):
    """Approves kubelet client certificates if the requester may create the subresource `nodeclient` or `selfnodeclient`."""

    async def reconcile_object(self, key: str, request: api.CertificateSigningRequest) -> None:
        if _condition_types(request) or (request.get("status") or {}).get("certificate"):
            return
        if request["spec"].get("signerName") != KUBELET_CLIENT:
            return
        parsed = _parse(request)
        if parsed is None or _validate(request["spec"], parsed):
            return
        requester = request["spec"].get("username", "")
        subresources = ["selfnodeclient"] if requester == parsed.common_name else []
        for subresource in [*subresources, "nodeclient"]:
            if await self._is_authorized(request["spec"], subresource):
                purpose = "self kubelet client" if subresource == "selfnodeclient" else "kubelet client"
                message = f"Auto approving {purpose} certificate after SubjectAccessReview."
                approved = _with_condition(request, "Approved", "AutoApproved", message)
                await self._write(approved, "approval")
                return

    async def _is_authorized(self, spec: api.CertificateSigningRequestSpec, subresource: str) -> bool:
        """Returns whether the requester may create this subresource of certificatesigningrequests."""
        attributes: api.ResourceAttributes = {
            "group": "certificates.k8s.io",
            "resource": "certificatesigningrequests",
            "verb": "create",
            "version": "*",
            "subresource": subresource,
        }
        review: api.SubjectAccessReview = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SubjectAccessReview",
            "metadata": {},
            "spec": {
                "user": spec.get("username", ""),
                "uid": spec.get("uid", ""),
                "groups": spec.get("groups") or [],
                "extra": spec.get("extra") or {},
                "resourceAttributes": attributes,
            },
        }
        response = await self._client.create(api.SUBJECT_ACCESS_REVIEWS, review)
        return bool(response["status"].get("allowed"))


class CertificateSigner(_RequestController):
    """Signs approved CSRs for the signers in SIGNERS."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._signing = context.signing

    async def reconcile_object(self, key: str, request: api.CertificateSigningRequest) -> None:
        if self._signing is None or (request.get("status") or {}).get("certificate"):
            return
        types = _condition_types(request)
        if "Approved" not in types or "Failed" in types or request["spec"].get("signerName") not in SIGNERS:
            return
        from kvcluster.support.security.pki import BACKDATE, KeyPair, PkiError, sign_request  # noqa: PLC0415 - cryptography is slow to load

        parsed = _parse(request)
        problem = "unable to parse the certificate request" if parsed is None else _validate(request["spec"], parsed)
        if not problem:
            seconds = min(max(float(request["spec"].get("expirationSeconds") or MAX_S), MIN_S), MAX_S)
            if seconds > SHORT_LIVED_S:
                seconds -= BACKDATE.total_seconds()
            try:
                pem = sign_request(KeyPair(*self._signing()), parsed, request["spec"].get("usages") or [], seconds)
            except PkiError as error:
                problem = str(error)
        if problem:
            await self._write(_with_condition(request, "Failed", "SignerValidationFailure", problem), "status")
            return
        signed = copy.deepcopy(request)
        signed.setdefault("status", {})["certificate"] = b64encode(pem).decode()
        await self._write(signed, "status")


class CertificateCleaner(_RequestController):
    """Deletes CSRs an hour after they were issued, denied or failed, and others after a day."""

    async def reconcile_object(self, key: str, request: api.CertificateSigningRequest) -> None:
        remaining_s = _expires_s(request) - self._clock.now_s()
        if remaining_s == math.inf:
            return
        if remaining_s > 0:
            self.queue.add_after(key, remaining_s, is_routine=True)
        else:
            await delete_object(self._client, api.CERTIFICATE_SIGNING_REQUESTS, request)


def _conditions(request: api.CertificateSigningRequest) -> list[api.CertificateSigningRequestCondition]:
    return (request.get("status") or {}).get("conditions") or []


def _condition_types(request: api.CertificateSigningRequest) -> set[str]:
    return {condition.get("type", "") for condition in _conditions(request)}


def _expires_s(request: api.CertificateSigningRequest) -> float:
    """Returns the time at which the CSR is deleted, in seconds since the epoch."""
    decided = [
        parse_time(condition["lastUpdateTime"]) for condition in _conditions(request) if condition.get("lastUpdateTime")
    ]
    if not decided:
        return parse_time(request["metadata"]["creationTimestamp"]) + PENDING_RETENTION_S
    if request["status"].get("certificate") or _condition_types(request) & {"Denied", "Failed"}:
        return max(decided) + DECIDED_RETENTION_S
    return max(decided) + PENDING_RETENTION_S if is_enabled("UnissuedRequestsDeleted") else math.inf


def _with_condition(
    request: api.CertificateSigningRequest, condition_type: str, reason: str, message: str
) -> api.CertificateSigningRequest:
    changed = copy.deepcopy(request)
    conditions = changed.setdefault("status", {}).setdefault("conditions", [])
    conditions.append({"type": condition_type, "status": "True", "reason": reason, "message": message})
    return changed


def _parse(request: api.CertificateSigningRequest) -> Any:
    """Returns the parsed certificate request, or None if it is invalid."""
    from kvcluster.support.security.pki import PkiError, parse_request  # noqa: PLC0415 - cryptography is slow to load

    try:
        return parse_request(b64decode(request["spec"].get("request") or ""))
    except PkiError, Base64Error:
        return None


def _validate(spec: api.CertificateSigningRequestSpec, parsed: Any) -> str:
    """Returns why the signer rejects the CSR, or "" if it is valid."""
    signer, usages = spec.get("signerName"), set(spec.get("usages") or ())
    if signer == LEGACY:
        return ""
    if signer == CLIENT:
        invalid = [usage for usage in spec.get("usages") or () if usage not in (*_KEY_USAGES, "client auth")]
        if invalid:
            return f"invalid usage for client certificate: {invalid[0]}"
        if "client auth" not in usages:
            return "missing required usage for client certificate: client auth"
        return "organization system:masters is not signed" if "system:masters" in parsed.organizations else ""
    wanted = "server auth" if signer == KUBELET_SERVING else "client auth"
    if usages - {"key encipherment"} != {"digital signature", wanted}:
        return f"usages did not match [{' '.join(sorted({*_KEY_USAGES, wanted}))}]"
    if parsed.organizations != (NODE_GROUP,):
        return f"subject organization is not {NODE_GROUP}"
    if not parsed.common_name.startswith(NODE_PREFIX):
        return f"subject common name does not begin with {NODE_PREFIX}"
    if parsed.others:
        return "email and URI subject alternative names are not allowed"
    if signer == KUBELET_CLIENT and parsed.names:
        return "DNS and IP subject alternative names are not allowed"
    if signer == KUBELET_SERVING and not parsed.names:
        return "DNS or IP subject alternative name is required"
    return ""
