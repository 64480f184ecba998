"""Matches requests against the rules, selectors and matchConditions of admission webhooks and policies.

    rules         operation, group, version, resource, subresource and scope
    selectors     labels of the namespace, and of the new or the old object
    conditions    CEL expressions, all of which must be true

Unless matchPolicy is Exact, a rule for one version of a resource also matches requests for other versions. Then the webhook or
policy gets the object in the version of the rule.

Upstream: apiserver/pkg/admission/plugin/webhook (generic, predicates, matchconditions).
"""

# ruff: noqa: PLC0415 - CEL is slow to load

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from apiserver.errors import not_found
from apiserver.objects import api
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import LARGE_BYTES, AnyObject, Object, label_selector_of, offload
from apiserver.server.admission.chain import CONNECT, Attributes
from apiserver.server.admission.kinds import find_subresource_with_own_kind

EXEMPT_GROUP = "admissionregistration.k8s.io"
"""The API group that is exempt from webhooks and policies, so that a webhook or policy can always be deleted."""


class MatchRule(NamedTuple):
    """A rule of a webhook or policy. In its lists, "*" is a wildcard.

    Attributes:
        operations: The operations, such as "CREATE".
        groups: The API groups.
        versions: The API versions.
        resources: Patterns such as "pods", "pods/status", "*/scale", "*" (no subresources) or "*/*".
        scope: "Namespaced", "Cluster" or "*".
        names: The object names. Empty means all.
    """

    operations: Sequence[str]
    groups: Sequence[str]
    versions: Sequence[str]
    resources: Sequence[str]
    scope: str
    names: Sequence[str]

    def matches(self, operation: str, resource: Resource, subresource: str) -> bool:
        return (
            _matches_value(self.operations, operation)
            and _matches_value(self.groups, resource.group)
            and _matches_value(self.versions, resource.version)
            and self.scope in ("*", "Namespaced" if resource.namespaced else "Cluster")
            and any(_matches_resource(pattern, resource.plural, subresource) for pattern in self.resources)
        )


def _matches_value(values: Sequence[str], value: str) -> bool:
    return "*" in values or value in values


def _matches_resource(pattern: str, plural: str, subresource: str) -> bool:
    resource, _, subresource_pattern = pattern.partition("/")
    return resource in ("*", plural) and subresource_pattern in ("*", subresource)


def _parse_rules(rules: Iterable[api.NamedRuleWithOperations] | None) -> tuple[MatchRule, ...]:
    return tuple(
        MatchRule(
            rule.get("operations") or (),
            rule.get("apiGroups") or (),
            rule.get("apiVersions") or (),
            rule.get("resources") or (),
            rule.get("scope") or "*",
            rule.get("resourceNames") or (),
        )
        for rule in rules or ()
    )


class AdmissionMatcher:
    """The rules and selectors of a webhook, or the `matchConstraints` or `matchResources` of a policy."""

    def __init__(self, match: api.MatchResources) -> None:
        """Parses `match`, which has already been defaulted."""
        self._rules = _parse_rules(match.get("resourceRules"))
        self._excluded = _parse_rules(match.get("excludeResourceRules"))
        self._is_exact = match.get("matchPolicy") == "Exact"
        self._namespaces = label_selector_of(match.get("namespaceSelector") or {})
        self._objects = label_selector_of(match.get("objectSelector") or {})

    def may_match(self, operation: str, versions: Iterable[Resource], subresource: str) -> bool:
        """Returns whether any request for the resource, in any version, can match. The result is cached (`Chain`)."""
        if any(version.group == EXEMPT_GROUP for version in versions):
            return False
        return any(rule.matches(operation, version, subresource) for version in versions for rule in self._rules)

    async def find_version(self, attributes: Attributes, obj: Object | None = None) -> Resource | None:
        """Returns the version in which the webhook or policy gets the object, or None if the request does not match.

        `obj` is the object if it has changed in another version. Raises NotFound for a missing namespace.
        """
        if self._find(self._excluded, attributes) is not None:
            return None
        version, obj = self._find(self._rules, attributes), obj or attributes.obj
        if version is None or not self._matches_object(attributes, obj):
            return None
        return version if await self._matches_namespace(attributes) else None

    def _find(self, rules: Sequence[MatchRule], attributes: Attributes) -> Resource | None:
        requested, name = attributes.requested, attributes.name
        rules = [rule for rule in rules if not rule.names or name in rule.names]
        if any(rule.matches(attributes.operation, requested, attributes.subresource) for rule in rules):
            return requested
        for rule in () if self._is_exact else rules:
            for version in attributes.objects.versions_of(requested):
                has_subresource = not attributes.subresource or version.find_subresource(attributes.subresource)
                if has_subresource and rule.matches(attributes.operation, version, attributes.subresource):
                    return version
        return None

    async def _matches_namespace(self, attributes: Attributes) -> bool:
        if self._namespaces.is_everything:
            return True
        resource, obj = attributes.resource, attributes.obj
        if resource.plural == "namespaces" and not resource.group:
            if obj is None or attributes.subresource:
                obj = attributes.old
            return self._namespaces.matches(_labels(obj))
        if not resource.namespaced:
            return True
        namespace = await attributes.find_namespace()
        if namespace is None:
            raise not_found("", "namespaces", attributes.namespace)
        return self._namespaces.matches(_labels(namespace))

    def _matches_object(self, attributes: Attributes, obj: Object | None) -> bool:
        if self._objects.is_everything:
            return True
        states = () if attributes.operation == CONNECT else (obj, attributes.old)  # options have no labels to select
        return any(state is not None and self._objects.matches(_labels(state)) for state in states)


