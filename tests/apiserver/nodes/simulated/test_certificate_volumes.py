"""The clusterTrustBundle and podCertificate sources of projected volumes.

The expectations were read from pkg/kubelet/clustertrustbundle and pkg/kubelet/podcertificate of Kubernetes 1.37.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from apiserver import LocalCluster
from apiserver.objects.kinds.certificates.x509 import key_pair_error
from apiserver.objects.meta import Object
from tests.helpers.builders import container, pod
from tests.helpers.signers import REFRESH_S, ROOTS, SIGNER, decide, issue, trust_bundle

CERTIFICATE = {"signerName": SIGNER, "keyType": "ECDSAP256", "credentialBundlePath": "pem"}
MOUNT_FAILED = 'MountVolume.SetUp failed for volume "tls" : '


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(time="manual", nodes=1) as cluster:
        yield cluster


@pytest.fixture
def kube(running: LocalCluster) -> Iterator[LocalCluster]:
    yield running
    running.reset()


def launch(
    kube: LocalCluster, *sources: Object, script: str = "cat /tls/pem; sleep infinity", policy: str = "Never"
) -> None:
    main = container("c", "busybox", command=["sh", "-c", script], volumeMounts=[{"name": "tls", "mountPath": "/tls"}])
    volume = {"name": "tls", "projected": {"sources": list(sources)}}
    kube.create(pod(containers=[main], volumes=[volume], restartPolicy=policy))
    kube.advance(1)


def read_phase(kube: LocalCluster) -> str:
    kube.advance(1)
    return kube.get("pod/p")["status"]["phase"]


def list_mount_failures(kube: LocalCluster) -> set[str]:
    events = kube.events("pod/p")
    return {event["message"].removeprefix(MOUNT_FAILED) for event in events if event["reason"] == "FailedMount"}


def list_pending(kube: LocalCluster) -> list[Object]:
    return [request for request in kube.list("podcertificaterequests") if not request.get("status")]


def sign(kube: LocalCluster, request: Object) -> str:
    status = issue(request, kube.now_s())
    kube.set_status(f"podcertificaterequest/{request['metadata']['name']}", status)
    return status["certificateChain"]


def test_a_pod_waits_for_a_required_bundle(kube):
    launch(kube, {"clusterTrustBundle": {"name": "roots", "path": "pem"}})
    kube.advance(minutes=5)
    assert read_phase(kube) == "Pending"
    assert list_mount_failures(kube) == {
        'while getting ClusterTrustBundle: clustertrustbundle.certificates.k8s.io "roots" not found'
    }
    kube.create(trust_bundle("roots", ROOTS[0]))
    assert read_phase(kube) == "Running"
    assert kube.logs("pod/p") == ROOTS[0]


def test_a_missing_optional_bundle_is_an_empty_file_until_it_appears(kube):
    script = "test -f /tls/pem || exit 1; until test -s /tls/pem; do sleep 1; done"
    launch(kube, {"clusterTrustBundle": {"name": "roots", "optional": True, "path": "pem"}}, script=script)
    assert read_phase(kube) == "Running"
    kube.create(trust_bundle("roots", ROOTS[0]))
    kube.advance(5)
    assert read_phase(kube) == "Succeeded"


def test_the_selected_bundles_of_a_signer_are_merged(kube):
    kube.create(trust_bundle("example.com:pods:a", ROOTS[0], use="yes"))
    kube.create(trust_bundle("example.com:pods:b", ROOTS[0] + ROOTS[1], use="yes"))
    kube.create(trust_bundle("example.com:pods:c", ROOTS[2], use="no"))
    kube.create(trust_bundle("without-signer", ROOTS[2], use="yes"))
    selector = {"matchLabels": {"use": "yes"}}
    launch(kube, {"clusterTrustBundle": {"signerName": SIGNER, "labelSelector": selector, "path": "pem"}})
    assert kube.logs("pod/p") in (ROOTS[0] + ROOTS[1], ROOTS[1] + ROOTS[0])


def test_a_signer_without_a_selector_matches_no_bundle(kube):
    kube.create(trust_bundle("example.com:pods:a", ROOTS[0]))
    launch(kube, {"clusterTrustBundle": {"signerName": SIGNER, "path": "pem"}})
    assert list_mount_failures(kube) == {"combination of signerName and labelSelector matched zero ClusterTrustBundles"}


@pytest.mark.integration
def test_bundles_are_read_as_v1beta1_before_1_37():
    gates = {"ClusterTrustBundle": True, "ClusterTrustBundleProjection": True}
    beta = "certificates.k8s.io/v1beta1"
    with LocalCluster(version="1.36", time="manual", feature_gates=gates, runtime_config={beta: True}) as kube:
        kube.create({**trust_bundle("roots", ROOTS[0]), "apiVersion": beta})
        launch(kube, {"clusterTrustBundle": {"name": "roots", "path": "pem"}})
        assert kube.logs("pod/p") == ROOTS[0]


def test_a_pod_starts_when_a_signer_has_issued_its_certificate(kube):
    source = {**CERTIFICATE, "maxExpirationSeconds": 7200, "userAnnotations": {"example.com/a": "b"}}
    launch(kube, {"podCertificate": source})
    kube.advance(minutes=20)
    assert read_phase(kube) == "Pending"
    assert list_mount_failures(kube) == {"credential bundle is not issued yet"}
    (request,) = list_pending(kube)
    assert {field: value for field, value in request["spec"].items() if field != "stubPKCS10Request"} == {
        "signerName": SIGNER,
        "podName": "p",
        "podUID": kube.get("pod/p")["metadata"]["uid"],
        "serviceAccountName": "default",
        "serviceAccountUID": kube.get("serviceaccount/default")["metadata"]["uid"],
        "nodeName": "node-0",
        "nodeUID": kube.get("node/node-0")["metadata"]["uid"],
        "maxExpirationSeconds": 7200,
        "unverifiedUserAnnotations": {"example.com/a": "b"},
    }

    chain = sign(kube, request)
    assert read_phase(kube) == "Running"
    key, end, rest = kube.logs("pod/p").partition("-----END PRIVATE KEY-----\n")
    assert rest == chain
    assert key_pair_error(chain, key + end) == ""

    kube.delete("pod/p")
    kube.advance(REFRESH_S)
    assert kube.list("podcertificaterequests") == []


def test_all_certificates_of_a_pod_are_requested_at_once_and_renewed(kube):
    other = {"signerName": SIGNER, "keyType": "ED25519", "keyPath": "key", "certificateChainPath": "chain"}
    launch(kube, {"podCertificate": CERTIFICATE}, {"podCertificate": other})
    first, second = list_pending(kube)
    sign(kube, first)
    assert read_phase(kube) == "Pending"
    sign(kube, second)
    kube.advance(REFRESH_S - 10)
    assert list_pending(kube) == []
    kube.advance(20)
    assert len(list_pending(kube)) == 2
    assert read_phase(kube) == "Running"


@pytest.mark.parametrize("decision", ["Denied", "Failed"])
def test_a_negative_decision_is_final(kube, decision):
    launch(kube, {"podCertificate": CERTIFICATE})
    (request,) = list_pending(kube)
    kube.set_status(f"podcertificaterequest/{request['metadata']['name']}", decide(decision))
    kube.advance(minutes=20)
    assert (read_phase(kube), list_pending(kube)) == ("Pending", [])
    message = f'PodCertificateRequest was permanently {decision.lower()}: reason="Test" message="as planned"'
    assert message in list_mount_failures(kube)


def test_a_deleted_request_is_replaced_after_ten_minutes(kube):
    launch(kube, {"podCertificate": CERTIFICATE})
    (request,) = list_pending(kube)
    kube.delete(f"podcertificaterequest/{request['metadata']['name']}")
    kube.advance(minutes=9)
    assert list_pending(kube) == []
    kube.advance(minutes=2)
    (request,) = list_pending(kube)
    sign(kube, request)
    assert read_phase(kube) == "Running"


def test_a_pod_needs_a_new_certificate_after_a_reboot(kube):
    launch(kube, {"podCertificate": CERTIFICATE}, policy="Always")
    sign(kube, *list_pending(kube))
    assert read_phase(kube) == "Running"
    kube.node("node-0").reboot()
    kube.advance(30)
    assert not kube.get("pod/p")["status"]["containerStatuses"][0]["ready"]
    sign(kube, *list_pending(kube))
    kube.advance(30)
    assert kube.get("pod/p")["status"]["containerStatuses"][0]["ready"]
