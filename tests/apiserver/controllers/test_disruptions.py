"""PodDisruptionBudgets (PDB), and the protection of PVs and PVCs that are in use."""

from __future__ import annotations

import pytest

from apiserver.errors import ignoring
from apiserver.objects.meta import format_time
from tests.apiserver.controllers.conftest import CONTAINERS, owned_by
from tests.helpers.repetitions import integration_after_rows

PDBS = "policy/v1/poddisruptionbudgets"


async def add_replica_set(world, replicas: int) -> dict:
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    metadata = {"name": "web", "namespace": "default"}
    return await world.client.create("apps/v1/replicasets", {"metadata": metadata, "spec": spec})


async def add_pdb(world, **spec) -> None:
    metadata = {"name": "budget", "namespace": "default"}
    spec = {"selector": {"matchLabels": {"app": "web"}}, **spec}
    await world.client.create(PDBS, {"metadata": metadata, "spec": spec})


async def counts(world) -> tuple[int, int, int, int]:
    """Returns (allowed disruptions, current healthy, desired healthy, expected pods)."""
    budget = await world.one(PDBS, "budget")
    status = budget["status"]
    assert status["observedGeneration"] == budget["metadata"]["generation"], "the status is not up to date"
    fields = ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods")
    return tuple(status[field] for field in fields)  # type: ignore[return-value]


async def condition(world) -> tuple[str, str]:
    (found,) = (await world.one(PDBS, "budget"))["status"]["conditions"]
    assert found["type"] == "DisruptionAllowed"
    return found["status"], found["reason"]


@pytest.mark.parametrize(
    ("spec", "expected"),
    integration_after_rows(
        2,
        [
            ({"minAvailable": 2}, (1, 3, 2, 3)),
            ({"minAvailable": "50%"}, (1, 3, 2, 4)),
            ({"maxUnavailable": 1}, (0, 3, 3, 4)),
            ({"maxUnavailable": "50%"}, (1, 3, 2, 4)),
            ({"minAvailable": 5}, (0, 3, 5, 3)),
        ],
    ),
)
async def test_a_pdb_reports_the_allowed_disruptions(world, spec, expected):
    await world.run("disruption-controller")
    owner = await add_replica_set(world, 4)
    for number in range(3):
        await world.add_pod(f"web-{number}", metadata=owned_by(owner, controller=True))
    await add_pdb(world, **spec)
    await world.settle()
    assert await counts(world) == expected
    assert await condition(world) == (("True", "SufficientPods") if expected[0] else ("False", "InsufficientPods"))


async def test_events_say_why_pods_cannot_be_evicted(world):
    await world.run("disruption-controller")
    await add_pdb(world, maxUnavailable=1)
    await world.add_pod("bare")
    await world.settle()
    message = dict(await world.events())["UnmanagedPods"]
    selector = "&LabelSelector{MatchLabels:map[string]string{app: web,},MatchExpressions:[]LabelSelectorRequirement{},}"
    assert f"(selector: {selector}) were found to be unmanaged" in message
    spec = {"minAvailable": 1, "selector": {}}
    await world.client.create(PDBS, {"metadata": {"name": "second", "namespace": "default"}, "spec": spec})
    await world.settle()
    await world.add_pod("another")
    await world.settle()
    events = dict(await world.events())
    assert events["MultiplePodDisruptionBudgets"].startswith(
        'Pod "default"/"another" matches multiple PodDisruptionBudgets.'
    )


