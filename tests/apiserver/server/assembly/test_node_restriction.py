"""NodeRestriction: what a kubelet may write, even if a role grants it everything.

The expected responses are those of kube-apiserver 1.34.3. The rules for PodCertificateRequests and for the newer fields of a
pod's status are those of Kubernetes 1.37. Every write is a dry run, so the rows of a table are independent.
"""

from __future__ import annotations

import json
import re

import pytest

from apiserver.server.auth import ADMIN_USER, User
from tests.apiserver.server.assembly.conftest import call
from tests.apiserver.server.assembly.test_certificates import request_pem, signing_request
from tests.apiserver.server.assembly.test_node_access import (
    DEFAULT,
    DRIVER,
    KUBELET,
    NODES,
    OBJECTS,
    POD_CERTIFICATE,
    POD_CERTIFICATES,
    SLICE,
    named,
)

RBAC = "/apis/rbac.authorization.k8s.io/v1"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
CSI_NODES, SLICES = "/apis/storage.k8s.io/v1/csinodes", "/apis/resource.k8s.io/v1/resourceslices"
CSRS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
PODS, CLAIM = f"{DEFAULT}/pods", f"{DEFAULT}/persistentvolumeclaims/data"
ALLOWED = ""
ITSELF = "with spec.nodeName set to itself"
CONTAINERS = [{"name": "c", "image": "i"}]
ANNOTATE = {"metadata": {"annotations": {"a": "b"}}}
EVERYTHING = {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}
SIGNER = "example.com/pods"


def robot_pod(name, *volumes, **spec):
    spec = {"nodeName": "n1", "serviceAccountName": "robot", "automountServiceAccountToken": False, **spec}
    volumes = [{"name": f"v{index}", **volume} for index, volume in enumerate(volumes)]
    return named(name, containers=CONTAINERS, volumes=volumes, **spec)


def projected(**source):
    return {"projected": {"sources": [source]}}


MORE_OBJECTS = [
    *((path, named(node, **spec)) for node in ("n1", "n2") for path, spec in [(LEASES, {}), (CSI_NODES, {"drivers": []})]),
    (SLICES, named("theirs", **{**SLICE, "nodeName": "n2"})),
    ("/apis/storage.k8s.io/v1/csidrivers", named(DRIVER, tokenRequests=[{"audience": "storage"}])),
    ("/apis/storage.k8s.io/v1/csidrivers", named("ebs.csi.aws.com", tokenRequests=[{"audience": "cloud"}])),
    (PODS, robot_pod("bare")),
    (PODS, robot_pod("vault", projected(serviceAccountToken={"audience": "vault", "path": "t"}))),
    (PODS, robot_pod("inline", {"csi": {"driver": DRIVER}}, {"awsElasticBlockStore": {"volumeID": "vol-1"}})),
    (PODS, robot_pod("lost", {"persistentVolumeClaim": {"claimName": "none"}}, {"csi": {"driver": "none"}})),
]  # fmt: skip


class Cluster:
    """A server with the nodes n1 and n2 and their objects. In a request, "<uid of NAME>" stands for the UID of that object."""

    def __init__(self, server):
        self.server = server
        self._uids = {}

    async def create(self, path, obj):
        status, stored = await call(self.server, ADMIN_USER, "POST", path, obj)
        assert status == 201, stored["message"]
        self._uids.setdefault(obj["metadata"]["name"], stored["metadata"]["uid"])

    async def grant(self, rule):
        """Adds an RBAC rule for all nodes."""
        await self.create(f"{RBAC}/clusterroles", {**named("more"), "rules": [rule]})
        role, nodes = {"kind": "ClusterRole", "name": "more"}, {"kind": "Group", "name": "system:nodes"}
        await self.create(f"{RBAC}/clusterrolebindings", {**named("more"), "roleRef": role, "subjects": [nodes]})
        await call(self.server, ADMIN_USER, "GET", f"{RBAC}/clusterrolebindings")  # waits for the watch cache

    async def check(self, *rows, user=KUBELET):
        """Each row is a request, followed by why it is forbidden, by the status code of another error, or by ALLOWED."""
        wrong = []
        for method, path, body, expected in rows:
            body = json.loads(re.sub(r"<uid of (\w+)>", lambda found: self._uids[found[1]], json.dumps(body)))
            headers = {"Content_Type": "application/merge-patch+json"} if method == "PATCH" else {}
            status, response = await call(self.server, user, method, f"{path}?dryRun=All", body, **headers)
            found = ALLOWED if status < 300 else status
            if status == 403:
                found = response["message"].partition(" is forbidden: ")[2]
            if found != expected:
                wrong.append(
                    f"{method} {path} {body}\n  expected: {expected}\n  got: {status} {response.get('message')}"
                )
        assert not wrong, "\n".join(wrong)


