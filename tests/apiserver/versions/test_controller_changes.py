"""What the controllers, admission and the health checks of 1.37 do otherwise than those of 1.34."""

from __future__ import annotations

import base64
import json
import urllib.request

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from apiserver import LocalCluster
from apiserver.errors import StatusError
from tests.helpers import builders

RULES = [{"apiGroups": ["example.com"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["kites"]}]
POLICY = {"matchConstraints": {"resourceRules": RULES}, "validations": [{"expression": "true"}]}
CONFIGURATIONS = {
    "ValidatingWebhookConfiguration": {},
    "MutatingWebhookConfiguration": {},
    "ValidatingAdmissionPolicy": {"spec": POLICY},
    "ValidatingAdmissionPolicyBinding": {"spec": {"policyName": "kites", "validationActions": ["Deny"]}},
}


def send(kube: LocalCluster, path: str, patch: dict | None = None) -> str:
    request = urllib.request.Request(kube.url + path)
    if patch is not None:
        headers = {"Content-Type": "application/merge-patch+json"}
        request = urllib.request.Request(kube.url + path, json.dumps(patch).encode(), headers, method="PATCH")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return response.read().decode()


@pytest.fixture(scope="module", params=["1.34", "1.37"])
def cluster(request):
    with LocalCluster(nodes=1, time="manual", version=request.param) as kube:
        yield kube, request.param == "1.37"


@pytest.mark.parametrize("kind", CONFIGURATIONS)
def test_the_names_of_static_admission_configurations_are_reserved(cluster, kind: str):
    kube, is_new = cluster
    obj = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, **CONFIGURATIONS[kind]}
    kube.create({**obj, "metadata": {"name": "static.k8s.io"}})
    reserved = {**obj, "metadata": {"name": "kites.static.k8s.io"}}
    if is_new:
        with pytest.raises(StatusError, match="are reserved for static manifest-based configurations"):
            kube.create(reserved)
    else:
        kube.create(reserved)


def test_the_health_checks_include_storage_readiness(cluster):
    kube, is_new = cluster
    assert ("[+]poststarthook/storage-readiness ok" in send(kube, "/readyz?verbose")) == is_new


def test_an_approved_request_waits_a_day_for_its_signer(cluster):
    kube, is_new = cluster
    subject = x509.Name.from_rfc4514_string("CN=kite")
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject)
    pem = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()).public_bytes(
        serialization.Encoding.PEM
    )
    spec = {"request": base64.b64encode(pem).decode(), "signerName": "example.com/slow", "usages": ["client auth"]}
    kind = {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest"}
    kube.create({**kind, "metadata": {"name": "kite"}, "spec": spec})
    approval = {"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "ByTest"}]}}
    send(kube, "/apis/certificates.k8s.io/v1/certificatesigningrequests/kite/approval", approval)
    kube.advance(hours=23)
    assert len(kube.list("certificatesigningrequests")) == 1
    kube.advance(hours=2)
    assert len(kube.list("certificatesigningrequests")) == (0 if is_new else 1)


def test_a_claim_is_unused_once_its_pod_is_being_deleted_and_runs_no_container():
    with LocalCluster(nodes=0, time="manual") as kube:
        kube.create(builders.pv("data", storageClassName="", hostPath={"path": "/data"}))
        kube.create(builders.pvc("data", storageClassName="", volumeName="data"))
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        kube.create(builders.pod("user", nodeName="without-kubelet", volumes=volumes))
        kube.wait("pvc/data", "Unused=False")
        kube.delete("pod/user", wait=False)
        kube.settle()
        (condition,) = kube.get("pvc/data")["status"]["conditions"]
        assert (condition["status"], kube.get("pod/user")["status"]["phase"]) == ("True", "Pending")
