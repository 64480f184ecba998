"""The PersistentVolume controller: binds PersistentVolumeClaims (PVC) to PersistentVolumes (PV), and sets their phase.

    PVC ─┬─ an available PV matches ─────────────────────────────────▶ bound to the smallest one
         ├─ WaitForFirstConsumer, and no node is selected yet ───────▶ Pending; the scheduler selects a node
         └─ its class has a provisioner: an annotation requests a PV ─▶ bound when the PV exists
    a bound PVC whose PV is gone: Lost                    a PV whose PVC is gone: Released

A PVC and its PV reference each other. The PV is written first, so that two PVCs never get the same one.
The matching rules are in apiserver/objects/placement/volumes.py.

Upstream: pkg/controller/volume/persistentvolume.
"""

from __future__ import annotations

from apiserver.client import Object, is_deleting, split_key
from apiserver.controllers.controller import Controller, ControllerContext, delete_object, find_object
from apiserver.controllers.volume_protection import CLAIMS, VOLUMES
from apiserver.objects.placement import (
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    NO_PROVISIONER,
    SELECTED_NODE,
    find_mismatch,
    is_bound_claim,
    is_free_volume,
    is_prebound_to,
    smallest_volume,
    volume_matches_claim,
    waits_for_first_consumer,
)

CLASSES = "storage.k8s.io/v1/storageclasses"
IS_DEFAULT = "storageclass.kubernetes.io/is-default-class"
STORAGE_PROVISIONERS = ("volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner")
"""The PVC annotations that name its provisioner. Provisioners read either."""
PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"
_LOST = "Data on the volume is lost!"
_UNBOUND_INDEX = "class of claims without a volume"
_NAMED_INDEX = "volume that an unbound claim names"
_WAITS = "waiting for first consumer to be created before binding"
_REQUESTED = (
    "Waiting for a volume to be created either by the external provisioner '{}' or manually by the system administrator. "
    "If volume creation is delayed, please verify that the provisioner is running and correctly registered."
)


def _class_of_unbound(claim: Object) -> list[str]:
    return [] if claim["spec"].get("volumeName") else [claim["spec"].get("storageClassName") or ""]


def _volume_named_by(claim: Object) -> list[str]:
    name = claim["spec"].get("volumeName")
    return [name] if name and not is_bound_claim(claim) else []


