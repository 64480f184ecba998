"""LocalCluster, the fake cluster for tests, which can be used from any thread and event loop."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from typing import Any

import pytest
from kubernetes import client as blocking_clients
from kubernetes import config

from apiserver import LocalCluster
from apiserver.server.fault_injection import LoggedRequest
from tests.helpers.builders import config_map
from tests.helpers.processes import run_process
from tests.helpers.waiting import WAIT_S

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {"containers": [{"name": "web", "image": "nginx"}]},
}
DEPLOYMENT: dict[str, Any] = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "blog"},
    "spec": {
        "replicas": 3,
        "selector": {"matchLabels": {"app": "blog"}},
        "template": {"metadata": {"labels": {"app": "blog"}}, "spec": POD["spec"]},
    },
}


def test_a_pod_runs_in_a_cluster_with_default_options():
    with LocalCluster() as kube:
        kube.apply(POD)
        assert kube.wait("pod/web", "Running")["status"]["podIP"]


@pytest.mark.integration
async def test_blocking_clients_and_subprocesses_work_inside_a_coroutine():
    async with LocalCluster() as kube:
        with kube.env():
            config.load_kube_config()
            listed = await asyncio.to_thread(subprocess.check_output, ["kubectl", "get", "nodes"], text=True)
            assert "node-0" in listed
            assert len(blocking_clients.CoreV1Api().list_node().items) == 1
        await kube.aio.apply(POD)
        assert await kube.aio.wait("pod/web", "Running")
        async with kube.client() as client:
            assert await client.get("pods", "web", "default")


def test_several_threads_and_event_loops_can_use_one_cluster():
    with LocalCluster(nodes=0) as kube:
        threads = [
            threading.Thread(target=kube.apply, args=(config_map(f"t{number}", namespace=None),)) for number in range(8)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

        async def apply(name: str) -> None:
            await kube.aio.apply(config_map(name, namespace=None))
            async with kube.client() as client:
                assert await client.get("configmaps", name, "default")

        asyncio.run(apply("loop1"))
        asyncio.run(apply("loop2"))
        names = {obj["metadata"]["name"] for obj in kube.list("configmaps", namespace="default")}
        assert names == {*(f"t{number}" for number in range(8)), "loop1", "loop2", "kube-root-ca.crt"}


def test_misuse_is_explained():
    with pytest.raises(ValueError, match="time is 'fast'; it must be one of: real, manual, auto"):
        LocalCluster(time="fast")  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="LocalCluster has no argument 'node'; did you mean 'nodes'"):
        LocalCluster(node=3)  # type: ignore[call-arg]
    kube = LocalCluster(nodes=0)
    with pytest.raises(RuntimeError, match="not started; use `with` or `start"):
        kube.get("pod/web")
    with pytest.raises(RuntimeError, match="not started"):
        kube.url  # noqa: B018
    kube.stop()  # does nothing before the start
    with kube, pytest.raises(RuntimeError, match="can be started only once"):
        kube.start()
    kube.stop()
    with pytest.raises(RuntimeError, match="was stopped; start another one"):
        kube.list("pods")


def test_a_cluster_that_cannot_start_leaves_no_thread():
    with LocalCluster(nodes=0) as kube:
        used_port = int(kube.url.rpartition(":")[2])
        threads = threading.active_count()
        with pytest.raises(OSError, match="in use"):
            LocalCluster(nodes=0, port=used_port).start()
        assert threading.active_count() == threads


def _use_and_stop(kube: LocalCluster, errors: multiprocessing.SimpleQueue[str]) -> None:
    try:
        kube.list("pods")
    except RuntimeError as error:
        errors.put(str(error))
    kube.stop()  # does not stop the cluster of the parent


def test_a_forked_process_cannot_use_the_cluster_of_its_parent():
    with LocalCluster(nodes=0) as kube:
        fork = multiprocessing.get_context("fork")
        errors = fork.SimpleQueue()
        child = fork.Process(target=_use_and_stop, args=(kube, errors))
        child.start()
        assert "started before this process was forked; start another one here" in errors.get()
        child.join()
        assert kube.list("pods") == []
        assert kube.kubeconfig_path.exists()


@pytest.mark.integration
def test_ctrl_c_ends_a_wait_and_the_cluster():
    script = """
from apiserver import LocalCluster
with LocalCluster() as kube:
    print("started", flush=True)
    kube.wait("pod/nobody", "Running", timeout_s=1000)