@pytest.fixture
async def cluster(start):
    cluster = Cluster(await start(NODES))
    for path, obj in (*OBJECTS, *MORE_OBJECTS):
        await cluster.create(path, obj)
    return cluster


async def test_a_node_cannot_delete_its_own_objects_as_a_collection(cluster):
    await cluster.grant(EVERYTHING)
    for path in ("/api/v1/nodes", LEASES, CSI_NODES):
        status, response = await call(cluster.server, KUBELET, "DELETE", f"{path}?fieldSelector=metadata.name=n1")
        assert status == 403
        assert '"Unknown" is forbidden' in response["message"]


async def test_a_node_changes_only_harmless_fields_of_its_own_node(cluster):
    node = "/api/v1/nodes/n1"
    reserved = {"ok": "yes", "foo.kubernetes.io/y": "", "a.k8s.io/x": "z", "node.kubernetes.io/b": ""}
    owner = {"apiVersion": "v1", "kind": "Node", "name": "n2", "uid": "x"}
    source = {"configSource": {"configMap": {"namespace": "default", "name": "c", "kubeletConfigKey": "k"}}}
    taints = {"taints": [{"key": "a", "effect": "NoSchedule"}]}
    may_not = 'node "n1" is not allowed to'
    await cluster.check(
        ("PATCH", node, {"metadata": {"labels": {"a": "b", "kubernetes.io/os": "linux"}}}, ALLOWED),
        ("PATCH", node, {"metadata": {"ownerReferences": []}}, ALLOWED),
        ("PATCH", f"{node}/status", {"status": {"phase": "Running"}}, ALLOWED),
        ("PATCH", "/api/v1/nodes/n2", ANNOTATE, f'{may_not} modify node "n2"'),
        ("PATCH", node, {"metadata": {"labels": reserved}}, "is not allowed to modify labels: a.k8s.io/x, foo.kubernetes.io/y"),
        ("PATCH", node, {"metadata": {"labels": reserved}, "spec": taints}, f"{may_not} modify taints"),
        ("PATCH", f"{node}/status", {"spec": taints}, f"{may_not} modify taints"),
        ("PATCH", node, {"metadata": {"ownerReferences": [owner]}}, f"{may_not} modify ownerReferences"),
        ("PATCH", node, {"spec": source}, f"{may_not} update configSource to a new non-nil configSource"),
        ("POST", "/api/v1/nodes", named("n3"), f'{may_not} modify node "n3"'),
        ("POST", "/api/v1/nodes", {"metadata": {"generateName": "n"}}, f'{may_not} modify node ""'),
        ("POST", "/api/v1/nodes", named("n1", **source), f"{may_not} create pods with a non-nil configSource"),
        (
            "POST", "/api/v1/nodes", {"metadata": {"name": "n1", "labels": reserved}},
            f"{may_not} set the following labels: a.k8s.io/x, foo.kubernetes.io/y",
        ),
    )  # fmt: skip


def mirror(*volumes, owners=({},), annotations=("kubernetes.io/config.mirror",), **spec):
    node = {"apiVersion": "v1", "kind": "Node", "name": "n1", "controller": True, "uid": "<uid of n1>"}
    obj = robot_pod("m", *volumes, **{"serviceAccountName": "", **spec})
    obj["metadata"]["annotations"] = dict.fromkeys(annotations, "x")
    obj["metadata"]["ownerReferences"] = [node | owner for owner in owners]
    return "POST", PODS, obj


