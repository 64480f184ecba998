"""The Deployment controller: keeps one ReplicaSet per template revision, and rolls replicas over to the newest.

Each reconcile takes one step and writes the status. The resulting change triggers the next reconcile:

    adopt ReplicaSets ─┬─ Deployment being deleted ──► status only
                       ├─ paused, or spec.replicas changed ──► resize all in proportion ──► status
                       └─ find or create the new ReplicaSet ─┬─ RollingUpdate: grow the new one, or else shrink the old ones
                                                             └─ Recreate: shrink the old ones to 0, wait for their pods,
                                                                then grow the new one
                          when complete: delete old ReplicaSets beyond revisionHistoryLimit

rollout.py computes the sizes, status.py the status. A write fails with a Conflict if the cached object is
stale, and the Deployment is then requeued.

Upstream: pkg/controller/deployment.
"""

from __future__ import annotations

from contextlib import suppress

from apiserver.client import (
    controller_of,
    find_condition,
    is_deleting,
    is_finished,
    key_of,
)
from apiserver.client.selection import SelectorIndex
from apiserver.controllers.controller import ControllerContext, ObjectController, delete_object
from apiserver.controllers.deployment.rollout import (
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    REVISION,
    REVISION_HISTORY,
    TEMPLATE_HASH,
    Resize,
    desired,
    expired_history,
    is_recreate,
    is_scaling,
    next_new_size,
    replica_set_name,
    resolve_limits,
    same_template,
    scale,
    scale_down_old,
    template_hash,
    with_hash,
)
from apiserver.controllers.deployment.status import (
    build_status,
    calculate_status,
    deadline_in_s,
    has_deadline,
    is_complete,
    set_deployment_condition,
    start_progress_deadline,
    sync_paused_condition,
)
from apiserver.controllers.workload.ownership import (
    claim,
    controller_reference,
    index_orphans,
    owner_of,
    selector_matches,
    selector_of,
)
from apiserver.controllers.workload.pod_control import is_namespace_terminating
from apiserver.controllers.workload.pods import annotation_int, oldest_first
from apiserver.errors import StatusError
from apiserver.objects import api
from apiserver.objects.meta import deep_copy

_NOT_COPIED = (
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    "deprecated.deployment.rollback.to",
)


