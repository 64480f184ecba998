"""The PersistentVolume controller: binds PersistentVolumeClaims (PVC) to PersistentVolumes (PV), and sets their phase.

    PVC ─┬─ an available or reserved PV matches ──────────────────────▶ bound to the best one
         ├─ WaitForFirstConsumer, and no node is selected yet ────────▶ Pending; the scheduler selects a node
         └─ its class has a provisioner: an annotation requests a PV ─▶ bound when the PV exists
    a bound PVC whose PV is gone: Lost                    a PV whose PVC is gone: Released, and then reclaimed

A PVC and its PV reference each other. The PV is written first, so that two PVCs never get the same one.
The matching rules are in apiserver/objects/semantics/volumes.py. Upstream resyncs all objects every 15 s; here each
change enqueues the objects that it concerns. With realistic delays, a pending PVC waits for the time of that resync.

Upstream: pkg/controller/volume/persistentvolume.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from apiserver.client import AnyObject, Object, is_deleting, is_finished, key_of, split_key
from apiserver.controllers.controller import Controller, ControllerContext, delete_object, find_object
from apiserver.controllers.initial_objects import IS_DEFAULT
from apiserver.controllers.volume.plugins import (
    CSI_DRIVERS,
    HOST_PATH,
    MIGRATED_TO,
    deletion_failure,
    has_external_deleter,
    is_recyclable,
    migration_changes,
    provisioning_failure,
    without_deletion_finalizer,
)
from apiserver.controllers.volume.protection import index_by_claim, pods_with_claim
from apiserver.controllers.workload.pods import node_name_of
from apiserver.objects import api
from apiserver.objects.meta import canonical_quantity
from apiserver.objects.semantics.volumes import (
    BETA_CLASS,
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    PROVISIONED_BY,
    SELECTED_NODE,
    claims_of,
    find_mismatch,
    has_access_modes,
    has_volume_mode,
    is_free_volume,
    is_prebound_to,
    size_of_volume,
    storage_class_of,
    volume_matches_claim,
    waits_for_first_consumer,
)

STORAGE_PROVISIONERS = ("volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner")
"""The annotations that name a PVC's provisioner. A provisioner may read either."""
RESYNC_S = 15.0
"""The delay before an Event reports that a PVC's pod is still not scheduled. It is upstream's --pvclaimbinder-sync-period."""
_IS_BETA_DEFAULT = "storageclass.beta.kubernetes.io/is-default-class"
_PRE_RESIZE_CAPACITY = "volume.alpha.kubernetes.io/pre-resize-capacity"
_LOST = "Data on the volume is lost!"
_UNBOUND_INDEX = "class of claims without a volume"
_UNCLAIMED_INDEX = "class of volumes without a claim"
_NAMED_INDEX = "volume that a claim names"
_REFERENCE_INDEX = "claim that a volume names"
_WAIT_FOR_CONSUMER_MESSAGE = "waiting for first consumer to be created before binding"
_REQUESTED = (
    "Waiting for a volume to be created either by the external provisioner '{}' or manually by the system administrator. "
    "If volume creation is delayed, please verify that the provisioner is running and correctly registered."
)


def _annotations(obj: api.PartialObjectMetadata) -> dict[str, str]:
    return obj["metadata"].get("annotations") or {}


def _phase(volume_or_claim: api.PersistentVolume | api.PersistentVolumeClaim) -> str:
    return status.get("phase", "") if (status := volume_or_claim.get("status")) else ""


def _class_of_unbound(claim: api.PersistentVolumeClaim) -> list[str]:
    return [] if claim["spec"].get("volumeName") else [storage_class_of(claim)]


def _class_of_unclaimed(volume: api.PersistentVolume) -> list[str]:
    return [] if volume["spec"].get("claimRef") else [storage_class_of(volume)]


def _volume_named_by(claim: api.PersistentVolumeClaim) -> list[str]:
    return [claim["spec"]["volumeName"]] if claim["spec"].get("volumeName") else []