def _labels(obj: AnyObject | None) -> Mapping[str, str]:
    metadata = (obj or {}).get("metadata")
    labels = metadata.get("labels") if isinstance(metadata, dict) else None  # a patch may have left any value
    return labels if isinstance(labels, dict) else {}


async def objects_in(version: Resource, attributes: Attributes) -> tuple[Object | None, Object | None]:
    """Returns the new and the old object in the version that `find_version` returned."""
    resource = attributes.resource
    obj = attributes.obj
    old = attributes.old
    if version is resource or find_subresource_with_own_kind(resource, attributes.subresource) is not None:
        return obj, old
    convert = attributes.objects.convert
    return (
        None if obj is None else await convert(obj, resource, version),
        None if old is None else await convert(old, resource, version),
    )


# Conditions -----------------------------------------------------------------------------------------------------------


class MatchConditionError(Exception):
    """A condition could not be evaluated."""


MAX_INLINE_COST = 50_000
"""The maximum CEL cost that is evaluated in the event loop: a few milliseconds.

A costlier evaluation starts again in a thread, so this much work is wasted.
"""


class UndecidedCheckError(Exception):
    """Ends an evaluation that needs a decision of the authorizer. After `await ask()`, the decision is known."""

    def __init__(self, ask: Callable[[], Awaitable[None]]) -> None:
        super().__init__()
        self.ask = ask


async def evaluate_with_budget[T](evaluate: Callable[[Any], T]) -> T:
    """Calls a function that evaluates CEL expressions with a cost Budget.

    If the evaluation is too expensive for the event loop, the function is called again in a thread. It is also called
    again after each new check of a permission, so that no thread waits for a webhook. A budget pays for at most 28 checks.
    """
    from apiserver.objects.meta.cel import Budget

    quick = Budget(MAX_INLINE_COST)
    try:
        outcome = evaluate(quick)
    except UndecidedCheckError as check:
        await check.ask()
    except Exception:
        if quick.left >= 0:
            raise
    else:
        if quick.left >= 0:
            return outcome
    while True:
        try:
            # The Budget must be created in the thread, or it would not notice that the request has ended.
            return await offload(LARGE_BYTES + 1, lambda: evaluate(Budget()))
        except UndecidedCheckError as check:
            await check.ask()


class Conditions:
    """The `matchConditions` of a webhook or policy. With `has_params`, they can use the variable `params`."""

    def __init__(self, conditions: Iterable[api.MatchCondition] | None, *, has_params: bool = False) -> None:
        self.expressions = [condition["expression"] for condition in conditions or ()]
        self._has_params = has_params

    async def all_match(self, variables: Mapping[str, Any]) -> bool:
        """Returns whether all conditions are true. kinds/admissionregistration/expressions.py lists the `variables`.

        `namespaceObject` is always null, as in Kubernetes (webhook/matchconditions). Raises MatchConditionError if a
        condition fails to evaluate and none is false.
        """
        return not self.expressions or await evaluate_with_budget(
            partial(self._evaluate, {**variables, "namespaceObject": None})
        )

    def _evaluate(self, variables: Object, budget: Any) -> bool:
        from apiserver.objects.kinds.admissionregistration.expressions import compile_condition
        from apiserver.objects.meta.cel import CostError

        errors = []
        for expression in self.expressions:
            try:
                if not compile_condition(expression, self._has_params).evaluate(variables, budget):
                    return False
            except (ValueError, CostError) as error:  # ValueError: another server has accepted an invalid expression
                errors.append(f"expression '{expression}' resulted in error: {error}")
        if errors:
            raise MatchConditionError(errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]")
        return True
