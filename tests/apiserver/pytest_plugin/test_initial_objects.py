"""Whatever a wider fixture does to the initial objects, each test finds what the first one has found.

A restore starts the API server and the components anew, and none of them may repeat the writes of its first start.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import pytest
import yaml

from apiserver import LocalCluster, StatusError
from apiserver.client import Object
from apiserver.controllers.node.lifecycle import TTL
from apiserver.protocols.kubelet_socket import HOST_ANNOTATION, SOCKET_ANNOTATION
from tests.apiserver.pytest_plugin.runs import run_pytest
from tests.helpers.builders import config_map, deployment
from tests.helpers.repetitions import slow_after

Edit = Callable[[LocalCluster, Object], None]
CLUSTERS = {
    "default": {},
    "rbac": {"authorization": "RBAC"},
    "devices": {"devices": "h100", "nodes": 2},
}
CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}
KEPT = ("apiVersion", "kind", "name", "namespace", "pods", TTL, HOST_ANNOTATION, SOCKET_ANNOTATION)
"""What identifies an object, and what the components of a running cluster would repair too, a little later.

That is some annotations of a Node, and its capacity if no entry is left.
"""
MAX_DEPTH = 3
"""The depth of the fields that are removed, such as metadata.labels.NAME and status.capacity.cpu."""


def read_objects(kube: LocalCluster) -> dict[str, Object]:
    """Returns all objects except Events and Leases, by name, without the times of heartbeats."""
    objects = {}
    for obj in yaml.load_all(kube.dump() + "---\n" + kube.dump("nodes"), yaml.CSafeLoader):
        if obj is None:
            continue
        if obj["kind"] == "Node":
            obj["status"].pop("conditions", None)
        objects[f"{obj['metadata'].get('namespace', '')}/{refer_to(obj)}"] = obj
    return objects


def refer_to(obj: Object) -> str:
    return f"{obj['kind'].lower()}/{obj['metadata']['name']}"


def delete(kube: LocalCluster, obj: Object) -> None:
    with suppress(StatusError):  # the namespace default, for example
        kube.delete(refer_to(obj), namespace=obj["metadata"].get("namespace", "default"), wait=False)


def list_removals(fields: Object, depth: int = 1) -> Iterator[Object]:
    """Yields a merge patch for each field, which removes it. Inner fields come first."""
    for name, value in fields.items():
        if isinstance(value, dict) and depth < MAX_DEPTH:
            for removal in list_removals(value, depth + 1):
                yield {name: removal}
        elif name not in KEPT:
            yield {name: None}


def change(kube: LocalCluster, obj: Object) -> None:
    """Removes each field that the server allows to remove, and adds a label."""
    namespace = obj["metadata"].get("namespace", "default")
    for patch in (*list_removals(obj), {"metadata": {"labels": {"changed": "yes"}}}):
        with suppress(StatusError, ValueError):
            if "status" in patch:
                kube.set_status(refer_to(obj), patch["status"] or {}, namespace=namespace)
            else:
                kube.patch(refer_to(obj), patch, namespace=namespace, patch_type="merge")


def check_restore(arguments: dict[str, Any], choose: Callable[[Object], Edit | None]) -> None:
    with LocalCluster(time="manual", seed=1, **arguments) as kube:
        initial = read_objects(kube)
        kube.apply([config_map(), CLAIM, deployment(replicas=0)])  # dormant components would not be restarted
        kube.node("node-0")
        kube.settle()
        for obj in initial.values():
            if edit := choose(obj):
                edit(kube, obj)
        kube.settle()
        kube.set_baseline()
        first = read_objects(kube)
        kube.reset()
        kube.settle()
        second = read_objects(kube)
    # A running server repairs the IPAddress of a Service after ten seconds, and a new server does that at its start.
    repaired = {name for name in second.keys() - first.keys() if second[name]["kind"] == "IPAddress"}
    assert sorted(second.keys() - repaired) == sorted(first)
    for name in first:
        assert second[name] == first[name], name


@pytest.mark.integration
@pytest.mark.parametrize("edit", [delete, change])
@pytest.mark.parametrize("cluster", ["default", "rbac", "devices"])
def test_a_restore_keeps_what_was_done_to_all_initial_objects(cluster: str, edit: Edit):
    check_restore(CLUSTERS[cluster], lambda obj: edit)


def test_nodes_are_restored_without_the_namespace_of_their_leases():
    with LocalCluster(time="manual", nodes=2) as kube:
        kube.node("node-1").remove()
        kube.delete("namespace/kube-node-lease")
        kube.set_baseline()
        snapshot = kube.snapshot()
        kube.reset()
        assert kube.get("namespace/kube-node-lease") is None
        kube.restore(snapshot)  # it registers the removed node again
        kube.wait("node/node-1", "Ready")


@pytest.mark.integration
@pytest.mark.parametrize("seed", slow_after(1, range(10)))
@pytest.mark.parametrize("cluster", CLUSTERS)
def test_a_restore_keeps_what_was_done_to_some_initial_objects(cluster: str, seed: int):
    random = Random(seed)
    check_restore(CLUSTERS[cluster], lambda obj: random.choice([delete, change, None, None]))


@pytest.mark.integration
def test_the_cluster_of_the_session_is_never_swapped_or_repaired(tmp_path: Path):
    suite = f"""
@pytest.fixture(scope="session")
def own_storage(kube_session):
    kube_session.delete("storageclass/standard")
    kube_session.apply({CLAIM})

@pytest.mark.parametrize("turn", [1, 2])
def test_passes(own_storage, kube, turn):
    kube.advance(30)
    assert (kube.list("storageclasses"), kube.get("pvc/data")["status"]["phase"]) == ([], "Pending")

@pytest.mark.kube(nodes=1, time="real")
def test_with_the_same_arguments(own_storage, kube, kube_session):
    assert kube is kube_session

@pytest.mark.kube(apply=[{config_map()}])
def test_marker(own_storage, kube): ...

@pytest.mark.kube(nodes=3)
def test_marker_without_kube(kube_session): ...

def test_late(kube, request):
    request.getfixturevalue("kube_session")
"""
    report = run_pytest(tmp_path, suite, "-p", "no:randomly")
    assert "1 failed, 4 passed, 2 errors" in report, report
    for message in ("another value of `apply`", "another value of `nodes`", "after `kube` had become another cluster"):
        assert message in report
