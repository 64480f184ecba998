"""With a virtual clock, a timestamp that a client takes from the real time counts from the write."""

from __future__ import annotations

import asyncio
import base64

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from apiserver import LocalCluster
from apiserver.objects.meta import format_time, parse_time
from kvcluster.support.timing import unpatched

CSRS = "certificates.k8s.io/v1/certificatesigningrequests"


@pytest.fixture
def cluster():
    with LocalCluster(time="manual", nodes=0) as cluster:
        yield cluster


def real_time(offset_s: float = 0) -> str:
    return format_time(unpatched.time() + offset_s)


def patch_status(cluster, resource, name, status, *, namespace=None, subresource="status"):
    async def send():
        async with cluster.client() as client:
            arguments = [namespace] if namespace else []
            return await client.patch(resource, name, {"status": status}, *arguments, subresource=subresource)

    return asyncio.run(send())["status"]


def create_request(cluster) -> None:
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name.from_rfc4514_string("CN=agent"))
    pem = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()).public_bytes(
        serialization.Encoding.PEM
    )
    spec = {"request": base64.b64encode(pem).decode(), "signerName": "example.com/agents", "usages": ["client auth"]}
    cluster.create(
        {
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "CertificateSigningRequest",
            "metadata": {"name": "agent"},
            "spec": spec,
        }
    )


def approve(cluster, timestamp: str, message: str = "") -> str:
    """Approves the request, and returns the stored timestamp."""
    condition = {"type": "Approved", "status": "True", "lastUpdateTime": timestamp, "message": message}
    status = patch_status(cluster, CSRS, "agent", {"conditions": [condition]}, subresource="approval")
    return status["conditions"][0]["lastUpdateTime"]


def test_an_approved_request_stays_for_an_hour_even_across_a_restore(cluster):
    cluster.advance(hours=20)
    create_request(cluster)
    approve(cluster, real_time())
    cluster.advance(minutes=40)
    cluster.restore(cluster.snapshot())
    cluster.advance(minutes=19)
    assert cluster.get("csr/agent")
    cluster.advance(minutes=2)
    assert cluster.get("csr/agent") is None


@pytest.mark.parametrize("advanced_s", [0, 7200])
def test_a_rewrite_with_the_old_timestamp_does_not_restart_the_period(cluster, advanced_s):
    cluster.advance(advanced_s)
    create_request(cluster)
    sent = real_time()
    stored = approve(cluster, sent)
    cluster.advance(minutes=30)
    assert approve(cluster, stored, "read and written back") == stored
    assert approve(cluster, sent, "sent again") == stored
    assert approve(cluster, real_time(5), "stamped again") == format_time(cluster.now_s())


def test_only_a_timestamp_within_a_minute_of_the_real_time_is_replaced(cluster):
    cluster.advance(minutes=10)
    create_request(cluster)
    for offset_s in (-120, 120):
        sent = real_time(offset_s)
        assert approve(cluster, sent) == sent
    for offset_s in (-30, 30):
        assert approve(cluster, real_time(offset_s)) == format_time(cluster.now_s())


def test_a_cluster_in_real_time_stores_what_was_sent():
    with LocalCluster(nodes=0) as cluster:
        create_request(cluster)
        sent = real_time(-30)
        assert approve(cluster, sent) == sent


def test_the_ttl_of_a_job_counts_from_the_write_of_its_manager(cluster):
    pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox"}]}
    spec = {"managedBy": "example.com/queue", "ttlSecondsAfterFinished": 600, "template": {"spec": pod}}
    cluster.advance(hours=2)
    cluster.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "work"}, "spec": spec})
    now = real_time()
    conditions = [
        {"type": name, "status": "True", "lastTransitionTime": now} for name in ("SuccessCriteriaMet", "Complete")
    ]
    status = {"startTime": now, "completionTime": now, "succeeded": 1, "conditions": conditions}
    patch_status(cluster, "batch/v1/jobs", "work", status, namespace="default")
    cluster.advance(minutes=9)
    assert cluster.get("job/work")
    cluster.advance(minutes=2)
    assert cluster.get("job/work") is None


def test_a_transition_in_the_same_real_second_is_new(cluster):
    spec = {"containers": [{"name": "main", "image": "nginx"}]}
    cluster.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec})
    now = real_time()
    for readiness in ("True", "False", "True"):
        cluster.advance(minutes=5)
        condition = {"type": "Ready", "status": readiness, "lastTransitionTime": now}
        status = patch_status(cluster, "v1/pods", "web", {"conditions": [condition]}, namespace="default")
        assert status["conditions"][0]["lastTransitionTime"] == format_time(cluster.now_s())


def test_a_created_taint_is_translated_and_a_second_apply_keeps_it():
    taint = {"key": "example.com/hot", "effect": "NoExecute", "timeAdded": real_time()}
    pool = {"name": "pool", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "example.com", "allNodes": True, "pool": pool, "devices": [{"name": "gpu", "taints": [taint]}]}
    manifest = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": "gpus"}, "spec": spec}
    with LocalCluster(time="manual", nodes=0, feature_gates={"DRADeviceTaints": True}) as cluster:
        cluster.advance(hours=1)
        (created,) = cluster.apply(manifest)
        assert created["spec"]["devices"][0]["taints"][0]["timeAdded"] == format_time(cluster.now_s())
        cluster.advance(hours=1)
        (applied,) = cluster.apply(manifest)
    assert applied["spec"] == created["spec"]
    assert applied["metadata"]["generation"] == created["metadata"]["generation"]


def test_the_timestamps_of_leases_and_of_components_stay(cluster):
    cluster.advance(hours=1)
    renewed = real_time().replace("Z", ".000000Z")
    lease = {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": "leader"},
        "spec": {"renewTime": renewed},
    }
    assert parse_time(cluster.create(lease)[0]["spec"]["renewTime"]) == parse_time(renewed)

    async def report(status):
        async with cluster.client(user_agent="kubelet/kvcluster") as client:
            return await client.patch("v1/pods", "web", {"status": status}, "default", subresource="status")

    spec = {"containers": [{"name": "main", "image": "nginx"}]}
    cluster.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec})
    started = real_time()
    assert asyncio.run(report({"startTime": started}))["status"]["startTime"] == started
