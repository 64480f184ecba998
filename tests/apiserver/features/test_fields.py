"""While a gate is on, the fields behind it are stored. The cases are generated from the table of gates and the schemas."""

from __future__ import annotations

from collections.abc import Iterator, Set
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml

from apiserver.config import ApiServerConfig
from apiserver.features import GATES, RELEASES, KubernetesVersion, find_features, using_features
from apiserver.objects.kinds.builtin import catalog_of
from apiserver.objects.kinds.features import expand_paths
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, Type, deep_copy
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.server.parity.api import Api, group_path
from tests.apiserver.servers import running
from tests.helpers.repetitions import integration_after

SAMPLES = yaml.load((Path(__file__).parent / "testdata" / "fields.yaml").read_text(), yaml.CSafeLoader)
SCALARS = {
    "string": "a", "bytes": "YQ==", "int32": 1, "int64": 1, "double": 1.5, "boolean": True, "quantity": "1",
    "time": "2030-01-01T00:00:00Z", "microtime": "2030-01-01T00:00:00.000000Z", "int-or-string": 1, "raw": {"a": 1},
}  # fmt: skip
ALWAYS_DROPPED = {
    "Node.spec.configSource",
    "Node.status.config",
    *(
        f"ServiceAccount.secrets.*.{name}"
        for name in ("apiVersion", "fieldPath", "kind", "namespace", "resourceVersion", "uid")
    ),
}
"""The fields that Kubernetes drops whatever its gates are."""


def fill(type_: Type, ancestors: tuple[Type, ...] = ()) -> Any:
    """Returns a value in which every field is set. It is well-typed, but rarely valid."""
    if type_.kind == "struct":
        if type_ in ancestors:
            return {}
        return {name: fill(field.type, (*ancestors, type_)) for name, field in type_.fields.items()}
    if type_.item is None:
        return SCALARS[type_.kind]
    item = fill(type_.item, ancestors)
    return [item] if type_.kind == "list" else {"a": item}


