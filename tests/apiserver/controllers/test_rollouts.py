"""Deployments: rollouts, scaling and history, and the ReplicaSets that create the pods. The tests make pods ready."""

from __future__ import annotations

import asyncio
import copy

import pytest

from apiserver.client import InformerFactory
from apiserver.errors import StatusError
from tests.helpers.builders import deployment, workload

LABELS = {"app": "web"}


class Rollout:
    """The Deployment "web" with its pods and ReplicaSets."""

    def __init__(self, api, client, clock, eventually) -> None:
        self.api, self.client, self.clock, self.eventually = api, client, clock, eventually

    def pods(self, image: str | None = None) -> list[dict]:
        """Returns the pods that are not being deleted, optionally only those of one image."""
        found = [pod for pod in self.api.all("pods") if not pod["metadata"].get("deletionTimestamp")]
        return [p for p in found if image is None or p["spec"]["containers"][0]["image"] == image]

    def sets(self) -> dict[int, int]:
        """Returns spec.replicas of the ReplicaSets, by revision."""
        return {
            int(r["metadata"]["annotations"]["deployment.kubernetes.io/revision"]): r["spec"]["replicas"]
            for r in self.api.all("replicasets")
        }

    def status(self) -> dict:
        return self.api.one("deployments", "web").get("status", {})

    def condition(self, type: str) -> tuple[str, str]:
        """Returns the condition's status and reason."""
        for condition in self.status().get("conditions", ()):
            if condition["type"] == type:
                return condition["status"], condition["reason"]
        return "", ""

    async def make_ready(self, *pods: dict) -> None:
        for pod in pods or self.pods():
            since = "2023-11-14T22:13:20Z"
            status = {
                "phase": "Running",
                "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": since}],
            }
            try:
                await self.client.patch_status("pods", pod["metadata"]["name"], {"status": status}, "default")
            except StatusError as error:
                assert error.reason == "NotFound"  # a controller has deleted it

    async def roll_out(self) -> None:
        """Makes new pods ready until the rollout is finished."""
        for _ in range(60):
            if self.is_finished():
                return
            await self.make_ready()
            await self.eventually(lambda: self.is_finished() or any(map(_is_pending, self.pods())), turns=200)
        raise AssertionError(f"the rollout does not finish: {self.status()} {self.sets()}")

    def is_finished(self) -> bool:
        current, status = self.api.one("deployments", "web"), self.status()
        counts = [status.get(f, 0) for f in ("replicas", "updatedReplicas", "availableReplicas", "readyReplicas")]
        seen = status.get("observedGeneration") == current["metadata"]["generation"]
        return seen and counts == [current["spec"]["replicas"]] * 4

    async def edit(self, **spec) -> None:
        await self.client.patch("apps/v1/deployments", "web", {"spec": spec}, "default")

    async def set_image(self, image: str) -> None:
        await self.edit(template={"spec": {"containers": [{"name": "web", "image": image}]}})


def _is_pending(pod: dict) -> bool:
    return pod["status"]["phase"] == "Pending"


@pytest.fixture
async def rollout(run, api, client, clock, eventually) -> Rollout:
    run("deployment-controller", "replicaset-controller")
    return Rollout(api, client, clock, eventually)


async def test_a_deployment_creates_pods_and_reports_their_status(rollout):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=3))
    await rollout.eventually(lambda: len(rollout.pods()) == 3)
    (replica_set,) = rollout.api.all("replicasets")
    template_hash = replica_set["metadata"]["labels"]["pod-template-hash"]
    assert replica_set["metadata"]["name"] == f"web-{template_hash}"
    assert set(template_hash) <= set("bcdfghjklmnpqrstvwxz2456789")
    for pod in rollout.pods():
        assert pod["metadata"]["labels"] == {**LABELS, "pod-template-hash": template_hash}
        assert pod["metadata"]["ownerReferences"][0]["uid"] == replica_set["metadata"]["uid"]
    await rollout.eventually(lambda: rollout.condition("Available") == ("False", "MinimumReplicasUnavailable"))
    await rollout.roll_out()
    assert rollout.status()["readyReplicas"] == 3
    assert rollout.condition("Available") == ("True", "MinimumReplicasAvailable")
    assert rollout.condition("Progressing") == ("True", "NewReplicaSetAvailable")
    annotations = rollout.api.one("deployments", "web")["metadata"]["annotations"]
    assert annotations["deployment.kubernetes.io/revision"] == "1"


