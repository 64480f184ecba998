"""The ephemeral volume controller: creates the PVCs of generic ephemeral volumes from the templates in a pod.

The pod owns the PVCs, so they are deleted with it.

Upstream: pkg/controller/volume/ephemeral.
"""

from __future__ import annotations

from apiserver.client import controller_of, is_deleting, key_of
from apiserver.controllers.controller import Controller, ControllerContext
from apiserver.controllers.volume.protection import index_by_claim, pods_with_claim
from apiserver.controllers.workload.ownership import controller_reference
from apiserver.errors import already_exists
from apiserver.objects import api
from apiserver.objects.semantics.volumes import pvc_name_of


class EphemeralVolumeController(Controller):
    """Creates the PVCs of ephemeral volumes. Queue keys are pods."""

    workers = 2

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._pods = context.informers.informer(api.PODS)
        self._claims = context.informers.informer(api.PERSISTENT_VOLUME_CLAIMS)
        self._recorder = context.recorder("ephemeral_volume")
        index_by_claim(self._pods)
        self._pods.add_handler(on_add=self._pod_added)
        self._claims.add_handler(on_delete=self._claim_deleted)

    def _pod_added(self, pod: api.Pod) -> None:
        if any("ephemeral" in volume for volume in pod["spec"].get("volumes") or ()):
            self.enqueue(pod)

    def _claim_deleted(self, claim: api.PersistentVolumeClaim) -> None:
        for pod in pods_with_claim(key_of(claim), self._pods):
            self._pod_added(pod)

    async def reconcile(self, key: str) -> None:
        pod = self._pods.store.find(key)
        if pod is None or is_deleting(pod):
            return
        for volume in pod["spec"]["volumes"]:
            if "ephemeral" in volume:
                await self._ensure_claim(pod, volume)

    async def _ensure_claim(self, pod: api.Pod, volume: api.Volume) -> None:
        """Creates the PVC if it is missing. Raises StatusError while a PVC of this name has another owner."""
        built = _build_claim(pod, volume)
        metadata = built["metadata"]
        existing = self._claims.get(metadata["name"], metadata["namespace"])
        if existing is None:
            await self._client.create(api.PERSISTENT_VOLUME_CLAIMS, built)
        elif (controller_of(existing) or {}).get("uid") != metadata["ownerReferences"][0]["uid"]:
            detail = f"PVC {key_of(built)} was not created for pod {key_of(pod)} (pod is not owner)"
            self._recorder.event(pod, "Warning", "FailedBinding", f"ephemeral volume {volume['name']}: {detail}")
            raise already_exists("", api.PERSISTENT_VOLUME_CLAIMS, metadata["name"])


def _build_claim(pod: api.Pod, volume: api.Volume) -> api.PersistentVolumeClaim:
    metadata, template = pod["metadata"], volume["ephemeral"]["volumeClaimTemplate"]
    template_metadata = template.get("metadata") or {}
    claim_metadata: api.ObjectMeta = {
        "name": pvc_name_of(volume, metadata["name"]),
        "namespace": metadata["namespace"],
        "ownerReferences": [controller_reference(pod)],
    }
    for field in ("labels", "annotations"):
        if field in template_metadata:
            claim_metadata[field] = template_metadata[field]
    return {"metadata": claim_metadata, "spec": template["spec"]}