"""
    pipe = subprocess.PIPE
    with run_process([sys.executable, "-c", script], stdout=pipe, stderr=pipe, text=True) as child:
        assert child.stdout.readline() == "started\n"
        child.send_signal(signal.SIGINT)
        _, errors = child.communicate(timeout=WAIT_S)
    assert errors.rstrip().endswith("KeyboardInterrupt")


def test_env_directs_subprocesses_to_this_cluster(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("KUBECONFIG", "/home/me/.kube/production")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    before = dict(os.environ)
    with LocalCluster(nodes=0) as kube:
        with kube.env() as path:
            assert os.environ["KUBECONFIG"] == str(path) == str(kube.kubeconfig_path)
            assert "KUBERNETES_SERVICE_HOST" not in os.environ
            assert str(path) == config.kube_config.KUBE_CONFIG_DEFAULT_LOCATION
        assert dict(os.environ) == before
    assert not path.exists()


@pytest.mark.integration
def test_reset_restores_the_baseline():
    with LocalCluster(time="auto") as kube:
        first = kube.dump("namespaces", "configmaps", "services", "nodes")
        kube.fail(status=500, verb="get", optional=True)
        kube.apply(
            [
                config_map("a", namespace=None),
                POD,
                {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}},
            ]
        )
        kube.node("node-0").fail()
        kube.reset()
        assert kube.dump("namespaces", "configmaps", "services", "nodes") == first
        assert len(kube.requests) == 0
        kube.apply(POD)
        kube.wait("pod/web", "Running")


@pytest.mark.integration
def test_a_snapshot_can_be_restored_several_times():
    with LocalCluster(time="auto") as kube:
        kube.apply(DEPLOYMENT)
        kube.wait("deployment/blog", "Available")
        blog = kube.snapshot()
        pods = {pod["metadata"]["uid"] for pod in kube.list("pods")}
        for _ in range(2):
            kube.delete("deployment/blog")
            kube.restore(blog)
            assert {pod["metadata"]["uid"] for pod in kube.list("pods")} == pods
            kube.wait("deployment/blog", "Available")


def test_a_restored_node_has_the_labels_of_the_snapshot():
    labels = {"topology.kubernetes.io/zone": "mine"}
    with LocalCluster(nodes=1) as kube:
        kube.apply({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-0", "labels": labels}})
        kube.restore(kube.snapshot())
        assert labels.items() <= kube.get("node/node-0")["metadata"]["labels"].items()


@pytest.mark.integration
@pytest.mark.logs_errors("nodes failed")
def test_restore_fails_if_the_snapshot_rejects_the_nodes():
    leases = {"apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["leases"]}
    api, policy = "admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy"
    rules = {"matchConstraints": {"resourceRules": [leases]}, "validations": [{"expression": "false"}]}
    with LocalCluster(nodes=1, time="auto") as kube:
        kube.apply([
            {"apiVersion": api, "kind": policy, "metadata": {"name": "no"}, "spec": rules},
            {"apiVersion": api, "kind": f"{policy}Binding", "metadata": {"name": "no"},
             "spec": {"policyName": "no", "validationActions": ["Deny"]}},
        ])  # fmt: skip
        with pytest.raises(RuntimeError, match="the nodes cannot be registered"):
            kube.restore(kube.snapshot())


def _run_scenario(kube: LocalCluster) -> tuple[object, ...]:
    """Lets a node fail, and returns the resulting pods and the requests that created them."""
    kube.apply(DEPLOYMENT)
    kube.settle()
    kube.node("node-1").fail()
    kube.advance(minutes=10)
    kube.settle()
    pods = sorted(
        (pod["metadata"]["name"], pod["metadata"]["uid"], pod["spec"]["nodeName"], pod["status"].get("podIP"))
        for pod in kube.list("pods")
    )

    def line(request: LoggedRequest) -> tuple[object, ...]:
        return request.verb, request.resource, request.name, request.status

    return pods, [line(request) for request in kube.requests.filter(resource="pods", verb="create")]


@pytest.mark.integration
def test_the_same_seed_gives_the_same_pods_and_requests():
    with LocalCluster(nodes=3, time="manual", seed=7) as kube:
        first = _run_scenario(kube)
        kube.reset()
        assert _run_scenario(kube) == first, "the run after a reset differs"
    with LocalCluster(nodes=3, time="manual", seed=7) as kube:
        assert _run_scenario(kube) == first, "the run in a new cluster differs"
    with LocalCluster(nodes=3, time="manual", seed=8) as kube:
        assert _run_scenario(kube) != first


@pytest.mark.integration
def test_with_a_seed_and_manual_time_a_call_does_not_race_with_the_effects_of_the_previous_one():
    with LocalCluster(nodes=3, time="manual", seed=7) as kube:
        kube.create(DEPLOYMENT)
        assert [pod["status"]["phase"] for pod in kube.list("pods")] == ["Running"] * 3