@pytest.mark.integration
async def test_scaling_up_and_down(rollout):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=3))
    await rollout.eventually(lambda: len(rollout.pods()) == 3)
    await rollout.roll_out()
    await rollout.client.scale("apps/v1/deployments", "web", "default", 10)
    await rollout.eventually(lambda: len(rollout.pods()) == 10)
    await rollout.roll_out()
    await rollout.edit(replicas=2)
    await rollout.eventually(lambda: len(rollout.pods()) == 2 and rollout.is_finished())
    assert len(rollout.api.all("replicasets")) == 1


@pytest.mark.integration
async def test_a_rolling_update_respects_max_surge_and_max_unavailable(rollout):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=4))
    await rollout.eventually(lambda: len(rollout.pods()) == 4)
    await rollout.roll_out()
    rolling = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}}
    await rollout.edit(strategy=rolling)
    await rollout.set_image("web:2")
    most, least = 0, 99
    for _ in range(60):
        if rollout.is_finished():
            break
        new_pending = [pod for pod in rollout.pods("web:2") if _is_pending(pod)]
        if new_pending:
            await rollout.make_ready(new_pending[0])
        rollout.clock.advance(0.01)
        for _ in range(40):
            await asyncio.sleep(0)
            most = max(most, len(rollout.pods()))
            least = min(least, sum(not _is_pending(pod) for pod in rollout.pods()))
    assert rollout.is_finished()
    assert most <= 5 and least >= 3
    assert len(rollout.pods("web:2")) == 4 and not rollout.pods("web:1")
    assert rollout.sets() == {1: 0, 2: 4}


@pytest.mark.integration
async def test_a_failing_update_keeps_enough_old_pods_and_can_be_undone(rollout, settle):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=4))
    await rollout.eventually(lambda: len(rollout.pods()) == 4)
    await rollout.roll_out()
    await rollout.set_image("web:bad")
    # maxSurge and maxUnavailable are 25%, which is 1 pod each.
    await rollout.eventually(lambda: len(rollout.pods("web:bad")) == 2)
    await settle()
    assert len(rollout.pods("web:1")) == 3
    await rollout.eventually(
        lambda: rollout.condition("Progressing") == ("False", "ProgressDeadlineExceeded"), step_s=5.0
    )
    await rollout.set_image("web:1")
    await rollout.eventually(lambda: len(rollout.pods("web:1")) == 4 and not rollout.pods("web:bad"))
    await rollout.roll_out()
    assert rollout.sets() == {3: 4, 2: 0}, "the old ReplicaSet must be reused, with a new revision"
    (reused,) = [r for r in rollout.api.all("replicasets") if r["spec"]["replicas"]]
    assert reused["metadata"]["annotations"]["deployment.kubernetes.io/revision-history"] == "1"


async def test_recreate_stops_all_old_pods_before_the_first_new_one(rollout, settle):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=2, strategy={"type": "Recreate"}))
    await rollout.eventually(lambda: len(rollout.pods()) == 2)
    for pod in rollout.pods():
        await rollout.client.bind(pod["metadata"]["name"], "default", "node-0")
    await rollout.roll_out()
    await rollout.set_image("web:2")
    await rollout.eventually(lambda: not rollout.pods("web:1"))
    await settle()
    assert len(rollout.api.all("pods")) == 2, "new pods were created before the old ones had stopped"
    for pod in rollout.api.all("pods"):
        await rollout.client.delete("pods", pod["metadata"]["name"], "default", grace_period_s=0)
    await rollout.eventually(lambda: len(rollout.pods("web:2")) == 2)


@pytest.mark.integration
async def test_a_paused_deployment_is_scaled_but_not_updated(rollout, settle):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=2))
    await rollout.eventually(lambda: len(rollout.pods()) == 2)
    await rollout.roll_out()
    await rollout.edit(paused=True)
    await rollout.set_image("web:2")
    await rollout.edit(replicas=4)
    await rollout.eventually(lambda: len(rollout.pods("web:1")) == 4)
    await settle()
    assert not rollout.pods("web:2")
    assert rollout.condition("Progressing") == ("Unknown", "DeploymentPaused")
    await rollout.edit(paused=False)
    await rollout.eventually(lambda: rollout.pods("web:2"))
    await rollout.roll_out()
    assert rollout.condition("Progressing") == ("True", "NewReplicaSetAvailable")


async def test_progress_is_not_judged_while_a_deployment_is_paused(rollout, settle):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=2))
    await rollout.eventually(lambda: len(rollout.pods()) == 2)
    await rollout.roll_out()
    seen: list[str] = []

    def note(changed: dict) -> None:
        progressing = next(c for c in changed["status"]["conditions"] if c["type"] == "Progressing")
        if progressing["reason"] not in seen[-1:]:
            seen.append(progressing["reason"])

    async with InformerFactory(rollout.client, rollout.clock) as informers:
        informers.informer("apps/v1/deployments").add_handler(on_change=note)
        await rollout.edit(paused=True)
        for replicas in (3, 1):
            await rollout.edit(replicas=replicas)
            await rollout.eventually(lambda replicas=replicas: len(rollout.pods()) == replicas)
        await rollout.make_ready()
        await settle()
        await rollout.edit(paused=False)
        await rollout.eventually(lambda: len(seen) == 4)
    assert seen == ["NewReplicaSetAvailable", "DeploymentPaused", "DeploymentResumed", "NewReplicaSetAvailable"]