def _claim_named_by(volume: api.PersistentVolume) -> list[str]:
    reference = volume["spec"].get("claimRef") or {}
    return (
        [f"{reference['namespace']}/{reference['name']}"]
        if reference.get("namespace") and reference.get("name")
        else []
    )


def _best_volume(volumes: list[api.PersistentVolume], claim: api.PersistentVolumeClaim) -> api.PersistentVolume | None:
    """Returns the best PV for a PVC, or None. Upstream: findByClaim.

    The PVs with the fewest access modes come first, even before a PV that is reserved for the PVC. Among them, a
    reserved PV is preferred, and then the smallest.
    """

    def rank(volume: api.PersistentVolume) -> tuple[object, ...]:
        modes = len(set(volume["spec"]["accessModes"]))
        return modes, not is_prebound_to(volume, claim), size_of_volume(volume), volume["metadata"]["name"]

    matching = (volume for volume in volumes if volume_matches_claim(volume, claim) and has_access_modes(volume, claim))
    return min(matching, key=rank, default=None)


def _is_younger(claim: api.PersistentVolumeClaim, volume: api.PersistentVolume) -> bool:
    return int(claim["metadata"]["resourceVersion"]) > int(volume["metadata"]["resourceVersion"])


def _is_about_to_match(volume: api.PersistentVolume, claim: api.PersistentVolumeClaim) -> bool:
    """Returns whether a PV was there before the PVC, and lacks only the phase Available to match it."""
    if _phase(volume) != "Pending" or "claimRef" in volume["spec"] or not _is_younger(claim, volume):
        return False
    return volume_matches_claim({**volume, "status": {"phase": "Available"}}, claim)


def _bound_status(claim: api.PersistentVolumeClaim, volume: api.PersistentVolume) -> Object:
    """Returns the status fields of a bound PVC. After the binding, only resizers change its capacity and attributes."""
    spec = volume["spec"]
    status: Object = {"phase": "Bound", "accessModes": spec["accessModes"]}
    if _phase(claim) != "Bound":
        status["capacity"] = spec["capacity"]
        with suppress(KeyError, ValueError):
            status["capacity"] = {"storage": canonical_quantity(_annotations(volume)[_PRE_RESIZE_CAPACITY])}
    if _phase(claim) == "Pending":
        status["currentVolumeAttributesClassName"] = spec.get("volumeAttributesClassName")
    return status


class VolumeKey(NamedTuple):
    """The queue key of a PV, in a queue whose strings are PVCs."""

    name: str


