"""A client reads back the timestamps that it wrote. The one exception is the decision about a CSR after an advance."""

from __future__ import annotations

import asyncio
import base64

import aiohttp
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


def test_an_approved_request_without_a_certificate_stays_for_a_day_even_across_a_restore(cluster):
    cluster.advance(hours=20)
    create_request(cluster)
    approve(cluster, real_time())
    cluster.advance(minutes=40)
    cluster.restore(cluster.snapshot())
    cluster.advance(hours=23, minutes=19)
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
    assert approve(cluster, real_time(5), "stamped again") == stored


@pytest.mark.parametrize(
    ("advanced_s", "offset_s", "is_replaced"),
    [(600, -120, False), (600, 300, False), (600, -5, True), (600, 30, True), (0, -5, False)],
)
def test_only_an_approval_with_the_real_time_is_replaced_after_an_advance(cluster, advanced_s, offset_s, is_replaced):
    cluster.advance(advanced_s)
    create_request(cluster)
    sent = real_time(offset_s)
    assert approve(cluster, sent) == (format_time(cluster.now_s()) if is_replaced else sent)


def test_the_failure_that_a_signer_reports_keeps_its_time(cluster):
    cluster.advance(minutes=10)
    create_request(cluster)
    condition = {"type": "Failed", "status": "True", "lastUpdateTime": real_time()}
    (stored,) = patch_status(cluster, CSRS, "agent", {"conditions": [condition]})["conditions"]
    assert stored["lastUpdateTime"] == condition["lastUpdateTime"]


def test_a_cluster_in_real_time_stores_what_was_sent():
    with LocalCluster(nodes=0) as cluster:
        create_request(cluster)
        sent = real_time(-30)
        assert approve(cluster, sent) == sent


@pytest.mark.parametrize("advanced_s", [0, 7200])
def test_a_finished_job_keeps_its_duration(cluster, advanced_s):
    pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox"}]}
    spec = {"managedBy": "example.com/queue", "template": {"spec": pod}}
    cluster.advance(advanced_s)
    cluster.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "work"}, "spec": spec})
    start, end = real_time(-45), real_time(-5)
    conditions = [
        {"type": name, "status": "True", "lastTransitionTime": end} for name in ("SuccessCriteriaMet", "Complete")
    ]
    status = {"startTime": start, "completionTime": end, "succeeded": 1, "conditions": conditions}
    stored = patch_status(cluster, "batch/v1/jobs", "work", status, namespace="default")
    assert (stored["startTime"], stored["completionTime"]) == (start, end)
    assert [condition["lastTransitionTime"] for condition in stored["conditions"]] == [end, end]


def test_the_condition_of_a_pod_keeps_its_time(cluster):
    spec = {"containers": [{"name": "main", "image": "nginx"}]}
    cluster.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec})
    cluster.advance(minutes=5)
    condition = {"type": "Ready", "status": "True", "lastTransitionTime": real_time()}
    status = patch_status(cluster, "v1/pods", "web", {"conditions": [condition]}, namespace="default")
    assert status["conditions"][0]["lastTransitionTime"] == condition["lastTransitionTime"]


async def test_two_managers_apply_the_same_timestamp_without_a_conflict():
    taint = {"key": "example.com/hot", "effect": "NoExecute", "timeAdded": real_time()}
    pool = {"name": "pool", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "example.com", "allNodes": True, "pool": pool, "devices": [{"name": "gpu", "taints": [taint]}]}
    manifest = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": "gpus"}, "spec": spec}
    headers = {"Content-Type": "application/apply-patch+yaml"}
    async with LocalCluster(time="manual", nodes=0, feature_gates={"DRADeviceTaints": True}) as cluster:
        url = f"{cluster.url}/apis/resource.k8s.io/v1/resourceslices/gpus"
        for manager in ("first", "second"):
            await cluster.aio.advance(hours=1)
            query = {"fieldManager": manager}
            async with aiohttp.request("PATCH", url, params=query, json=manifest, headers=headers) as response:
                applied = await response.json()
            assert response.ok, applied
            assert applied["spec"]["devices"][0]["taints"] == [taint]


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
