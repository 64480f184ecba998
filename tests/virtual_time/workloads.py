"""Workloads whose deadlines are known. Each function prepares one, and returns how to start it and how to observe it."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import closing
from http.client import HTTPConnection
from time import monotonic, sleep
from typing import Any, NamedTuple

from apiserver import LocalCluster
from kvcluster import Cluster
from tests.helpers import builders
from tests.helpers.builders import Object
from tests.helpers.waiting import WAIT_S

FOREVER = "sleep 99999"
"""Containers that run for more than an hour are no pending work, so `settle` and "auto" do not wait for them."""
TIMESTAMP_S = 1
"""A deadline that counts from a timestamp may be this much early, because timestamps have whole seconds."""


class Workload(NamedTuple):
    """Something that happens after a known time.

    Attributes:
        begin: Starts the period.
        has_passed: Returns whether the deadline and its consequences have happened.
        earliest_s: It must not happen sooner after `begin`.
        latest_s: It must have happened this long after `begin`, with `delays="fast"`.
        realistic_s: How much longer it may take with `delays="realistic"`. The default covers the start and the end of a pod,
            and the batches of the Job controller.
    """

    begin: Callable[[], object]
    has_passed: Callable[[], object]
    earliest_s: float
    latest_s: float
    realistic_s: float = 8


def pod_spec(command: str = FOREVER, **spec: Any) -> Object:
    """Builds the spec of a pod that stays away from the nodes that workloads add, taint and break."""
    containers = [builders.container(command=["sh", "-c", command])]
    selector = {"kubernetes.io/hostname": "node-0"}
    return {"restartPolicy": "Never", "containers": containers, "nodeSelector": selector, **spec}


def job(name: str, command: str, **spec: Any) -> Object:
    return builders.job(name, template={"spec": pod_spec(command)}, **spec)


def list_pods(kube: LocalCluster, job_name: str) -> list[Object]:
    return kube.list("pods", label_selector=f"job-name={job_name}")


def read_status(kube: LocalCluster, reference: str) -> Object:
    return kube.get(reference).get("status", {})


# ---- the fixture `kube` ----


def container(kube: LocalCluster, name: str, seconds: int) -> Workload:
    def has_passed() -> object:
        return read_status(kube, f"job/{name}").get("succeeded")

    return Workload(lambda: kube.apply(job(name, f"sleep {seconds}")), has_passed, seconds, seconds)


def job_ttl(kube: LocalCluster, name: str, seconds: int) -> Workload:
    """A chain of consequences: the container exits, the Job completes, its TTL ends, and its pod is collected."""
    manifest = job(name, "sleep 3", ttlSecondsAfterFinished=seconds)

    def has_passed() -> bool:
        return kube.get(f"job/{name}") is None and not list_pods(kube, name)

    return Workload(lambda: kube.apply(manifest), has_passed, 3 + seconds - TIMESTAMP_S, 3 + seconds)


def backoff(kube: LocalCluster, name: str, seconds: int) -> Workload:
    """A Job replaces its first failed pod after 10 s."""
    manifest = job(name, "exit 1", backoffLimit=1)
    return Workload(lambda: kube.apply(manifest), lambda: len(list_pods(kube, name)) > 1, 10 - TIMESTAMP_S, 10)


def job_deadline(kube: LocalCluster, name: str, seconds: int) -> Workload:
    manifest = job(name, FOREVER, activeDeadlineSeconds=seconds)

    def has_passed() -> object:
        return read_status(kube, f"job/{name}").get("conditions")

    return Workload(lambda: kube.apply(manifest), has_passed, seconds - TIMESTAMP_S, seconds)


def pod_deadline(kube: LocalCluster, name: str, seconds: int) -> Workload:
    pod = builders.pod(name, **pod_spec(activeDeadlineSeconds=seconds))

    def has_passed() -> bool:
        return read_status(kube, f"pod/{name}")["phase"] == "Failed"

    return Workload(lambda: kube.apply(pod), has_passed, seconds - TIMESTAMP_S, seconds)


def grace_period(kube: LocalCluster, name: str, seconds: int) -> Workload:
    """A preStop hook that never ends uses up the grace period. The kubelet then grants the container 2 s more."""
    spec = pod_spec(terminationGracePeriodSeconds=seconds)
    spec["containers"][0]["lifecycle"] = {"preStop": {"exec": {"command": FOREVER.split()}}}
    kube.apply(builders.pod(name, **spec))
    reference = f"pod/{name}"
    return Workload(
        lambda: kube.delete(reference, wait=False), lambda: kube.get(reference) is None, seconds, seconds + 2
    )


def toleration(kube: LocalCluster, name: str, seconds: int) -> Workload:
    taint = {"key": "example.com/drain", "effect": "NoExecute"}
    tolerations = [{**taint, "operator": "Exists", "tolerationSeconds": seconds}]
    kube.add_node(name)
    kube.apply(builders.pod(name, **pod_spec(nodeName=name, nodeSelector={}, tolerations=tolerations)))

    def has_passed() -> bool:
        pod = kube.get(f"pod/{name}")
        return pod is None or "deletionTimestamp" in pod["metadata"]

    return Workload(lambda: kube.patch(f"node/{name}", {"spec": {"taints": [taint]}}), has_passed, seconds, seconds)


def schedule(kube: LocalCluster, name: str, seconds: int) -> Workload:
    spec = {"schedule": "* * * * *", "jobTemplate": {"spec": job(name, "true")["spec"]}}
    cron_job = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}

    def has_passed() -> object:
        return read_status(kube, f"cronjob/{name}").get("lastScheduleTime")

    return Workload(lambda: kube.apply(cron_job), has_passed, 0, 61)


def orphan(kube: LocalCluster, name: str, seconds: int) -> Workload:
    """A pod on a node that does not exist is collected after 40 s, and with realistic delays at a period of 20 s."""
    pod = builders.pod(name, nodeName="missing")
    return Workload(lambda: kube.apply(pod), lambda: kube.get(f"pod/{name}") is None, 40, 40, realistic_s=41)


def lost_node(kube: LocalCluster, name: str, seconds: int) -> Workload:
    """A node is unreachable 50 s after its last heartbeat. Heartbeats are about 10 s apart."""
    kube.add_node(name)

    def has_passed() -> object:
        return kube.get(f"node/{name}")["spec"].get("taints")

    return Workload(lambda: kube.node(name).fail(), has_passed, 39, 56)


def late_volume(kube: LocalCluster, name: str, seconds: int) -> Workload:
    """With realistic delays, a claim that is older than its volume waits for the binder's period of 15 s."""
    kube.apply(builders.pvc(name, storageClassName=""))
    volume = builders.pv(name, hostPath={"path": "/data"})

    def has_passed() -> bool:
        return read_status(kube, f"pvc/{name}")["phase"] == "Bound"

    return Workload(lambda: kube.apply(volume), has_passed, 0, 0, realistic_s=16)