async def test_a_node_creates_only_mirror_pods_that_it_owns(cluster):
    only = 'node "n1" can only create'
    await cluster.check(
        (*mirror(), ALLOWED),
        (*mirror(annotations=()), f'pod does not have "kubernetes.io/config.mirror" annotation, {only} mirror pods'),
        (*mirror(nodeName="n2"), f"{only} pods {ITSELF}"),
        (*mirror(owners=()), f"{only} pods with an owner reference set to itself"),
        (*mirror(owners=[{"name": "n2"}]), f"{only} pods with an owner reference set to itself"),
        (*mirror(owners=[{}, {"name": "n2"}]), f"{only} pods with a single owner reference set to itself"),
        (*mirror(owners=[{"controller": False}]), f"{only} pods with a controller owner reference set to itself"),
        (*mirror(owners=[{"blockOwnerDeletion": True}]), 'node "n1" must not set blockOwnerDeletion on an owner reference'),
    )  # fmt: skip
    unregistered = User("system:node:n3", groups=KUBELET.groups)
    await cluster.check((*mirror(owners=[{"name": "n3"}], nodeName="n3"), 404), user=unregistered)


async def test_a_mirror_pod_refers_to_no_other_object(cluster):
    refers = 'node "n1" can not create pods that reference'
    claim = {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
    certificate = {"signerName": SIGNER, "keyType": "ED25519", "credentialBundlePath": "c"}
    await cluster.check(
        (*mirror({"hostPath": {"path": "/x"}}, {"emptyDir": {}}, projected(downwardAPI={})), ALLOWED),
        (*mirror(serviceAccountName="robot"), "a mirror pod may not reference service accounts"),
        (*mirror({"secret": {"secretName": "s"}}), "a mirror pod may not reference secrets"),
        (*mirror({"configMap": {"name": "c"}}), f"{refers} configmaps"),
        (*mirror({"csi": {"driver": DRIVER}}), f"{refers} csidrivers (via CSI volumes)"),
        (*mirror({"glusterfs": {"endpoints": "e", "path": "p"}}), f"{refers} endpoints (via glusterFS volumes)"),
        (*mirror({"persistentVolumeClaim": {"claimName": "data"}}), f"{refers} persistentvolumeclaims"),
        (*mirror({"ephemeral": {"volumeClaimTemplate": claim}}), f"{refers} persistentvolumeclaims (via ephemeral volumes)"),
        (*mirror(projected(clusterTrustBundle={"name": "b", "path": "p"})), f"{refers} clustertrustbundles"),
        (*mirror(projected(podCertificate=certificate)), f"{refers} podcertificates"),
        (*mirror(resourceClaims=[{"name": "g", "resourceClaimTemplateName": "t"}]), f"{refers} resourceclaims"),
    )  # fmt: skip


def eviction(name):
    return "POST", f"{PODS}/{name}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", **named(name)}


async def test_a_node_reports_and_removes_only_its_own_pods(cluster):
    def report(**status):
        return "PATCH", f"{PODS}/web/status", {"status": status}

    claim, cannot = {"resourceClaimName": "foreign"}, 'node "n1" cannot update'
    await cluster.check(
        (*report(message="x"), ALLOWED),
        (*report(resourceClaimStatuses=[]), ALLOWED),
        (*report(resourceClaimStatuses=[{"name": "gpu", **claim}]), f"{cannot} resource claim statues"),
        (*report(extendedResourceClaimStatus=claim), f"{cannot} extended resource claim status"),
        (*report(nodeAllocatableResourceClaimStatuses=[claim]), f"{cannot} node allocatable resource claim statuses"),
        ("PATCH", f"{PODS}/web/status", {"metadata": {"labels": {}}}, ALLOWED),
        ("PATCH", f"{PODS}/web/status", {"metadata": {"labels": {"x": "y"}}}, f"{cannot} labels through pod status"),
        ("PATCH", f"{PODS}/other/status", {}, f'node "n1" can only update pod status for pods {ITSELF}'),
        ("DELETE", f"{PODS}/web", None, ALLOWED),
        ("DELETE", f"{PODS}/other", None, f'node "n1" can only delete pods {ITSELF}'),
        (*eviction("web"), ALLOWED),
        (*eviction("none"), 404),
        (*eviction("other"), f"node n1 can only evict pods {ITSELF}"),
    )


