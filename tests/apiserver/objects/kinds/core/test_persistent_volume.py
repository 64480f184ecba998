"""Validation, defaults, table rows and warnings of PersistentVolume (v1)."""

from __future__ import annotations

from typing import Any

from apiserver.objects.meta import deep_copy
from tests.apiserver.objects.kinds.cases import accepted, defaults, find, rows, validation, warnings

test_validation = validation("""
PersistentVolume
spec.accessModes = []
spec.capacity = {"cpu": "1"}
> spec.accessModes: Required value
> spec.capacity: Unsupported value: {"cpu":"1"}: supported values: "storage"

PersistentVolume
unset spec.hostPath
> spec: Required value: must specify a volume type

PersistentVolume
then spec.hostPath.path = "/other"
> spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation…

PersistentVolume
spec.volumeAttributesClassName = "Odd"
> spec.volumeAttributesClassName: Invalid value: "Odd": a lowercase RFC 1123 subdomain must consist of lower cas…
> spec.csi: Required value: has to be specified when using volumeAttributesClassName
""")


test_accepted = accepted("""
apiVersion: v1
kind: PersistentVolume
metadata: {name: local}
spec: {capacity: {storage: 100Gi}, volumeMode: Filesystem, accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: Delete, storageClassName: local-storage, local: {path: /mnt/disks/ssd1}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [example-node]}]}]}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: csi}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOncePod], claimRef: {namespace: default, name: c}, csi: {driver: ebs.csi.aws.com, volumeHandle: vol-1, fsType: ext4}, mountOptions: [hard]}
""")


test_defaults = defaults(
    "v1 persistentvolumes",
    (
        "spec.scaleIO",
        {"gateway": "g", "system": "s"},
        {"gateway": "g", "system": "s", "storageMode": "ThinProvisioned", "fsType": "xfs"},
    ),
    ("spec.capacity", {"storage": "1500u"}, {"storage": "2m"}),
)


test_rows = rows(
    "v1 persistentvolumes",
    (
        {
            "spec": {
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteMany", "ReadWriteOnce"],
                "persistentVolumeReclaimPolicy": "Retain",
                "claimRef": {"namespace": "default", "name": "c"},
                "storageClassName": "fast",
            },
            "status": {"phase": "Bound"},
        },
        ["x", "1Gi", "RWO,RWX", "Retain", "Bound", "default/c", "fast", "<unset>", "", "5m"],
    ),
)


test_warnings = warnings(
    "v1 persistentvolumes",
    (
        {"metadata": {"name": "x"}, "spec": {"persistentVolumeReclaimPolicy": "Recycle"}},
        [
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended "
            "approach is to use dynamic provisioning."
        ],
    ),
)


def test_the_status_has_the_time_of_the_last_phase_change():
    volumes = find("v1 persistentvolumes")
    assert volumes.set_timestamps is not None
    volume: dict[str, Any] = {"metadata": {"name": "x"}}
    volumes.defaults(volume)
    volumes.prepare_create(volume)
    volumes.set_timestamps(volume, None, "2026-01-02T03:04:05Z")
    assert volume["status"] == {"phase": "Pending", "lastPhaseTransitionTime": "2026-01-02T03:04:05Z"}
    bound = deep_copy(volume)
    volumes.set_timestamps(bound, volume, "2026-01-02T03:04:06Z")
    assert bound == volume
    bound["status"]["phase"] = "Bound"
    volumes.set_timestamps(bound, volume, "2026-01-02T03:04:06Z")
    assert bound["status"]["lastPhaseTransitionTime"] == "2026-01-02T03:04:06Z"
