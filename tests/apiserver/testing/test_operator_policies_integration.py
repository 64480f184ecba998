"""The process of `run_operator` is no better off than its pod, whose NetworkPolicies may deny it the API server."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.processes.policy_check import find_policy_warning
from tests.apiserver.testing.replicas import DEPLOYMENT, command, create_site, install
from tests.helpers.builders import network_policy

SEALED = network_policy("sealed", egress=[])
TO_API_SERVER = network_policy("api-server", "operator", egress=[{"ports": [{"port": 443}, {"port": 6443}]}])
DENIAL = "no egress rule of the NetworkPolicy default/sealed allows pod/operator-.* to connect to the API server"


@pytest.fixture
def kube():
    with LocalCluster() as cluster:
        yield cluster


def test_a_denial_fails_a_wait_for_rest_and_the_end_of_the_block(kube):
    install(kube)
    with pytest.raises(AssertionError, match=DENIAL), kube.run_operator(command()):
        kube.apply(SEALED)
        create_site(kube)
        with pytest.raises(AssertionError, match=DENIAL):
            kube.settle()


def test_a_denial_that_a_later_policy_ends_is_no_failure(kube):
    install(kube)
    with kube.run_operator(command()) as operator:
        kube.apply(SEALED)
        with pytest.raises(AssertionError, match=DENIAL):
            operator.wait_idle()
        kube.apply(TO_API_SERVER)
        kube.settle()


@pytest.mark.parametrize(("replicas", "options"), [(0, {}), (1, {"check_network_policies": False})])
def test_an_invented_pod_is_exempt_and_an_option_turns_the_check_off(kube, replicas, options):
    install(kube, replicas=replicas)
    kube.apply(SEALED)
    with kube.run_operator(command(), **options):
        assert create_site(kube)["version"] == "one"


def test_the_warning_of_explore_and_load_names_the_policy(kube):
    def find_warning() -> str:
        return thread_of(kube).run(find_policy_warning, backend_of(kube), kube.get(DEPLOYMENT))

    install(kube)
    kube.apply(SEALED)
    assert "default/sealed allows deployment/operator to connect to the API server" in find_warning()
    kube.apply(TO_API_SERVER)
    assert find_warning() == ""
