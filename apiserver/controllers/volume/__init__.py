"""PersistentVolumes (PV) and PersistentVolumeClaims (PVC). Upstream: pkg/controller/volume.

binder             binds PVCs to PVs, and reclaims PVs
plugins            the in-tree volume plugins
expander           reports PVCs that wait for a resizer
ephemeral          creates the PVCs of generic ephemeral volumes
protection         the finalizers that keep PVs, PVCs and VolumeAttributesClasses while they are in use
attach_detach      attaches and detaches CSI volumes
local_provisioner  a dynamic provisioner of local PVs, which kube-controller-manager does not have
copying            copies the directory of a volume, for a PVC that is the clone of another
"""