async def test_a_node_reports_only_the_expansion_of_a_volume(cluster):
    only = 'node "n1" is not allowed to update fields other than status.quantity and status.conditions'
    status = f"{CLAIM}/status"
    await cluster.check(
        ("PATCH", status, {"status": {"capacity": {"storage": "2Gi"}}}, ALLOWED),
        ("PATCH", status, {"status": {"allocatedResources": {"storage": "2Gi"}}}, ALLOWED),
        ("PATCH", status, {"status": {"allocatedResourceStatuses": {"storage": "NodeResizeInProgress"}}}, ALLOWED),
        ("PATCH", status, {"metadata": {"labels": {}}}, ALLOWED),
        ("PATCH", status, {"status": {"phase": "Lost"}}, only),
        ("PATCH", status, {"spec": {"volumeName": "other"}}, only),
        ("PATCH", status, {"metadata": {"finalizers": None}}, only),
        ("PATCH", status, ANNOTATE, only),
    )


async def test_a_role_does_not_let_a_node_write_what_belongs_to_others(cluster):
    await cluster.grant(EVERYTHING)
    same_name = "with the same name as the requesting node"
    same_node = "ResourceSlice with the same NodeName as the requesting node"
    unexpected = "unexpected pod subresource \"{}\", only 'status' and 'eviction' are allowed".format
    await cluster.check(
        ("POST", f"{DEFAULT}/configmaps", named("c"), ALLOWED),
        ("DELETE", "/api/v1/nodes/n1", None, ALLOWED),
        ("DELETE", "/api/v1/nodes/n2", None, 'node "n1" is not allowed to modify node "n2"'),
        ("PATCH", f"{PODS}/web", ANNOTATE, 'unexpected operation "UPDATE", node "n1" can only create and delete mirror pods'),
        ("PATCH", f"{PODS}/web/ephemeralcontainers", {}, unexpected("ephemeralcontainers")),
        ("PATCH", f"{PODS}/web/resize", {}, unexpected("resize")),
        ("POST", f"{PODS}/other/binding", {**named("other"), "target": {"name": "n1"}}, unexpected("binding")),
        ("PATCH", CLAIM, ANNOTATE, "may only update PVC status"),
        ("DELETE", CLAIM, None, "may only update PVC status"),
        ("POST", f"{DEFAULT}/persistentvolumeclaims", named("new"), "may only update PVC status"),
        ("PATCH", f"{LEASES}/n1", ANNOTATE, ALLOWED),
        ("POST", LEASES, named("n3"), f"can only access node lease {same_name}"),
        ("PATCH", f"{LEASES}/n2", ANNOTATE, f"can only access node lease {same_name}"),
        ("DELETE", f"{LEASES}/n2", None, f"can only access node lease {same_name}"),
        (
            "POST", LEASES.replace("kube-node-lease", "default"), named("n1"),
            'can only access leases in the "kube-node-lease" system namespace',
        ),
        ("PATCH", f"{CSI_NODES}/n1", ANNOTATE, ALLOWED),
        ("POST", CSI_NODES, named("n3"), f"can only access CSINode {same_name}"),
        ("PATCH", f"{CSI_NODES}/n2", ANNOTATE, f"can only access CSINode {same_name}"),
        ("DELETE", f"{CSI_NODES}/n2", None, f"can only access CSINode {same_name}"),
        ("POST", SLICES, named("y", **SLICE), ALLOWED),
        ("POST", SLICES, named("y", **{**SLICE, "nodeName": "n2"}), f"can only create {same_node}"),
        ("DELETE", f"{SLICES}/x", None, ALLOWED),
        ("DELETE", f"{SLICES}/theirs", None, f"can only delete {same_node}"),
        ("DELETE", SLICES, None, f"can only delete {same_node}"),
    )  # fmt: skip
    await cluster.check(
        ("POST", f"{DEFAULT}/configmaps", named("c"), 'could not determine node from user "system:node:"'),
        user=User("system:node:", groups=KUBELET.groups),
    )


async def test_a_rule_with_resource_names_does_not_allow_deleting_a_collection(cluster):
    await cluster.grant({**EVERYTHING, "resourceNames": ["c"]})
    path = f"{DEFAULT}/configmaps?fieldSelector=metadata.name=c"
    assert (await call(cluster.server, KUBELET, "GET", path))[0] == 200
    assert (await call(cluster.server, KUBELET, "DELETE", path))[0] == 403