def list_paths(value: Any, prefix: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """Yields the path of each field. The step to an item of a list is "*"."""
    if isinstance(value, dict):
        children = list(value.items())
    elif isinstance(value, list):
        children = [("*", item) for item in value]
    else:
        children = []
    for name, child in children:
        yield (*prefix, name)
        yield from list_paths(child, (*prefix, name))


def find_field(paths: Set[tuple[str, ...]], pattern: str) -> bool:
    """Returns whether one of the paths matches a path of the table of gates, in which "*" is any step."""
    steps = pattern.split(".")
    return any(
        len(path) == len(steps) and all(step in ("*", name) for step, name in zip(steps, path, strict=True))
        for path in paths
    )


def list_stored_resources(version: str) -> list[Resource]:
    return [each for each in catalog_of(version).resources() if not each.is_virtual and each.hub is None]


def with_requirements(name: str, version: str) -> set[str]:
    """Returns a gate and those that it depends on, as far as the version has them."""
    if GATES[name].state_in(version).stage is None:
        return set()
    return {name}.union(*(with_requirements(required, version) for required in GATES[name].requires.split()))


def enable_all(version: str) -> dict[str, bool]:
    return {name: True for name, state in find_features(version).states.items() if not state.is_locked}


@cache
def list_known_fields(resource: Resource) -> Set[tuple[str, ...]]:
    return set(list_paths(fill(resource.schema)))


def find_dropped(resource: Resource) -> set[str]:
    """Returns the fields that the kind's hooks drop from an object with all fields, when it is created and gets a status."""
    created = fill(resource.schema)
    resource.prepare_create(created)
    stored = deep_copy(created)
    if resource.has_status:
        stored["status"] = fill(resource.schema.fields["status"].type)
        resource.prepare_status_update(stored, created)
    missing = list_known_fields(resource) - set(list_paths(stored))
    return {".".join((resource.kind, *path)) for path in missing if path[:-1] not in missing}


@pytest.mark.parametrize("version", integration_after(1, RELEASES))
def test_with_all_gates_on_no_field_of_any_kind_is_dropped(version: str):
    """This also finds a field that is missing in the table of gates."""
    with using_features(find_features(version, enable_all(version))):
        assert {
            path for resource in list_stored_resources(version) for path in find_dropped(resource)
        } == ALWAYS_DROPPED


@pytest.mark.parametrize("name", integration_after(1, [name for name, gate in GATES.items() if gate.fields]))
def test_a_gate_needs_only_its_requirements_to_keep_its_fields(name: str):
    version = next(iter(GATES[name].history))
    with using_features(find_features(version, dict.fromkeys(with_requirements(name, version), True))):
        for resource in list_stored_resources(version):
            if fields := {f"{resource.kind}.{path}" for path in expand_paths(GATES[name].fields, resource.kind)}:
                assert fields.isdisjoint(find_dropped(resource))


async def store_samples(version: KubernetesVersion) -> dict[str, set[tuple[str, ...]]]:
    """Writes the samples to a server with all gates on. Returns the fields that it reads back, by kind."""
    resources = {resource.kind: resource for resource in list_stored_resources(version)}
    config = ApiServerConfig(version=version, feature_gates=tuple(f"{name}=true" for name in enable_all(version)))
    stored: dict[str, set[tuple[str, ...]]] = {}
    async with AsyncCluster(members=1) as store, running(ApiServer(config, store.client())) as server:
        api = Api(server.in_process_transport())
        labels = {"resource.kubernetes.io/admin-access": "true"}
        await api.must("POST", "/api/v1/namespaces", {"metadata": {"name": "gates", "labels": labels}})
        await api.call("POST", "/api/v1/namespaces/gates/serviceaccounts", {"metadata": {"name": "default"}})
        for index, sample in enumerate(SAMPLES):
            if sample.get("since", "") > version:
                continue
            resource = resources[sample["kind"]]
            scope = "/namespaces/gates" if resource.namespaced else ""
            collection = f"{group_path(resource.api_version)}{scope}/{resource.plural}"
            obj: Object = {"metadata": sample.get("metadata", {"name": f"sample-{index}"}), "spec": sample["spec"]}
            path = f"{collection}/{obj['metadata']['name']}"
            written = await api.must("POST", collection, obj)
            if "status" in sample and resource.has_status:
                written = await api.must("PATCH", f"{path}/status", {"status": sample["status"]})
            if resource.kind != "CustomResourceDefinition":  # the server's controller rewrites that status
                written = await api.must("GET", path)
            stored.setdefault(resource.kind, set()).update(list_paths(written))
    return stored


@pytest.mark.parametrize("version", integration_after(1, RELEASES))
async def test_the_server_stores_the_fields_of_every_gate(version: KubernetesVersion):
    """A new field in the table of gates needs a sample in testdata/fields.yaml."""
    stored = await store_samples(version)
    lost = []
    for name in find_features(version).states:
        for field in GATES[name].fields.split():
            places = [
                (each, path) for each in list_stored_resources(version) for path in expand_paths(field, each.kind)
            ]
            is_known = any(find_field(list_known_fields(resource), path) for resource, path in places)
            if is_known and not any(find_field(stored.get(resource.kind, set()), path) for resource, path in places):
                lost.append(f"{name}: {field}")
    assert lost == []
    assert ("spec", "dataSourceRef", "namespace") in stored["PersistentVolumeClaim"]  # its gate has a rule instead


def test_each_field_in_the_table_of_gates_exists_in_some_version():
    for field in (field for gate in GATES.values() for field in gate.fields.split()):
        assert any(
            find_field(list_known_fields(resource), path)
            for version in reversed(RELEASES)
            for resource in list_stored_resources(version)
            for path in expand_paths(field, resource.kind)
        ), field