class DeploymentController(ObjectController[api.Deployment]):
    resource = api.DEPLOYMENTS

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._sets = context.informers.informer(api.REPLICA_SETS)
        self._pods = context.informers.informer(api.PODS)
        self._recorder = context.recorder("deployment-controller")
        index_orphans(self._sets)
        self._selectors = SelectorIndex()
        self._selectors.follow(self._objects, selector_of)
        self._sets.add_handler(
            on_add=self._replica_set_changed, on_update=self._replica_set_updated, on_delete=self._replica_set_changed
        )
        self._pods.add_handler(on_delete=self._pod_deleted)

    # ------------------------------------------------------------------------------------------------ events

    def _replica_set_changed(self, replica_set: api.ReplicaSet) -> None:
        owner = owner_of(replica_set, "Deployment", self._objects)
        if owner is not None:
            self.enqueue(owner)
        elif controller_of(replica_set) is None:
            # An orphan: any Deployment whose selector matches may adopt it.
            for key in self._selectors.find_selecting(replica_set):
                self.queue.add(key)

    def _replica_set_updated(self, old: api.ReplicaSet, replica_set: api.ReplicaSet) -> None:
        # If the ReplicaSet was released or has another owner now, its former owner has to replace it.
        former = owner_of(old, "Deployment", self._objects)
        if former is not None:
            self.enqueue(former)
        self._replica_set_changed(replica_set)

    def _pod_deleted(self, pod: api.Pod) -> None:
        """Enqueues the pod's Deployment if it uses Recreate: ReplicaSet status does not show when old pods are gone."""
        replica_set = owner_of(pod, "ReplicaSet", self._sets)
        owner = owner_of(replica_set, "Deployment", self._objects) if replica_set is not None else None
        if owner is not None and is_recreate(owner):
            self.enqueue(owner)

    # ------------------------------------------------------------------------------------------------ reconcile

    async def reconcile_object(self, key: str, cached: api.Deployment) -> None:
        if self._is_held("Deployment", cached):
            return
        # The steps change its annotations and status, and the cached object is shared.
        deployment = deep_copy(cached)
        sets = await claim(self._client, api.REPLICA_SETS, deployment, self._sets, selector_matches(deployment))
        new = _find_new(deployment, sets)
        old = [replica_set for replica_set in sets if replica_set is not new]
        now_s, is_paused = self._clock.now_s(), bool(deployment["spec"].get("paused"))
        if is_deleting(deployment):
            await self._write_status(deployment, calculate_status(deployment, new, old, now_s))
            return
        if sync_paused_condition(deployment, now_s):
            # The copy is stale after this write, whose event triggers the next reconcile.
            await self._client.update_status(api.DEPLOYMENTS, deployment)
            return
        # Scaling goes before the rollout, whose steps assume that the ReplicaSets are sized for spec.replicas.
        if is_paused or is_scaling(deployment, sets):
            # A missing ReplicaSet is not created here: that would start a rollout, even of a paused Deployment.
            if new is not None:
                new = await self._ensure_new(deployment, new, old, now_s)
            new, old = await self._resize_all(deployment, new, old, scale(deployment, new, old))
            # A paused Deployment never reaches the pruning below.
            if is_paused:
                await self._prune_history(deployment, old)
            await self._write_status(deployment, calculate_status(deployment, new, old, now_s))
            return
        advance = self._recreate if is_recreate(deployment) else self._rolling_update
        new, old = await advance(deployment, new, old, now_s)
        status = build_status(deployment, new, old, now_s)
        await self._write_status(deployment, status)
        if is_complete(deployment, status):
            await self._prune_history(deployment, old)
        self._requeue_for_deadline(key, deployment, status, now_s)

    async def _rolling_update(
        self, deployment: api.Deployment, new: api.ReplicaSet | None, old: list[api.ReplicaSet], now_s: float
    ) -> tuple[api.ReplicaSet, list[api.ReplicaSet]]:
        new = await self._ensure_new(deployment, new, old, now_s)
        size = next_new_size(deployment, [*old, new], new)
        # Growing comes first, because new pods that are available allow more old ones to go. Shrinking waits for the next
        # reconcile, which this write triggers.
        if size != desired(new):
            return await self._resize(deployment, Resize(new, size)), old
        _, old = await self._resize_all(deployment, new, old, scale_down_old(deployment, [*old, new], old, new))
        return new, old

    async def _recreate(
        self, deployment: api.Deployment, new: api.ReplicaSet | None, old: list[api.ReplicaSet], now_s: float
    ) -> tuple[api.ReplicaSet | None, list[api.ReplicaSet]]:
        if new is not None:  # after a rollback, it gets the highest revision before the old pods are gone
            new = await self._ensure_new(deployment, new, old, now_s)
        busy = [replica_set for replica_set in old if desired(replica_set)]
        if busy:
            return await self._resize_all(deployment, new, old, [Resize(replica_set, 0) for replica_set in busy])
        # A size of 0 is not enough: Recreate promises that old and new pods never run at the same time.
        if any(self._has_unfinished_pods(replica_set) for replica_set in old):
            return new, old
        new = await self._ensure_new(deployment, new, old, now_s)
        if desired(new) != desired(deployment):
            new = await self._resize(deployment, Resize(new, desired(deployment)))
        return new, old

    def _has_unfinished_pods(self, replica_set: api.ReplicaSet) -> bool:
        """Returns whether the ReplicaSet has unfinished pods, including terminating ones."""
        pods = self._pods.owned_by(replica_set["metadata"]["uid"])
        return not all(map(is_finished, pods))

    # ------------------------------------------------------------------------------------------------ new ReplicaSet

    async def _ensure_new(
        self, deployment: api.Deployment, new: api.ReplicaSet | None, old: list[api.ReplicaSet], now_s: float
    ) -> api.ReplicaSet:
        """Finds or creates the ReplicaSet of the current template, and gives it the highest revision."""
        revision = str(max((annotation_int(replica_set, REVISION) for replica_set in old), default=0) + 1)
        if new is None:
            new = await self._create_new(deployment, old, revision, now_s)
        else:
            new = await self._refresh_new(deployment, new, revision)
            start_progress_deadline(deployment, new, now_s)
        # `kubectl rollout history` reads the Deployment's copy of the revision annotation. The copy is written with the
        # status, so it does not increment the generation.
        revision = (new["metadata"].get("annotations") or {}).get(REVISION, revision)
        deployment["metadata"]["annotations"] = {
            **(deployment["metadata"].get("annotations") or {}),
            REVISION: revision,
        }
        return new

    async def _refresh_new(self, deployment: api.Deployment, new: api.ReplicaSet, revision: str) -> api.ReplicaSet:
        """Updates the annotations. A rollback gives the ReplicaSet the highest revision and records its old revision."""
        annotations = dict(new["metadata"].get("annotations") or {})
        before = annotations.get(REVISION, "")
        annotations.update(_copied_annotations(deployment))
        # Only after a rollback does another ReplicaSet have a higher revision.
        if annotation_int(new, REVISION) < int(revision):
            history = [entry for entry in annotations.get(REVISION_HISTORY, "").split(",") if entry]
            if before and before not in history:
                history.append(before)
            if history:
                annotations[REVISION_HISTORY] = ",".join(history)
            annotations[REVISION] = revision
        min_ready_s = deployment["spec"].get("minReadySeconds") or 0
        if annotations == new["metadata"].get("annotations") and min_ready_s == new["spec"].get("minReadySeconds", 0):
            return new
        updated = deep_copy(new)
        updated["metadata"]["annotations"] = annotations
        updated["spec"]["minReadySeconds"] = min_ready_s
        return await self._client.update(api.REPLICA_SETS, updated)

    async def _create_new(
        self, deployment: api.Deployment, old: list[api.ReplicaSet], revision: str, now_s: float
    ) -> api.ReplicaSet:
        built = self._build_new(deployment, old, revision)
        name = built["metadata"]["name"]
        try:
            new = await self._client.create(api.REPLICA_SETS, built)
        except StatusError as error:
            if error.reason == "AlreadyExists":
                return await self._resolve_collision(deployment, name)
            if not is_namespace_terminating(error):
                await self._report_create_error(deployment, name, error, now_s)
            raise
        size = desired(new)
        if size:
            message = f"Scaled up replica set {name} from 0 to {size}"
            self._recorder.event(deployment, "Normal", "ScalingReplicaSet", message)
        created = f'Created new replica set "{name}"'
        set_deployment_condition(deployment["status"], "Progressing", "True", "NewReplicaSetCreated", created, now_s)
        return new

    async def _report_create_error(
        self, deployment: api.Deployment, name: str, error: StatusError, now_s: float
    ) -> None:
        """Reports a rejected ReplicaSet in an Event and, if progress is tracked, in the condition Progressing."""
        reason, message = "ReplicaSetCreateError", f'Failed to create new replica set "{name}": {error.message}'
        self._recorder.event(deployment, "Warning", reason, message)
        if has_deadline(deployment):
            set_deployment_condition(deployment["status"], "Progressing", "False", reason, message, now_s)
            with suppress(StatusError):  # the caller raises the error of the create
                await self._write_status(deployment, deployment["status"])

    def _build_new(self, deployment: api.Deployment, old: list[api.ReplicaSet], revision: str) -> api.ReplicaSet:
        spec = deployment["spec"]
        hash_value = template_hash(spec["template"], (deployment.get("status") or {}).get("collisionCount") or 0)
        selector = deep_copy(spec["selector"])
        selector["matchLabels"] = {**(selector.get("matchLabels") or {}), TEMPLATE_HASH: hash_value}
        template = with_hash(spec["template"], hash_value)
        built: api.ReplicaSet = {
            "apiVersion": "apps/v1",
            "kind": "ReplicaSet",
            "metadata": {
                "name": replica_set_name(deployment["metadata"]["name"], hash_value),
                "namespace": deployment["metadata"]["namespace"],
                "labels": dict(template["metadata"]["labels"]),
                "annotations": {**_copied_annotations(deployment), REVISION: revision, **_size_annotations(deployment)},
                "ownerReferences": [controller_reference(deployment)],
            },
            "spec": {"replicas": 0, "selector": selector, "template": template},
        }
        if spec.get("minReadySeconds"):
            built["spec"]["minReadySeconds"] = spec["minReadySeconds"]
        # It is built with 0 replicas, because the room for a surge is computed from all ReplicaSets, including this one.
        built["spec"]["replicas"] = next_new_size(deployment, [*old, built], built)
        return built

    async def _resolve_collision(self, deployment: api.Deployment, name: str) -> api.ReplicaSet:
        """Returns the ReplicaSet of this name if it is the desired one and the informer cache is just stale.

        Otherwise another template has the same hash. The method then increments status.collisionCount, which changes
        the hash, and raises StatusError Conflict, so that the Deployment is requeued.
        """
        existing = await self._client.get(api.REPLICA_SETS, name, deployment["metadata"]["namespace"])
        is_owned = (controller_of(existing) or {}).get("uid") == deployment["metadata"]["uid"]
        if is_owned and same_template(existing["spec"]["template"], deployment["spec"]["template"]):
            return existing
        deployment["status"]["collisionCount"] = (deployment["status"].get("collisionCount") or 0) + 1
        await self._client.update_status(api.DEPLOYMENTS, deployment)
        raise StatusError(409, "Conflict", f'the name "{name}" is taken by another ReplicaSet; trying the next hash')

    # ------------------------------------------------------------------------------------------------ resizing

    async def _resize_all(
        self, deployment: api.Deployment, new: api.ReplicaSet | None, old: list[api.ReplicaSet], resizes: list[Resize]
    ) -> tuple[api.ReplicaSet | None, list[api.ReplicaSet]]:
        """Resizes ReplicaSets one after another. Returns the new one and the old ones as stored afterward."""
        current = {replica_set["metadata"]["uid"]: replica_set for replica_set in old}
        for resize in resizes:
            resized = await self._resize(deployment, resize)
            if new is not None and resize.replica_set is new:
                new = resized
            else:
                current[resized["metadata"]["uid"]] = resized
        return new, list(current.values())

    async def _resize(self, deployment: api.Deployment, resize: Resize) -> api.ReplicaSet:
        before, name = desired(resize.replica_set), resize.replica_set["metadata"]["name"]
        sizes = _size_annotations(deployment)
        annotations = resize.replica_set["metadata"].get("annotations") or {}
        # The annotations are written even if the size stays the same. Otherwise `is_scaling` would remain true.
        if before == resize.replicas and sizes.items() <= annotations.items():
            return resize.replica_set
        updated = deep_copy(resize.replica_set)
        updated["spec"]["replicas"] = resize.replicas
        updated["metadata"]["annotations"] = {**annotations, **sizes}
        updated = await self._client.update(api.REPLICA_SETS, updated)
        if before != resize.replicas:
            direction = "up" if resize.replicas > before else "down"
            message = f"Scaled {direction} replica set {name} from {before} to {resize.replicas}"
            self._recorder.event(deployment, "Normal", "ScalingReplicaSet", message)
        return updated

    async def _prune_history(self, deployment: api.Deployment, old: list[api.ReplicaSet]) -> None:
        for replica_set in expired_history(deployment, old):
            await delete_object(self._client, api.REPLICA_SETS, replica_set)

    # ------------------------------------------------------------------------------------------------ status

    async def _write_status(self, deployment: api.Deployment, status: api.DeploymentStatus) -> None:
        """Writes the status and the annotations, if either has changed."""
        # Compared with the cache, because this reconcile has already changed `deployment`.
        stored = self._objects.store.find(key_of(deployment)) or {"metadata": {}}
        annotations = [version["metadata"].get("annotations") or {} for version in (deployment, stored)]
        if status != stored.get("status") or annotations[0] != annotations[1]:
            await self._client.update_status(api.DEPLOYMENTS, {**deployment, "status": status})

    def _requeue_for_deadline(
        self, key: str, deployment: api.Deployment, status: api.DeploymentStatus, now_s: float
    ) -> None:
        """Requeues the Deployment for its progress deadline, because a stuck rollout causes no events."""
        updated: api.Deployment = {"status": status}
        progressing = find_condition(updated, "Progressing")
        remaining_s = deadline_in_s(deployment, progressing, now_s)
        if remaining_s != float("inf"):
            # Add one second, because timestamps have a resolution of one second.
            self.queue.add_after(key, max(remaining_s, 0.0) + 1.0)


def _find_new(deployment: api.Deployment, sets: list[api.ReplicaSet]) -> api.ReplicaSet | None:
    """Returns the ReplicaSet of the current template, or the oldest such ReplicaSet if there are several."""
    template = deployment["spec"]["template"]
    return next(
        (replica_set for replica_set in oldest_first(sets) if same_template(replica_set["spec"]["template"], template)),
        None,
    )


def _copied_annotations(deployment: api.Deployment) -> dict[str, str]:
    annotations = deployment["metadata"].get("annotations") or {}
    return {name: value for name, value in annotations.items() if name not in _NOT_COPIED}


def _size_annotations(deployment: api.Deployment) -> dict[str, str]:
    surge, _ = resolve_limits(deployment)
    return {DESIRED_REPLICAS: str(desired(deployment)), MAX_REPLICAS: str(desired(deployment) + surge)}
