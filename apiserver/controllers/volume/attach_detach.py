"""The attach/detach controller: creates and deletes the VolumeAttachments that a CSI driver's attacher acts on.

    a pod is on a node ─► VolumeAttachment ─► attached by the driver ─► the node's status.volumesAttached ─► the kubelet mounts it
    no pod is left, and status.volumesInUse no longer lists the volume ─► the status entry and VolumeAttachment are removed

Only nodes with the annotation MANAGED are handled. Simulated nodes lack that annotation, and track their
attachments themselves (nodes/simulated/pods/attachments.py).
The rules and messages follow kube-controller-manager 1.34.3.

Upstream: pkg/controller/volume/attachdetach.
"""

from __future__ import annotations

from hashlib import sha256

from apiserver.client import is_deleting, is_finished
from apiserver.controllers.controller import ControllerContext, ObjectController, delete_object, if_changed
from apiserver.controllers.workload.pods import node_name_of
from apiserver.errors import ignoring
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.semantics.volumes import claims_of, describe_multi_attach, is_for_one_node

MANAGED = "volumes.kubernetes.io/controller-managed-attach-detach"
_USERS_INDEX = "claim that a pod needs on its node"
_VOLUME_INDEX = "volume of an attachment"


def _claims_on_node(pod: api.Pod) -> list[str]:
    return claims_of(pod) if node_name_of(pod) and not _is_terminated(pod) else []


def _is_terminated(pod: api.Pod) -> bool:
    """Returns whether the pod has finished, or is terminating without a running container. Upstream: IsPodTerminated."""
    if is_finished(pod):
        return True
    if not is_deleting(pod):
        return False
    status = pod.get("status") or {}
    containers = [
        *(status.get("initContainerStatuses") or ()),
        *(status.get("containerStatuses") or ()),
        *(status.get("ephemeralContainerStatuses") or ()),
    ]
    states = (container.get("state") or {} for container in containers)
    return all("waiting" in state or "terminated" in state for state in states)


def _volume_of(attachment: api.VolumeAttachment) -> list[str]:
    name = attachment["spec"]["source"].get("persistentVolumeName")
    return [name] if name else []


def _unique_name(source: api.CSIPersistentVolumeSource) -> str:
    """Returns the volume's unique name, as it appears in a node's status."""
    return f"kubernetes.io/csi/{source['driver']}^{source['volumeHandle']}"


def _attachment_name(source: api.CSIPersistentVolumeSource, node: str) -> str:
    return "csi-" + sha256(f"{source['volumeHandle']}{source['driver']}{node}".encode()).hexdigest()


