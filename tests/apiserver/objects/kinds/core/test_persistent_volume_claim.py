"""Validation, table rows and warnings of PersistentVolumeClaim (v1)."""

from __future__ import annotations

from typing import Any

from tests.apiserver.objects.kinds.cases import accepted, ago, create, find, rows, validation, warnings

test_validation = validation("""
PersistentVolumeClaim
spec.accessModes = ["Odd"]
spec.resources = {"requests": {"storage": "0"}}
> spec.accessModes: Unsupported value: "Odd": supported values: "ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"
> spec.resources[storage]: Invalid value: "0": must be greater than zero

PersistentVolumeClaim
then spec.volumeName = "v"

PersistentVolumeClaim
then spec.accessModes = ["ReadWriteMany"]
> spec: Forbidden: spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims…

PersistentVolumeClaim
spec.dataSource = {"kind": "PersistentVolumeClaim", "name": "a"}
spec.dataSourceRef = {"kind": "PersistentVolumeClaim", "name": "b"}
> spec: Invalid value: {}: must match dataSourceRef
""")


test_accepted = accepted("""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: snap}
spec: {storageClassName: csi, dataSource: {name: snap1, kind: VolumeSnapshot, apiGroup: snapshot.storage.k8s.io}, accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}, limits: {storage: 20Gi}}, selector: {matchLabels: {release: stable}}}
""")


test_rows = rows(
    "v1 persistentvolumeclaims",
    (
        {"spec": {"resources": {"requests": {"storage": "1Gi"}}}, "status": {"phase": "Pending"}},
        ["x", "Pending", "", "", "", "", "<unset>", "5m"],
    ),
    (
        {
            "metadata": {"deletionTimestamp": ago(300)},
            "spec": {"volumeName": "pv"},
            "status": {"phase": "Bound", "capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOncePod"]},
        },
        ["x", "Terminating", "pv", "2Gi", "RWOP", "", "<unset>", "5m"],
    ),
)


test_warnings = warnings(
    "v1 persistentvolumeclaims",
    (
        {"metadata": {"name": "x"}, "spec": {"resources": {"requests": {"storage": "100m"}}}},
        ['spec.resources.requests[storage]: fractional byte value "100m" is invalid, must be an integer'],
    ),
)


def test_data_source_and_data_source_ref_are_copied_to_each_other():
    claims = find("v1 persistentvolumeclaims")
    source = {"kind": "PersistentVolumeClaim", "name": "other"}
    for given, follows in (("dataSource", "dataSourceRef"), ("dataSourceRef", "dataSource")):
        claim: dict[str, Any] = {"metadata": {"name": "x"}, "spec": {given: dict(source)}}
        claims.defaults(claim)
        claims.prepare_create(claim)
        assert claim["spec"][follows] == source
    # dataSource has no namespace.
    claim = {"metadata": {"name": "x"}, "spec": {"dataSourceRef": {**source, "namespace": "n"}}}
    claims.prepare_create(claim)
    assert "dataSource" not in claim["spec"]


def test_sources_in_other_namespaces_are_dropped():
    """The feature gate CrossNamespaceVolumeDataSource is disabled."""
    source = {"kind": "PersistentVolumeClaim", "name": "a", "namespace": "other"}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}, "dataSourceRef": source}
    claim = create(find("v1 persistentvolumeclaims"), {"metadata": {}, "spec": spec})
    assert "dataSourceRef" not in claim["spec"]
