"""Five bugs of a polling client, each of which shows in only one state of a pod. `delays="observed"` finds them in every run."""

from __future__ import annotations

import inspect

import polling_runner
import pytest
from kubernetes import client, config

pytestmark = pytest.mark.kube(delays="observed", observer_timeout_s=60)

# The correct code, the code that replaces it, and the error that follows.
BUGS = {
    "no pod yet": ("if not pods:", "if pods is None:", "list index out of range"),
    "no conditions": ("pod.status.conditions or []", "pod.status.conditions", "'NoneType' object is not iterable"),
    "PodInitializing": ("not in STARTING", '!= "ContainerCreating"', "cannot start: PodInitializing"),
    "logs too early": (
        'pod.status.phase != "Pending"',
        "pod.status.container_statuses",
        "is waiting to start: ContainerCreating",
    ),
    "logs of a running pod": ("line.decode() for", "line for", "expected str instance, bytes found"),
}


def check_runner(kube, run):
    """An ordinary test of the runner, which knows nothing about states."""
    with config.new_client_from_config(str(kube.kubeconfig_path)) as api:
        assert run(api, "plain", ["echo", "hello"]) == "hello\n"
        assert run(api, "prepared", ["echo", "hello"], setup=["true"]) == "hello\n"


def test_the_correct_runner_passes(kube):
    check_runner(kube, polling_runner.run)


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(kube, bug):
    correct, wrong, error = BUGS[bug]
    faulty_module = {}
    exec(inspect.getsource(polling_runner).replace(correct, wrong), faulty_module)
    with pytest.raises((IndexError, TypeError, RuntimeError, client.ApiException), match=error):
        check_runner(kube, faulty_module["run"])
