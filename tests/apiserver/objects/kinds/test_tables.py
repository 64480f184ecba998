"""The columns of `kubectl get` equal those of Kubernetes for every kind."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from apiserver.objects.kinds.builtin import BUILTIN, catalog_of
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.tables import ONLY_NAME

COLUMNS = json.loads((Path(__file__).parent / "testdata" / "columns.json").read_text())["columns"]

# The number of Kubernetes' columns that are missing in columns.json.
MISSING_COLUMNS = {"storage.k8s.io/CSIDriver": 4}


@pytest.mark.parametrize("resource", BUILTIN, ids=lambda r: f"{r.group}-{r.version}-{r.plural}")
def test_columns_equal_those_of_kubernetes(resource: Resource):
    name = f"{'' if resource.group == 'events.k8s.io' else resource.group}/{resource.kind}"
    if name == "apiregistration.k8s.io/APIService":
        pytest.skip("does not apply: columns.json does not have the kinds of Kubernetes' aggregator")
    expected = COLUMNS.get(name)
    if expected is None or resource.kind == "CSIStorageCapacity":  # its storage does not use its printer
        assert resource.columns == ONLY_NAME.columns
        return
    columns = [[column.name, column.type, column.priority] for column in resource.columns]
    assert columns[: len(expected)] == expected
    assert len(columns) == len(expected) + MISSING_COLUMNS.get(name, 0)


@pytest.mark.parametrize(
    ("version", "group", "plural", "names"),
    [
        ("1.34", "", "serviceaccounts", "Name,Secrets,Age"),
        ("1.37", "", "serviceaccounts", "Name,Age"),
        ("1.36", "apiextensions.k8s.io", "customresourcedefinitions", "Name,Created At"),
        (
            "1.37",
            "apiextensions.k8s.io",
            "customresourcedefinitions",
            "Name,Scope,Versions,Created At,Group,Kind,ShortNames,Established",
        ),
    ],
)
def test_a_version_has_its_own_columns(version: str, group: str, plural: str, names: str):
    table = catalog_of(version).builtin(group, "v1", plural).table
    assert ",".join(column.name for column in table.columns) == names