async def test_the_scale_of_a_custom_kind_is_read(world):
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    crd_spec = {
        "group": "example.com", "scope": "Namespaced", "names": {"kind": "Proxy", "plural": "proxies"},
        "versions": [{**version, "subresources": {"scale": scale}}],
    }  # fmt: skip
    crds = "apiextensions.k8s.io/v1/customresourcedefinitions"
    await world.client.create(crds, {"metadata": {"name": "proxies.example.com"}, "spec": crd_spec})
    made = {"apiVersion": "example.com/v1", "kind": "Proxy", "metadata": {"name": "web", "namespace": "default"}}

    async def is_created() -> bool:
        with ignoring("NotFound"):  # until the CRD is established
            await world.client.create("example.com/v1/proxies", {**made, "spec": {"replicas": 3}})
            return True
        return False

    await world.until(is_created)
    await world.run("disruption-controller")
    owner = await world.one("example.com/v1/proxies", "web")
    await world.add_pod("web-0", metadata=owned_by(owner, controller=True))
    await add_pdb(world, maxUnavailable=3)
    await world.settle()
    assert await counts(world) == (1, 1, 0, 3)
    await world.client.patch("example.com/v1/proxies", "web", {"spec": {"replicas": 0}}, "default", patch_type="merge")
    await change_pdb(world, maxUnavailable=1)
    assert await counts(world) == (0, 1, 0, 0)


async def test_a_pod_being_evicted_counts_as_disrupted_for_two_minutes(world):
    await world.run("disruption-controller")
    for number in range(3):
        await world.add_pod(f"web-{number}", nodeName="node-0")
    await add_pdb(world, minAvailable=1)
    await world.settle()
    assert (await counts(world))[0] == 2
    now = "2023-11-14T22:13:20Z"
    budget = await world.one(PDBS, "budget")
    budget["status"]["disruptedPods"] = {"web-0": now, "gone": now}
    await world.client.update_status(PDBS, budget)
    await world.settle()
    assert (await counts(world))[:2] == (1, 2)
    assert list((await world.one(PDBS, "budget"))["status"]["disruptedPods"]) == ["web-0"]
    world.clock.advance(122.0)
    await world.settle()
    assert (await counts(world))[:2] == (2, 3)
    await world.client.delete("pods", "web-1", "default")
    await world.settle()
    assert (await counts(world))[:2] == (1, 2)


async def change_pdb(world, **spec) -> None:
    """Replaces the numbers of the PDB, and waits for its new status."""
    patch = {"spec": {"minAvailable": None, "maxUnavailable": None, **spec}}
    await world.client.patch(PDBS, "budget", patch, "default", patch_type="merge")
    await world.settle()


async def test_percentages_are_rounded_up_and_no_count_is_negative(world):
    owner = await add_replica_set(world, 3)
    for number in range(3):
        await world.add_pod(f"web-{number}", metadata=owned_by(owner, controller=True))
    await world.add_pod("not-ready", ready=False, metadata=owned_by(owner, controller=True))
    await add_pdb(world, minAvailable=1)
    await world.run("disruption-controller")
    for spec, expected in [
        ({"minAvailable": "34%"}, (1, 3, 2, 3)),
        ({"maxUnavailable": "34%"}, (2, 3, 1, 3)),
        ({"maxUnavailable": 0}, (0, 3, 3, 3)),
        ({"maxUnavailable": 5}, (3, 3, 0, 3)),
        ({"minAvailable": 5}, (0, 3, 5, 4)),
        ({}, (0, 3, 0, 0)),
    ]:
        await change_pdb(world, **spec)
        assert await counts(world) == expected, spec
        assert await condition(world) == (("True", "SufficientPods") if expected[0] else ("False", "InsufficientPods"))
    assert not await world.events()


async def test_one_unmanaged_pod_gives_a_warning_only_if_the_scale_is_needed(world):
    await world.add_pod("managed", metadata=owned_by(await add_replica_set(world, 1), controller=True))
    await world.add_pod("bare")
    await add_pdb(world, minAvailable=1)
    await world.run("disruption-controller")
    await world.settle()
    assert not await world.events()
    await change_pdb(world, minAvailable="100%")
    assert await counts(world) == (1, 2, 1, 1)
    assert [reason for reason, _ in await world.events()] == ["UnmanagedPods"]


async def test_a_pdb_without_a_selector_matches_no_pod(world):
    await world.add_pod("web-0")
    await add_pdb(world, minAvailable=0, selector=None)
    await world.run("disruption-controller")
    await world.settle()
    assert await counts(world) == (0, 0, 0, 0)
    assert await world.events() == [("NoPods", "No matching pods found")]


