"""NodeRestriction rules for credentials: a kubelet gets tokens and certificates only for itself and its pods.

    serviceaccounts/token        bound to a pod of the node, for an audience that the pod's volumes need
    podcertificaterequests       for a pod of the node, from a signer that the pod's volumes name
    certificatesigningrequests   for the kubelet signers, only with the node's user name as common name

A role can grant further audiences and signers, with the verbs below. The other rules are in `node_restriction`.

Upstream: plugin/pkg/admission/noderestriction.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from apiserver.errors import StatusError
from apiserver.objects import api
from apiserver.objects.semantics.references import MIRROR
from apiserver.objects.semantics.volumes import pvc_name_of
from apiserver.server.admission.certificates import GROUP, REQUESTS, parse_signing_request, signer_of
from apiserver.server.admission.chain import (
    CREATE,
    CSI_DRIVERS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    SERVICE_ACCOUNTS,
    Attributes,
    FullName,
    Plugin,
    reject,
)
from apiserver.server.admission.node_restriction import get_cached, restrict_nodes
from apiserver.server.auth import AuthorizationRequest, Decide, Decision

AUDIENCE_VERB = "request-serviceaccounts-token-audience"
SIGNER_VERB = "request-serviceaccounts-podcertificate-signer"
KUBELET_SIGNERS = ("kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet")

_MIGRATED_DRIVERS = {
    "awsElasticBlockStore": "ebs.csi.aws.com",
    "azureDisk": "disk.csi.azure.com",
    "azureFile": "file.csi.azure.com",
    "cinder": "cinder.csi.openstack.org",
    "gcePersistentDisk": "pd.csi.storage.gke.io",
    "portworxVolume": "pxd.portworx.com",
    "vsphereVolume": "csi.vsphere.vmware.com",
}
"""The CSI drivers that handle the in-tree volume types."""


def build_plugin(decide: Decide) -> Plugin:
    """Builds the NodeRestriction checks that need the server's authorizer, `decide`."""
    return restrict_nodes(
        {
            "serviceaccounts": partial(_check_token, decide),
            f"podcertificaterequests.{GROUP}": partial(_check_pod_certificate, decide),
            REQUESTS: _check_signing_request,
        }
    )


async def _decide_grant(decide: Decide, attributes: Attributes, verb: str, resource: str, account: str) -> Decision:
    user, requested = attributes.options.user, attributes.requested
    return await decide(
        AuthorizationRequest(
            user, verb, requested.group, resource, attributes.namespace, account, version=requested.version
        )
    )


def _projections(pod: api.Pod) -> Iterator[api.VolumeProjection]:
    """Yields the sources of all projected volumes."""
    for volume in pod["spec"].get("volumes") or ():
        yield from (volume.get("projected") or {}).get("sources") or ()


# Tokens ---------------------------------------------------------------------------------------------------------------


async def _check_token(decide: Decide, attributes: Attributes[api.TokenRequest], node: str) -> None:
    if attributes.subresource != "token":
        return
    pod = await _get_bound_pod(attributes, node)
    audience, *extra_audiences = attributes.obj["spec"].get("audiences") or [""]
    if extra_audiences:
        raise reject(attributes, "node may only request 0 or 1 audiences")
    if await _needs_audience(attributes, pod, audience):
        return
    decision = await _decide_grant(decide, attributes, AUDIENCE_VERB, audience, attributes.name)
    if not decision.allowed:
        user = attributes.options.user.name
        message = f'audience "{audience}" not found in pod spec volume'
        if decision.error:
            failure = f"error authorizing {user} to request tokens for this audience: {decision.error}"
            raise reject(attributes, f"{message}, {failure}")
        raise reject(attributes, f"{message}, {user} is not authorized to request tokens for this audience")


async def _get_bound_pod(attributes: Attributes[api.TokenRequest], node: str) -> api.Pod:
    bound = attributes.obj["spec"].get("boundObjectRef") or {}
    if (bound.get("apiVersion"), bound.get("kind")) != ("v1", "Pod") or not bound.get("name"):
        raise reject(attributes, "node requested token not bound to a pod")
    if not bound.get("uid"):
        raise reject(attributes, "node requested token with a pod binding without a uid")
    pod = await get_cached(attributes, PODS, attributes.namespace, bound["name"])
    if bound["uid"] != pod["metadata"]["uid"]:
        message = f"the UID in the bound object reference ({bound['uid']}) does not match the UID in record"
        raise reject(attributes, f"{message}. The object might have been deleted and then recreated")
    if pod["spec"].get("nodeName") != node:
        raise reject(attributes, "node requested token bound to a pod scheduled on a different node")
    return pod


