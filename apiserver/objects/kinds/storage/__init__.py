"""storage.k8s.io/v1: StorageClass, VolumeAttachment, VolumeAttributesClass and the CSI kinds.

Upstream: pkg/apis/storage.
"""
