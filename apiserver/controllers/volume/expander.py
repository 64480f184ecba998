"""The expand controller: reports PersistentVolumeClaims (PVC) that are waiting for an external resizer.

No in-tree plugin expands volumes any more. The resizer of a CSI driver expands the PersistentVolume (PV). The resizer
or the kubelet then updates the PVC's status.

Upstream: pkg/controller/volume/expand.
"""

from __future__ import annotations

from apiserver.controllers.controller import Controller, ControllerContext, find_object
from apiserver.controllers.volume.plugins import CSI_DRIVERS, MIGRATED_SOURCES
from apiserver.errors import ignoring
from apiserver.objects import api
from apiserver.objects.meta import parse_quantity
from apiserver.objects.semantics.volumes import is_prebound_to, requested_size

RESIZER = "volume.kubernetes.io/storage-resizer"


def needs_expansion(claim: api.PersistentVolumeClaim) -> bool:
    """Returns whether a bound PVC requests more than the capacity in its status."""
    status = claim.get("status") or {}
    is_bound = status.get("phase") == "Bound"
    return is_bound and requested_size(claim) > parse_quantity((status.get("capacity") or {}).get("storage") or "0")


class VolumeExpander(Controller):
    """Records the event ExternalExpanding. Queue keys are PVCs."""

    workers = 1

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._recorder = context.recorder("volume_expand")
        self._claims = context.informers.informer(api.PERSISTENT_VOLUME_CLAIMS)
        self._claims.add_handler(on_add=self._claim_added, on_update=self._claim_updated)

    def _claim_added(self, claim: api.PersistentVolumeClaim) -> None:
        if needs_expansion(claim):
            self.enqueue(claim)

    def _claim_updated(self, old: api.PersistentVolumeClaim, claim: api.PersistentVolumeClaim) -> None:
        if needs_expansion(claim) and (not needs_expansion(old) or requested_size(claim) > requested_size(old)):
            self.enqueue(claim)

    async def reconcile(self, key: str) -> None:
        claim = self._claims.store.find(key)
        if claim is None or not needs_expansion(claim) or not claim["spec"].get("volumeName"):
            return
        volume = await find_object(self._client, api.PERSISTENT_VOLUMES, claim["spec"]["volumeName"])
        if volume is None or not is_prebound_to(volume, claim):
            return
        message = "waiting for an external controller to expand this PVC"
        plugin = next((plugin for source, plugin in MIGRATED_SOURCES.items() if source in volume["spec"]), None)
        if plugin is not None:
            message = f"CSI migration enabled for {plugin}; waiting for external resizer to expand the pvc"
            metadata, patch = claim["metadata"], {"metadata": {"annotations": {RESIZER: CSI_DRIVERS[plugin]}}}
            with ignoring("NotFound"):
                await self._client.patch(api.PERSISTENT_VOLUME_CLAIMS, metadata["name"], patch, metadata["namespace"])
        self._recorder.event(claim, "Normal", "ExternalExpanding", message)