@pytest.mark.parametrize(
    ("api_version", "kind", "message"),
    [
        ("apps/v1", "ReplicaSet", 'found no controllers for pod "other"'),
        ("batch/v1", "Job", "jobs.batch does not implement the scale subresource"),
    ],
)
async def test_no_eviction_is_allowed_while_the_scale_is_unknown(world, api_version, kind, message):
    await world.add_pod("web-0", metadata=owned_by(await add_replica_set(world, 1), controller=True))
    await add_pdb(world, maxUnavailable=1)
    await world.run("disruption-controller")
    await world.settle()
    assert await counts(world) == (1, 1, 0, 1)
    owner = {"apiVersion": api_version, "kind": kind, "metadata": {"name": "other", "uid": "1"}}
    await world.add_pod("other", metadata=owned_by(owner, controller=True))
    await world.settle()
    assert await counts(world) == (0, 1, 0, 1)
    assert await condition(world) == ("False", "SyncFailed")
    assert message in dict(await world.events())["CalculateExpectedPodCountFailed"]


async def test_each_disrupted_pod_expires_at_its_own_time(world):
    for name in ("first", "second"):
        await world.add_pod(name)
    await add_pdb(world, minAvailable=0)
    now_s = world.clock.now_s()
    disrupted = {"absent": format_time(now_s), "first": format_time(now_s - 60), "second": format_time(now_s)}
    await world.client.patch_status(PDBS, "budget", {"status": {"disruptedPods": disrupted}}, "default")
    await world.run("disruption-controller")
    await world.settle()
    for delay_s, healthy in [(59, 0), (3, 1), (60, 2)]:
        world.clock.advance(delay_s)
        await world.settle()
        assert (await counts(world))[1] == healthy
    assert [reason for reason, _ in await world.events()] == ["NotDeleted", "NotDeleted"]


async def test_a_deleted_pvc_is_kept_while_a_pod_uses_it(world):
    await world.run("persistentvolumeclaim-protection-controller")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    metadata = {"name": "data", "namespace": "default"}
    await world.client.create("persistentvolumeclaims", {"metadata": metadata, "spec": spec})
    await world.settle()
    found = await world.one("persistentvolumeclaims", "data")
    assert found["metadata"]["finalizers"] == ["kubernetes.io/pvc-protection"]
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    await world.add_pod("user", nodeName="node-0", volumes=[volume])
    await world.add_pod("without-node", volumes=[volume])
    await world.client.delete("persistentvolumeclaims", "data", "default")
    await world.settle()
    assert await world.names("persistentvolumeclaims") == ["data"]
    await world.finish("user")
    await world.settle()
    assert await world.names("persistentvolumeclaims") == ["data"], "the pod has ended, but still names the claim"
    await world.client.delete("pods", "user", "default", grace_period_s=0)
    await world.settle()
    assert not await world.names("persistentvolumeclaims")


async def test_a_deleted_pv_is_kept_while_it_is_bound(world):
    await world.run("persistentvolume-protection-controller")
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/tmp/x"}}
    await world.client.create("persistentvolumes", {"metadata": {"name": "disk"}, "spec": spec})
    await world.settle()
    await world.client.patch_status("persistentvolumes", "disk", {"status": {"phase": "Bound"}})
    await world.client.delete("persistentvolumes", "disk")
    await world.settle()
    assert (await world.one("persistentvolumes", "disk", None))["metadata"]["finalizers"]
    await world.client.patch_status("persistentvolumes", "disk", {"status": {"phase": "Released"}})
    await world.settle()
    assert not await world.names("persistentvolumes", None)


async def test_conditions_of_other_controllers_are_kept(world):
    await add_pdb(world, minAvailable=1)
    other = {"type": "Audited", "status": "True", "reason": "Test", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    await world.client.patch_status(PDBS, "budget", {"status": {"conditions": [other]}}, "default", patch_type="merge")
    await world.run("disruption-controller")
    await world.settle()
    conditions = (await world.one(PDBS, "budget"))["status"]["conditions"]
    assert [c.get("type") for c in conditions] == ["Audited", "DisruptionAllowed"]
