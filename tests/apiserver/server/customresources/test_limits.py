"""Defaults have a budget of bytes, and no CEL evaluation outlives its request."""

from __future__ import annotations

import asyncio
import threading
from functools import partial

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.errors import StatusError
from apiserver.objects.meta import LARGE_BYTES, DefaultsBudget, offload
from apiserver.objects.meta.cel import Budget, CostError, compile_expression
from apiserver.objects.meta.cel.types import DYN
from apiserver.objects.meta.offloading import AbandonedError
from apiserver.objects.meta.structural import Schema, set_defaults
from tests.helpers.builders import container, pod
from tests.helpers.waiting import WAIT_S

NOTE = {"type": "string", "default": "twenty characters..."}


def list_of(items: Object) -> Object:
    return {"type": "array", "items": items}


def crd(note: Object) -> Object:
    spec = list_of({"type": "object", "properties": {"note": note}})
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "books.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "books", "kind": "Book"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }  # fmt: skip


def book(name: str, pages: int) -> Object:
    return {"apiVersion": "example.com/v1", "kind": "Book", "metadata": {"name": name}, "spec": [{}] * pages}


@pytest.fixture
def _small_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("apiserver.objects.kinds.custom.resources", "apiserver.server.admission.limits"):
        monkeypatch.setattr(f"{module}.DefaultsBudget", partial(DefaultsBudget, 100))


@pytest.mark.parametrize(
    ("schema", "value"),
    [
        (list_of({"type": "object", "properties": {"note": NOTE}}), [{} for _ in range(10)]),
        (list_of(NOTE), [None] * 10),
        ({"type": "object", "additionalProperties": NOTE}, dict.fromkeys("abcdefghij")),
        (list_of({**list_of(NOTE), "default": [None] * 10}), [None]),
    ],
    ids=["fields", "items", "values", "nested defaults"],
)
def test_defaulting_stops_before_it_exceeds_its_budget(schema: Object, value: object):
    with pytest.raises(StatusError, match="defaults add more than 100 bytes"):
        set_defaults(value, Schema(schema), DefaultsBudget(100))
    assert 0 < str(value).count(NOTE["default"]) <= 4


@pytest.mark.usefixtures("_small_budget")
def test_an_object_with_too_many_defaults_is_rejected_but_a_stored_one_can_be_deleted(kube: LocalCluster):
    kube.apply([crd({"type": "string"}), book("early", pages=10)])
    kube.apply(crd(NOTE))
    kube.wait("book/early", lambda early: "note" in early["spec"][0])
    assert kube.create(book("short", pages=1))[0]["spec"] == [{"note": NOTE["default"]}]
    with pytest.raises(StatusError, match="defaults add more than 100 bytes") as rejection:
        kube.create(book("long", pages=10))
    assert rejection.value.code == 413
    kube.delete("book/early")
    assert [book["metadata"]["name"] for book in kube.list("books")] == ["short"]


@pytest.mark.usefixtures("_small_budget")
def test_the_defaults_of_a_limit_range_have_the_same_budget(kube: LocalCluster):
    spec = {"limits": [{"type": "Container", "default": {"cpu": "1"}}]}
    kube.apply({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "defaults"}, "spec": spec})
    kube.create(pod("small"))
    with pytest.raises(StatusError, match="defaults add more than 100 bytes"):
        kube.create(pod("large", containers=[container(f"c{number}") for number in range(10)]))


@pytest.mark.usefixtures("default_version")
@pytest.mark.parametrize("source", ["self.all(n, n >= 0)", "self.map(n, n).size() > 0", "self == self"])
async def test_an_evaluation_ends_when_its_caller_is_cancelled(source: str):
    program = compile_expression(source, {"self": DYN})
    has_started, is_cancelled = threading.Event(), threading.Event()
    outcome: asyncio.Future[object] = asyncio.get_running_loop().create_future()

    class Variables(dict):
        def __missing__(self, name: str) -> list[int]:
            """Pauses the evaluation in its first step."""
            has_started.set()
            is_cancelled.wait(WAIT_S)
            return list(range(100))

    def evaluate() -> None:
        try:
            result = program.evaluate(Variables(), Budget())
        except AbandonedError as error:
            result = error
        outcome.get_loop().call_soon_threadsafe(outcome.set_result, result)

    request = asyncio.create_task(offload(LARGE_BYTES + 1, evaluate))
    await asyncio.to_thread(has_started.wait, WAIT_S)
    request.cancel()
    await asyncio.wait([request])
    is_cancelled.set()
    assert isinstance(await outcome, AbandonedError)


@pytest.mark.integration
def test_a_write_whose_time_is_up_does_not_finish_its_rules(kube: LocalCluster, monkeypatch: pytest.MonkeyPatch):
    """The rule is too costly for the event loop, and rejects the object if it is evaluated to its end."""
    digits = list(range(20))
    rule = {"rule": f"{digits}.exists(a, {digits}.exists(b, {digits}.exists(c, a + b + c < 0)))"}
    strict = crd({"type": "string"})
    strict["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-validations"] = [rule]
    kube.apply(strict)
    with_default = crd({**NOTE, "x-kubernetes-validations": [rule]})
    with_default["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["maxItems"] = 1
    for manifest in (book("late", pages=1), with_default):
        with pytest.raises(StatusError, match="failed rule"):
            kube.apply(manifest)
        with monkeypatch.context() as patch, pytest.raises(StatusError, match="context deadline exceeded"):
            patch.setattr("apiserver.objects.meta.offloading.remaining_s", lambda: 0.0)
            kube.apply(manifest)


@pytest.mark.usefixtures("default_version")
@pytest.mark.parametrize("call", ["self.matches('a{50}')", "self.matches(self + '{50}')", "self.find('a{50}') == ''"])
def test_a_search_that_cannot_be_interrupted_must_fit_into_the_budget(call: str):
    program = compile_expression(call, {"self": DYN})
    program.evaluate({"self": "a" * 20}, Budget())
    with pytest.raises(CostError):
        program.evaluate({"self": "a" * 20}, Budget(max_work=30))


def test_a_write_whose_time_is_up_does_not_finish_its_policies(kube: LocalCluster, monkeypatch: pytest.MonkeyPatch):
    """The expression is too costly for the event loop, and denies the request if it is evaluated to its end."""
    digits = list(range(30))
    expression = f"{digits}.exists(a, {digits}.exists(b, {digits}.exists(c, a + b + c < 0)))"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]}
    binding = {"policyName": "slow", "validationActions": ["Deny"]}
    common = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "slow"}}
    kube.apply({**common, "kind": "ValidatingAdmissionPolicy", "spec": policy})
    kube.apply({**common, "kind": "ValidatingAdmissionPolicyBinding", "spec": binding})
    with pytest.raises(StatusError, match="failed expression"):
        kube.create(pod("late"))
    monkeypatch.setattr("apiserver.objects.meta.offloading.remaining_s", lambda: 0.0)
    with pytest.raises(StatusError, match="context deadline exceeded"):
        kube.create(pod("late"))