class VolumeBinder(Controller[VolumeKey]):
    """Binds PVCs to PVs. Queue keys are PVCs, and VolumeKeys."""

    workers = 1  # two PVCs that are bound concurrently would choose the same PV

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._recorder = context.recorder("persistentvolume-controller")
        self._classes = context.informers.informer(api.STORAGE_CLASSES)
        self._claims = context.informers.informer(api.PERSISTENT_VOLUME_CLAIMS)
        self._volumes = context.informers.informer(api.PERSISTENT_VOLUMES)
        self._pods = context.informers.informer(api.PODS)
        self._claims.store.add_index(_UNBOUND_INDEX, _class_of_unbound)
        self._claims.store.add_index(_NAMED_INDEX, _volume_named_by)
        self._volumes.store.add_index(_REFERENCE_INDEX, _claim_named_by)
        self._volumes.store.add_index(_UNCLAIMED_INDEX, _class_of_unclaimed)
        index_by_claim(self._pods)
        self._classes.add_handler(on_change=self._class_changed)
        self._claims.add_handler(on_change=self._claim_changed, on_delete=self._claim_changed)
        self._volumes.add_handler(on_change=self._volume_changed, on_delete=self._enqueue_claims_of)
        self._pods.add_handler(on_add=self._pod_added)
        if self._delays.volume_resync_s:
            self._volumes.add_handler(on_update=self._enqueue_younger_claims)

    def _class_changed(self, storage_class: api.StorageClass) -> None:
        for name in (storage_class["metadata"]["name"], ""):
            self._enqueue_unbound(name)

    def _enqueue_unbound(self, class_name: str) -> None:
        for claim in self._claims.store.by_index(_UNBOUND_INDEX, class_name):
            self._enqueue_at_resync(key_of(claim), self._delays.volume_resync_s)

    def _claim_changed(self, claim: api.PersistentVolumeClaim) -> None:
        self.enqueue(claim)
        for volume in self._volumes.store.by_index(_REFERENCE_INDEX, key_of(claim)):
            self.queue.add(VolumeKey(key_of(volume)))

    def _volume_changed(self, volume: api.PersistentVolume) -> None:
        self.queue.add(VolumeKey(key_of(volume)))
        self._enqueue_claims_of(volume)
        if is_free_volume(volume):
            self._enqueue_unbound(storage_class_of(volume))

    def _enqueue_younger_claims(self, old: api.PersistentVolume, volume: api.PersistentVolume) -> None:
        """Spares a PVC the wait for the resync, if it was created after a PV that our informer still showed as Pending.

        Upstream caches its own writes, so it knows sooner that the PV is Available.
        """
        if _phase(old) != "Pending" or not is_free_volume(volume):
            return
        for claim in self._claims.store.by_index(_UNBOUND_INDEX, storage_class_of(volume)):
            if _is_younger(claim, old):
                self.enqueue(claim)

    def _enqueue_claims_of(self, volume: api.PersistentVolume) -> None:
        is_bound = "uid" in volume["spec"].get("claimRef", {})  # for example by a provisioner or the scheduler
        naming = self._claims.store.by_index(_NAMED_INDEX, volume["metadata"]["name"])
        for key in (*_claim_named_by(volume), *map(key_of, naming)):
            claim = self._claims.store.find(key)
            if claim is not None and _phase(claim) == "Pending" and not is_bound:
                self._enqueue_at_resync(key, self._delays.volume_resync_s)
            else:
                self.queue.add(key)

    def _pod_added(self, pod: api.Pod) -> None:
        for key in () if node_name_of(pod) else claims_of(pod):
            claim = self._claims.store.find(key)
            if claim is not None and self._is_delayed(claim) and not claim["spec"].get("volumeName"):
                self.reconcile_after(key, RESYNC_S)

    async def reconcile(self, key: str | VolumeKey) -> None:
        if isinstance(key, str):
            if (claim := self._claims.store.find(key)) is not None:
                await self._reconcile_claim(claim)
        elif (volume := self._volumes.get(key.name)) is not None:
            await self._reconcile_volume(volume)

    async def _patch[ObjectT: AnyObject](
        self, resource: api.Resource[ObjectT], current: ObjectT, patch: Object
    ) -> ObjectT:
        """Patches an object or its status, and returns it. Raises StatusError Conflict if the object is stale."""
        metadata: api.ObjectMeta = current["metadata"]
        preconditions = {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]}
        patch = {**patch, "metadata": {**patch.get("metadata", {}), **preconditions}}
        write = self._client.patch_status if "status" in patch else self._client.patch
        return await write(resource, metadata["name"], patch, metadata.get("namespace"))

    # Claims -----------------------------------------------------------------------------------------------------------

    async def _reconcile_claim(self, claim: api.PersistentVolumeClaim) -> None:
        name = claim["spec"].get("volumeName")
        if BIND_COMPLETED in _annotations(claim):
            await self._check_binding(claim, name)
        elif name:
            await self._bind_by_name(claim, name)
        else:
            await self._find_volume(claim)

    async def _check_binding(self, claim: api.PersistentVolumeClaim, name: str | None) -> None:
        """Repairs the binding of a PVC that was bound before, or marks the PVC as Lost. Upstream: syncBoundClaim."""
        if not name:
            await self._mark_lost(claim, "ClaimLost", f"Bound claim has lost reference to PersistentVolume. {_LOST}")
            return

        def is_usable(volume: api.PersistentVolume | None) -> bool:
            reference = None if volume is None else volume["spec"].get("claimRef", claim["metadata"])
            return reference is not None and reference.get("uid") == claim["metadata"]["uid"]

        volume = self._volumes.get(name)
        if not is_usable(volume) and _phase(claim) != "Lost":
            volume = await find_object(self._client, api.PERSISTENT_VOLUMES, name)  # the informer may be stale
        if volume is None:
            await self._mark_lost(claim, "ClaimLost", f"Bound claim has lost its PersistentVolume. {_LOST}")
        elif is_usable(volume):
            await self._bind(claim, volume)
        else:
            message = "Two claims are bound to the same volume, this one is bound incorrectly"
            await self._mark_lost(claim, "ClaimMisbound", message)

    async def _bind_by_name(self, claim: api.PersistentVolumeClaim, name: str) -> None:
        """Binds the PVC to the PV that it names. If the PV names the PVC too, they need not match."""
        volume = self._volumes.get(name)
        if volume is None:
            return
        if "claimRef" in volume["spec"] and not is_prebound_to(volume, claim):
            message = f'volume "{name}" already bound to a different claim.'
            self._recorder.event(claim, "Warning", "FailedBinding", message)
        elif "claimRef" not in volume["spec"] and (mismatch := find_mismatch(volume, claim)):
            message = f'Cannot bind to requested volume "{name}": {mismatch}'
            self._recorder.event(claim, "Warning", "VolumeMismatch", message)
        else:
            await self._bind(claim, volume)

    def _is_delayed(self, claim: api.PersistentVolumeClaim) -> bool:
        return waits_for_first_consumer(self._classes.get(storage_class_of(claim)))

    async def _find_volume(self, claim: api.PersistentVolumeClaim) -> None:
        """Binds the PVC to a PV, or records an Event that explains why it is pending."""
        is_delayed = self._is_delayed(claim)
        has_class = "storageClassName" in claim["spec"] or BETA_CLASS in _annotations(claim)
        volumes = self._volumes.store.by_index(_REFERENCE_INDEX, key_of(claim))
        if not is_delayed:  # otherwise the scheduler chooses among the free PVs
            volumes += self._volumes.store.by_index(_UNCLAIMED_INDEX, storage_class_of(claim))
        if (volume := _best_volume(volumes, claim)) is not None:
            await self._bind(claim, volume)
        elif any(_is_about_to_match(volume, claim) for volume in volumes):
            # The PV enqueues the PVC when it is Available. The timer is for a PV that is deleted or reserved before that.
            self.reconcile_after(key_of(claim), RESYNC_S)
        elif not has_class and (default := self._default_class()) is not None:
            await self._patch(api.PERSISTENT_VOLUME_CLAIMS, claim, {"spec": {"storageClassName": default}})
        elif is_delayed and SELECTED_NODE not in _annotations(claim):
            self._report_delay(claim)
        elif storage_class_of(claim):
            await self._request_volume(claim, storage_class_of(claim))
        else:
            message = "no persistent volumes available for this claim and no storage class is set"
            self._recorder.event(claim, "Normal", "FailedBinding", message)

    def _report_delay(self, claim: api.PersistentVolumeClaim) -> None:
        pods = pods_with_claim(key_of(claim), self._pods)
        names = sorted(pod["metadata"]["name"] for pod in pods if not node_name_of(pod) and not is_finished(pod))
        if names:
            message = f"waiting for pod{'s' if names[1:] else ''} {','.join(names)} to be scheduled"
            self._recorder.event(claim, "Normal", "WaitForPodScheduled", message)
        else:
            self._recorder.event(claim, "Normal", "WaitForFirstConsumer", _WAIT_FOR_CONSUMER_MESSAGE)

    def _default_class(self) -> str | None:
        """Returns the name of the newest default StorageClass, or None. Ties are broken by name."""
        defaults = [
            storage_class["metadata"]
            for storage_class in self._classes.list()
            if "true"
            in (_annotations(storage_class).get(IS_DEFAULT), _annotations(storage_class).get(_IS_BETA_DEFAULT))
        ]
        defaults.sort(key=lambda metadata: metadata["name"])
        newest = max(defaults, key=lambda metadata: metadata.get("creationTimestamp", ""), default=None)
        return None if newest is None else newest["name"]

    async def _request_volume(self, claim: api.PersistentVolumeClaim, class_name: str) -> None:
        """Annotates the PVC to request a PV from the provisioner of its StorageClass."""
        storage_class = self._classes.get(class_name)
        if storage_class is None:
            message = f'storageclass.storage.k8s.io "{class_name}" not found'
            self._recorder.event(claim, "Warning", "ProvisioningFailed", message)
            return
        provisioner = CSI_DRIVERS.get(storage_class["provisioner"]) or storage_class["provisioner"]
        failure = provisioning_failure(provisioner)
        wanted = dict.fromkeys(STORAGE_PROVISIONERS, provisioner)
        if (not failure or provisioner == HOST_PATH) and not wanted.items() <= _annotations(claim).items():
            await self._patch(api.PERSISTENT_VOLUME_CLAIMS, claim, {"metadata": {"annotations": wanted}})
            if not failure:
                self._recorder.event(claim, "Normal", "ExternalProvisioning", _REQUESTED.format(provisioner))
        if failure:
            self._recorder.event(claim, "Warning", "ProvisioningFailed", failure)

    async def _bind(self, claim: api.PersistentVolumeClaim, volume: api.PersistentVolume) -> None:
        """Binds a PVC and a PV. It writes the PV first, and skips the steps that are already done."""
        metadata, name = claim["metadata"], volume["metadata"]["name"]
        if volume["spec"].get("claimRef", {}).get("uid") != metadata["uid"]:
            reference: api.ObjectReference = {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": metadata["namespace"],
                "name": metadata["name"],
                "uid": metadata["uid"],
                "resourceVersion": metadata["resourceVersion"],
            }
            changes: Object = {} if "claimRef" in volume["spec"] else {"annotations": {BOUND_BY_CONTROLLER: "yes"}}
            volume = await self._patch(
                api.PERSISTENT_VOLUMES, volume, {"metadata": changes, "spec": {"claimRef": reference}}
            )
        await self._set_phase(volume, "Bound")
        if BIND_COMPLETED not in _annotations(claim):
            changes = {BIND_COMPLETED: "yes"} | (
                {} if claim["spec"].get("volumeName") else {BOUND_BY_CONTROLLER: "yes"}
            )
            patch = {"metadata": {"annotations": changes}, "spec": {"volumeName": name}}
            claim = await self._patch(api.PERSISTENT_VOLUME_CLAIMS, claim, patch)
        status = _bound_status(claim, volume)
        if any(claim["status"].get(field) != value for field, value in status.items()):
            await self._patch(api.PERSISTENT_VOLUME_CLAIMS, claim, {"status": status})

    async def _mark_lost(self, claim: api.PersistentVolumeClaim, reason: str, message: str) -> None:
        if _phase(claim) != "Lost":
            cleared = dict.fromkeys(("accessModes", "capacity", "currentVolumeAttributesClassName"))
            await self._patch(api.PERSISTENT_VOLUME_CLAIMS, claim, {"status": {"phase": "Lost", **cleared}})
            self._recorder.event(claim, "Warning", reason, message)

    # Volumes ----------------------------------------------------------------------------------------------------------

    async def _reconcile_volume(self, volume: api.PersistentVolume) -> None:
        """Sets the PV's phase, and releases or unbinds it if its PVC does not need it. Upstream: syncVolume."""
        if changes := migration_changes(volume):
            volume = await self._patch(api.PERSISTENT_VOLUMES, volume, {"metadata": changes})
        name, spec = volume["metadata"]["name"], volume["spec"]
        if not spec.get("claimRef", {}).get("uid"):
            await self._set_phase(volume, "Available")
        elif (claim := await self._find_claim(volume)) is None:
            await self._release(volume)
        elif not claim["spec"].get("volumeName"):
            if not has_volume_mode(volume, claim):
                self._report_volume_mode(volume, claim)
        elif claim["spec"]["volumeName"] == name:
            await self._set_phase(volume, "Bound")
        elif PROVISIONED_BY in _annotations(volume) and spec["persistentVolumeReclaimPolicy"] == "Delete":
            await self._release(volume)
        else:
            await self._unbind(volume)

    async def _find_claim(self, volume: api.PersistentVolume) -> api.PersistentVolumeClaim | None:
        """Returns the PVC that has the UID in the PV's claimRef, or None if the server confirms that it is gone."""
        for key in _claim_named_by(volume):
            claim = self._claims.store.find(key)
            if claim is None or not is_prebound_to(volume, claim):
                namespace, name = split_key(key)
                claim = await find_object(self._client, api.PERSISTENT_VOLUME_CLAIMS, name, namespace)
            if claim is not None and is_prebound_to(volume, claim):
                return claim
        return None

    def _report_volume_mode(self, volume: api.PersistentVolume, claim: api.PersistentVolumeClaim) -> None:
        message = "Cannot bind PersistentVolume{} to requested PersistentVolumeClaim{} due to incompatible volumeMode."
        volume_name, claim_name = (f' "{side["metadata"]["name"]}"' for side in (volume, claim))
        self._recorder.event(volume, "Warning", "VolumeMismatch", message.format("", claim_name))
        self._recorder.event(claim, "Warning", "VolumeMismatch", message.format(volume_name, ""))

    async def _set_phase(
        self, volume: api.PersistentVolume, phase: str, message: str | None = None
    ) -> api.PersistentVolume:
        if _phase(volume) == phase:
            return volume
        return await self._patch(api.PERSISTENT_VOLUMES, volume, {"status": {"phase": phase, "message": message}})

    async def _unbind(self, volume: api.PersistentVolume) -> None:
        """Unbinds a PV whose PVC is bound to another PV. If a user reserved the PV, it stays reserved."""
        patch: Object = {"spec": {"claimRef": {"uid": None}}}
        if BOUND_BY_CONTROLLER in _annotations(volume):
            patch = {"metadata": {"annotations": {BOUND_BY_CONTROLLER: None}}, "spec": {"claimRef": None}}
        await self._set_phase(await self._patch(api.PERSISTENT_VOLUMES, volume, patch), "Available")

    async def _release(self, volume: api.PersistentVolume) -> None:
        """Marks a PV as Released, and applies its reclaim policy. No files are deleted, and no recycler pod runs."""
        if _phase(volume) != "Failed":
            volume = await self._set_phase(volume, "Released")
        policy = "Retain" if _annotations(volume).get(MIGRATED_TO) else volume["spec"]["persistentVolumeReclaimPolicy"]
        if policy == "Recycle" and not is_recyclable(volume):
            await self._fail(volume, "VolumeFailedRecycle", "No recycler plugin found for the volume!")
        elif policy == "Delete" and not has_external_deleter(volume):
            await self._delete(volume)

    async def _delete(self, volume: api.PersistentVolume) -> None:
        if failure := deletion_failure(volume):
            await self._fail(volume, "VolumeFailedDelete", failure)
        elif not is_deleting(volume):
            await delete_object(
                self._client, api.PERSISTENT_VOLUMES, volume
            )  # causes another reconcile if the PV has finalizers
        elif (finalizers := without_deletion_finalizer(volume)) != volume["metadata"].get("finalizers", []):
            await self._patch(api.PERSISTENT_VOLUMES, volume, {"metadata": {"finalizers": finalizers}})

    async def _fail(self, volume: api.PersistentVolume, reason: str, message: str) -> None:
        if _phase(volume) != "Failed":
            await self._set_phase(volume, "Failed", message)
            self._recorder.event(volume, "Warning", reason, message)