KUBE = {
    "container": container,
    "job-ttl": job_ttl,
    "backoff": backoff,
    "job-deadline": job_deadline,
    "pod-deadline": pod_deadline,
    "grace-period": grace_period,
    "toleration": toleration,
    "schedule": schedule,
    "orphan": orphan,
    "lost-node": lost_node,
    "late-volume": late_volume,
}


# ---- the fixture `etcd` ----


def _post(etcd: Cluster, path: str, body: Object) -> Object:
    with closing(HTTPConnection(etcd.host, etcd.port, timeout=WAIT_S)) as connection:
        connection.request("POST", path, json.dumps(body))
        return json.load(connection.getresponse())


def _encode(key: str) -> str:
    return base64.b64encode(key.encode()).decode()


def lease(etcd: Cluster, key: str, seconds: int, threads: Executor) -> Workload:
    def begin() -> None:
        lease_id = _post(etcd, "/v3/lease/grant", {"TTL": seconds})["ID"]
        _post(etcd, "/v3/kv/put", {"key": _encode(key), "lease": lease_id})

    return Workload(begin, lambda: not etcd.keys(key), seconds, seconds)


def delayed_put(etcd: Cluster, key: str, seconds: int, threads: Executor) -> Workload:
    def begin() -> None:
        fault = etcd.delay(seconds, method="Put", prefix=key, times=1, optional=True)
        threads.submit(_post, etcd, "/v3/kv/put", {"key": _encode(key)})
        give_up_s = monotonic() + WAIT_S
        while not fault.hits:
            assert monotonic() < give_up_s, "the put did not arrive"
            sleep(0.001)

    return Workload(begin, lambda: etcd.keys(key), seconds, seconds)


ETCD = {"lease": lease, "delayed-put": delayed_put}
