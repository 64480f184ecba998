"""One block of `run_operator` is one replica: its process stops with its pod, and continues in the Deployment's next pod."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.errors import StatusError
from apiserver.testing.processes.errors import OperatorStartError
from kvcluster.virtual_time.wait_limits import DefaultTimeout
from tests.apiserver.testing import operator_pods
from tests.apiserver.testing.operator_pods import free_port as free_port
from tests.apiserver.testing.operator_pods import manager as manager
from tests.apiserver.testing.operator_pods import namespaces as namespaces
from tests.apiserver.testing.replicas import (
    DEPLOYMENT,
    build_containers,
    command,
    create_site,
    install,
    read_holder,
    upgrade,
    wait_for_deletion,
    wait_for_readiness,
    wait_for_sigterm,
)
from tests.helpers.builders import config_map, container, service
from tests.helpers.waiting import WAIT_S

Start = Callable[..., LocalCluster]
LONG_GRACE = {"terminationGracePeriodSeconds": 3600}
"""A test that waits for the end of this grace period fails."""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts a cluster with options of its own."""
    with ExitStack() as clusters:
        yield lambda **options: clusters.enter_context(LocalCluster(**options))


def find_node(kube: LocalCluster, pod: str | None) -> Any:
    return kube.node(kube.get(f"pod/{pod}")["spec"]["nodeName"])


def list_pods(kube: LocalCluster) -> list[str]:
    return [pod["metadata"]["name"] for pod in kube.list("pods")]


async def delete_by_force(kube: LocalCluster, pod: Any) -> None:
    async with kube.client() as client:
        await client.delete("pods", pod, "default", grace_period_s=0)


# ---- the start ----


def test_two_blocks_take_two_pods_and_a_third_invents_one(kube: LocalCluster, caplog: pytest.LogCaptureFixture):
    install(kube, replicas=2)
    with kube.run_operator(command()) as first, kube.run_operator(command()) as second:
        assert {first.pod, second.pod} == set(list_pods(kube))
        assert "invented" not in caplog.text
        with kube.run_operator(command()) as third:
            assert third.logs() == "started in operator-0\n"
        assert "taken by another block" in caplog.text


def test_a_pending_pod_is_taken_and_so_is_its_successor(kube: LocalCluster, caplog: pytest.LogCaptureFixture):
    install(kube, nodeSelector={"no": "node"})
    with kube.run_operator(command()) as operator:
        [old] = list_pods(kube)
        assert operator.pod == old
        assert "didn't match Pod's node affinity/selector" in caplog.text
        kube.delete(f"pod/{old}")
        wait_for_sigterm(kube)
        operator.wait_idle()
        assert [create_site(kube)["pod"]] == list_pods(kube) != [old]


def test_a_pod_that_cannot_pull_its_image_waits_for_the_exit_too(kube: LocalCluster):
    kube.pods().image_pull_error()
    install(kube)
    with kube.run_operator(command("cleanup-s=0.2")) as operator:
        pod = operator.pod
        kube.scale(DEPLOYMENT, 0)
        wait_for_deletion(kube, pod)
        assert f"stopped in {pod}" in operator.logs()


def test_an_invented_pod_ends_with_its_deployment(kube: LocalCluster):
    install(kube, replicas=0)
    with kube.run_operator(command()):
        assert create_site(kube)["pod"] == "operator-0"
        kube.delete(DEPLOYMENT)
        wait_for_sigterm(kube)


# ---- the stop, and the next process ----


