"""DaemonSets: one pod on every matching node, and rolling updates."""

from __future__ import annotations

import pytest

from tests.apiserver.transports import PassingTransport
from tests.helpers import builders

CONTAINERS = [{"name": "c", "image": "agent:1"}]
SETS = "apps/v1/daemonsets"


@pytest.fixture
async def daemons(world):
    for number in range(3):
        await add_node(world, f"node-{number}")
    await world.run("daemonset-controller")
    return world


async def add_node(world, name: str) -> None:
    """Adds a node. node-0 has the label disk=ssd, and all other nodes disk=hdd."""
    await world.add_node(name, {"kubernetes.io/hostname": name, "disk": "ssd" if name == "node-0" else "hdd"})


def daemon_set(template_spec: dict | None = None, **spec) -> dict:
    template_spec = {"containers": CONTAINERS, **(template_spec or {})}
    return builders.workload("DaemonSet", "agent", template_spec=template_spec, **spec)


def node_of(pod: dict) -> str:
    """Returns the node that the pod's affinity requires."""
    required = pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    (term,) = required["nodeSelectorTerms"]
    (field,) = term["matchFields"]
    assert (field["key"], field["operator"]) == ("metadata.name", "In")
    return field["values"][0]


async def nodes_with_pods(world) -> list[str]:
    return sorted(node_of(pod) for pod in (await world.undeleted_pods()).values())


async def images(world) -> dict[str, list[str]]:
    """Returns the images of the pods on each node."""
    found: dict[str, list[str]] = {}
    for pod in (await world.undeleted_pods()).values():
        found.setdefault(node_of(pod), []).append(pod["spec"]["containers"][0]["image"])
    return {node: sorted(found[node]) for node in sorted(found)}


async def status(world) -> dict:
    return (await world.one(SETS, "agent"))["status"]


