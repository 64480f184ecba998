"""One block of `run_operator` is one replica. These are the cheap cases; test_operator_replica_integration.py has the others."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from tests.apiserver.testing.replicas import DEPLOYMENT, command, create_site, install, upgrade, wait_for_deletion


def test_the_process_stops_with_its_deployment_and_a_wait_says_so():
    with LocalCluster() as kube:
        install(kube)
        with kube.run_operator(command()) as operator:
            pod = operator.pod
            assert kube.get(f"pod/{pod}")["status"]["phase"] == "Running"
            kube.delete(DEPLOYMENT)
            wait_for_deletion(kube, pod)
            assert (operator.pod, operator.logs()) == (None, f"started in {pod}\nstopped in {pod}\n")

            with pytest.raises(RuntimeError, match="its Deployment default/operator is gone"):
                operator.restart()  # which changes nothing
            message = (
                rf"down for \S+ s of real time, because its pod {pod} was deleted\. The Deployment \S+ does not exist"
            )
            with pytest.raises(TimeoutError, match=message):
                kube.wait("secret/blog", timeout_s=0.01)

            install(kube)
            assert create_site(kube)["pod"] == operator.pod != pod


def test_a_block_starts_no_process_on_a_failed_node():
    with LocalCluster() as kube:
        install(kube)
        kube.settle()
        kube.node("node-0").fail()
        message = r"the node node-0 of its pod \S+ has failed.* scale its Deployment to 0"
        with pytest.raises(RuntimeError, match=message), kube.run_operator(command()):
            pass

        kube.scale(DEPLOYMENT, 0)
        with kube.run_operator(command()) as operator:
            assert create_site(kube)["pod"] == operator.pod


@pytest.mark.filterwarnings("error:the block ended during a rollout")
def test_the_end_of_a_block_warns_only_of_a_rollout_that_it_has_not_checked():
    def begin_endless_rollout(name: str) -> None:
        kube.patch(DEPLOYMENT, {"spec": {"template": {"spec": {"nodeSelector": {"missing": name}}}}})

    def fail_during_rollout() -> None:
        with kube.run_operator(command()):
            begin_endless_rollout("second")
            raise KeyError("the test has failed")

    with LocalCluster() as kube:
        install(kube)
        with kube.run_operator(command()) as operator:
            old_pod = operator.pod
            upgrade(kube)
            wait_for_deletion(kube, old_pod)

        with (
            pytest.warns(match="rollout of the Deployment default/operator.*not checked"),
            kube.run_operator(command()),
        ):
            begin_endless_rollout("first")

        with pytest.raises(KeyError):
            fail_during_rollout()

        with kube.run_operator(command()) as operator:
            begin_endless_rollout("third")
            operator.kill()
