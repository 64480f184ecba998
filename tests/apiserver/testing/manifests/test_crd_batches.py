"""Consecutive CRDs are written together and then awaited, with the results and errors of writing them one by one."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from unittest.mock import Mock

import pytest

from apiserver import AsyncLocalCluster, LocalCluster
from apiserver.client import Object
from apiserver.errors import StatusError
from apiserver.objects.meta import is_condition_true
from apiserver.testing.commands.objects import ObjectCommands
from apiserver.testing.manifests.crd_batches import split_into_batches
from apiserver.testing.real.commands import ScopedCommands

CONFIG = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}}
ANT = {"apiVersion": "example.com/v1", "kind": "Ant", "metadata": {"name": "worker"}}


def make_crd(plural: str, group: str = "example.com", **names: Any) -> Object:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"plural": plural, "kind": plural.removesuffix("s").title(), **names},
            "versions": [version],
        },
    }


ANTS, BEES, CATS = make_crd("ants"), make_crd("bees"), make_crd("cats")


def list_names(objects: list[Object]) -> list[str]:
    return [obj["metadata"]["name"].partition(".")[0] for obj in objects]


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=0) as cluster:
        yield cluster


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The writes and waits of all commands, such as "write ants" and "wait ants"."""
    recorded: list[str] = []
    write, wait = ObjectCommands._write, ObjectCommands.wait

    async def record_write(self: ObjectCommands, obj: Object, *arguments: Any, **options: Any) -> Any:
        recorded.append(f"write {list_names([obj])[0]}")
        return await write(self, obj, *arguments, **options)

    async def record_wait(self: ObjectCommands, reference: str, *arguments: Any, **options: Any) -> Any:
        recorded.append(f"wait {reference.partition('/')[2].partition('.')[0]}")
        return await wait(self, reference, *arguments, **options)

    monkeypatch.setattr(ObjectCommands, "_write", record_write)
    monkeypatch.setattr(ObjectCommands, "wait", record_wait)
    return recorded


@pytest.mark.parametrize(
    ("objects", "sizes"),
    [
        ([], []),
        ([ANTS, BEES, CATS], [3]),
        ([CONFIG, CONFIG, ANTS, BEES, ANT, CATS], [1, 1, 2, 1, 1]),
        ([ANTS, make_crd("ants", "other.example.com")], [2]),
        ([ANTS, BEES, ANTS, CATS], [2, 2]),
        ([ANTS, make_crd("bees", kind="Ant")], [1, 1]),
        ([ANTS, make_crd("bees", kind="AntList")], [1, 1]),
        ([ANTS, make_crd("bees", singular="ant")], [1, 1]),
        ([ANTS, make_crd("bees", shortNames=["ants"])], [1, 1]),
        ([ANTS, {**BEES, "spec": "invalid"}, CATS], [1, 1, 1]),
        ([ANTS, {**BEES, "apiVersion": "example.com/v1"}], [1, 1]),
    ],
)
def test_only_consecutive_crds_without_a_common_name_share_a_batch(objects: list[Object], sizes: list[int]):
    batches = split_into_batches(objects)
    assert [len(batch) for batch in batches] == sizes
    assert [obj for batch in batches for obj in batch] == objects


@pytest.mark.parametrize("command", ["apply", "create", "install"])
def test_consecutive_crds_are_awaited_together(kube: LocalCluster, steps: list[str], command: str):
    results = getattr(kube, command)([BEES, ANTS, ANT])
    assert steps == ["write bees", "write ants", "wait bees", "wait ants", "write worker"]
    assert list_names(results) == ["bees", "ants", "worker"]
    assert all(is_condition_true(crd, "Established") for crd in results[:2])


def test_the_option_apply_awaits_crds_together_and_stores_them_in_order(steps: list[str]):
    crds = [make_crd(plural, "option.example.com") for plural in ("cats", "bees", "ants")]
    with LocalCluster(nodes=0, apply=iter(crds)) as kube:  # the result for an iterator is never cached
        assert steps == ["write cats", "write bees", "write ants", "wait cats", "wait bees", "wait ants"]
        stored = sorted(kube.list("crds"), key=lambda crd: int(crd["metadata"]["resourceVersion"]))
    assert list_names(stored) == ["cats", "bees", "ants"]


def test_the_crds_before_a_rejected_one_are_established(kube: LocalCluster, steps: list[str]):
    with pytest.raises(StatusError, match=r"spec\.scope"):
        kube.apply([ANTS, {**BEES, "spec": {**BEES["spec"], "scope": "Hive"}}, CATS])
    assert steps == ["write ants", "write bees", "wait ants"]


@pytest.mark.parametrize("following", [CATS, {**CATS, "spec": {**CATS["spec"], "scope": "Invalid"}}])
def test_the_later_of_two_conflicting_crds_fails_with_its_cause(
    kube: LocalCluster, monkeypatch: pytest.MonkeyPatch, following: Object
):
    wait = ObjectCommands.wait

    async def give_up_at_the_first_status(self: ObjectCommands, reference: str, until: str) -> Any:
        crd = await wait(self, reference, lambda crd: bool(crd and crd["status"].get("conditions")))
        if is_condition_true(crd, until):
            return crd
        return await wait(self, reference, until, timeout_s=0.01)

    monkeypatch.setattr(ObjectCommands, "wait", give_up_at_the_first_status)
    with pytest.raises(TimeoutError, match=r"(?s)ants\.example\.com is not Established.*already in use"):
        kube.apply([BEES, make_crd("ants", kind="Bee"), following, CONFIG])
    assert is_condition_true(kube.get("crd/bees.example.com"), "Established")
    assert kube.get("configmap/settings") is None


async def test_the_option_apply_awaits_crds_together_on_a_real_cluster(steps: list[str]):
    async with AsyncLocalCluster(nodes=0) as cluster, cluster.client() as client:
        commands = ScopedCommands(client, Mock(namespace="default", list_namespaces=list))
        assert await commands.apply_outside_default([BEES, ANTS, ANT]) == [ANT]
    assert steps == ["write bees", "write ants", "wait bees", "wait ants"]
