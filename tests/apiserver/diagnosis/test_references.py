"""Warnings about dangling references and ineffective objects."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.semantics.references import REFERENCE_FIELDS
from apiserver.objects.semantics.volumes import PROVISIONED_BY

DATA = Path(__file__).parent / "testdata"
VOLUME = {
    "apiVersion": "v1",
    "kind": "PersistentVolume",
    "metadata": {"name": "data", "annotations": {PROVISIONED_BY: "example.com/disks"}},
    "spec": {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "storageClassName": "fsat",
        "hostPath": {"path": "/data"},
    },
}
"""Lets the StatefulSet's pod run. Otherwise the missing storage class would be a problem, and not a warning."""


@pytest.mark.integration
def test_why_gives_each_mistake_the_warning_in_its_comment(kube: LocalCluster):
    lines = (DATA / "dangling.yaml").read_text().splitlines()
    expected = {line.removeprefix("# ") for line in lines if line.startswith("# warning: ")}
    kube.apply(VOLUME)
    kube.apply(DATA / "dangling.yaml")
    kube.wait("pod/db-0", "Ready")
    kube.settle()
    assert expected and expected <= set(kube.why().splitlines())


def test_the_table_has_only_builtin_kinds():
    targets = {field.kind for fields in REFERENCE_FIELDS.values() for field in fields if field.kind}
    assert {*REFERENCE_FIELDS, *targets} <= {resource.kind for resource in catalog.resources()}
