"""Requests and limits of containers and pods."""

from __future__ import annotations

from typing import Any

from apiserver.objects.kinds.pod_template.resources import default_pod_resources
from apiserver.objects.semantics.resources import pod_quantities, pod_requests
from tests.apiserver.objects.kinds.cases import validation

test_validation = validation("""
Pod minimal
spec.containers.0.resources = {"requests": {"cpu": "-1", "pods": "1", "a.b/c": "1"}}
> spec.containers[0].resources.requests[cpu]: Invalid value: "-1": must be greater than or equal to 0
> spec.containers[0].resources.requests[pods]: Invalid value: "pods": must be a standard resource for containers
> spec.containers[0].resources.limits: Required value: Limit must be set for non overcommitable resources

Pod minimal
spec.containers.0.resources = {"limits": {"hugepages-2Mi": "2Mi"}, "requests": {"hugepages-2Mi": "2Mi"}}
> spec.containers[0].resources: Forbidden: HugePages require cpu or memory

Pod minimal
spec.containers.0.resources = {"limits": {"example.com/gpu": "2"}, "requests": {"example.com/gpu": "1"}}
> spec.containers[0].resources.requests: Invalid value: "1": must be equal to example.com/gpu limit of 2
""")


def _container(requests: dict[str, str] | None = None, limits: dict[str, str] | None = None, **more: Any) -> Any:
    return {"name": "c", "resources": {"requests": requests or {}, "limits": limits or {}}, **more}


def test_pod_requests_default_to_those_of_containers_then_to_limits():
    spec = {
        "containers": [_container({"cpu": "100m"}), _container({"cpu": "200m"})],
        "resources": {"limits": {"cpu": "1", "memory": "1Gi"}},
    }
    default_pod_resources(spec)
    assert spec["resources"] == {
        "limits": {"cpu": "1", "memory": "1Gi"},
        "requests": {"cpu": "300m", "memory": "1Gi"},
    }


def test_pod_requests_cover_the_init_container_that_needs_most():
    spec = {
        "initContainers": [
            _container({"memory": "64Mi"}, restartPolicy="Always"),
            _container({"memory": "512Mi"}),
        ],
        "containers": [_container({"memory": "256Mi"})],
        "resources": {"limits": {"memory": "1Gi"}},
    }
    default_pod_resources(spec)
    assert spec["resources"]["requests"] == {"memory": "576Mi"}  # with the sidecar, which is already running


def test_a_large_init_container_before_a_sidecar():
    """The init container exits before the sidecar starts, so their requests are not added up."""
    spec = {
        "initContainers": [_container({"cpu": "5"}), _container({"cpu": "2"}, restartPolicy="Always")],
        "containers": [_container({"cpu": "1"})],
    }
    assert pod_requests(spec) == {"cpu": 5000}
    assert pod_quantities(spec, "requests") == {"cpu": "5"}


def test_requests_of_the_pod_replace_the_sum_of_its_containers():
    spec = {"containers": [_container({"cpu": "1", "memory": "1Ki"})], "resources": {"requests": {"cpu": "3"}}}
    assert pod_requests(spec | {"overhead": {"cpu": "1"}}) == {"cpu": 4000, "memory": 1024}


def test_pod_limits_have_defaults_if_all_containers_have_limits():
    spec = {
        "containers": [_container(limits={"cpu": "1", "memory": "1Gi"}), _container(limits={"cpu": "500m"})],
        "resources": {"requests": {"cpu": "100m"}},
    }
    default_pod_resources(spec)
    assert spec["resources"] == {"requests": {"cpu": "100m"}, "limits": {"cpu": "1500m"}}


def test_pod_level_resources_cover_what_containers_ask_for_besides():
    spec = {
        "containers": [_container({"cpu": "1", "memory": "1Gi"}, {"cpu": "2"})],
        "resources": {"requests": {"cpu": "3"}},
    }
    default_pod_resources(spec)
    assert spec["resources"] == {"requests": {"cpu": "3", "memory": "1Gi"}, "limits": {"cpu": "3"}}


def test_limits_that_default_no_request_add_no_empty_requests():
    spec = {"containers": [_container()], "resources": {"limits": {"other": "2"}}}
    default_pod_resources(spec)
    assert spec["resources"] == {"limits": {"other": "2"}}


def test_pods_without_pod_level_resources_get_none():
    spec = {"containers": [_container({"cpu": "1"})]}
    default_pod_resources(spec)
    assert "resources" not in spec


def test_many_containers_and_resources_are_summed_in_linear_time():
    """A quadratic algorithm would take minutes."""
    containers = [{"name": f"c{number}"} for number in range(3000)]
    requests = {f"example.com/{number}": "1Ki" for number in range(15_000)}
    spec = {"containers": [*containers, {"name": "last", "resources": {"requests": requests}}]}
    assert pod_quantities(spec, "requests") == requests
