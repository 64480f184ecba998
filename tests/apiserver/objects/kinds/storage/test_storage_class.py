"""Validation and table rows of StorageClass (storage.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, rows, validation

test_validation = validation("""
StorageClass
then parameters = {"a": "b"}
then provisioner = "q"
> parameters: Invalid value: {"a":"b"}: field is immutable
> provisioner: Invalid value: "q": field is immutable

StorageClass
provisioner = ""
volumeBindingMode = "Odd"
> provisioner: Required value
> volumeBindingMode: Unsupported value: "Odd": supported values: "Immediate", "WaitForFirstConsumer"
""")

test_accepted = accepted("""
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: sc}
provisioner: ebs.csi.aws.com
parameters: {type: gp3}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
allowedTopologies: [{matchLabelExpressions: [{key: topology.kubernetes.io/zone, values: [a]}]}]
mountOptions: [discard]
""")

test_rows = rows(
    "storage.k8s.io/v1 storageclasses",
    (
        {
            "metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "p",
            "reclaimPolicy": "Delete",
        },
        ["x (default)", "p", "Delete", "Immediate", False, "5m"],
    ),
)