def test_no_finalizer_is_removed_while_there_are_no_replicas(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        old = create_site(kube)["pod"]
        kube.scale(DEPLOYMENT, 0)
        wait_for_deletion(kube, old)
        with pytest.raises(TimeoutError, match=r"The operator has been down .* has 0 replicas"):
            kube.delete("configmap/blog", timeout_s=0.2)

        kube.scale(DEPLOYMENT, 1)
        operator.wait_idle()
        assert not kube.get("configmap/blog")
        assert operator.logs() == f"started in {old}\nstopped in {old}\nstarted in {operator.pod}\n"
        assert kube.requests.count(verb="watch", process=operator.process) == 2


@pytest.mark.parametrize("time", ["real", "manual", "auto"])
def test_the_pod_stays_until_the_process_behind_a_shell_has_exited(start: Start, time: str):
    kube = start(time=time)
    install(kube, **LONG_GRACE)
    with kube.run_operator(["sh", "-c", f"{shlex.join(command('linger'))}; echo unreachable"]) as operator:
        pod = operator.pod
        kube.scale(DEPLOYMENT, 0)
        wait_for_sigterm(kube)
        with pytest.raises(TimeoutError, match="the operator, which is stopping"):
            kube.settle(timeout_s=0.2)
        assert "running" in kube.get(f"pod/{pod}")["status"]["containerStatuses"][0]["state"]

        kube.apply(config_map("leave"))
        wait_for_deletion(kube, pod)
        assert operator.logs() == f"started in {pod}\nstopped in {pod}\n"


@pytest.mark.parametrize("is_forced", [False, True])
def test_sigkill_follows_after_the_grace_period_and_fails_no_test(kube: LocalCluster, is_forced: bool):
    install(kube, terminationGracePeriodSeconds=3600 if is_forced else 1)
    with kube.run_operator(command("linger")) as operator:
        old = operator.pod
        kube.delete(f"pod/{old}", wait=False)
        wait_for_sigterm(kube)
        if is_forced:
            asyncio.run(delete_by_force(kube, old))
        kube.settle(timeout_s=WAIT_S)
        assert create_site(kube)["pod"] == operator.pod != old
        assert "stopped" not in operator.logs()


def test_a_kill_ends_a_graceful_stop_and_no_process_follows(kube: LocalCluster):
    install(kube, **LONG_GRACE)
    with kube.run_operator(command("linger")) as operator:
        old = operator.pod
        kube.scale(DEPLOYMENT, 0)
        wait_for_sigterm(kube)
        operator.kill()
        wait_for_deletion(kube, old)
        kube.scale(DEPLOYMENT, 1)
        kube.settle()
        assert (operator.pod, operator.logs()) == (None, f"started in {old}\n")
        operator.restart()
        assert [operator.pod] == list_pods(kube)


@pytest.mark.parametrize("ending", ["the end of the block", "a reboot"])
def test_what_else_ends_a_graceful_stop(kube: LocalCluster, ending: str):
    install(kube, **LONG_GRACE)
    with kube.run_operator(command("linger")) as operator:
        pod = operator.pod
        kube.scale(DEPLOYMENT, 0)
        wait_for_sigterm(kube)
        if ending == "a reboot":
            find_node(kube, pod).reboot()
            wait_for_deletion(kube, pod)
    wait_for_deletion(kube, pod)
    kube.settle()


@pytest.mark.parametrize(
    ("version", "message"), [("crashing", "(?s)exited with code 1.*is broken"), ("mute", "it sent no request")]
)
def test_a_successor_that_cannot_start_fails_the_waiting_call(kube: LocalCluster, version: str, message: str):
    install(kube)
    with pytest.raises(AssertionError, match=message), kube.run_operator(command(), timeout_s=2):
        upgrade(kube, version)
        kube.wait("secret/never", timeout_s=WAIT_S)


def test_two_blocks_follow_a_rollout_into_two_pods(kube: LocalCluster):
    install(kube, replicas=2)
    with kube.run_operator(command()) as first, kube.run_operator(command()) as second:
        old_pods = {first.pod, second.pod}
        upgrade(kube)
        kube.settle()
        assert {first.pod, second.pod} == set(list_pods(kube)) - old_pods
        assert create_site(kube)["version"] == "two"


def test_sigterm_follows_the_pre_stop_hook(start: Start):
    kube = start(time="manual")
    hook = {"lifecycle": {"preStop": {"sleep": {"seconds": 10}}}}
    install(kube, containers=[build_containers("one")[0] | hook])
    with kube.run_operator(command()) as operator:
        pod = operator.pod
        kube.scale(DEPLOYMENT, 0)
        kube.advance(5)
        assert create_site(kube)["pod"] == pod
        assert not kube.get("secret/stopping")
        kube.advance(10)
        assert (list_pods(kube), operator.logs()) == ([], f"started in {pod}\nstopped in {pod}\n")


def test_a_wait_after_a_failed_restart_says_so(kube: LocalCluster):
    kube.apply(config_map("settings"))
    install(kube, containers=[container(envFrom=[{"configMapRef": {"name": "settings"}}])])
    with kube.run_operator(command()) as operator:
        kube.delete("configmap/settings")
        with pytest.raises(OperatorStartError, match="settings"):
            operator.restart()
        with pytest.raises(TimeoutError, match=r"has been down .* because its last start has failed"):
            kube.wait("secret/blog", timeout_s=0.05)


def test_an_image_that_runs_as_root_does_not_keep_the_operator_from_its_pods(start: Start):
    kube = start(time="manual")
    containers = [build_containers("one")[0] | {"image": "python:3"}]
    install(kube, containers=containers, securityContext={"runAsNonRoot": True})
    with kube.run_operator(command()) as operator:
        old = operator.pod
        kube.settle()
        assert kube.get(f"pod/{old}")["status"]["phase"] == "Running"
        kube.patch(DEPLOYMENT, {"spec": {"template": {"metadata": {"annotations": {"version": "two"}}}}})
        kube.advance(minutes=1)
        assert list_pods(kube) == [operator.pod] != [old]


def test_a_rollout_whose_pod_cannot_run_leaves_the_old_process(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        old = operator.pod
        kube.patch(DEPLOYMENT, {"spec": {"template": {"spec": {"nodeSelector": {"no": "node"}}}}})
        kube.wait(DEPLOYMENT, lambda deployment: deployment["status"]["replicas"] == 2, timeout_s=WAIT_S)
        assert create_site(kube)["pod"] == old


# ---- the clock ----


def test_an_advance_finishes_a_recreate_rollout_and_the_change_is_no_stall(start: Start):
    kube = start(time="manual")
    install(kube, strategy="Recreate")
    with kube.run_operator(command("cleanup-s=1.5")) as operator:
        old = operator.pod
        upgrade(kube)
        kube.advance(minutes=15, stall_timeout_s=1)
        [new] = list_pods(kube)
        assert operator.logs() == f"started in {old}\nstopped in {old}\nstarted in {new}\n"
        reasons = {condition["reason"] for condition in kube.get(DEPLOYMENT)["status"]["conditions"]}
        assert reasons == {"MinimumReplicasAvailable", "NewReplicaSetAvailable"}
        assert create_site(kube) == {"pod": new, "version": "two"}


def test_a_stop_uses_up_no_default_timeout(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command("cleanup-s=0.5")) as operator:
        kube.scale(DEPLOYMENT, 0)
        wait_for_sigterm(kube)
        with pytest.raises(TimeoutError):
            kube.wait("secret/never", timeout_s=DefaultTimeout(0.05))
        assert "stopped" in operator.logs()


# ---- webhooks ----


def test_no_write_fails_during_a_rollout_but_each_does_without_a_next_process(
    kube: LocalCluster, namespaces: None, manager: list[str]
):
    operator_pods.install(kube)
    site = {"labels": {"site": "yes"}}
    with kube.run_operator(manager) as operator:
        old = operator.pod
        kube.patch(DEPLOYMENT, {"spec": {"template": {"metadata": {"labels": {"new": "yes"}}}}}, namespace="system")
        kube.wait(f"pod/{old}", "deleted", namespace="system", timeout_s=WAIT_S)
        assert operator_pods.create_site(kube)["has-pod-name"] == "True"
        assert operator.logs().count("started") == 2

        operator.kill()
        with pytest.raises(StatusError, match="connection refused"):
            kube.apply(config_map("killed", metadata=site))

        operator.restart()
        kube.scale(DEPLOYMENT, 0, namespace="system")
        kube.wait("pods", "deleted", namespace="system", label_selector="app=operator", timeout_s=WAIT_S)
        with pytest.raises(StatusError, match=r"connection refused|no endpoints"):
            kube.apply(config_map("scaled", metadata=site))


def test_the_process_of_another_block_serves_the_webhooks(kube: LocalCluster, namespaces: None, manager: list[str]):
    operator_pods.install(kube)
    kube.scale(DEPLOYMENT, 2, namespace="system")
    with kube.run_operator(manager) as first, kube.run_operator(manager) as second:
        second.kill()
        operator_pods.create_site(kube)
        second.restart()
        first.kill()
        operator_pods.create_site(kube, "shop")
        assert (first.logs().count("called"), second.logs().count("called")) == (1, 1)


# ---- nodes and pod rules ----


def test_a_failed_node_kills_the_process_and_its_lease_stays_until_a_replacement_runs(start: Start):
    kube = start(time="manual", nodes=2)  # no pod is evicted while all nodes are down
    kube.node("node-1").cordon()
    install(kube)
    with kube.run_operator(command("lead")) as operator:
        old = operator.pod
        find_node(kube, old).fail()
        kube.advance(minutes=7)
        assert "deletionTimestamp" in kube.get(f"pod/{old}")["metadata"]
        assert (operator.pod, read_holder(kube)) == (None, old)

        kube.node("node-1").uncordon()
        kube.advance(minutes=1)
        assert operator.logs() == f"started in {old}\nstarted in {operator.pod}\n"
        assert create_site(kube)["pod"] == read_holder(kube) == operator.pod != old


def test_the_next_process_starts_in_the_same_pod_when_its_node_recovers(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        pod, node = operator.pod, find_node(kube, operator.pod)
        node.fail()
        node.recover()
        operator.wait_idle()
        assert operator.logs() == f"started in {pod}\n" * 2
        wait_for_readiness(kube, pod, is_ready=True)


def test_a_restart_starts_no_process_on_a_failed_node(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        pod, node = operator.pod, find_node(kube, operator.pod)
        node.fail()
        with pytest.raises(RuntimeError, match=f"the node node-0 of its pod {pod} has failed.*recover"):
            operator.restart()

        node.recover()
        operator.wait_idle()
        assert operator.logs() == f"started in {pod}\n" * 2


def test_a_node_that_recovers_removes_the_pod_that_was_deleted_meanwhile(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        pod, node = operator.pod, find_node(kube, operator.pod)
        node.fail()
        kube.scale(DEPLOYMENT, 0)
        kube.wait(f"pod/{pod}", lambda found: "deletionTimestamp" in found["metadata"], timeout_s=WAIT_S)
        node.recover()
        wait_for_deletion(kube, pod)
        assert operator.logs() == f"started in {pod}\n"


def test_a_reboot_restarts_the_process_in_its_pod(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        pod = operator.pod
        find_node(kube, pod).reboot()
        kube.settle()
        assert operator.logs() == f"started in {pod}\n" * 2
        wait_for_readiness(kube, pod, is_ready=True)


def test_only_an_eviction_among_the_pod_rules_stops_the_process(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        old = operator.pod
        with kube.pods().crash_loop():
            wait_for_readiness(kube, old, is_ready=False)
            assert create_site(kube)["pod"] == old
            assert operator.logs() == f"started in {old}\n"
        kube.pods(name=old).evict()
        wait_for_sigterm(kube)
        kube.settle()
        assert create_site(kube, "shop")["pod"] == operator.pod != old


def test_a_wait_after_a_drain_of_the_only_node_says_how_to_avoid_that(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        node = find_node(kube, operator.pod)
        node.drain()
        kube.wait("pods", "PodScheduled=False", label_selector="app=operator", timeout_s=WAIT_S)
        with pytest.raises(TimeoutError, match=r"has been down .* were unschedulable.* a second node"):
            kube.wait("secret/blog", timeout_s=0.05)
        with pytest.raises(TimeoutError, match="has been down"):
            kube.requests.wait(verb="delete", process=operator.process, timeout_s=0.05)
        node.uncordon()
        assert create_site(kube)["pod"] == operator.pod


# ---- the handle, and Leases ----


def test_after_a_kill_the_pod_and_its_endpoint_are_not_ready_and_the_lease_is_free(kube: LocalCluster):
    def wait_for_endpoint(*, is_ready: bool) -> None:
        def has_readiness(endpoint_slice: Any) -> bool:
            return [endpoint["conditions"]["ready"] for endpoint in endpoint_slice["endpoints"] or ()] == [is_ready]

        selector = "kubernetes.io/service-name=operator"
        kube.wait("endpointslices", has_readiness, label_selector=selector, timeout_s=WAIT_S)

    install(kube)
    kube.apply(service("operator", selector={"app": "operator"}))
    with kube.run_operator(command("lead")) as operator:
        pod = operator.pod
        assert read_holder(kube) == pod
        operator.kill()
        assert read_holder(kube) == ""
        wait_for_readiness(kube, pod, is_ready=False)
        wait_for_endpoint(is_ready=False)
        operator.restart()
        wait_for_endpoint(is_ready=True)
        assert operator.pod == pod
        operator.kill()
    wait_for_readiness(kube, pod, is_ready=True)  # it is simulated again


def test_a_killed_operator_stays_down_across_a_rollout(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command()) as operator:
        old = operator.pod
        operator.kill()
        upgrade(kube)
        wait_for_deletion(kube, old)
        kube.settle()
        with pytest.raises(TimeoutError, match="because the test has killed it"):
            kube.wait("secret/blog", timeout_s=0.05)
        assert operator.logs() == f"started in {old}\n"
        operator.restart()
        assert create_site(kube)["version"] == "two"


def test_after_sigterm_the_lease_stays_until_the_next_process_starts(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command("lead")) as operator:
        old = operator.pod
        kube.scale(DEPLOYMENT, 0)
        wait_for_deletion(kube, old)
        assert read_holder(kube) == old
        kube.scale(DEPLOYMENT, 1)
        assert create_site(kube)["pod"] == read_holder(kube) != old


def test_terminate_returns_the_exit_code_and_leaves_the_pod_and_the_lease(kube: LocalCluster):
    install(kube)
    with kube.run_operator(command("lead")) as operator:
        pod = operator.pod
        assert operator.terminate() == 3
        wait_for_readiness(kube, pod, is_ready=False)
        assert (operator.pod, read_holder(kube)) == (pod, pod)
        with pytest.raises(RuntimeError, match=r"no process to terminate.*the test has terminated it"):
            operator.terminate()
        operator.restart()
        assert operator.logs() == f"started in {pod}\nstopped in {pod}\nstarted in {pod}\n"


def test_terminate_works_without_a_deployment(kube: LocalCluster):
    with kube.run_operator(command()) as operator:
        assert (operator.pod, operator.terminate()) == (None, 3)


def test_a_reset_during_a_graceful_stop_starts_afresh(start: Start):
    kube = start()
    install(kube, **LONG_GRACE)
    kube.set_baseline()
    with kube.run_operator(command("linger")) as operator:
        kube.delete(DEPLOYMENT)
        wait_for_sigterm(kube)
        kube.reset()
        assert [create_site(kube)["pod"]] == [operator.pod] == list_pods(kube)
