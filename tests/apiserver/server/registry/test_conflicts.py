"""A write succeeds although other writes overtake several of its attempts, and it keeps its related changes in each attempt."""

from __future__ import annotations

import itertools
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from apiserver.server.registry import persistence
from apiserver.server.storage import ObjectStore
from tests.apiserver.server.registry.conftest import MERGE, PODS, Api
from tests.helpers import builders

SERVICES = "/api/v1/namespaces/default/services"
ADDRESSES = "/apis/networking.k8s.io/v1/ipaddresses"
Rival = Callable[[], Awaitable[object]]


@pytest.fixture
def rivals(monkeypatch: pytest.MonkeyPatch) -> list[Rival | None]:
    """The writes that overtake the next replacements and removals in the store, one each. None skips one."""
    waiting: list[Rival | None] = []
    is_overtaking = False

    def overtaken(write: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        async def call(*arguments: Any, **named: Any) -> Any:
            nonlocal is_overtaking
            if waiting and not is_overtaking and (rival := waiting.pop(0)) is not None:
                is_overtaking = True
                await rival()
                is_overtaking = False
            return await write(*arguments, **named)

        return call

    for name in ("replace", "remove"):
        monkeypatch.setattr(ObjectStore, name, overtaken(getattr(ObjectStore, name)))
    return waiting


async def test_each_pair_of_conflicts_on_a_service_and_on_its_allocations(api: Api, rivals: list[Rival | None]):
    numbers = itertools.count()

    def take_port() -> Awaitable[object]:
        return api.ok("POST", SERVICES, builders.service(f"other-{next(numbers)}", type="NodePort"))

    def add_label() -> Awaitable[object]:
        return api.ok("PATCH", f"{SERVICES}/s", {"metadata": {"labels": {f"l{next(numbers)}": "a"}}}, type=MERGE)

    for pair in [(take_port, take_port), (take_port, add_label), (add_label, take_port)]:
        await api.ok("POST", SERVICES, builders.service("s"))
        rivals += pair
        updated = await api.ok("PATCH", f"{SERVICES}/s", {"spec": {"type": "NodePort"}}, type=MERGE)
        assert len(updated["metadata"].get("labels", {})) == pair.count(add_label)
        rivals += pair
        await api.ok("DELETE", f"{SERVICES}/s")
        assert not rivals
        await api.ok(
            "POST", SERVICES, builders.service(f"heir-{next(numbers)}", *updated["spec"]["ports"], type="NodePort")
        )


async def test_the_precondition_of_a_deletion_does_not_apply_to_its_second_step(api: Api, rivals: list[Rival | None]):
    """A pod without a node is first marked, and then removed. In between, another deletion adds a finalizer."""
    version = (await api.ok("POST", PODS, builders.pod("p")))["metadata"]["resourceVersion"]
    rivals += [None, lambda: api.ok("DELETE", f"{PODS}/p?propagationPolicy=Orphan")]
    await api.ok("DELETE", f"{PODS}/p", {"preconditions": {"resourceVersion": version}})
    assert not rivals
    assert (await api.ok("GET", f"{PODS}/p"))["metadata"]["finalizers"] == ["orphan"]


async def test_a_service_that_fits_only_without_its_managed_fields_keeps_its_address(api: Api, monkeypatch):
    monkeypatch.setattr(persistence, "MAX_SENT_BYTES", 2000)
    metadata = {"name": "s", "labels": {f"label-{number}": "a" for number in range(60)}}
    created = await api.ok("POST", SERVICES, {**builders.service("s"), "metadata": metadata})
    assert "managedFields" not in created["metadata"]
    await api.ok("GET", f"{ADDRESSES}/{created['spec']['clusterIP']}")