class AttachDetachController(ObjectController[api.PersistentVolume]):
    resource = api.PERSISTENT_VOLUMES
    workers = 1  # so that two volumes never update a node's status concurrently

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        informer = context.informers.informer
        self._claims = informer(api.PERSISTENT_VOLUME_CLAIMS)
        self._pods = informer(api.PODS)
        self._nodes = informer(api.NODES)
        self._drivers = informer(api.CSI_DRIVERS)
        self._attachments = informer(api.VOLUME_ATTACHMENTS)
        self._recorder = context.recorder("attachdetach-controller")
        # The CSI source of each VolumeAttachment that this controller has tried to create, by name.
        self._requested: dict[str, api.CSIPersistentVolumeSource] = {}
        self._pods.store.add_index(_USERS_INDEX, _claims_on_node)
        self._attachments.store.add_index(_VOLUME_INDEX, _volume_of)
        self._objects.add_handler(on_delete=self.enqueue)
        self._claims.add_handler(on_change=self._on_claim_event)
        self._pods.add_handler(on_change=self._on_pod_event, on_delete=self._on_pod_event)
        self._attachments.add_handler(on_change=self._on_attachment_event, on_delete=self._attachment_deleted)
        self._nodes.add_handler(on_add=self._on_node_event, on_update=if_changed(_attach_state, self._on_node_event))

    def _on_claim_event(self, claim: api.PersistentVolumeClaim) -> None:
        if claim["spec"].get("volumeName"):
            self.queue.add(claim["spec"]["volumeName"])

    def _on_pod_event(self, pod: api.Pod) -> None:
        for key in claims_of(pod):
            claim = self._claims.store.find(key)
            if claim is not None:
                self._on_claim_event(claim)

    def _on_attachment_event(self, attachment: api.VolumeAttachment) -> None:
        for volume_name in _volume_of(attachment):
            self.queue.add(volume_name)

    def _attachment_deleted(self, attachment: api.VolumeAttachment) -> None:
        self._requested.pop(attachment["metadata"]["name"], None)
        self._on_attachment_event(attachment)

    def _on_node_event(self, node: api.Node) -> None:
        if _attach_state(node)[0]:
            for volume in self._objects.store.objects():
                self.enqueue(volume)
            for attachment in self._attachments.store.objects():  # its PV may be gone
                self._on_attachment_event(attachment)

    # ------------------------------------------------------------------------------------------------ reconcile

    async def reconcile(self, key: str) -> None:
        if key in self._objects.store:
            await super().reconcile(key)
            return
        # A create may be applied after its PV has gone. The VolumeAttachments of other clients stay.
        for node, attachment in self._attachments_of(key).items():
            source = self._requested.get(attachment["metadata"]["name"])
            if source is not None:
                await self._detach(node, source, attachment)

    async def reconcile_object(self, key: str, volume: api.PersistentVolume) -> None:
        source = volume["spec"].get("csi")
        if source is None:
            return
        driver = self._drivers.get(source["driver"])
        is_required = driver is None or driver["spec"].get("attachRequired") is not False
        if not is_required and not is_enabled("NeedlessAttachmentsDeleted"):
            return
        users = self._pods_using(volume)
        attached = self._attachments_of(key)
        for node in attached.keys() - users.keys():
            await self._detach(node, source, attached[node])
        if not is_required:
            return
        for node, pods in users.items():
            if node in attached:
                if (attached[node].get("status") or {}).get("attached") and not is_deleting(attached[node]):
                    await self._report_attached(node, source, pods, key)
            elif attached and is_for_one_node(volume):
                self._report_multi_attach(key, pods, [pod for other in attached for pod in users.get(other, ())])
            else:
                await self._attach(node, source, key)
                attached[node] = {}

    def _attachments_of(self, volume: str) -> dict[str, api.VolumeAttachment]:
        """Returns the VolumeAttachments of the PV with this name, by node name."""
        attachments = self._attachments.store.by_index(_VOLUME_INDEX, volume)
        return {attachment["spec"]["nodeName"]: attachment for attachment in attachments}

    def _pods_using(self, volume: api.PersistentVolume) -> dict[str, list[api.Pod]]:
        """Returns the pods that use the volume, by node name."""
        claim = volume["spec"].get("claimRef") or {}
        pods_by_node: dict[str, list[api.Pod]] = {}
        for pod in self._pods.store.by_index(_USERS_INDEX, f"{claim.get('namespace')}/{claim.get('name')}"):
            node = self._nodes.get(node_name_of(pod))
            if node is not None and _attach_state(node)[0]:
                pods_by_node.setdefault(node["metadata"]["name"], []).append(pod)
        return pods_by_node

    async def _attach(self, node: str, source: api.CSIPersistentVolumeSource, volume: str) -> None:
        attachment: api.VolumeAttachment = {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "VolumeAttachment",
            "metadata": {"name": _attachment_name(source, node)},
            "spec": {"attacher": source["driver"], "nodeName": node, "source": {"persistentVolumeName": volume}},
        }
        self._requested[attachment["metadata"]["name"]] = source
        with ignoring("AlreadyExists"):
            await self._client.create(api.VOLUME_ATTACHMENTS, attachment)

    async def _detach(self, node: str, source: api.CSIPersistentVolumeSource, attachment: api.VolumeAttachment) -> None:
        node_object = self._nodes.get(node)
        if node_object is not None and _unique_name(source) in _attach_state(node_object)[1]:
            return  # the kubelet has not unmounted it yet
        await self._set_attached(node, source, is_attached=False)
        if not is_deleting(attachment):
            await delete_object(self._client, api.VOLUME_ATTACHMENTS, attachment)

    async def _report_attached(
        self, node: str, source: api.CSIPersistentVolumeSource, pods: list[api.Pod], volume: str
    ) -> None:
        if await self._set_attached(node, source, is_attached=True):
            for pod in pods:
                message = f'AttachVolume.Attach succeeded for volume "{volume}"'
                self._recorder.event(pod, "Normal", "SuccessfulAttachVolume", message)

    async def _set_attached(self, name: str, source: api.CSIPersistentVolumeSource, *, is_attached: bool) -> bool:
        """Adds the volume to the node's status, or removes it. Returns whether that was necessary."""
        node = self._nodes.get(name)
        if node is None:
            return False
        entry: api.AttachedVolume = {"name": _unique_name(source), "devicePath": ""}
        before = (node.get("status") or {}).get("volumesAttached") or []
        others = [attached for attached in before if attached["name"] != entry["name"]]
        if (len(others) < len(before)) == is_attached:
            return False
        wanted = [*others, entry] if is_attached else others
        patch = {"metadata": {"resourceVersion": node["metadata"]["resourceVersion"]}}
        with ignoring("NotFound"):
            await self._client.patch_status(api.NODES, name, {**patch, "status": {"volumesAttached": wanted}})
        return True

    def _report_multi_attach(self, volume: str, pods: list[api.Pod], others: list[api.Pod]) -> None:
        for pod in pods:
            self._recorder.event(pod, "Warning", "FailedAttachVolume", describe_multi_attach(volume, others))


def _attach_state(node: api.Node) -> tuple[bool, list[str]]:
    """Returns whether this controller manages the node's attachments, and the node's volumesInUse."""
    annotations = node["metadata"].get("annotations") or {}
    return annotations.get(MANAGED) == "true", (node.get("status") or {}).get("volumesInUse") or []
