"""Descriptions in OpenAPI documents, which come from the optional package kubernetes-validate. The tests imitate it."""

from __future__ import annotations

import importlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from apiserver.objects.kinds.documents import descriptions


@pytest.fixture
def schemas(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Yields the path for the schemas of an empty package kubernetes_validate, which is imported instead of an
    installed one.
    """
    directory = tmp_path / "kubernetes_validate"
    directory.mkdir()
    (directory / "__init__.py").write_text("")
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.delitem(sys.modules, "kubernetes_validate", raising=False)
    importlib.reload(descriptions)  # it caches the schemas
    yield directory / "kubernetes-json-schema"
    sys.modules.pop("kubernetes_validate", None)
    importlib.reload(descriptions)


def write_schema(schemas: Path, version: str, description: str) -> None:
    directory = schemas / f"v{version}-local"
    directory.mkdir(parents=True)
    pod = {"description": description, "properties": {"spec": {"description": f"{description}: spec"}}}
    (directory / "_definitions.json").write_text(json.dumps({"$defs": {"io.k8s.api.core.v1.Pod": pod}}))
    (schemas / f"v{version}-local-strict").mkdir()


def test_descriptions_come_from_the_nearest_version(schemas: Path):
    for version, description in (("1.25.0", "old"), ("1.37.0", "right"), ("1.38.0", "new")):
        write_schema(schemas, version, description)
    assert descriptions.has_descriptions()
    assert descriptions.describe("io.k8s.api.core.v1.Pod") == "right"
    assert descriptions.describe("io.k8s.api.core.v1.Pod", "spec") == "right: spec"
    assert descriptions.describe("io.k8s.api.core.v1.Pod", "other") == ""
    assert descriptions.describe("io.k8s.api.core.v1.Other") == ""


def test_descriptions_are_empty_without_schemas(schemas: Path):
    schemas.mkdir()
    assert not descriptions.has_descriptions()
    assert descriptions.describe("io.k8s.api.core.v1.Pod") == ""
