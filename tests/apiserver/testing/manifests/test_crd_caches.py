"""A process parses, validates and compiles each CRD of a suite once, even if the CRDs together are large."""

from __future__ import annotations

from collections.abc import Callable
from types import ModuleType
from typing import Any

import orjson
import pytest

from apiserver.client import Object, load_manifests, manifests
from apiserver.objects.kinds.apiextensions import crd_schema
from apiserver.objects.meta import SizedCache
from apiserver.objects.meta.structural import rules
from apiserver.server.configuration import compiled_crds

pytestmark = pytest.mark.usefixtures("default_version")

CRD_COUNT, CRD_BYTES = 12, 2**20
"""Together they exceed the default limit of a SizedCache."""


def make_schema(number: int) -> Object:
    return {"type": "object", "description": str(number).ljust(CRD_BYTES, "x")}


def parse(schema: Object) -> None:
    manifest = {"apiVersion": "v1", "kind": "Large", "metadata": {"name": "a"}, "spec": schema}
    assert load_manifests(orjson.dumps(manifest).decode()) == [manifest]


def validate(schema: Object) -> None:
    assert crd_schema.validate_schema(schema, "schema") == []


def check_structural(schema: Object) -> None:
    assert rules.check_structural(schema, "schema") == []


def compile_crd(schema: Object) -> None:
    spec = {"versions": [{"name": "v1", "schema": {"openAPIV3Schema": schema}}]}
    crd = {"metadata": {"name": schema["description"][:3]}, "spec": spec, "status": {"acceptedNames": {}}}
    compiled_crds.compile_crd(crd, lambda _: [])


@pytest.mark.parametrize(
    ("use", "module", "cache", "slow_function"),
    [
        (parse, manifests, "_parsed", "read_documents"),
        (validate, crd_schema, "_valid", "_find_errors"),
        (check_structural, rules, "_structural", "_check_invariants"),
        (compile_crd, compiled_crds, "_compiled", "structural_condition"),
    ],
)
def test_a_second_test_repeats_no_work(
    monkeypatch: pytest.MonkeyPatch, use: Callable[[Object], None], module: ModuleType, cache: str, slow_function: str
):
    # An empty cache with the same limit, so that this test neither finds nor leaves any entries.
    monkeypatch.setattr(module, cache, SizedCache(getattr(module, cache)._max_bytes))
    calls = 0
    original = getattr(module, slow_function)

    def count(*arguments: Any, **options: Any) -> Any:
        nonlocal calls
        calls += 1
        return original(*arguments, **options)

    monkeypatch.setattr(module, slow_function, count)
    for _ in range(2):
        for number in range(CRD_COUNT):
            use(make_schema(number))
        assert calls == CRD_COUNT


def test_a_cache_keeps_to_its_own_limit():
    cache: SizedCache[bool] = SizedCache(max_bytes=10_000)
    for key in range(10):
        cache.add(key, True, 3000)
    assert [key for key in range(10) if cache.get(key)] == [7, 8, 9]
