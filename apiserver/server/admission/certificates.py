"""Admission of CertificateSigningRequests (CSRs), PodCertificateRequests and ClusterTrustBundles.

    create                  records the requesting user, overriding the request body
    update of /approval     needs the verb `approve` on the signer, or on all signers of its domain (DOMAIN/*)
    update of /status       needs the verb `sign` in the same way, if the certificate or a condition changes

A change of a PodCertificateRequest's status needs `sign`, too, and a ClusterTrustBundle of a signer needs `attest`.

Requests to the signer kube-apiserver-client must not contain the group system:masters. Missing condition timestamps are set.

Upstream: plugin/pkg/admission/certificates.
"""

from __future__ import annotations

from base64 import b64decode
from binascii import Error as Base64Error
from typing import Any

from apiserver.errors import StatusError, invalid
from apiserver.objects import api
from apiserver.objects.meta import forbidden, format_time
from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, Plugin, PluginStep, changes_only_owners, reject
from apiserver.server.auth import MASTERS, AuthorizationRequest, Decide, Decision, User

GROUP = "certificates.k8s.io"
REQUESTS = f"certificatesigningrequests.{GROUP}"
POD_STATUS, BUNDLES = f"podcertificaterequests.{GROUP}/status", f"clustertrustbundles.{GROUP}"
APPROVAL, STATUS = f"{REQUESTS}/approval", f"{REQUESTS}/status"
API_SERVER_CLIENT = "kubernetes.io/kube-apiserver-client"


def build_plugins(decide: Decide) -> tuple[Plugin, ...]:
    """Builds the plugins. "Certificates" has the steps that are not plugins upstream. `decide` is the server's authorizer."""

    async def check_approval(attributes: Attributes[api.CertificateSigningRequest]) -> None:
        if denial := await find_denial(attributes, "approve"):
            raise denial

    async def check_status(attributes: Attributes[api.CertificateSigningRequest]) -> None:
        if _is_signed(attributes.obj, attributes.old or {}) and (denial := await find_denial(attributes, "sign")):
            raise denial

    async def check_pod_status(attributes: Attributes[api.PodCertificateRequest]) -> None:
        signer, user = signer_of(attributes.old), attributes.options.user
        if attributes.obj.get("status") == (attributes.old or {}).get("status"):
            return
        if (await decide_signer(user, "sign", signer)).allowed:
            return
        message = f'User "{user.name}" is not permitted to "sign" for signer "{signer}"'
        resource, causes = attributes.resource, [forbidden("spec.signerName", message)]
        raise invalid(resource.group, resource.kind, attributes.name, causes)

    async def check_bundle(attributes: Attributes[api.ClusterTrustBundle]) -> None:
        signer = signer_of(attributes.obj)
        if (
            signer
            and not changes_only_owners(attributes)
            and not (await decide_signer(attributes.options.user, "attest", signer)).allowed
        ):
            raise reject(attributes, f'user not permitted to attest for signerName "{signer}"')

    async def find_denial(attributes: Attributes[api.CertificateSigningRequest], verb: str) -> StatusError | None:
        signer = signer_of(attributes.old)
        if (await decide_signer(attributes.options.user, verb, signer)).allowed:
            return None
        return reject(attributes, f'user not permitted to {verb} requests with signerName "{signer}"')

    async def decide_signer(user: User, verb: str, signer: str) -> Decision:
        access = AuthorizationRequest(user, verb, GROUP, "signers", name=signer, version="*")
        decision = await decide(access)
        if decision.allowed:
            return decision
        return await decide(access._replace(name=signer.partition("/")[0] + "/*"))

    return (
        Plugin(
            "Certificates",
            prepare=(
                PluginStep(_set_requester, (CREATE,), (REQUESTS,)),
                PluginStep(_set_condition_times, (UPDATE,), (APPROVAL, STATUS)),
            ),
            authorize=(PluginStep(check_pod_status, (UPDATE,), (POD_STATUS,)),),
        ),
        Plugin("CertificateApproval", validate=(PluginStep(check_approval, (UPDATE,), (APPROVAL,)),)),
        Plugin("CertificateSigning", validate=(PluginStep(check_status, (UPDATE,), (STATUS,)),)),
        Plugin("ClusterTrustBundleAttest", validate=(PluginStep(check_bundle, (CREATE, UPDATE), (BUNDLES,)),)),
        Plugin("CertificateSubjectRestriction", validate=(PluginStep(_check_subject, (CREATE,), (REQUESTS,)),)),
    )


def signer_of(obj: api.CertificateSigningRequest | api.PodCertificateRequest | api.ClusterTrustBundle | None) -> str:
    spec = obj.get("spec") if obj else None
    return spec.get("signerName", "") if spec else ""


async def _set_requester(attributes: Attributes) -> None:
    spec, user = attributes.obj.setdefault("spec", {}), attributes.options.user
    for field in ("username", "uid", "groups", "extra"):
        spec.pop(field, None)
    spec |= user.to_info()


async def _check_subject(attributes: Attributes[api.CertificateSigningRequest]) -> None:
    spec = attributes.obj.get("spec") or {}
    if spec.get("signerName") != API_SERVER_CLIENT:
        return
    if MASTERS in parse_signing_request(attributes).organizations:
        raise reject(attributes, f"use of {API_SERVER_CLIENT} signer with {MASTERS} group is not allowed")


def parse_signing_request(attributes: Attributes[api.CertificateSigningRequest]) -> Any:
    """Returns the `pki.CertificateRequest` in a CertificateSigningRequest. Raises Forbidden if it is not valid."""
    from kvcluster.support.security.pki import PkiError, parse_request  # noqa: PLC0415 - cryptography is slow to load

    try:
        return parse_request(b64decode(attributes.obj["spec"].get("request") or ""))
    except (PkiError, Base64Error) as error:
        raise reject(attributes, f"unable to parse csr: {error}") from None


def _conditions(request: api.CertificateSigningRequest) -> list[api.CertificateSigningRequestCondition]:
    return (request.get("status") or {}).get("conditions") or []


async def _set_condition_times(attributes: Attributes[api.CertificateSigningRequest]) -> None:
    now = format_time(attributes.objects.clock.now_s())
    before = {
        (condition.get("type"), condition.get("status")): condition for condition in _conditions(attributes.old or {})
    }
    for condition in _conditions(attributes.obj):
        if not condition.get("lastUpdateTime"):
            condition["lastUpdateTime"] = now
        if not condition.get("lastTransitionTime"):
            known = before.get((condition.get("type"), condition.get("status")), {})
            condition["lastTransitionTime"] = known.get("lastTransitionTime") or now


def _is_signed(request: api.CertificateSigningRequest, old: api.CertificateSigningRequest) -> bool:
    certificate = (request.get("status") or {}).get("certificate")
    return certificate != (old.get("status") or {}).get("certificate") or _conditions(request) != _conditions(old)
