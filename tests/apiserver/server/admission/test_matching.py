"""Which requests a webhook or an admission policy applies to."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.server.admission import CREATE, DELETE, UPDATE, Attributes
from apiserver.server.admission.matching import AdmissionMatcher, Conditions, MatchConditionError
from apiserver.server.admission.options import WriteOptions
from tests.apiserver.objects.kinds.cases import find

pytestmark = pytest.mark.usefixtures("default_version")

Object = dict[str, Any]


class Cluster:
    """Has the namespaces prod and dev, and the built-in kinds."""

    async def find_cached(self, resource_name: str, namespace: str, name: str) -> Object | None:
        labels = {"prod": {"tier": "prod"}, "dev": {}}
        return {"metadata": {"name": name, "labels": labels[name]}} if name in labels else None

    def versions_of(self, resource: Resource) -> list[Resource]:
        return [each for each in catalog.resources() if each.stored is resource.stored]


def request(
    what: str = "v1 pods", operation: str = CREATE, namespace: str = "prod", labels: Object | None = None, **more: Any
) -> Attributes:
    """Builds a request for an object named x. `what` is, for example, "v1 pods/status" or "apps/v1 deployments"."""
    name, _, subresource = what.partition("/") if what.startswith("v1 ") else (what, "", "")
    resource = find(name)
    obj = {"metadata": {"name": "x", "labels": labels or {}}}
    new, old = None if operation == DELETE else obj, None if operation == CREATE else obj
    where = namespace if resource.namespaced else ""
    fields = {
        "resource": resource.rules,
        "requested": resource,
        "obj": new,
        "old": old,
        "options": WriteOptions(),
        **more,
    }
    return Attributes(
        operation=operation, subresource=subresource, namespace=where, name="x", objects=Cluster(), **fields
    )  # type: ignore[arg-type]


def rule(resources: str = "pods", operations: str = "*", versions: str = "*", groups: str = "*", **more: Any) -> Object:
    """A rule of a webhook or policy. Several values are separated by commas."""
    fields = {"resources": resources, "operations": operations, "apiVersions": versions, "apiGroups": groups}
    return {**{field: text.split(",") for field, text in fields.items()}, **more}


@pytest.mark.parametrize(
    ("match_rule", "attributes", "is_match"),
    [
        (rule("pods"), request(), True),
        (rule("pods", "UPDATE,DELETE"), request(), False),
        (rule("pods", "UPDATE,DELETE"), request(operation=UPDATE), True),
        (rule("pods"), request("v1 pods/status"), False),
        (rule("pods/status"), request("v1 pods/status"), True),
        (rule("pods/*"), request("v1 pods/status"), True),
        (rule("*/status"), request("v1 pods/status"), True),
        (rule("*"), request("v1 pods/status"), False),
        (rule("*/*"), request("v1 pods/status"), True),
        (rule("*/*"), request(), True),
        (rule("pods", groups="apps"), request(), False),
        (rule("nodes", scope="Namespaced"), request("v1 nodes"), False),
        (rule("nodes", scope="Cluster"), request("v1 nodes"), True),
        (rule("pods", resourceNames=["y"]), request(), False),
        (rule("pods", resourceNames=["x"]), request(), True),
    ],
)
async def test_rules(match_rule: Object, attributes: Attributes, is_match: bool):
    assert (await AdmissionMatcher({"resourceRules": [match_rule]}).find_version(attributes) is not None) is is_match


async def test_excluded_resources_do_not_match():
    match = {"resourceRules": [rule("*/*")], "excludeResourceRules": [rule("pods")]}
    assert await AdmissionMatcher(match).find_version(request()) is None
    assert await AdmissionMatcher(match).find_version(request("v1 secrets")) is not None


async def test_rules_match_other_versions_unless_the_match_policy_is_exact():
    scalers = request("autoscaling/v1 horizontalpodautoscalers")
    match = {"resourceRules": [rule("horizontalpodautoscalers", versions="v2")]}
    assert await AdmissionMatcher(match).find_version(scalers) is find("autoscaling/v2 horizontalpodautoscalers")
    assert await AdmissionMatcher({**match, "matchPolicy": "Exact"}).find_version(scalers) is None
    events = {"resourceRules": [rule("events", groups="events.k8s.io")]}
    assert await AdmissionMatcher(events).find_version(request("v1 events")) is find("events.k8s.io/v1 events")


@pytest.mark.parametrize(
    ("attributes", "is_match"),
    [
        (request(), True),
        (request(namespace="dev"), False),
        (request("v1 nodes"), True),  # objects without a namespace always match
        (request("v1 namespaces"), False),  # a namespace is selected by its own labels
        (request("v1 namespaces", labels={"tier": "prod"}), True),
        (request("v1 namespaces", DELETE, labels={"tier": "prod"}), True),
    ],
)
async def test_namespace_selector(attributes: Attributes, is_match: bool):
    match = {"resourceRules": [rule("*")], "namespaceSelector": {"matchLabels": {"tier": "prod"}}}
    assert (await AdmissionMatcher(match).find_version(attributes) is not None) is is_match


async def test_a_missing_namespace_is_an_error():
    match = {"resourceRules": [rule()], "namespaceSelector": {"matchLabels": {"tier": "prod"}}}
    with pytest.raises(StatusError, match='namespaces "nowhere" not found'):
        await AdmissionMatcher(match).find_version(request(namespace="nowhere"))


async def test_object_selector_matches_the_new_or_the_old_object():
    matcher = AdmissionMatcher({"resourceRules": [rule()], "objectSelector": {"matchLabels": {"app": "web"}}})
    web, other = {"metadata": {"labels": {"app": "web"}}}, {"metadata": {}}
    assert await matcher.find_version(request(operation=UPDATE, obj=other, old=web)) is not None
    assert await matcher.find_version(request(operation=UPDATE, obj=web, old=other)) is not None
    assert await matcher.find_version(request(operation=UPDATE, obj=other, old=other)) is None


def test_rules_never_match_the_configuration_of_admission():
    matcher = AdmissionMatcher({"resourceRules": [rule("*/*")]})
    assert matcher.may_match(CREATE, [find("v1 pods")], "status")
    assert not matcher.may_match(CREATE, [find("admissionregistration.k8s.io/v1 validatingwebhookconfigurations")], "")


def conditions(*texts: str) -> Conditions:
    return Conditions([{"name": f"c{at}", "expression": text} for at, text in enumerate(texts)])


async def test_all_conditions_must_be_true():
    variables = {"object": {"spec": {"n": 1}}, "oldObject": None, "request": {"operation": "CREATE"}}
    assert await conditions().all_match(variables)
    assert await conditions("object.spec.n == 1", "oldObject == null", "request.operation == 'CREATE'").all_match(
        variables
    )
    assert not await conditions("object.spec.n == 1", "object.spec.n == 2").all_match(variables)


async def test_errors_in_conditions_are_ignored_if_another_condition_is_false():
    variables = {"object": {"spec": {}}, "oldObject": None, "request": {}}
    assert not await conditions("object.spec.n == 1", "false").all_match(variables)
    with pytest.raises(MatchConditionError) as caught:
        await conditions("true", "object.spec.n == 1").all_match(variables)
    assert str(caught.value) == "expression 'object.spec.n == 1' resulted in error: no such key: n"
