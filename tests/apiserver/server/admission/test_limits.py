"""LimitRanger: the default requests and limits of containers, and the limits of pods and PVCs."""

from __future__ import annotations

import pytest

from apiserver.server.admission import UPDATE
from tests.apiserver.server.admission.conftest import BY_NAME, Cluster, named, team_pod
from tests.helpers import builders

PLUGIN = BY_NAME["LimitRanger"]


def cluster(type: str, **limit) -> Cluster:
    """A cluster with this limit in the namespace team. Another namespace has another limit."""
    elsewhere = {**named("other", "elsewhere"), "spec": {"limits": [{"type": "Container", "default": {"cpu": "9"}}]}}
    return Cluster(limitranges=[elsewhere, {**named("l", "team"), "spec": {"limits": [{"type": type, **limit}]}}])


def container_with(name: str = "c", **resources) -> dict:
    return builders.container(name, resources=resources)


async def test_containers_get_missing_requests_and_limits():
    given = team_pod(containers=[container_with(limits={"cpu": "2"})], initContainers=[container_with("first")])
    defaults = {"default": {"cpu": "1", "memory": "1Gi"}, "defaultRequest": {"memory": "512Mi"}}
    found = await cluster("Container", **defaults).admit(PLUGIN, "v1 pods", given)
    assert found["spec"]["containers"][0]["resources"] == {
        "limits": {"cpu": "2", "memory": "1Gi"},
        "requests": {"memory": "512Mi"},
    }
    assert found["metadata"]["annotations"]["kubernetes.io/limit-ranger"] == (
        "LimitRanger plugin set: memory request for container c; memory limit for container c; "
        "memory request for init container first; cpu, memory limit for init container first"
    )


@pytest.mark.parametrize(
    ("limit", "resources", "message"),
    [
        ({"min": {"cpu": "200m"}}, {}, "minimum cpu usage per Container is 200m.  No request is specified"),
        (
            {"min": {"cpu": "200m"}},
            {"requests": {"cpu": "0.1"}},
            "minimum cpu usage per Container is 200m, but request is 100m",
        ),
        (
            {"max": {"memory": "1Gi"}},
            {"limits": {"memory": "1536Mi"}, "requests": {"memory": "1Gi"}},
            "maximum memory usage per Container is 1Gi, but limit is 1536Mi",
        ),
        ({"max": {"memory": "1Gi"}}, {}, "maximum memory usage per Container is 1Gi.  No limit is specified"),
        (
            {"maxLimitRequestRatio": {"cpu": "2"}},
            {"limits": {"cpu": "1"}, "requests": {"cpu": "250m"}},
            "cpu max limit to request ratio per Container is 2, but provided ratio is 4.000000",
        ),
        (
            {"maxLimitRequestRatio": {"cpu": "2"}},
            {"limits": {"cpu": "1"}},
            "cpu max limit to request ratio per Container is 2, but no request is specified or request is 0",
        ),
        (
            {"max": {"cpu": "1", "memory": "1Gi"}},
            {"limits": {"cpu": "2", "memory": "2Gi"}},
            "[maximum cpu usage per Container is 1, but limit is 2, "
            "maximum memory usage per Container is 1Gi, but limit is 2Gi]",
        ),
    ],
)
async def test_containers_outside_the_limits_are_rejected(limit, resources, message):
    given = team_pod(containers=[container_with(**resources)])
    error = await cluster("Container", **limit).reject(PLUGIN, "v1 pods", given)
    assert (error.code, error.message) == (403, f'pods "p" is forbidden: {message}')


async def test_the_limits_of_a_pod_apply_to_the_sum_of_its_containers():
    half = {"limits": {"memory": "600M"}, "requests": {"memory": "600M"}}
    two = team_pod(containers=[container_with("a", **half), container_with("b", **half)])
    limited = cluster("Pod", max={"memory": "1G"})
    await limited.admit(PLUGIN, "v1 pods", team_pod(containers=[container_with(**half)]))
    message = "maximum memory usage per Pod is 1G, but limit is 1200M"
    assert message in (await limited.reject(PLUGIN, "v1 pods", two)).message
    assert message in (await limited.reject(PLUGIN, "v1 pods", two, UPDATE, team_pod(), "resize")).message


async def test_pvcs_have_a_minimum_and_a_maximum_size():
    limited = cluster("PersistentVolumeClaim", min={"storage": "1Gi"}, max={"storage": "2Gi"})

    def team_pvc(size: str) -> dict:
        return builders.pvc("c", size, namespace="team")

    await limited.admit(PLUGIN, "v1 persistentvolumeclaims", team_pvc("2Gi"))
    for size, bound in (("500Mi", "minimum storage usage per PersistentVolumeClaim is 1Gi"), ("3Gi", "maximum")):
        error = await limited.reject(PLUGIN, "v1 persistentvolumeclaims", team_pvc(size))
        assert bound in error.message and error.message.endswith(f", but request is {size}")


async def test_a_container_without_a_name_is_left_to_validation():
    found = await cluster("Container", default={"cpu": "1"}).admit(
        PLUGIN, "v1 pods", team_pod(containers=[{"image": "i"}])
    )
    assert found["spec"]["containers"][0]["resources"] == {"limits": {"cpu": "1"}}