async def _needs_audience(attributes: Attributes, pod: api.Pod, audience: str) -> bool:
    """Returns whether a volume of the pod needs a token for this audience. "" is the API server's audience.

    Raises Forbidden if no volume is known to need it, and the PVC, PersistentVolume or CSIDriver of a volume is
    missing.
    """
    tokens = (source["serviceAccountToken"] for source in _projections(pod) if "serviceAccountToken" in source)
    if any(token.get("audience", "") == audience for token in tokens):
        return True
    errors = []
    for volume in pod["spec"].get("volumes") or ():
        try:
            if audience in await _audiences_of_driver(attributes, volume, pod["metadata"]["name"]):
                return True
        except StatusError as error:
            errors.append(error.message)
    if errors:
        message = errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]"
        raise reject(attributes, f'error validating audience "{audience}": {message}')
    return False


async def _audiences_of_driver(attributes: Attributes, volume: api.Volume, pod_name: str) -> list[str]:
    """Returns the audiences for which the CSI driver of a pod's volume requests tokens. Raises NotFound."""
    source: api.Volume | api.PersistentVolumeSpec = volume
    if pvc_name := pvc_name_of(volume, pod_name):
        pvc = await get_cached(attributes, PERSISTENT_VOLUME_CLAIMS, attributes.namespace, pvc_name)
        source = (await get_cached(attributes, PERSISTENT_VOLUMES, "", pvc["spec"].get("volumeName", "")))["spec"]
    migrated = (driver for field, driver in _MIGRATED_DRIVERS.items() if field in source)
    csi = source.get("csi")
    name = (csi and csi.get("driver")) or next(migrated, "")
    if not name:
        return []
    driver = await get_cached(attributes, CSI_DRIVERS, "", name)
    return [request.get("audience", "") for request in driver["spec"].get("tokenRequests") or ()]


# Certificates ---------------------------------------------------------------------------------------------------------


async def _check_signing_request(attributes: Attributes[api.CertificateSigningRequest], node: str) -> None:
    if attributes.operation != CREATE or signer_of(attributes.obj) not in KUBELET_SIGNERS:
        return
    user = attributes.options.user.name
    if parse_signing_request(attributes).common_name != user:
        raise reject(attributes, f"can only create a node CSR with CN={user}")


async def _check_pod_certificate(decide: Decide, attributes: Attributes[api.PodCertificateRequest], node: str) -> None:
    if attributes.operation != CREATE:
        raise reject(attributes, f"unexpected operation {attributes.operation}")
    spec = attributes.obj["spec"]
    node_name = spec.get("nodeName", "")
    account = spec.get("serviceAccountName", "")
    signer = spec.get("signerName", "")
    if node_name != node:
        message = f'PodCertificateRequest.Spec.NodeName="{node_name}", which is not the requesting node "{node}"'
        raise reject(attributes, message)
    await _get_referenced(attributes, "node", NODES, "")
    pod = await _get_referenced(attributes, "pod", PODS, attributes.namespace)
    subject = f'pod "{attributes.namespace}/{spec["podName"]}"'
    if pod["spec"].get("nodeName") != node:
        raise reject(attributes, f'{subject} is not running on node "{node}" named in the PodCertificateRequest')
    if MIRROR in (pod["metadata"].get("annotations") or {}):
        raise reject(attributes, f"{subject} is a mirror pod")
    if account != (running := pod["spec"].get("serviceAccountName", "")):
        message = f'contains serviceAccountName ("{account}") that differs from running pod ("{running}")'
        raise reject(attributes, f"PodCertificateRequest for {subject} {message}")
    await _get_referenced(attributes, "serviceAccount", SERVICE_ACCOUNTS, attributes.namespace)
    certificates = (source["podCertificate"] for source in _projections(pod) if "podCertificate" in source)
    if any(certificate.get("signerName") == signer for certificate in certificates):
        return
    if not (await _decide_grant(decide, attributes, SIGNER_VERB, signer.replace("/", ":"), account)).allowed:
        raise reject(attributes, f'{subject} does not mount a podCertificate projected volume for signer "{signer}"')


async def _get_referenced[Referenced: api.PartialObjectMetadata](
    attributes: Attributes[api.PodCertificateRequest], field: str, plural: FullName[Referenced], namespace: str
) -> Referenced:
    """Returns the object that a PodCertificateRequest names in the spec fields `field` + "Name" and `field` + "UID".

    Raises StatusError 500 if the object does not exist, as Kubernetes does: a cache may be stale, so the kubelet should
    retry.
    """
    name, uid = (str(attributes.obj["spec"].get(field + suffix, "")) for suffix in ("Name", "UID"))
    referenced = await attributes.objects.find_cached(plural, namespace, name)
    if referenced is None or referenced["metadata"]["uid"] != uid:
        message = f'the PodCertificateRequest names {field} "{name}" with UID "{uid}", which does not exist'
        raise StatusError(500, "InternalError", message)
    return referenced