def token(pod_name, *audiences, **bound):
    reference = {"kind": "Pod", "apiVersion": "v1", "name": pod_name, "uid": f"<uid of {pod_name}>", **bound}
    spec = {"audiences": audiences, "boundObjectRef": reference}
    return "POST", f"{DEFAULT}/serviceaccounts/robot/token", {"spec": spec}


def not_needed(audience):
    why = f'audience "{audience}" not found in pod spec volume'
    return f"{why}, system:node:n1 is not authorized to request tokens for this audience"


async def test_a_node_gets_only_the_tokens_that_its_pods_need(cluster):
    recreated = "does not match the UID in record. The object might have been deleted and then recreated"
    missing = '[persistentvolumeclaim "none" not found, csidriver.storage.k8s.io "none" not found]'
    await cluster.check(
        (*token("web"), ALLOWED),
        (*token("vault", "vault"), ALLOWED),
        (*token("inline", "storage"), ALLOWED),
        (*token("inline", "cloud"), ALLOWED),
        (*token("web", kind="Secret"), "node requested token not bound to a pod"),
        (*token("web", apiVersion=""), "node requested token not bound to a pod"),
        (*token("web", uid=""), "node requested token with a pod binding without a uid"),
        (*token("web", uid="x"), f"the UID in the bound object reference (x) {recreated}"),
        (*token("web", name="none"), 404),
        (*token("other"), "node requested token bound to a pod scheduled on a different node"),
        (*token("web", "a", "b"), "node may only request 0 or 1 audiences"),
        (*token("vault", "foo"), not_needed("foo")),
        (*token("bare"), not_needed("")),
        (*token("lost", "foo"), f'error validating audience "foo": {missing}'),
    )
    verb = "request-serviceaccounts-token-audience"
    await cluster.grant({"apiGroups": [""], "verbs": [verb], "resources": ["foo"], "resourceNames": ["robot"]})
    await cluster.check((*token("bare", "foo"), ALLOWED), (*token("bare", "bar"), not_needed("bar")))


async def test_a_node_requests_kubelet_certificates_only_in_its_own_name(cluster):
    def request(node, signer):
        return "POST", CSRS, signing_request(pem=request_pem(f"system:node:{node}", "system:nodes"), signer=signer)

    for signer in "kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet":
        await cluster.check(
            (*request("n1", signer), ALLOWED),
            (*request("n2", signer), "can only create a node CSR with CN=system:node:n1"),
        )
    await cluster.check((*request("n2", "example.com/other"), ALLOWED), ("POST", CSRS, named("empty"), 422))


async def test_a_node_requests_certificates_only_for_its_own_pods(cluster):
    def request(pod_name, **changes):
        names = {"pod": pod_name, "node": "n1", "serviceAccount": "robot"}
        spec = {**POD_CERTIFICATE, "signerName": SIGNER}
        for field, name in names.items():
            spec |= {f"{field}Name": name, f"{field}UID": f"<uid of {name}>"}
        return "POST", POD_CERTIFICATES, named("r", **(spec | changes))

    volume = projected(podCertificate={"signerName": SIGNER, "keyType": "ED25519", "credentialBundlePath": "c"})
    await cluster.create(PODS, robot_pod("tls", volume))
    stranger = 'contains serviceAccountName ("stranger") that differs from running pod ("robot")'
    await cluster.check(
        (*request("tls"), ALLOWED),
        (*request("tls", nodeName="n2"), 'PodCertificateRequest.Spec.NodeName="n2", which is not the requesting node "n1"'),
        (*request("other"), 'pod "default/other" is not running on node "n1" named in the PodCertificateRequest'),
        (*request("tls", serviceAccountName="stranger"), f'PodCertificateRequest for pod "default/tls" {stranger}'),
        (*request("bare"), f'pod "default/bare" does not mount a podCertificate projected volume for signer "{SIGNER}"'),
        *((*request("tls", **{field: "x"}), 500) for field in ("podName", "podUID", "nodeUID", "serviceAccountUID")),
    )  # fmt: skip
    verb = "request-serviceaccounts-podcertificate-signer"
    await cluster.grant({"apiGroups": ["certificates.k8s.io"], "verbs": [verb], "resources": ["example.com:pods"]})
    await cluster.check((*request("bare"), ALLOWED))