async def set_image(world, image: str) -> None:
    patch = {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": image}]}}}}
    await world.client.patch(SETS, "agent", patch, "default", patch_type="strategic")


async def test_each_node_gets_one_pod_by_node_affinity(daemons):
    await daemons.client.create(SETS, daemon_set())
    await daemons.settle()
    assert await nodes_with_pods(daemons) == ["node-0", "node-1", "node-2"]
    pod = next(iter((await daemons.pods()).values()))
    tolerated = {(t["key"], t["effect"]) for t in pod["spec"]["tolerations"] if t["operator"] == "Exists"}
    assert {
        ("node.kubernetes.io/not-ready", "NoExecute"),
        ("node.kubernetes.io/unreachable", "NoExecute"),
        ("node.kubernetes.io/disk-pressure", "NoSchedule"),
        ("node.kubernetes.io/memory-pressure", "NoSchedule"),
        ("node.kubernetes.io/pid-pressure", "NoSchedule"),
        ("node.kubernetes.io/unschedulable", "NoSchedule"),
    } <= tolerated
    (revision,) = await daemons.all("apps/v1/controllerrevisions")
    labels = pod["metadata"]["labels"]
    assert labels["controller-revision-hash"] == revision["metadata"]["labels"]["controller-revision-hash"]
    await daemons.ready()
    await daemons.settle()
    assert await status(daemons) == {
        "currentNumberScheduled": 3,
        "numberMisscheduled": 0,
        "desiredNumberScheduled": 3,
        "numberReady": 3,
        "observedGeneration": 1,
        "updatedNumberScheduled": 3,
        "numberAvailable": 3,
    }


async def test_pods_have_labels_for_the_generation_of_their_template(daemons):
    await daemons.client.create(SETS, daemon_set())
    await daemons.settle()
    assert {p["metadata"]["labels"]["pod-template-generation"] for p in (await daemons.pods()).values()} == {"1"}


async def test_pods_are_added_and_removed_when_nodes_change(daemons):
    await daemons.client.create(SETS, daemon_set({"nodeSelector": {"disk": "hdd"}}))
    await daemons.settle()
    assert await nodes_with_pods(daemons) == ["node-1", "node-2"]
    await add_node(daemons, "node-3")
    await daemons.client.patch("nodes", "node-1", {"metadata": {"labels": {"disk": "ssd"}}})
    await daemons.settle()
    assert await nodes_with_pods(daemons) == ["node-2", "node-3"]
    taints = [{"key": "gone", "effect": "NoExecute"}]
    await daemons.client.patch("nodes", "node-2", {"spec": {"taints": taints}})
    await daemons.settle()
    assert await nodes_with_pods(daemons) == ["node-3"]


async def test_an_existing_pod_stays_after_a_new_no_schedule_taint(daemons):
    await daemons.client.create(SETS, daemon_set())
    await daemons.settle()
    taints = [{"key": "full", "effect": "NoSchedule"}]
    await daemons.client.patch("nodes", "node-2", {"spec": {"taints": taints}})
    await daemons.settle()
    assert await nodes_with_pods(daemons) == ["node-0", "node-1", "node-2"]
    assert (await status(daemons))["numberMisscheduled"] == 1


@pytest.mark.integration
async def test_a_rolling_update_replaces_one_pod_at_a_time(daemons):
    await daemons.client.create(SETS, daemon_set())
    await daemons.settle()
    await daemons.ready()
    await daemons.settle()
    await set_image(daemons, "agent:2")
    for updated in (1, 2, 3):
        await daemons.settle()
        found = [image for node in (await images(daemons)).values() for image in node]
        assert found.count("agent:2") == updated and len(found) == 3
        await daemons.ready()
    await daemons.settle()
    assert (await status(daemons))["updatedNumberScheduled"] == 3
    assert [r["revision"] for r in await daemons.all("apps/v1/controllerrevisions")] == [1, 2]


async def test_with_surge_the_new_pod_starts_before_the_old_one_stops(daemons):
    rolling = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    await daemons.client.create(SETS, daemon_set(updateStrategy=rolling))
    await daemons.settle()
    await daemons.ready()
    await daemons.settle()
    await set_image(daemons, "agent:2")
    await daemons.settle()
    both = [node for node, found in (await images(daemons)).items() if found == ["agent:1", "agent:2"]]
    assert len(both) == 1
    await daemons.ready()
    await daemons.settle()
    assert (await images(daemons))[both[0]] == ["agent:2"]


async def test_on_delete_replaces_a_pod_only_after_its_deletion(daemons):
    await daemons.client.create(SETS, daemon_set(updateStrategy={"type": "OnDelete"}))
    await daemons.settle()
    await daemons.ready()
    await set_image(daemons, "agent:2")
    await daemons.settle()
    assert {i for found in (await images(daemons)).values() for i in found} == {"agent:1"}
    await daemons.client.delete("pods", next(iter(await daemons.pods())), "default")
    await daemons.settle()
    assert sorted(i for found in (await images(daemons)).values() for i in found) == ["agent:1", "agent:1", "agent:2"]


async def test_a_failed_pod_is_replaced(daemons):
    await daemons.client.create(SETS, daemon_set())
    await daemons.settle()
    name, pod = next(iter((await daemons.pods()).items()))
    await daemons.finish(name, code=1)
    await daemons.settle()
    assert name not in await daemons.pods()
    assert await nodes_with_pods(daemons) == ["node-0", "node-1", "node-2"]
    message = f"Found failed daemon pod default/{name} on node {node_of(pod)}, will try to kill it"
    assert ("FailedDaemonPod", message) in await daemons.events()


async def test_failures_long_ago_do_not_delay_the_replacement_of_a_pod(world):
    manager = await world.run("daemonset-controller")
    controller, agent = manager.controllers["daemonset-controller"], {"metadata": {"uid": "u"}}

    def may_replace(after_s: float) -> bool:
        world.clock.advance(after_s)
        return controller._may_replace("default/agent", agent, "node-0")

    assert all(may_replace(900) for _ in range(12))
    assert not may_replace(899)
    assert may_replace(3600)
    assert may_replace(1), "the first delay was longer than a second"


async def test_a_pod_that_never_appears_in_the_watch_is_created_again(world):
    """This happens if a pod is deleted while the watch is interrupted. The controller waits five minutes for its event.

    Here, a dry run simulates that: the server responds with 201 but stores no pod.
    """

    class FirstPodAsDryRun(PassingTransport):
        dry_runs = 0

        async def request(self, method, path, *, query=(), **rest):
            if method == "POST" and path.endswith("/pods") and not self.dry_runs:
                self.dry_runs += 1
                query = [*query, ("dryRun", "All")]
            return await super().request(method, path, query=query, **rest)

    transport = world.connect_through(FirstPodAsDryRun)
    await add_node(world, "node-0")
    await world.run("daemonset-controller")
    await world.client.create(SETS, daemon_set())
    await world.settle()
    assert transport.dry_runs and await nodes_with_pods(world) == []
    world.clock.advance(300)
    await world.settle()
    assert await nodes_with_pods(world) == ["node-0"]
