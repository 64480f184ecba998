"""What kubelets may do with --authorization-mode Node,RBAC, compared with the responses of a kube-apiserver."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver.config import AccessConfig
from apiserver.server.auth import ADMIN_USER, User
from tests.apiserver.objects.kinds.cases import MINIMAL
from tests.apiserver.server.assembly.conftest import call
from tests.helpers.repetitions import integration_after_rows

NODES = AccessConfig(authorization_modes=("Node", "RBAC"))
KUBELET = User("system:node:n1", groups=("system:nodes", "system:authenticated"))
RECORDED = Path(__file__).with_name("node_access.txt")
DEFAULT = "/api/v1/namespaces/default"
DRIVER = "d.example.com"


def named(name, **spec):
    return {"metadata": {"name": name}, **({"spec": spec} if spec else {})}


WEB = {
    "nodeName": "n1",
    "serviceAccountName": "robot",
    "imagePullSecrets": [{"name": "pull"}],
    "containers": [
        {
            "name": "c",
            "image": "app",
            "env": [
                {"name": "A", "valueFrom": {"secretKeyRef": {"name": "env", "key": "k"}}},
                {"name": "B", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "k"}}},
            ],
            "envFrom": [{"secretRef": {"name": "all"}}],
        }
    ],
    "volumes": [
        {"name": "s", "secret": {"secretName": "files"}},
        {"name": "p", "projected": {"sources": [{"secret": {"name": "projected"}}]}},
        {"name": "d", "persistentVolumeClaim": {"claimName": "data"}},
    ],
    "resourceClaims": [{"name": "gpu", "resourceClaimName": "gpu"}],
}
OTHER = {
    "nodeName": "n2",
    "containers": [{"name": "c", "image": "app", "envFrom": [{"secretRef": {"name": "theirs"}}]}],
}
SIZE = {"accessModes": ["ReadWriteOnce"], "storageClassName": "slow"}
STAGE = {"name": "stage", "namespace": "other"}
DISK = {
    **SIZE,
    "capacity": {"storage": "1Gi"},
    "claimRef": {"namespace": "default", "name": "data"},
    "csi": {"driver": DRIVER, "volumeHandle": "v", "nodeStageSecretRef": STAGE},
}
ATTACHED = {"attacher": DRIVER, "source": {"persistentVolumeName": "disk"}}
SLICE = {"driver": DRIVER, "nodeName": "n1", "pool": {"name": "a", "generation": 1, "resourceSliceCount": 1}}
POD_CERTIFICATES = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests"
POD_CERTIFICATE = MINIMAL["PodCertificateRequest"]["spec"]
OBJECTS = [
    ("/api/v1/nodes", named("n1")),
    ("/api/v1/nodes", named("n2")),
    *((f"{DEFAULT}/serviceaccounts", named(name)) for name in ("robot", "stranger")),
    ("/api/v1/persistentvolumes", named("disk", **DISK)),
    (f"{DEFAULT}/persistentvolumeclaims", named("data", **SIZE, resources={"requests": {"storage": "1Gi"}})),
    (f"{DEFAULT}/pods", named("web", **WEB)),
    (f"{DEFAULT}/pods", named("other", **OTHER)),
    ("/apis/storage.k8s.io/v1/volumeattachments", named("mine", nodeName="n1", **ATTACHED)),
    ("/apis/storage.k8s.io/v1/volumeattachments", named("theirs", nodeName="n2", **ATTACHED)),
    ("/apis/resource.k8s.io/v1/resourceslices", named("x", **SLICE)),
]


@pytest.fixture
async def server(start):
    server = await start(NODES)
    for path, obj in OBJECTS:
        status, response = await call(server, ADMIN_USER, "POST", path, obj)
        assert status == 201, response["message"]
    return server


def review_of(question: str) -> dict:
    """The SubjectAccessReview for a line of the recorded responses."""
    verb, group, what, *rest = question.split()
    if group == "url":
        asked = {"nonResourceAttributes": {"verb": verb, "path": what}}
    else:
        resource, _, subresource = what.partition("/")
        attributes = {
            "verb": verb,
            "group": group.replace("core", ""),
            "resource": resource,
            "subresource": subresource,
        }
        if rest and rest[-1].startswith("f="):
            attributes["fieldSelector"] = {"rawSelector": rest.pop().removeprefix("f=")}
        places = zip(("namespace", "name"), rest, strict=False)
        asked = {"resourceAttributes": attributes | {field: value for field, value in places if value != "-"}}
    return {"spec": {**asked, "user": KUBELET.name, "groups": list(KUBELET.groups)}}


async def test_nodes_may_do_what_kubernetes_lets_them_do(server):
    wrong = []
    for line in RECORDED.read_text().splitlines():
        if line.startswith("#"):
            continue
        question, _, reason = line[4:].partition(" | ")
        path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
        _, response = await call(server, ADMIN_USER, "POST", path, review_of(question))
        found = ("yes" if response["status"]["allowed"] else "no", response["status"].get("reason", ""))
        if found != (line[:3].strip(), reason):
            wrong.append(f"{line}\n    ours: {found}")
    assert not wrong, "\n".join(wrong)


async def test_a_node_loses_its_permissions_with_the_pod(server):
    secret = f"{DEFAULT}/secrets/env"
    assert (await call(server, KUBELET, "GET", secret))[0] == 404  # allowed, but there is none
    await call(server, ADMIN_USER, "DELETE", f"{DEFAULT}/pods/web?gracePeriodSeconds=0")
    status, response = await call(server, KUBELET, "GET", secret)
    assert status == 403
    assert response["message"].endswith("no relationship found between node 'n1' and this object")


@pytest.mark.parametrize(
    ("question", "reason"),
    integration_after_rows(
        2,
        [
            ("list core pods default other f=metadata.name=other,spec.nodeName=n1", ""),
            ("create certificates.k8s.io podcertificaterequests default", ""),
            ("watch certificates.k8s.io podcertificaterequests f=spec.nodeName=n1", ""),
            (
                "list certificates.k8s.io podcertificaterequests default",
                "can only list/watch podcertificaterequests with nodeName field selector",
            ),
            ("get certificates.k8s.io podcertificaterequests default mine", ""),
            (
                "get certificates.k8s.io podcertificaterequests default theirs",
                "no relationship found between node 'n1' and this object",
            ),
            (
                "delete certificates.k8s.io podcertificaterequests default mine",
                "nodes may not delete podcertificaterequests",
            ),
        ],
    ),
)
async def test_nodes_read_only_their_own_pods_and_pod_certificates(server, question, reason):
    """Source: Kubernetes 1.37, plugin/pkg/auth/authorizer/node."""
    for name, node in ("mine", "n1"), ("theirs", "n2"):
        request = named(name, **{**POD_CERTIFICATE, "nodeName": node})
        assert (await call(server, ADMIN_USER, "POST", POD_CERTIFICATES, request))[0] == 201
    path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
    _, review = await call(server, ADMIN_USER, "POST", path, review_of(question))
    assert (review["status"]["allowed"], review["status"].get("reason", "")) == (not reason, reason)


async def test_a_node_without_a_name_is_not_authorized(server):
    status, response = await call(server, User("system:node:", groups=KUBELET.groups), "GET", "/api/v1/services")
    assert status == 403
    assert response["message"].endswith('unknown node for user "system:node:"')
