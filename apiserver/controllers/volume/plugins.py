"""The in-tree volume plugins of kube-controller-manager: which volumes it can delete, and which were migrated to CSI.

Only hostPath and NFS remain in-tree. No plugin provisions volumes, and only hostPath volumes below /tmp can be deleted.

Upstream: pkg/volume/plugins.go, k8s.io/csi-translation-lib.
"""

from __future__ import annotations

import re

from apiserver.client import Object
from apiserver.objects import api
from apiserver.objects.semantics.volumes import PROVISIONED_BY

MIGRATED_TO = "pv.kubernetes.io/migrated-to"
IN_TREE = "kubernetes.io/"
HOST_PATH, NFS = "kubernetes.io/host-path", "kubernetes.io/nfs"
_IN_TREE_FINALIZER = "kubernetes.io/pv-controller"
_EXTERNAL_FINALIZER = "external-provisioner.volume.kubernetes.io/finalizer"
_MIGRATED = (
    ("awsElasticBlockStore", "kubernetes.io/aws-ebs", "ebs.csi.aws.com"),
    ("azureDisk", "kubernetes.io/azure-disk", "disk.csi.azure.com"),
    ("azureFile", "kubernetes.io/azure-file", "file.csi.azure.com"),
    ("cinder", "kubernetes.io/cinder", "cinder.csi.openstack.org"),
    ("gcePersistentDisk", "kubernetes.io/gce-pd", "pd.csi.storage.gke.io"),
    ("portworxVolume", "kubernetes.io/portworx-volume", "pxd.portworx.com"),
    ("vsphereVolume", "kubernetes.io/vsphere-volume", "csi.vsphere.vmware.com"),
)
MIGRATED_SOURCES = {source: plugin for source, plugin, _ in _MIGRATED}
"""The in-tree plugin of each volume source that was migrated to CSI."""
CSI_DRIVERS = {plugin: driver for _, plugin, driver in _MIGRATED}
"""The CSI driver that has replaced each of these plugins."""


def provisioning_failure(provisioner: str) -> str:
    """Returns why an in-tree provisioner cannot create volumes, or "" for an external one."""
    if not provisioner.startswith(IN_TREE):
        return ""
    if provisioner == HOST_PATH:
        return f'Failed to create provisioner: provisioning in volume plugin "{HOST_PATH}" is disabled'
    return "no provisionable volume plugin matched" if provisioner == NFS else _unknown_plugin_message(provisioner)


def has_external_deleter(volume: api.PersistentVolume) -> bool:
    """Returns whether an external provisioner deletes the PV. Upstream: findDeletablePlugin."""
    provisioner = _provisioner_of(volume)
    return not provisioner.startswith(IN_TREE) if provisioner else "csi" in volume["spec"]


def deletion_failure(volume: api.PersistentVolume) -> str:
    """Returns why no in-tree plugin can delete the PV, or "" if one can."""
    spec, provisioner = volume["spec"], _provisioner_of(volume)
    if "hostPath" in spec and provisioner in ("", HOST_PATH):
        path = spec["hostPath"]["path"]
        return (
            "" if re.search("/tmp/.", path) else f"host_path deleter only supports /tmp/.+ but received provided {path}"
        )  # noqa: S108
    if provisioner:
        return "no deletable volume plugin matched" if provisioner == NFS else _unknown_plugin_message(provisioner)
    problem = "no deletable volume plugin matched" if "nfs" in spec else "no volume plugin matched"
    return f'error getting deleter volume plugin for volume "{volume["metadata"]["name"]}": {problem}'


def is_recyclable(volume: api.PersistentVolume) -> bool:
    return "hostPath" in volume["spec"] or "nfs" in volume["spec"]


def migration_changes(volume: api.PersistentVolume) -> Object:
    """Returns the metadata merge patch that records which component deletes a PV of an in-tree provisioner.

    Upstream: updateMigrationAnnotations and modifyDeletionFinalizers.
    """
    metadata, provisioner = volume["metadata"], _provisioner_of(volume)
    changes: Object = {}
    if provisioner and (metadata.get("annotations") or {}).get(MIGRATED_TO) != CSI_DRIVERS.get(provisioner):
        changes["annotations"] = {MIGRATED_TO: CSI_DRIVERS.get(provisioner)}
    if not provisioner.startswith(IN_TREE):
        return changes
    before = metadata.get("finalizers") or []
    if provisioner in CSI_DRIVERS:
        finalizers = without_deletion_finalizer(volume)
    elif volume["spec"].get("persistentVolumeReclaimPolicy") != "Delete":
        finalizers = [name for name in without_deletion_finalizer(volume) if name != _EXTERNAL_FINALIZER]
    else:
        finalizers = [name for name in before if name != _EXTERNAL_FINALIZER]
        if _IN_TREE_FINALIZER not in finalizers and not metadata.get("deletionTimestamp"):
            finalizers.append(_IN_TREE_FINALIZER)
    return changes if finalizers == before else changes | {"finalizers": finalizers}


def without_deletion_finalizer(volume: api.PersistentVolume) -> list[str]:
    """Returns the PV's finalizers without the one that waits for an in-tree plugin to delete its storage."""
    return [name for name in volume["metadata"].get("finalizers") or () if name != _IN_TREE_FINALIZER]


def _provisioner_of(volume: api.PersistentVolume) -> str:
    return (volume["metadata"].get("annotations") or {}).get(PROVISIONED_BY, "")


def _unknown_plugin_message(plugin: str) -> str:
    return f"no volume plugin matched name: {plugin}"