async def test_only_changes_by_users_are_new_generations(rollout):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=1))
    for generation, image in enumerate(("web:1", "web:2", "web:3"), start=1):
        await rollout.set_image(image)
        await rollout.eventually(lambda image=image: rollout.pods(image))
        await rollout.roll_out()
        metadata = rollout.api.one("deployments", "web")["metadata"]
        assert metadata["generation"] == generation
        assert metadata["annotations"]["deployment.kubernetes.io/revision"] == str(generation)


@pytest.mark.integration
async def test_old_replica_sets_beyond_the_history_limit_are_deleted(rollout):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=1, revisionHistoryLimit=1))
    for number in range(1, 5):
        await rollout.set_image(f"web:{number}")
        await rollout.eventually(lambda number=number: rollout.pods(f"web:{number}"))
        await rollout.roll_out()
    await rollout.eventually(lambda: len(rollout.sets()) == 2)
    assert rollout.sets() == {3: 0, 4: 1} or rollout.sets() == {4: 0, 5: 1}


async def test_a_deleted_pod_is_replaced_before_it_has_stopped(rollout):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=2))
    await rollout.eventually(lambda: len(rollout.pods()) == 2)
    victim = rollout.pods()[0]["metadata"]["name"]
    await rollout.client.bind(victim, "default", "node-0")
    await rollout.client.delete("pods", victim, "default")
    await rollout.eventually(lambda: len(rollout.pods()) == 2)
    assert len(rollout.api.all("pods")) == 3


async def test_pods_are_adopted_and_released_by_their_labels(rollout):
    orphan = {
        "metadata": {"name": "orphan", "namespace": "default", "labels": LABELS | {"pod-template-hash": "x"}},
        "spec": {"containers": [{"name": "web", "image": "web:0"}]},
    }
    await rollout.client.create("pods", orphan)
    await rollout.client.create("apps/v1/replicasets", workload("ReplicaSet", replicas=2))
    await rollout.eventually(lambda: len(rollout.pods()) == 2)
    await rollout.eventually(lambda: rollout.api.one("pods", "orphan")["metadata"].get("ownerReferences"))
    patch = {"metadata": {"labels": {"app": "other"}}}
    await rollout.client.patch("pods", "orphan", patch, "default")
    await rollout.eventually(lambda: not rollout.api.one("pods", "orphan")["metadata"].get("ownerReferences"))
    await rollout.eventually(lambda: len(rollout.pods()) == 3)


@pytest.mark.integration
async def test_after_a_rejection_pods_are_retried_in_small_batches(rollout, settle):
    posts = "POST /api/v1/namespaces/default/pods"
    rollout.api.fail(posts, StatusError(403, "Forbidden", "exceeded quota"), times=3)
    await rollout.client.create("apps/v1/deployments", deployment(replicas=100))
    await settle()
    assert rollout.api.requests.count(posts) <= 3, "the controller did not stop after a rejection"
    await rollout.eventually(lambda: len(rollout.pods()) == 100)
    assert rollout.api.requests.count(posts) == 103


@pytest.mark.integration
async def test_interrupted_watches_do_not_cause_surplus_pods(rollout, settle):
    await rollout.client.create("apps/v1/deployments", deployment(replicas=5))
    await rollout.eventually(lambda: len(rollout.pods()) == 5)
    for _ in range(3):
        rollout.api.hang_up()
        rollout.api.compact()
        await rollout.edit(replicas=len(rollout.pods()) + 3)
        expected = len(rollout.pods()) + 3
        await rollout.eventually(lambda expected=expected: len(rollout.pods()) == expected, step_s=0.5)
        await settle()
        assert len(rollout.pods()) == expected


async def test_controllers_do_not_modify_the_deployment_spec(rollout, api):
    """The fixture `api` also checks that no controller modifies the objects that it shares with the server."""
    await rollout.client.create("apps/v1/deployments", deployment(replicas=3))
    before = copy.deepcopy(api.one("deployments", "web")["spec"])
    await rollout.eventually(lambda: len(rollout.pods()) == 3)
    await rollout.roll_out()
    assert api.one("deployments", "web")["spec"] == before