class VolumeBinder(Controller):
    """Binds PVCs to PVs. Queue keys are PVCs (NAMESPACE/NAME) and PVs (NAME)."""

    workers = 1  # two PVCs that are bound concurrently would choose the same PV

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._recorder = context.recorder("persistentvolume-controller")
        self._classes = context.informers.informer(CLASSES)
        self._claims = context.informers.informer(CLAIMS)
        self._volumes = context.informers.informer(VOLUMES)
        self._claims.store.add_index(_UNBOUND_INDEX, _class_of_unbound)
        self._claims.store.add_index(_NAMED_INDEX, _volume_named_by)
        self._classes.add_handler(on_change=self._class_changed)
        self._claims.add_handler(on_change=self.enqueue, on_delete=self._claim_deleted)
        self._volumes.add_handler(on_change=self._volume_changed, on_delete=self._volume_deleted)

    def _class_changed(self, storage_class: Object) -> None:
        for name in (storage_class["metadata"]["name"], ""):
            self._enqueue_unbound(name)

    def _enqueue_unbound(self, class_name: str) -> None:
        for claim in self._claims.store.by_index(_UNBOUND_INDEX, class_name):
            self.enqueue(claim)

    def _claim_deleted(self, claim: Object) -> None:
        self.queue.add(claim["spec"].get("volumeName") or "")

    def _volume_changed(self, volume: Object) -> None:
        self.enqueue(volume)
        if is_free_volume(volume):
            self._enqueue_unbound(volume["spec"].get("storageClassName") or "")
            for claim in self._claims.store.by_index(_NAMED_INDEX, volume["metadata"]["name"]):
                self.enqueue(claim)

    def _volume_deleted(self, volume: Object) -> None:
        reference = volume["spec"].get("claimRef")
        if reference:
            self.queue.add(f"{reference.get('namespace')}/{reference.get('name')}")

    async def reconcile(self, key: str) -> None:
        if split_key(key)[0]:
            claim = self._claims.store.find(key)
            if claim is not None:
                await self._reconcile_claim(claim)
        elif (volume := self._volumes.get(key)) is not None:
            await self._reconcile_volume(volume)

    # Claims -----------------------------------------------------------------------------------------------------------

    async def _reconcile_claim(self, claim: Object) -> None:
        name = claim["spec"].get("volumeName")
        if name:
            await self._check_volume(claim, name)
        elif BIND_COMPLETED in (claim["metadata"].get("annotations") or {}):
            await self._mark_lost(claim, "ClaimLost", f"Bound claim has lost reference to PersistentVolume. {_LOST}")
        elif not is_deleting(claim):
            await self._find_volume(claim)

    async def _check_volume(self, claim: Object, name: str) -> None:
        """Binds the PVC to the PV that it names, or marks the PVC as Lost."""
        volume = self._volumes.get(name)
        if volume is None:
            volume = await find_object(self._client, VOLUMES, name)
        is_free = volume is not None and not volume["spec"].get("claimRef") and not is_bound_claim(claim)
        if volume is not None and is_free and (mismatch := find_mismatch(volume, claim)):
            message = f'Cannot bind to requested volume "{name}": {mismatch}'
            self._recorder.event(claim, "Warning", "VolumeMismatch", message)
        elif volume is not None and (is_prebound_to(volume, claim) or not volume["spec"].get("claimRef")):
            await self._bind(claim, volume)
        elif volume is not None and not is_bound_claim(claim):
            message = f'volume "{name}" already bound to a different claim.'
            self._recorder.event(claim, "Warning", "FailedBinding", message)
        elif volume is not None:
            message = "Two claims are bound to the same volume, this one is bound incorrectly"
            await self._mark_lost(claim, "ClaimMisbound", message)
        elif is_bound_claim(claim):
            await self._mark_lost(claim, "ClaimLost", f"Bound claim has lost its PersistentVolume. {_LOST}")

    async def _find_volume(self, claim: Object) -> None:
        """Binds the PVC to a PV, or records an Event that says what it waits for."""
        class_name = claim["spec"].get("storageClassName")
        if class_name is None and (default := self._default_class()) is not None:
            await self._patch(CLAIMS, claim, {"spec": {"storageClassName": default}})
            return  # the change causes another reconcile
        storage_class = self._classes.get(class_name) if class_name else None
        annotations = claim["metadata"].get("annotations") or {}
        waits = waits_for_first_consumer(storage_class) and SELECTED_NODE not in annotations
        volumes = self._volumes.list()
        found = smallest_volume(each for each in volumes if is_prebound_to(each, claim))
        if found is None and not waits:
            found = smallest_volume(
                each for each in volumes if is_free_volume(each) and volume_matches_claim(each, claim)
            )
        if found is not None:
            await self._bind(claim, found)
        elif waits:
            self._recorder.event(claim, "Normal", "WaitForFirstConsumer", _WAITS)
        elif not class_name:
            message = "no persistent volumes available for this claim and no storage class is set"
            self._recorder.event(claim, "Normal", "FailedBinding", message)
        elif storage_class is None:
            message = f'storageclass.storage.k8s.io "{class_name}" not found'
            self._recorder.event(claim, "Warning", "ProvisioningFailed", message)
        elif storage_class["provisioner"] == NO_PROVISIONER:
            message = f"no volume plugin matched name: {NO_PROVISIONER}"
            self._recorder.event(claim, "Warning", "ProvisioningFailed", message)
        else:
            await self._request_volume(claim, storage_class["provisioner"])

    def _default_class(self) -> str | None:
        """Returns the name of the newest default StorageClass, or None."""
        defaults = [
            (each["metadata"].get("creationTimestamp", ""), each["metadata"]["name"])
            for each in self._classes.list()
            if (each["metadata"].get("annotations") or {}).get(IS_DEFAULT) == "true"
        ]
        return max(defaults)[1] if defaults else None

    async def _request_volume(self, claim: Object, provisioner: str) -> None:
        annotations = claim["metadata"].get("annotations") or {}
        if any(annotations.get(name) != provisioner for name in STORAGE_PROVISIONERS):
            wanted = dict.fromkeys(STORAGE_PROVISIONERS, provisioner)
            await self._patch(CLAIMS, claim, {"metadata": {"annotations": wanted}})
            self._recorder.event(claim, "Normal", "ExternalProvisioning", _REQUESTED.format(provisioner))

    async def _bind(self, claim: Object, volume: Object) -> None:
        """Binds a PVC and a PV. It writes the PV first, and skips the steps that are already done."""
        spec = volume["spec"]
        name = volume["metadata"]["name"]
        metadata = claim["metadata"]
        reference = spec.get("claimRef") or {}
        if reference.get("uid") != metadata["uid"]:
            identity = {name: metadata[name] for name in ("namespace", "name", "uid", "resourceVersion")}
            reference = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **identity}
            changes: Object = {} if spec.get("claimRef") else {"annotations": {BOUND_BY_CONTROLLER: "yes"}}
            await self._patch(VOLUMES, volume, {"metadata": changes, "spec": {"claimRef": reference}})
        if (volume.get("status") or {}).get("phase") != "Bound":
            await self._client.patch_status(VOLUMES, name, {"status": {"phase": "Bound"}})
        if not is_bound_claim(claim):
            changes = {BIND_COMPLETED: "yes"} | (
                {} if claim["spec"].get("volumeName") else {BOUND_BY_CONTROLLER: "yes"}
            )
            await self._patch(CLAIMS, claim, {"metadata": {"annotations": changes}, "spec": {"volumeName": name}})
        status = {"phase": "Bound", "accessModes": spec["accessModes"], "capacity": spec["capacity"]}
        if {**claim["status"], **status} != claim["status"]:
            await self._set_status(claim, status)

    async def _mark_lost(self, claim: Object, reason: str, message: str) -> None:
        if claim["status"].get("phase") != "Lost":
            await self._set_status(claim, {"phase": "Lost", "accessModes": None, "capacity": None})
            self._recorder.event(claim, "Warning", reason, message)

    async def _set_status(self, claim: Object, status: Object) -> None:
        metadata = claim["metadata"]
        patch = {"metadata": {"uid": metadata["uid"]}, "status": status}
        await self._client.patch_status(CLAIMS, metadata["name"], patch, metadata["namespace"])

    async def _patch(self, resource: str, obj: Object, patch: Object) -> None:
        """Patches an object with optimistic concurrency. Raises StatusError Conflict if the object is stale."""
        metadata = obj["metadata"]
        preconditions = {name: metadata[name] for name in ("uid", "resourceVersion")}
        patch = {**patch, "metadata": {**patch.get("metadata", {}), **preconditions}}
        await self._client.patch(resource, metadata["name"], patch, metadata.get("namespace"))

    # Volumes ----------------------------------------------------------------------------------------------------------

    async def _reconcile_volume(self, volume: Object) -> None:
        reference, phase = volume["spec"].get("claimRef"), "Available"
        if reference:
            claim = await self._find_claim(volume)
            if claim is not None and claim["spec"].get("volumeName") != volume["metadata"]["name"]:
                self.enqueue(claim)
                return
            if claim is not None and claim["status"].get("capacity") != volume["spec"]["capacity"]:
                self.enqueue(claim)  # the volume has grown
            if claim is not None or reference.get("uid"):
                phase = "Released" if claim is None else "Bound"
        before = (volume.get("status") or {}).get("phase")
        if phase == "Released" and before in ("Released", "Failed"):
            await self._reclaim(volume)
        elif before != phase:
            await self._client.patch_status(VOLUMES, volume["metadata"]["name"], {"status": {"phase": phase}})

    async def _reclaim(self, volume: Object) -> None:
        """Deletes a released hostPath PV with reclaim policy Delete, but not its files.

        Provisioned PVs are deleted by their provisioners. As in upstream's pkg/volume/hostpath, only paths below /tmp
        qualify.
        """
        spec, metadata = volume["spec"], volume["metadata"]
        if spec.get("persistentVolumeReclaimPolicy") != "Delete" or PROVISIONED_BY in (
            metadata.get("annotations") or {}
        ):
            return
        path = (spec.get("hostPath") or {}).get("path")
        if path is None or is_deleting(volume) or volume["status"]["phase"] == "Failed":
            return
        if "/tmp/" in path:
            await delete_object(self._client, VOLUMES, volume)
            return
        message = f"host_path deleter only supports /tmp/.+ but received provided {path}"
        await self._client.patch_status(VOLUMES, metadata["name"], {"status": {"phase": "Failed", "message": message}})
        self._recorder.event(volume, "Warning", "VolumeFailedDelete", message)

    async def _find_claim(self, volume: Object) -> Object | None:
        """Returns the PVC that the PV's claimRef names, or None if the server confirms that it is gone."""
        reference = volume["spec"]["claimRef"]
        name, namespace = reference.get("name", ""), reference.get("namespace", "")
        claim = self._claims.get(name, namespace)
        if (claim is None or not is_prebound_to(volume, claim)) and reference.get("uid"):
            claim = await find_object(self._client, CLAIMS, name, namespace) if name and namespace else None
        return claim if claim is not None and is_prebound_to(volume, claim) else None
