"""The provisioners of clouds whose volumes are disks. A disk is attached to one node at a time, and most lie in one zone.

A StorageClass with the annotation `provisioned-locally` gets volumes that behave in this way if it names one of them.
Other provisioners, such as those of file services, may share a volume between nodes and zones.
"""

from __future__ import annotations

from apiserver.objects import api

ZONE = "topology.kubernetes.io/zone"
_GOOGLE = ("pd.csi.storage.gke.io", "kubernetes.io/gce-pd")
_AZURE = ("disk.csi.azure.com", "kubernetes.io/azure-disk")
_ALIBABA = "diskplugin.csi.alibabacloud.com"
ZONAL_PROVISIONERS = frozenset((
    *_GOOGLE, *_AZURE, _ALIBABA, "ebs.csi.aws.com", "ebs.csi.eks.amazonaws.com", "kubernetes.io/aws-ebs",
    "blockvolume.csi.oraclecloud.com", "vpc.block.csi.ibm.io", "csi.scaleway.com",
))  # fmt: skip
DISK_PROVISIONERS = ZONAL_PROVISIONERS | {
    "cinder.csi.openstack.org", "kubernetes.io/cinder", "csi.vsphere.vmware.com", "kubernetes.io/vsphere-volume",
    "dobs.csi.digitalocean.com", "linodebs.csi.linode.com", "csi.hetzner.cloud",
}  # fmt: skip
"""The disks of the additional provisioners belong to a region, or the installation decides whether they span zones."""


def is_zonal(storage_class: api.StorageClass) -> bool:
    """Returns whether the volumes of a class are disks that can be attached in only one zone."""
    provisioner = storage_class["provisioner"]
    parameters = {name.lower(): value.lower() for name, value in (storage_class.get("parameters") or {}).items()}
    disk_type = parameters.get("type", "")
    if provisioner in _GOOGLE:
        if parameters.get("enable-multi-zone-provisioning") == "true":  # a copy of the disk in each zone
            return False
        return parameters.get("replication-type") != "regional-pd" and not disk_type.endswith("-high-availability")
    if provisioner in _AZURE:
        return not (parameters.get("skuname") or parameters.get("storageaccounttype", "")).endswith("_zrs")
    if provisioner == _ALIBABA:
        return "regional" not in disk_type
    return provisioner in ZONAL_PROVISIONERS
